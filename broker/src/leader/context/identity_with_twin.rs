//! The records of an identity that conditions of routes and configurations read.

use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::query::TwinRow;
use ironhub_domain::twin::Twin;

use super::partition::PartitionContext;
use crate::partition::records;

/// An identity with its twin and presence, as conditions and enrichments see it.
pub(crate) struct IdentityWithTwin {
    device: DeviceIdentity,
    module: Option<ModuleIdentity>,
    presence: Presence,
    twin: Twin,
}

impl IdentityWithTwin {
    pub(super) fn is_module(&self) -> bool {
        self.module.is_some()
    }

    pub(super) fn twin(&self) -> &Twin {
        &self.twin
    }

    pub(super) fn set_twin(&mut self, twin: Twin) {
        self.twin = twin;
    }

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
            Some(id) => self
                .read(|store, partition| records::module(store, partition, &identity.device, id))?,
            None => None,
        };
        let created = module.as_ref().map_or(device.created, |module| module.created);
        let twin = self.read(|store, partition| records::twin(store, partition, identity))?;
        Ok(Some(IdentityWithTwin {
            presence: self.presence(identity)?,
            twin: twin.unwrap_or_else(|| Twin::new(created)),
            device,
            module,
        }))
    }
}
