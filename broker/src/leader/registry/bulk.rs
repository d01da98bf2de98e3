//! Operations on many identities: the items of a bulk request or an import, and new keys (service-protocols.md 2.3,
//! 2.5).

use std::collections::HashMap;

use futures_util::future::join_all;
use ironhub_api::requests::registry::{self, GetDevice};
use ironhub_api::requests::steps::StoreOperation;
use ironhub_api::requests::tasks::{ImportIdentity, ReleaseDevice};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::partition::{IdentityPut, PutWithTwin};
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, IfMatch, ImportItem, ItemFault, ModuleRequest, PutDevice,
    PutMode, PutModule, RegenerateRequest, RegistryOperation, RotatedKeys, TwinImport,
};
use ironhub_domain::version::ClusterVersion;

use super::IdentityRegistry;
use crate::clock;
use crate::leader::random_values;

/// Maximum attempts to replace a key if the identity is changed concurrently.
const ROTATE_ATTEMPTS_MAX: usize = 3;

/// The items of each device, with their index in the request.
type Groups = HashMap<DeviceId, Vec<(usize, ImportItem)>>;

impl IdentityRegistry<'_> {
    /// Executes the items of a request and returns the errors, in the order of the items. All items without an error
    /// are durable. Different devices are processed in parallel, and the items of one device and its modules in order.
    /// The caller must limit the number of items.
    pub(crate) async fn bulk(self, items: Vec<Result<ImportItem, ItemFault>>) -> Vec<ItemFault> {
        let mut faults = Vec::new();
        let mut devices = Groups::new();
        for (at, item) in items.into_iter().enumerate() {
            match item {
                Ok(item) => {
                    let device = item.operation.identity().device;
                    devices.entry(device).or_default().push((at, item));
                }
                Err(fault) => faults.push((at, fault)),
            }
        }
        let carried = devices.into_iter().map(|(device, items)| async move {
            let mut faults = Vec::new();
            for (at, item) in items {
                if let Err(error) =
                    self.leader.call(ImportIdentity { operation: item.operation.clone() }).await
                {
                    faults.push((at, ItemFault::of(&item, error)));
                }
            }
            // The next bulk request rarely contains the same device. If this fails, the actor leaves memory later.
            let _ = self.leader.call(ReleaseDevice { device }).await;
            faults
        });
        faults.extend(join_all(carried).await.into_iter().flatten());
        faults.sort_by_key(|(at, _)| *at);
        faults.into_iter().map(|(_, fault)| fault).collect()
    }

    /// Executes one item and returns when it is durable. An identity and its twin are changed together or not at all.
    pub(crate) async fn carry_out(self, operation: RegistryOperation) -> Result<(), HubError> {
        let mut _hierarchy = None;
        if let RegistryOperation::PutDevice { request, .. } = &operation {
            request.validate()?;
            _hierarchy = self.leader.gateways().lock_hierarchy(request).await?;
            // As in Azure IoT Hub, the parent may be missing. Single requests are checked.
            self.leader.gateways().check_cycle(request).await?;
        }
        self.leader.call(StoreOperation { operation }).await
    }

    pub(in crate::leader) async fn store_operation(
        self,
        operation: RegistryOperation,
    ) -> Result<(), HubError> {
        match operation {
            RegistryOperation::PutDevice { mode, request, twin } => {
                let handle = match mode {
                    // An update of a missing device must not create an actor.
                    PutMode::Update(_) => self.leader.existing_actor(&request.id)?,
                    PutMode::Create | PutMode::CreateOrUpdate(_) => {
                        self.leader.writable(&request.id)?
                    }
                };
                let put = PutDevice { mode, request, fresh: random_values::generate(clock::now()) };
                match twin {
                    None => handle.put(put).await.map(drop),
                    Some(twin) => {
                        let put = self.with_twin(IdentityPut::Device(put), twin);
                        handle.ask(|actor, reply, ctx| actor.put_with_twin(put, reply, ctx)).await
                    }
                }
            }
            RegistryOperation::PutModule { mode, request, twin: None } => {
                self.put_module(mode, request).await.map(drop)
            }
            RegistryOperation::PutModule { mode, request, twin: Some(twin) } => {
                let handle = self.leader.existing_actor(&request.device)?;
                let put = PutModule { mode, request, fresh: random_values::generate(clock::now()) };
                let put = self.with_twin(IdentityPut::Module(put), twin);
                handle.ask(|actor, reply, ctx| actor.put_with_twin(put, reply, ctx)).await
            }
            RegistryOperation::DeleteDevice { id, precondition } => {
                let device = self.leader.existing_actor(&id)?;
                device.ask(|actor, reply, ctx| actor.delete(precondition, reply, ctx)).await
            }
            RegistryOperation::DeleteModule { device, module, precondition } => {
                self.delete_module(&device, &module, Some(precondition)).await
            }
            RegistryOperation::UpdateTwin { identity, twin } => {
                let TwinImport { update, precondition, .. } = twin;
                self.leader.devices().update_twin(&identity, update, precondition).await.map(drop)
            }
        }
    }

    fn with_twin(self, identity: IdentityPut, mut twin: TwinImport) -> Box<PutWithTwin> {
        twin.desired_version.take_if(|_| self.leader.cluster_version() < ClusterVersion::V0_3);
        let limits = self.leader.facts().settings.load().twin_limits();
        Box::new(PutWithTwin { identity, twin, limits })
    }

    /// Generates new keys for the identities of a request. The errors are in the order of the request. Sessions that
    /// were opened with a removed key are closed.
    pub(crate) async fn regenerate_keys(
        self,
        request: &RegenerateRequest,
    ) -> (Vec<RotatedKeys>, Vec<ItemFault>) {
        let rotated = request.identities.iter().map(|identity| async move {
            match identity {
                Ok(identity) => self.rotate(identity, request).await.map_err(|error| ItemFault {
                    device: identity.device.to_string(),
                    module: identity.module.as_ref().map(ToString::to_string),
                    mode: None,
                    error,
                }),
                Err(fault) => Err(fault.clone()),
            }
        });
        let mut done = Vec::new();
        let mut faults = Vec::new();
        for one in join_all(rotated).await {
            match one {
                Ok(keys) => done.push(keys),
                Err(fault) => faults.push(fault),
            }
        }
        (done, faults)
    }

    /// Retries if the identity was changed in the meantime, so that no change is lost.
    async fn rotate(
        self,
        identity: &IdentityId,
        request: &RegenerateRequest,
    ) -> Result<RotatedKeys, HubError> {
        let mut outcome = Err(HubError::Busy);
        for _ in 0..ROTATE_ATTEMPTS_MAX {
            outcome = self.rotate_once(identity, request).await;
            if !matches!(outcome, Err(HubError::PreconditionFailed { .. })) {
                break;
            }
        }
        outcome
    }

    async fn rotate_once(
        self,
        identity: &IdentityId,
        request: &RegenerateRequest,
    ) -> Result<RotatedKeys, HubError> {
        let new_keys = random_values::generate(clock::now()).keys;
        let keys = match &identity.module {
            None => {
                let current =
                    self.leader.call(GetDevice { device: identity.device.clone() }).await?.identity;
                let keys = request.policy_key.rotate(&current.authentication, &new_keys)?;
                let etag = IfMatch::Tags(vec![current.etag.clone()]);
                let authentication = AuthenticationRequest::Sas(keys.clone());
                let changed =
                    DeviceRequest { authentication, ..DeviceRequest::from_device(current) };
                self.leader
                    .call(registry::PutDevice { mode: PutMode::Update(etag), request: changed })
                    .await?;
                keys
            }
            Some(module) => {
                let current =
                    self.leader.gateways().get_module(&identity.device, module).await?.identity;
                let keys = request.policy_key.rotate(&current.authentication, &new_keys)?;
                let mode = PutMode::Update(IfMatch::Tags(vec![current.etag]));
                let changed = ModuleRequest {
                    device: current.device,
                    id: current.id,
                    authentication: AuthenticationRequest::Sas(keys.clone()),
                    managed_by: current.managed_by,
                };
                self.leader.call(registry::PutModule { mode, request: changed }).await?;
                keys
            }
        };
        Ok(RotatedKeys { identity: identity.clone(), keys })
    }
}
