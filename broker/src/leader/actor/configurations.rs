//! Applies the configurations of the hub to twins (service-protocols.md 2.11).
//!
//! After every change of an identity or its twin, and on request, the actor finds the configurations that target the
//! identity and updates the twin with the result of `resolve`. The mailbox pauses until this update is applied, so no
//! request sees the twin in between.

use std::collections::VecDeque;

use ironhub_domain::HubError;
use ironhub_domain::configuration::{Assignments, ConfigurationUpdate};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::{Command, UpdateTwin};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::TwinChange;

use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use super::twin::changed;
use crate::clock::now;
use crate::leader::context::to_twin_update;

/// Twins that still have to be checked, and the caller that waits for the result.
pub(super) struct ConfigurationRun {
    left: VecDeque<Option<ModuleId>>,
    reply: Option<Reply<()>>,
}

impl DeviceActor {
    /// Checks the configurations after a change of the identity. `assigned` is the previous result of configurations
    /// for its twin. Does nothing if there are no configurations.
    pub(super) fn update_configured_twins(
        &mut self,
        module: Option<&ModuleId>,
        assigned: Option<&Assignments>,
        ctx: &mut Ctx,
    ) {
        let configurations = self.context.facts().configurations.load();
        if configurations.is_empty() && assigned.is_none_or(Assignments::is_empty) {
            return;
        }
        let mut left = VecDeque::from([module.cloned()]);
        if module.is_none() && configurations.affect_modules() {
            left.extend(self.module_ids());
        }
        self.configure_next(ConfigurationRun { left, reply: None }, ctx);
    }

    /// Applies the configurations to the twin, and to the twins of a device's modules.
    pub(crate) fn configure(&mut self, module: Option<ModuleId>, reply: Reply<()>, ctx: &mut Ctx) {
        let mut left = VecDeque::new();
        if module.is_none() {
            // The modules come first: as long as any twin still has values of a configuration, the twin of the device
            // shows it.
            left.extend(self.module_ids());
        }
        left.push_back(module);
        self.configure_next(ConfigurationRun { left, reply: Some(reply) }, ctx);
    }

    fn module_ids(&self) -> Vec<Option<ModuleId>> {
        let modules = self.module_views().unwrap_or_default();
        modules.into_iter().map(|module| Some(module.identity.id)).collect()
    }

    fn configure_next(&mut self, mut round: ConfigurationRun, ctx: &mut Ctx) {
        while let Some(module) = round.left.pop_front() {
            match self.context.find_configuration_update(&self.identity_id(module.as_ref())) {
                Ok(None) => {}
                Ok(Some(application)) => return self.apply(module, application, round, ctx),
                Err(error) => return self.configuration_failed(error, round),
            }
        }
        if let Some(reply) = round.reply {
            let _ = reply.send(Ok(()));
        }
    }

    fn configuration_failed(&self, error: HubError, round: ConfigurationRun) {
        tracing::warn!(device = %self.id, %error, "failed to apply configurations");
        if let Some(reply) = round.reply {
            let _ = reply.send(Err(error));
        }
    }

    fn apply(
        &mut self,
        module: Option<ModuleId>,
        application: ConfigurationUpdate,
        round: ConfigurationRun,
        ctx: &mut Ctx,
    ) {
        let now = now();
        let update = to_twin_update(&application);
        let event = self.twin_update_event(module.as_ref(), &update, &IfMatch::Any, now);
        let command = Command::UpdateTwin(Box::new(UpdateTwin {
            identity: self.identity_id(module.as_ref()),
            update,
            assigned: Some(application.assigned),
            precondition: IfMatch::Any,
            limits: self.context.facts().settings.load().twin_limits(),
            now,
        }));
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            match changed(outcome) {
                Ok(TwinChange { twin, notice }) => {
                    if let Some(notice) = notice {
                        actor.send_desired_change(module.as_ref(), &twin, notice, ctx);
                    }
                    actor.configure_next(round, ctx);
                }
                Err(error) => actor.configuration_failed(error, round),
            }
        });
    }
}
