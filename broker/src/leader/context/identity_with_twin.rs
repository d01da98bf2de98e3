//! The records of an identity that conditions of routes and configurations read.

use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::query::TwinRow;
use ironhub_domain::twin::Twin;

use super::partition::PartitionContext;

/// An identity with its twin and presence, as conditions and enrichments see it.
pub(crate) struct IdentityWithTwin {
    device: DeviceIdentity,
    pub(super) module: Option<ModuleIdentity>,
    presence: Presence,
    pub(super) twin: Twin,
}

impl IdentityWithTwin {
    pub(crate) fn row(&self) -> TwinRow<'_> {
        TwinRow {
            device: &self.device,
            module: self.module.as_ref(),
            presence: &self.presence,
            c2d_count: 0,
            twin: &self.twin,
        }
    }
}

impl PartitionContext {
    pub(super) fn load_with_twin(
        &self,
        identity: &IdentityId,
    ) -> Result<Option<IdentityWithTwin>, HubError> {
        let Some(device) = self.load_identity(&identity.device)? else { return Ok(None) };
        let module = match &identity.module {
            Some(id) => self.load_module(&identity.device, id)?,
            None => None,
        };
        let created = module.as_ref().map_or(device.created, |module| module.created);
        let twin = self.load_twin(identity, created)?;
        Ok(Some(IdentityWithTwin { presence: self.presence(identity)?, twin, device, module }))
    }
}
