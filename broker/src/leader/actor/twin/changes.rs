//! Encodes the commands that change a twin, each together with its event.

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::configuration::ConfigurationUpdate;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::job::JobId;
use ironhub_domain::partition::{Command, JobCommand, Outcome, PatchReported, UpdateTwin};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::parse::parse_reported;
use ironhub_domain::twin::{PatchNumber, TwinChange, TwinUpdate};

use crate::clock::now;
use crate::leader::actor::events::{reported_event, twin_update_event};
use crate::leader::actor::identities::Identities;
use crate::leader::context::{EventContext, to_twin_update, unexpected_outcome};

pub(crate) fn encode_reported(
    identities: &Identities,
    module: Option<&ModuleId>,
    patch: &[u8],
    if_version: Option<u64>,
    number: Option<PatchNumber>,
) -> Result<Bytes, HubError> {
    let context = identities.context();
    let patch = parse_reported(patch)?;
    let now = now();
    let event = reported_event(identities, module, &patch, if_version, now);
    let limits = context.facts().settings.load().twin_limits();
    let patch =
        PatchReported { identity: identities.id(module), patch, if_version, number, limits, now };
    Ok(context.encode(&Command::PatchReported(Box::new(patch)), event))
}

pub(crate) fn encode_update(
    identities: &Identities,
    module: Option<&ModuleId>,
    update: TwinUpdate,
    precondition: IfMatch,
) -> Bytes {
    let (update, event) = prepare_update(identities, module, update, precondition);
    identities.context().encode(&Command::UpdateTwin(update), event)
}

pub(crate) fn encode_job_update(
    identities: &Identities,
    module: Option<&ModuleId>,
    job: JobId,
    update: TwinUpdate,
    precondition: IfMatch,
) -> Bytes {
    let (update, event) = prepare_update(identities, module, update, precondition);
    identities.context().encode(&Command::Job(JobCommand::UpdateTwin { job, update }), event)
}

pub(super) fn encode_configuration_update(
    identities: &Identities,
    module: Option<&ModuleId>,
    configured: ConfigurationUpdate,
) -> Bytes {
    let (mut update, event) =
        prepare_update(identities, module, to_twin_update(&configured), IfMatch::Any);
    update.assigned = Some(configured.assigned);
    identities.context().encode(&Command::UpdateTwin(update), event)
}

fn prepare_update(
    identities: &Identities,
    module: Option<&ModuleId>,
    update: TwinUpdate,
    precondition: IfMatch,
) -> (Box<UpdateTwin>, Option<EventContext>) {
    let now = now();
    let event = twin_update_event(identities, module, &update, &precondition, now);
    let identity = identities.id(module);
    let limits = identities.context().facts().settings.load().twin_limits();
    (Box::new(UpdateTwin { identity, update, assigned: None, precondition, limits, now }), event)
}

pub(crate) fn into_change(outcome: Result<Outcome, HubError>) -> Result<TwinChange, HubError> {
    match outcome? {
        Outcome::Twin(change) => Ok(*change),
        other => Err(unexpected_outcome(&other)),
    }
}
