//! Compares twins with the configurations that target them.

use ironhub_domain::HubError;
use ironhub_domain::configuration::{ConfigurationId, ConfigurationUpdate, resolve};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::{SectionChange, TwinUpdate};

use super::identity_with_twin::IdentityWithTwin;
use super::partition::PartitionContext;
use crate::clock::now;
use crate::partition::records;

impl PartitionContext {
    /// Whether the configurations are applied to the twin, and to the twins of a device's modules. Returns `true` for a
    /// twin that does not exist.
    pub(crate) fn is_configured(&self, id: &IdentityId) -> Result<bool, HubError> {
        if self.find_configuration_update(id, None)?.is_some() {
            return Ok(false);
        }
        if id.module.is_none() {
            let modules =
                self.read(|store, partition| records::modules(store, partition, &id.device))?;
            for module in modules {
                let id = IdentityId { device: id.device.clone(), module: Some(module.id) };
                if self.find_configuration_update(&id, None)?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The update that brings the twin in line with the configurations, if one is necessary. `admitted` is a rollout that has
    /// chosen the twin for its stage.
    pub(crate) fn find_configuration_update(
        &self,
        id: &IdentityId,
        admitted: Option<&ConfigurationId>,
    ) -> Result<Option<ConfigurationUpdate>, HubError> {
        let configurations = self.facts().configurations.load();
        let Some(own) = self.load_with_twin(id)? else { return Ok(None) };
        if id.module.is_some() && own.module.is_none() {
            return Ok(None);
        }
        let device = match id.module {
            Some(_) if !configurations.is_empty() => {
                self.load_with_twin(&IdentityId::device(id.device.clone()))?
            }
            Some(_) | None => None,
        };
        let row = own.row();
        let device_row = device.as_ref().map(IdentityWithTwin::row);
        let applicable =
            configurations.applicable(id, &row, device_row.as_ref().unwrap_or(&row), admitted);
        let twin = &own.twin;
        let assigned = configurations.forget_rolled_back(&twin.assigned);
        let Some(update) = resolve(&applicable, &assigned, &twin.desired.values) else {
            return Ok(None);
        };
        let limits = self.facts().settings.load().twin_limits();
        match twin.clone().update(to_twin_update(&update), &IfMatch::Any, &limits, now()) {
            Ok(_) => Ok(Some(update)),
            Err(error) => {
                let assigned = twin.assigned.keep_and_target(&update.assigned);
                if assigned == twin.assigned {
                    return Ok(None);
                }
                tracing::warn!(identity = %id, %error, "configurations would exceed the limits of a twin");
                Ok(Some(ConfigurationUpdate { patch: Default::default(), assigned }))
            }
        }
    }
}

pub(crate) fn to_twin_update(update: &ConfigurationUpdate) -> TwinUpdate {
    let patch = &update.patch;
    let desired = (!patch.is_empty()).then(|| SectionChange::Patch(patch.clone()));
    TwinUpdate { tags: None, desired }
}
