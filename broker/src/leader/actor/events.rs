//! Events that the hub creates about a device (service-protocols.md 4.10). An event and its change are stored by one
//! command. Events that no route selects are not created.

use ironhub_domain::event::{D2cMessage, HubEvent, MessageSource};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::{IdentityPut, PutWithTwin};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::{Object, Twin, TwinUpdate};

use super::identities::Identities;
use crate::leader::context::EventContext;

/// Creates the event for a connect or disconnect.
pub(super) fn connection_event(
    identities: &Identities,
    module: Option<&ModuleId>,
    connected: bool,
    sequence: u64,
    reason: &str,
    now: UnixMs,
) -> Option<EventContext> {
    create_if_routed(identities, MessageSource::ConnectionState, module, now, |hub_event| {
        Some((hub_event.connection(connected, sequence, reason), None))
    })
}

/// Creates the event for the creation or deletion of an identity.
pub(super) fn lifecycle_event(
    identities: &Identities,
    module: Option<&ModuleId>,
    created: bool,
    now: UnixMs,
) -> Option<EventContext> {
    create_if_routed(identities, MessageSource::DeviceLifecycle, module, now, |hub_event| {
        let twin = if created { Some(Twin::new(now)) } else { identities.load_twin(module).ok() };
        twin.map(|twin| (hub_event.lifecycle(created, &twin), None))
    })
}

/// Creates the event for an identity that is created or updated together with its twin.
pub(super) fn put_event(identities: &Identities, put: &PutWithTwin) -> Option<EventContext> {
    let (module, now, is_new) = match &put.identity {
        IdentityPut::Device(put) => (None, put.fresh.now, !identities.has_device()),
        IdentityPut::Module(put) => {
            let id = &put.request.id;
            (Some(id), put.fresh.now, identities.load_module(id).is_err())
        }
    };
    let twin = put.twin.clone();
    if is_new {
        return create_if_routed(
            identities,
            MessageSource::DeviceLifecycle,
            module,
            now,
            |hub_event| {
                let after = twin.create(now, &put.limits).ok()?.twin;
                Some((hub_event.lifecycle(true, &after), Some(after)))
            },
        );
    }
    create_if_routed(identities, MessageSource::TwinChange, module, now, |hub_event| {
        let before = identities.load_twin(module).ok()?;
        let version = before.version;
        let after = twin.update(before, &put.limits, now).ok()?.twin;
        (after.version != version)
            .then(|| (hub_event.twin_update(&put.twin.update, &after), Some(after)))
    })
}

/// Creates the event for a twin update by a service. The mailbox pauses during a change, so the update will have
/// the result that is computed here.
pub(super) fn twin_update_event(
    identities: &Identities,
    module: Option<&ModuleId>,
    update: &TwinUpdate,
    precondition: &IfMatch,
    now: UnixMs,
) -> Option<EventContext> {
    create_if_routed(identities, MessageSource::TwinChange, module, now, |hub_event| {
        let before = identities.load_twin(module).ok()?;
        let version = before.version;
        let limits = identities.context().facts().settings.load().twin_limits();
        let after = before.update(update.clone(), precondition, &limits, now).ok()?.twin;
        (after.version != version).then(|| (hub_event.twin_update(update, &after), Some(after)))
    })
}

/// Creates the event for an update of reported properties.
pub(super) fn reported_event(
    identities: &Identities,
    module: Option<&ModuleId>,
    patch: &Object,
    if_version: Option<u64>,
    now: UnixMs,
) -> Option<EventContext> {
    create_if_routed(identities, MessageSource::TwinChange, module, now, |hub_event| {
        let before = identities.load_twin(module).ok()?;
        let limits = identities.context().facts().settings.load().twin_limits();
        let after = before.patch_reported(patch.clone(), if_version, &limits, now).ok()?.twin;
        Some((hub_event.reported_update(patch, &after), Some(after)))
    })
}

/// `create` returns the event, and the twin after the change if the change affects it.
fn create_if_routed(
    identities: &Identities,
    source: MessageSource,
    module: Option<&ModuleId>,
    now: UnixMs,
    create: impl FnOnce(&HubEvent<'_>) -> Option<(D2cMessage, Option<Twin>)>,
) -> Option<EventContext> {
    let facts = identities.context().facts();
    if !facts.routes.load().table().is_routed(source) {
        return None;
    }
    let identity = identities.id(module);
    let correlation_id = format!("{:032x}", rand::random::<u128>());
    let hub_event = HubEvent {
        hub: facts.hub_name(),
        identity: &identity,
        now,
        correlation_id: &correlation_id,
    };
    let (message, after) = create(&hub_event)?;
    Some(EventContext::new(&identity, source, message, now, after))
}
