//! Applies the content of a configuration to one device and its modules, once and without keeping it applied
//! (service-protocols.md 2.11).

use ironhub_api::requests::registry::{GetDevice, ListModules, PutModule};
use ironhub_api::requests::twins::{GetTwin, UpdateTwin};
use ironhub_domain::HubError;
use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::configuration::DirectContent;
use ironhub_domain::edge::MANAGED_BY;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::registry::{AuthenticationRequest, IfMatch, ModuleRequest, PutMode};
use ironhub_domain::twin::merge::difference;
use ironhub_domain::twin::{SectionChange, TwinUpdate};

use super::{ATTEMPTS_MAX, Configurator};

impl Configurator<'_> {
    /// Writes the content to the twins of a device and its modules, and notifies those that are connected. Missing
    /// modules of an edge device are created, so that the first content can set it up. For other devices, a missing
    /// module returns `ModuleNotFound` before anything is changed.
    pub(crate) async fn apply_configuration_content(
        self,
        device: &DeviceId,
        content: DirectContent,
    ) -> Result<(), HubError> {
        let view = self.leader.call(GetDevice { device: device.clone() }).await?;
        let known = self.leader.call(ListModules { device: device.clone() }).await?;
        let known: Vec<_> = known.into_iter().map(|module| module.identity.id).collect();
        let missing: Vec<ModuleId> =
            content.modules.keys().filter(|id| !known.contains(id)).cloned().collect();
        for id in missing {
            if !view.identity.iot_edge {
                return Err(HubError::ModuleNotFound(format!("{device}/{id}")));
            }
            self.create_edge_module(device, id).await?;
        }
        if let Some(change) = content.device {
            self.write_desired(IdentityId::device(device.clone()), change).await?;
        }
        for (module, change) in content.modules {
            let identity = IdentityId { device: device.clone(), module: Some(module) };
            self.write_desired(identity, change).await?;
        }
        Ok(())
    }

    async fn create_edge_module(self, device: &DeviceId, id: ModuleId) -> Result<(), HubError> {
        let request = ModuleRequest {
            device: device.clone(),
            id,
            authentication: AuthenticationRequest::Sas(SymmetricKeys::default()),
            managed_by: Some(MANAGED_BY.into()),
        };
        match self.leader.call(PutModule { mode: PutMode::Create, request }).await {
            Ok(_) | Err(HubError::ModuleAlreadyExists(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Replaces the desired properties with a patch that deletes the others: `$edgeAgent` and `$edgeHub` merge each
    /// notification into their copy, so they would keep modules that are missing in a notification with all properties.
    async fn write_desired(
        self,
        identity: IdentityId,
        change: SectionChange,
    ) -> Result<(), HubError> {
        for _ in 0..ATTEMPTS_MAX {
            let twin = self.leader.call(GetTwin { identity: identity.clone() }).await?.twin;
            let patch = match change.clone() {
                SectionChange::Patch(patch) => patch,
                SectionChange::Replace(values) => difference(&twin.desired.values, values),
            };
            let update = TwinUpdate { tags: None, desired: Some(SectionChange::Patch(patch)) };
            let if_match = IfMatch::Tags(vec![twin.etag()]);
            match self
                .leader
                .call(UpdateTwin { identity: identity.clone(), update, if_match })
                .await
            {
                Err(HubError::PreconditionFailed { .. }) => {}
                other => return other.map(drop),
            }
        }
        Err(HubError::Busy)
    }
}
