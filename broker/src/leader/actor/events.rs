//! Events that the hub creates about a device (service-protocols.md 4.10). An event and its change are stored by one
//! command. Events that no route selects are not created.

use ironhub_domain::event::{D2cMessage, HubEvent, MessageSource};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::{Command, IdentityPut, PutWithTwin};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::{Object, Twin, TwinUpdate};

use super::device::DeviceActor;
use crate::clock::now;
use crate::leader::context::EventContext;
use ironhub_api::session::CloseReason;

/// The reason for a connect or disconnect, as events show it.
pub(super) fn reason(close: Option<CloseReason>) -> &'static str {
    match close {
        None => "closed",
        Some(CloseReason::TakenOver) => "takenOver",
        Some(CloseReason::Disabled) => "disabled",
        Some(CloseReason::Deleted) => "deleted",
        Some(CloseReason::Rekeyed) => "rekeyed",
        Some(CloseReason::Slow) => "slow",
        Some(CloseReason::ShuttingDown) => "nodeStopping",
    }
}

impl DeviceActor {
    fn is_routed(&self, source: MessageSource) -> bool {
        self.context.facts().routes.load().table().is_routed(source)
    }

    /// Creates an event if a route selects it.
    fn routed_event(
        &self,
        source: MessageSource,
        module: Option<&ModuleId>,
        now: UnixMs,
        make: impl FnOnce(&HubEvent<'_>) -> Option<(D2cMessage, Option<Twin>)>,
    ) -> Option<EventContext> {
        if !self.is_routed(source) {
            return None;
        }
        let facts = self.context.facts();
        let identity = self.identity_id(module);
        let correlation_id = format!("{:032x}", rand::random::<u128>());
        let hub_event = HubEvent {
            hub: facts.hub_name(),
            identity: &identity,
            now,
            correlation_id: &correlation_id,
        };
        let (message, after) = make(&hub_event)?;
        Some(EventContext::new(&identity, source, message, now, after))
    }

    /// Creates the event for a connect or disconnect.
    pub(super) fn connection_event(
        &self,
        module: Option<&ModuleId>,
        (connected, sequence): (bool, u64),
        reason: &str,
        now: UnixMs,
    ) -> Option<EventContext> {
        self.routed_event(MessageSource::ConnectionState, module, now, |hub_event| {
            Some((hub_event.connection(connected, sequence, reason), None))
        })
    }

    /// Stores the disconnect event of an identity that was just deleted.
    pub(super) fn store_disconnected_event(&mut self, module: Option<&ModuleId>) {
        let now = now();
        let sequence = self.presence_mut(module).next_sequence(now);
        let reason = reason(Some(CloseReason::Deleted));
        let event = self.connection_event(module, (false, sequence), reason, now);
        if let Some(event) = event {
            let (ignored, _) = tokio::sync::oneshot::channel();
            self.context.append_event(event, ignored);
        }
    }

    /// Creates the event for the creation or deletion of an identity.
    pub(super) fn lifecycle_event(
        &self,
        module: Option<&ModuleId>,
        created: bool,
        now: UnixMs,
    ) -> Option<EventContext> {
        self.routed_event(MessageSource::DeviceLifecycle, module, now, |hub_event| {
            let twin = if created { Some(Twin::new(now)) } else { self.load_twin(module).ok() };
            twin.map(|twin| (hub_event.lifecycle(created, &twin), None))
        })
    }

    /// Creates the event for an identity that is created or updated together with its twin.
    pub(super) fn put_event(&self, put: &PutWithTwin) -> Option<EventContext> {
        let (module, now, is_new) = match &put.identity {
            IdentityPut::Device(put) => (None, put.fresh.now, self.identity.is_none()),
            IdentityPut::Module(put) => {
                let id = &put.request.id;
                (Some(id), put.fresh.now, self.load_module(id).is_err())
            }
        };
        let twin = put.twin.clone();
        if is_new {
            return self.routed_event(MessageSource::DeviceLifecycle, module, now, |hub_event| {
                let after = twin.create(now, &put.limits).ok()?.twin;
                Some((hub_event.lifecycle(true, &after), Some(after)))
            });
        }
        self.routed_event(MessageSource::TwinChange, module, now, |hub_event| {
            let before = self.load_twin(module).ok()?;
            let version = before.version;
            let after = twin.update(before, &put.limits, now).ok()?.twin;
            (after.version != version)
                .then(|| (hub_event.twin_update(&put.twin.update, &after), Some(after)))
        })
    }

    /// Creates the event for a twin update by a service. The mailbox pauses during a change, so the update will have
    /// the result that is computed here.
    pub(super) fn twin_update_event(
        &self,
        module: Option<&ModuleId>,
        update: &TwinUpdate,
        precondition: &IfMatch,
        now: UnixMs,
    ) -> Option<EventContext> {
        self.routed_event(MessageSource::TwinChange, module, now, |hub_event| {
            let before = self.load_twin(module).ok()?;
            let version = before.version;
            let limits = self.context.facts().settings.load().twin_limits();
            let after = before.update(update.clone(), precondition, &limits, now).ok()?.twin;
            (after.version != version).then(|| (hub_event.twin_update(update, &after), Some(after)))
        })
    }

    /// Creates the event for an update of reported properties.
    pub(super) fn reported_event(
        &self,
        module: Option<&ModuleId>,
        patch: &Object,
        if_version: Option<u64>,
        now: UnixMs,
    ) -> Option<EventContext> {
        self.routed_event(MessageSource::TwinChange, module, now, |hub_event| {
            let before = self.load_twin(module).ok()?;
            let limits = self.context.facts().settings.load().twin_limits();
            let after = before.patch_reported(patch.clone(), if_version, &limits, now).ok()?.twin;
            Some((hub_event.reported_update(patch, &after), Some(after)))
        })
    }

    /// Encodes a command together with its event.
    pub(super) fn with_event(
        &self,
        command: &Command,
        event: Option<EventContext>,
    ) -> bytes::Bytes {
        self.context.encode(command, event)
    }
}
