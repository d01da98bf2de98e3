//! Checks of the parent when a device is created or updated.

use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::limits::GATEWAYS_ABOVE_MAX;
use ironhub_domain::registry::scope::{edge_device, parent};
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode, RegistryOperation};
use tokio::sync::MutexGuard;

use super::Gateways;

impl<'a> Gateways<'a> {
    /// Lets gateways get their parents one after the other. Otherwise, two concurrent changes could each pass
    /// [`Gateways::check_parent`] and make a cycle together.
    pub(in crate::leader) async fn lock_hierarchy(
        self,
        request: &DeviceRequest,
    ) -> Result<Option<MutexGuard<'a, ()>>, HubError> {
        if !request.iot_edge || parent(request).is_none() {
            return Ok(None);
        }
        Ok(Some(self.leader.system()?.hierarchy.lock().await))
    }

    /// Returns an error if the new parent is not an existing edge device, or is below the device. An unchanged parent
    /// may be missing, because clients send back the identity that they have read.
    pub(in crate::leader) async fn check_parent(
        self,
        request: &DeviceRequest,
    ) -> Result<(), HubError> {
        if let Some(scope) = parent(request)
            && self.edge_device(scope).await?.is_none()
        {
            let known = self.record(&request.id).await?;
            if known.is_none_or(|known| known.parent_scope() != Some(scope)) {
                return Err(not_found(scope));
            }
        }
        self.check_cycle(request).await
    }

    /// Returns an error if the new parent is the device itself or below it. In such a cycle, `$edgeHub` would request
    /// scopes forever.
    pub(in crate::leader) async fn check_cycle(
        self,
        request: &DeviceRequest,
    ) -> Result<(), HubError> {
        // An imported edge device brings its scope along, and gateways above it may already refer to this scope.
        let own = request
            .device_scope
            .as_ref()
            .filter(|scope| edge_device(scope).as_ref() == Some(&request.id));
        let mut above = parent(request).cloned();
        for _ in 0..GATEWAYS_ABOVE_MAX {
            let Some(scope) = &above else { break };
            let Some(gateway) = self.edge_device(scope).await? else { break };
            above = gateway.parent_scope().cloned();
            if gateway.id == request.id || (own.is_some() && above.as_ref() == own) {
                let why = format!("the parent of {} is below it, or is the device", request.id);
                return Err(HubError::InvalidArgument(why));
            }
        }
        Ok(())
    }

    /// Returns the edge device that currently has this scope.
    async fn edge_device(self, scope: &String) -> Result<Option<DeviceIdentity>, HubError> {
        let Some(device) = edge_device(scope) else { return Ok(None) };
        Ok(self.record(&device).await?.filter(|device| device.own_scope() == Some(scope)))
    }

    /// Whether an imported device has a parent that does not exist, or does not exist yet.
    pub(crate) async fn is_orphaned(self, operation: &RegistryOperation) -> Result<bool, HubError> {
        let RegistryOperation::PutDevice { request, .. } = operation else { return Ok(false) };
        match parent(request) {
            Some(scope) => Ok(self.edge_device(scope).await?.is_none()),
            None => Ok(false),
        }
    }

    /// Removes the missing parent of an imported device ([`Gateways::is_orphaned`]) and returns the error for the import.
    /// Returns `None` if the device was deleted or has another parent by now.
    pub(crate) async fn remove_parent(
        self,
        operation: &RegistryOperation,
    ) -> Result<Option<HubError>, HubError> {
        let RegistryOperation::PutDevice { request, .. } = operation else { return Ok(None) };
        let (Some(scope), Some(device)) = (parent(request), self.record(&request.id).await?) else {
            return Ok(None);
        };
        if device.parent_scope() != Some(scope) {
            return Ok(None);
        }
        let etag = IfMatch::Tags(vec![device.etag.clone()]);
        let device = DeviceRequest::from_device(device);
        let orphan = DeviceRequest { device_scope: None, parent_scopes: Vec::new(), ..device };
        match self.leader.registry().put(PutMode::Update(etag), orphan).await {
            Ok(_) => Ok(Some(not_found(scope))),
            Err(HubError::PreconditionFailed { .. } | HubError::DeviceNotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn not_found(scope: &str) -> HubError {
    HubError::InvalidArgument(format!("device scope {scope:?} not found"))
}
