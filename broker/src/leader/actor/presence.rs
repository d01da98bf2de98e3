//! Presence: whether an identity is connected, and its last activity.
//!
//! The actor always has the current state. The record in the partition is updated at every connect and disconnect, and
//! after messages: within [`FLUSH_CONNECTED`] for a connected identity and within [`FLUSH_ALONE`] otherwise. Until
//! then, queries take the last activity from [`RecentActivity`](crate::leader::context::RecentActivity).

use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext};
use ironhub_domain::HubError;
use ironhub_domain::device::Presence as PresenceRecord;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::Command;
use ironhub_domain::time::UnixMs;
use tokio::sync::oneshot;

use super::device::{Ctx, DeviceActor};
use super::method::Waiters;
use crate::clock::now;
use crate::leader::context::EventContext;
use crate::leader::context::UnsavedActivity;

/// Maximum age of the last activity in the record of a connected identity.
const FLUSH_CONNECTED: Duration = Duration::from_secs(60);
/// The same without a session. The actor stays in memory longer than this.
const FLUSH_ALONE: Duration = Duration::from_secs(1);

/// Resolves when a presence is stored, and fails if it cannot be stored.
type StoredSignal = oneshot::Receiver<()>;

/// The state of an identity that exists also without a session.
#[derive(Default)]
pub(super) struct Presence {
    /// Time of the last message or connect.
    pub(super) last_activity: UnixMs,
    /// Time of the last connect or disconnect.
    pub(super) connection_updated: UnixMs,
    /// Number of the last connect or disconnect.
    sequence: u64,
    /// Set while the record does not contain the last activity. A timer will update the record.
    unsaved: Option<UnsavedActivity>,
    /// The newest desired `$version` that the client has received, as far as this actor knows. The record is updated
    /// shortly afterwards.
    pub(super) desired_seen: u64,
    /// Direct method calls that wait for a session.
    pub(super) waiters: Option<Box<Waiters>>,
}

impl Presence {
    /// Returns the sequence number for a connect or disconnect at this time.
    pub(super) fn next_sequence(&mut self, now: UnixMs) -> u64 {
        let record = PresenceRecord { sequence: self.sequence, ..PresenceRecord::default() };
        self.sequence = record.next_sequence(now);
        self.sequence
    }
}

impl DeviceActor {
    /// The presence of a registered identity.
    pub(super) fn presence_mut(&mut self, module: Option<&ModuleId>) -> &mut Presence {
        let Some(module) = module else { return &mut self.presence };
        if !self.modules.contains_key(module) {
            let (restored, _) = self.restore(Some(module));
            self.modules.insert(module.clone(), restored);
        }
        self.modules.entry(module.clone()).or_default()
    }

    /// The times of the last activity and of the last connect or disconnect.
    pub(super) fn times(&self, module: Option<&ModuleId>) -> (UnixMs, UnixMs) {
        let presence = match module {
            None => Some(&self.presence),
            Some(module) => self.modules.get(module),
        };
        match presence {
            Some(presence) => (presence.last_activity, presence.connection_updated),
            None => {
                let record = self.presence_record(module).unwrap_or_default();
                (record.last_activity, record.connection_updated)
            }
        }
    }

    /// The model id that the identity announced when it last connected.
    pub(super) fn model_id(&self, module: Option<&ModuleId>) -> Option<String> {
        match self.sessions.current(module) {
            Some((_, live)) => live.origin.model_id.clone(),
            None => self.presence_record(module).unwrap_or_default().model_id,
        }
    }

    fn presence_record(&self, module: Option<&ModuleId>) -> Result<PresenceRecord, HubError> {
        let identity = self.identity_id(module);
        self.context.presence(&identity)
    }

    /// Loads the presence of the device when the actor starts.
    pub(super) fn restore_device_presence(&mut self, ctx: &mut Ctx) {
        let (restored, stored) = self.restore(None);
        self.presence = restored;
        self.configure_after(None, stored, ctx);
    }

    /// Loads the presence of a module after a restart of the node, unless it is already loaded.
    pub(crate) fn restore_module_presence(&mut self, module: &ModuleId, ctx: &mut Ctx) {
        if !self.modules.contains_key(module) {
            let (restored, stored) = self.restore(Some(module));
            self.modules.insert(module.clone(), restored);
            self.configure_after(Some(module), stored, ctx);
        }
    }

