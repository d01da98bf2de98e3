//! Applies the configurations of the hub to twins (service-protocols.md 2.11).
//!
//! After every change of an identity or its twin, and on request, the actor finds the configurations that target the
//! identity and updates the twin with the result of [`resolve`]. The mailbox pauses until this update is applied, so no
//! request sees the twin in between.

use std::collections::VecDeque;

use ironhub_domain::HubError;
use ironhub_domain::configuration::{
    ApplicableConfiguration, Assignments, Configuration, ConfigurationUpdate,
    PreparedConfiguration, TargetCondition, TargetSource, resolve,
};
use ironhub_domain::ids::{IdentityId, ModuleId};
use ironhub_domain::partition::{Command, UpdateTwin};
use ironhub_domain::query::{Condition, Dialect, QueryError, Row, Source, Target};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::{SectionChange, TwinChange, TwinUpdate};

use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use super::partition_context::PartitionContext;
use super::routes::IdentityWithTwin;
use super::twin::changed;
use crate::clock::now;
use crate::partition::records;

/// All configurations of the hub, with parsed conditions.
#[derive(Default)]
pub(crate) struct Configurations {
    all: Vec<ParsedConfiguration>,
    /// Whether a condition uses the connection state or last activity.
    read_presence: bool,
}

struct ParsedConfiguration {
    prepared: PreparedConfiguration,
    target: Target,
}

impl Configurations {
    /// Parses the conditions. A configuration with an invalid condition targets nothing; such conditions are refused
    /// when a configuration is created.
    pub(crate) fn new<'a>(all: impl IntoIterator<Item = &'a Configuration>) -> Self {
        let ready = |configuration: &Configuration| {
            let target = target(configuration).unwrap_or_else(|error| {
                tracing::error!(id = %configuration.id, %error, "configuration has an invalid condition");
                Target::Nothing
            });
            ParsedConfiguration { prepared: configuration.prepare(), target }
        };
        let all: Vec<_> = all.into_iter().map(ready).collect();
        Self { read_presence: all.iter().any(|ready| ready.target.reads_presence()), all }
    }

    /// Whether a connect, a disconnect or a message can change the targets of a configuration.
    pub(super) fn read_presence(&self) -> bool {
        self.read_presence
    }

    fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the twins of modules can depend on the twin of their device.
    fn affect_modules(&self) -> bool {
        self.all.iter().any(|ready| ready.prepared.modules().next().is_some())
    }

    /// The configurations that target the identity. `own` is its row, and `device` the row of its device.
    fn applicable(
        &self,
        id: &IdentityId,
        own: &dyn Row,
        device: &dyn Row,
    ) -> Vec<ApplicableConfiguration<'_>> {
        let for_row = |ready: &'_ ParsedConfiguration| match &ready.target {
            Target::Nothing => false,
            Target::All(source) | Target::Where(source, _) => match source {
                Source::Devices => ready.target.is_met(device),
                Source::Modules => id.module.is_some() && ready.target.is_met(own),
                Source::Jobs => false,
            },
        };
        let targeting = self.all.iter().filter(|ready| for_row(ready));
        targeting.filter_map(|ready| ready.prepared.for_identity(id)).collect()
    }
}

/// The twins that a configuration targets, in the form of the query module. Returns an error if the condition is
/// invalid.
pub(crate) fn target(configuration: &Configuration) -> Result<Target, QueryError> {
    let target = configuration.target();
    let source = match target.source {
        TargetSource::Devices => Source::Devices,
        TargetSource::Modules => Source::Modules,
    };
    Ok(match &target.condition {
        TargetCondition::Nothing => Target::Nothing,
        TargetCondition::All => Target::All(source),
        TargetCondition::Where(text) => {
            Target::Where(source, Condition::parse(text, Dialect::Rows(source))?)
        }
    })
}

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
            match self.context.application(&self.identity_id(module.as_ref())) {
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
        let update = update(&application);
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

impl PartitionContext {
    /// Whether the configurations are applied to the twin, and to the twins of a device's modules. Returns `true` for a
    /// twin that does not exist.
    pub(crate) fn is_configured(&self, id: &IdentityId) -> Result<bool, HubError> {
        if self.application(id)?.is_some() {
            return Ok(false);
        }
        if id.module.is_none() {
            let modules = self.read(|store, group| records::modules(store, group, &id.device))?;
            for module in modules {
                let id = IdentityId { device: id.device.clone(), module: Some(module.id) };
                if self.application(&id)?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The update that brings the twin in line with the configurations, if one is necessary.
    fn application(&self, id: &IdentityId) -> Result<Option<ConfigurationUpdate>, HubError> {
        let configurations = self.facts().configurations.load();
        let Some(own) = self.load_with_twin(id)? else { return Ok(None) };
        if id.module.is_some() && !own.is_module() {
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
        let applicable = configurations.applicable(id, &row, device_row.as_ref().unwrap_or(&row));
        let twin = own.twin();
        let Some(application) = resolve(&applicable, &twin.assigned, &twin.desired.values) else {
            return Ok(None);
        };
        let limits = self.facts().settings.load().twin_limits();
        match twin.clone().update(update(&application), &IfMatch::Any, &limits, now()) {
            Ok(_) => Ok(Some(application)),
            Err(error) => {
                let assigned = twin.assigned.keep_and_target(&application.assigned);
                if assigned == twin.assigned {
                    return Ok(None);
                }
                tracing::warn!(identity = %id, %error, "configurations would exceed the limits of a twin");
                Ok(Some(ConfigurationUpdate { patch: Default::default(), assigned }))
            }
        }
    }
}

fn update(application: &ConfigurationUpdate) -> TwinUpdate {
    let patch = &application.patch;
    let desired = (!patch.is_empty()).then(|| SectionChange::Patch(patch.clone()));
    TwinUpdate { tags: None, desired }
}
