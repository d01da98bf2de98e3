//! Applies the configurations of the hub to twins (service-protocols.md 2.11).
//!
//! After every change of an identity or its twin, and on request, the actor finds the configurations that target the
//! identity and updates the twin with the result of `resolve`. The mailbox pauses until this update is applied, so no
//! request sees the twin in between.

use std::collections::VecDeque;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::configuration::{Assignments, ConfigurationId};
use ironhub_domain::ids::ModuleId;

use super::changes::encode_configuration_update;
use crate::leader::actor::identities::Identities;
use crate::leader::actor::reply::Reply;

/// Twins that still have to be checked, and the caller that waits for the result.
pub(crate) struct ConfigurationRun {
    remaining: VecDeque<Option<ModuleId>>,
    /// A rollout that has chosen this identity for its stage.
    admitted: Option<ConfigurationId>,
    reply: Option<Reply<()>>,
}

impl ConfigurationRun {
    /// The run after a change of the identity. `assigned` is the previous result of configurations for its twin. Returns
    /// `None` if there are no configurations.
    pub(crate) fn after_change(
        identities: &Identities,
        module: Option<&ModuleId>,
        assigned: Option<&Assignments>,
    ) -> Option<Self> {
        let configurations = identities.context().facts().configurations.load();
        if configurations.is_empty() && assigned.is_none_or(Assignments::is_empty) {
            return None;
        }
        let mut remaining = VecDeque::from([module.cloned()]);
        if module.is_none() && configurations.affect_modules() {
            remaining.extend(module_ids(identities));
        }
        Some(Self { remaining, admitted: None, reply: None })
    }

    /// The run for the twin, and for the twins of a device's modules.
    pub(crate) fn on_request(
        identities: &Identities,
        module: Option<ModuleId>,
        admitted: Option<ConfigurationId>,
        reply: Reply<()>,
    ) -> Self {
        let mut remaining = VecDeque::new();
        if module.is_none() {
            // The modules come first: as long as any twin still has values of a configuration, the twin of the device
            // shows it.
            remaining.extend(module_ids(identities));
        }
        remaining.push_back(module);
        Self { remaining, admitted, reply: Some(reply) }
    }

    /// Finds the next twin that needs an update, and encodes the command for it.
    pub(crate) fn next_update(
        &mut self,
        identities: &Identities,
    ) -> Result<Option<(Option<ModuleId>, Bytes)>, HubError> {
        while let Some(module) = self.remaining.pop_front() {
            let identity = identities.id(module.as_ref());
            if let Some(update) =
                identities.context().find_configuration_update(&identity, self.admitted.as_ref())?
            {
                let command = encode_configuration_update(identities, module.as_ref(), update);
                return Ok(Some((module, command)));
            }
        }
        Ok(None)
    }

    pub(crate) fn finish(self, identities: &Identities, result: Result<(), HubError>) {
        // The next leader applies them.
        if let Err(error) = &result
            && !matches!(error, HubError::NoLeader { .. })
        {
            tracing::warn!(device = %identities.device_id(), %error, "failed to apply configurations");
        }
        if let Some(reply) = self.reply {
            let _ = reply.send(result);
        }
    }
}

fn module_ids(identities: &Identities) -> impl Iterator<Item = Option<ModuleId>> {
    identities.load_modules().unwrap_or_default().into_iter().map(|module| Some(module.id))
}