    /// Loads the presence of an identity from its record. If the record says "connected", the node stopped before it
    /// could store the disconnect, so this function stores it.
    fn restore(&self, module: Option<&ModuleId>) -> (Presence, Option<StoredSignal>) {
        let record = match self.presence_record(module) {
            Ok(record) => record,
            Err(error) => {
                tracing::error!(%error, "failed to read a presence record");
                return (Presence::default(), None);
            }
        };
        let mut presence = Presence {
            last_activity: record.last_activity,
            connection_updated: record.connection_updated,
            sequence: record.sequence,
            ..Presence::default()
        };
        let mut stored = None;
        if record.connected {
            let at = now();
            presence.sequence = record.next_sequence(at);
            presence.connection_updated = at;
            let record = PresenceRecord {
                connected: false,
                connection_updated: at,
                sequence: presence.sequence,
                ..record
            };
            let transition = (false, presence.sequence);
            let event = self.connection_event(module, transition, "nodeStopped", at);
            stored = Some(self.store(module, record, event, None));
        }
        (presence, stored)
    }

    /// Stores a connect or disconnect.
    pub(super) fn note_connection(
        &mut self,
        module: Option<&ModuleId>,
        connected: bool,
        reason: &str,
        model_id: Option<String>,
        ctx: &mut Ctx,
    ) {
        let now = now();
        let presence = self.presence_mut(module);
        if connected {
            presence.last_activity = now;
        }
        presence.connection_updated = now;
        let record = PresenceRecord {
            connected,
            connection_updated: now,
            last_activity: presence.last_activity,
            sequence: presence.next_sequence(now),
            model_id,
        };
        // This update contains the last activity, too.
        let unsaved = presence.unsaved.take();
        let event = self.connection_event(module, (connected, record.sequence), reason, now);
        let stored = self.store(module, record, event, unsaved);
        self.configure_after(module, Some(stored), ctx);
    }

    /// Registers a message of the identity.
    pub(super) fn note_activity(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let is_connected = self.sessions.current(module).is_some();
        let now = now();
        let presence = self.presence_mut(module);
        presence.last_activity = now;
        if let Some(unsaved) = &presence.unsaved {
            return unsaved.set(now);
        }
        let unsaved = self.context.recent_activity().insert(self.identity_id(module), now);
        self.presence_mut(module).unsaved = Some(unsaved);
        let module = module.cloned();
        let after = if is_connected { FLUSH_CONNECTED } else { FLUSH_ALONE };
        ctx.run_later(after, move |actor, ctx| actor.flush_activity(module.as_ref(), ctx));
    }

    fn flush_activity(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let presence = self.presence_mut(module);
        let last_activity = presence.last_activity;
        // A connect or disconnect has already stored the last activity.
        let Some(unsaved) = presence.unsaved.take() else { return };
        match self.presence_record(module) {
            Ok(record) if record.last_activity < last_activity => {
                let record = PresenceRecord { last_activity, ..record };
                let stored = self.store(module, record, None, Some(unsaved));
                self.configure_after(module, Some(stored), ctx);
            }
            Ok(_) => {}
            Err(error) => tracing::error!(%error, "failed to read a presence record"),
        }
    }

    /// Resets the presence of a deleted identity. The sequence number continues if the identity is created again.
    pub(super) fn forget_presence(&mut self) {
        let sequence = self.presence.sequence;
        self.presence = Presence { sequence, ..Presence::default() };
    }

    /// Proposes an update of the record. `unsaved` is dropped when the record contains the update.
    fn store(
        &self,
        module: Option<&ModuleId>,
        presence: PresenceRecord,
        event: Option<EventContext>,
        unsaved: Option<UnsavedActivity>,
    ) -> StoredSignal {
        let identity = self.identity_id(module);
        let device = self.id.clone();
        let update = self.with_event(&Command::UpdatePresence { identity, presence }, event);
        let (applied, stored) = oneshot::channel();
        self.context.propose_encoded(update, move |outcome| {
            drop(unsaved);
            match outcome {
                Ok(_) => drop(applied.send(())),
                // Each connected device causes one of these when another node takes over.
                Err(error @ (HubError::NoLeader { .. } | HubError::OutcomeUnknown)) => {
                    tracing::debug!(%device, %error, "failed to store a presence record");
                }
                Err(error) => tracing::warn!(%device, %error, "failed to store a presence record"),
            }
        });
        stored
    }

    /// Checks the configurations after the presence is stored, if one of them has a condition on the presence.
    fn configure_after(
        &self,
        module: Option<&ModuleId>,
        stored: Option<StoredSignal>,
        ctx: &mut Ctx,
    ) {
        let Some(stored) = stored else { return };
        if !self.context.facts().configurations.load().read_presence() {
            return;
        }
        let module = module.cloned();
        ctx.spawn(wrap_future(stored).map(move |stored, actor: &mut Self, ctx| {
            if stored.is_ok() {
                actor.update_configured_twins(module.as_ref(), None, ctx);
            }
        }));
    }
}
