//! Presence: whether an identity is connected, and its last activity.
//!
//! The actor always has the current state. The record in the partition is updated at every connect and disconnect, and
//! after messages: once a minute for a connected identity (`leader/devices/presence.rs`), and within [`FLUSH_ALONE`] otherwise.
//! Until then, queries take the last activity from the `RecentActivity` of the partition.

use std::time::Duration;

use ironhub_api::session::CloseReason;
use ironhub_cluster::partition::Urgency;
use ironhub_domain::HubError;
use ironhub_domain::device::Presence as PresenceRecord;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::Command;
use ironhub_domain::time::{HubTime, UnixMs};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::events::connection_event;
use super::identities::{Identities, report_unreadable};
use super::per_identity::PerIdentity;
use super::reply::Reply;
use crate::clock::now;
use crate::defects::Defect;
use crate::device_log::{self, Cause, Event, Report};
use crate::leader::context::{EventContext, PresenceUpdate, UnsavedActivity};

/// Maximum age of the last activity in the record of an identity without a session. The actor stays in memory longer than this.
const FLUSH_ALONE: Duration = Duration::from_secs(1);

/// A message that follows the previous one within this time may come from a client that waits for each reply. It is the
/// longest wait for a batch, and some time for the write and the client.
const QUICK_SENDER_MS: u64 = 6;

/// The reason for the disconnect of a session whose node is gone.
const NODE_STOPPED: &str = "nodeStopped";

/// Resolves when a presence is stored, and fails if it cannot be stored.
pub(super) type StoredSignal = oneshot::Receiver<()>;

/// The presence of the device, and of the registered modules that have connected or sent messages.
#[derive(Default)]
pub(super) struct Presence(PerIdentity<IdentityPresence>);

#[derive(Default)]
struct IdentityPresence {
    /// Time of the last message or connect.
    last_activity: UnixMs,
    /// Time of the last connect or disconnect.
    connection_updated: UnixMs,
    /// Number of the last connect or disconnect.
    sequence: u64,
    /// The record says "connected", and the session may still attach to this leader.
    is_awaited: bool,
    /// Set while the record does not contain the last activity.
    unsaved: Option<UnsavedActivity>,
}

impl Presence {
    /// Loads the presence of the device when the actor starts, or that of a module unless it is loaded. Returns a signal
    /// if the record has to be corrected.
    pub(super) fn restore(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
    ) -> Option<StoredSignal> {
        if module.is_some() && self.0.get(module).is_some() {
            return None;
        }
        let (presence, stored) = IdentityPresence::restore(identities, module);
        *self.0.get_or_default(module) = presence;
        stored
    }

    /// The times of the last activity and of the last connect or disconnect.
    pub(super) fn times(
        &self,
        identities: &Identities,
        module: Option<&ModuleId>,
    ) -> (UnixMs, UnixMs) {
        match self.0.get(module) {
            Some(presence) => (presence.last_activity, presence.connection_updated),
            None => {
                let record = load_record(identities, module).unwrap_or_default();
                (record.last_activity, record.connection_updated)
            }
        }
    }

    /// Whether the next message may wait for a batch. For a client that waits for each reply, that would limit the rate.
    pub(super) fn rate_urgency(&self, module: Option<&ModuleId>) -> Urgency {
        let last = self.0.get(module).map(|presence| presence.last_activity);
        if last.is_some_and(|last| now().0.abs_diff(last.0) <= QUICK_SENDER_MS) {
            Urgency::Urgent
        } else {
            Urgency::MayWait
        }
    }

    /// Whether the identity was connected when this node began to lead, and its session may still attach.
    pub(super) fn is_awaited(&self, identities: &Identities, module: Option<&ModuleId>) -> bool {
        match self.0.get(module) {
            Some(presence) => presence.is_awaited,
            None => {
                identities.context().awaits_sessions()
                    && load_record(identities, module).is_ok_and(|record| record.connected)
            }
        }
    }

    /// Whether nothing has connected or disconnected since the connect with this sequence number.
    pub(super) fn is_latest(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        epoch: u64,
    ) -> bool {
        self.get_or_restore(identities, module).sequence == epoch
    }

    /// The time at which the login of the connected session was received, according to the record.
    pub(super) fn stored_login(
        identities: &Identities,
        module: Option<&ModuleId>,
    ) -> Option<HubTime> {
        load_record(identities, module).ok()?.login_received
    }

    pub(super) fn on_resumed(&mut self, module: Option<&ModuleId>) {
        self.0.get_or_default(module).is_awaited = false;
    }

    /// Stores the disconnect of an awaited session, if there is one.
    pub(super) fn stop_waiting(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        reason: Option<CloseReason>,
    ) -> Option<StoredSignal> {
        if !self.get_or_restore(identities, module).is_awaited {
            return None;
        }
        let model_id = load_record(identities, module).ok().and_then(|record| record.model_id);
        Some(self.store_disconnect(identities, module, reason, model_id))
    }

    /// Also returns the sequence number of the connect. `reply` gets the outcome of the write.
    pub(super) fn store_connect(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        model_id: Option<String>,
        received: HubTime,
        reply: Reply<()>,
    ) -> (StoredSignal, u64) {
        let update =
            self.change_connection(identities, module, "connected", model_id, Some(received));
        let sequence = update.presence.sequence;
        (propose(identities, update, Some(reply), None), sequence)
    }

    /// `reason` is `None` if the client closed the connection.
    pub(super) fn store_disconnect(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        reason: Option<CloseReason>,
        model_id: Option<String>,
    ) -> StoredSignal {
        if reason == Some(CloseReason::NodeLost) {
            record_loss(identities, module);
        }
        let context = identities.context();
        // After a move of the leader, all its sessions end here.
        if !context.partition().has_lead() {
            self.get_or_restore(identities, module).note_connection(now());
            return never_stored();
        }
        let update =
            self.change_connection(identities, module, reason_text(reason), model_id, None);
        let turn = context.deferred_presences().take_turn();
        // The hub itself limits the rate at which it closes connections.
        if turn.is_some() || reason.is_some() {
            return propose(identities, update, None, turn);
        }
        context.deferred_presences().insert(update);
        never_stored()
    }

    /// Proposes the deferred updates of the identity. `reply` and the result are those of the last one. The partition
    /// takes only the event from an update that is outdated, or whose identity is deleted.
    pub(super) fn store_deferred(
        identities: &Identities,
        module: Option<&ModuleId>,
        reply: Option<Reply<()>>,
    ) -> Option<StoredSignal> {
        let mut updates = identities.context().deferred_presences().take(&identities.id(module));
        let last = updates.pop()?;
        for update in updates {
            propose(identities, update, None, None);
        }
        Some(propose(identities, last, reply, None))
    }

    /// Before a deletion, whose event must follow those of the deferred updates.
    pub(super) fn store_all_deferred(identities: &Identities) {
        for identity in identities.context().deferred_presences().list_of(identities.device_id()) {
            Self::store_deferred(identities, identity.module.as_ref(), None);
        }
    }

    /// Stores only the event of a disconnect, because a deleted identity has no presence record.
    pub(super) fn store_disconnect_event(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
    ) {
        let now = now();
        let sequence = self.get_or_restore(identities, module).next_sequence(now);
        let reason = reason_text(Some(CloseReason::Deleted));
        if let Some(event) = connection_event(identities, module, false, sequence, reason, now) {
            Self::store_deferred(identities, module, None);
            let record = PresenceRecord { sequence, ..PresenceRecord::default() };
            propose(identities, encode(identities, module, record, Some(event), None), None, None);
        }
    }

    /// Registers a message of the identity. If it has no session, and this is the first one that the record lacks, returns the time
    /// after which [`Self::flush_activity`] must be called.
    pub(super) fn note_activity(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        is_connected: bool,
    ) -> Option<Duration> {
        let now = now();
        let presence = self.get_or_restore(identities, module);
        presence.last_activity = now;
        if let Some(unsaved) = &presence.unsaved {
            unsaved.set(now);
            return None;
        }
        presence.unsaved =
            Some(identities.context().recent_activity().insert(identities.id(module), now));
        (!is_connected).then_some(FLUSH_ALONE)
    }

    pub(super) fn flush_activity(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        reply: Option<Reply<()>>,
    ) -> Option<StoredSignal> {
        let presence = self.get_or_restore(identities, module);
        let last_activity = presence.last_activity;
        // A connect or disconnect may have stored the last activity.
        let unsaved = presence.unsaved.take()?;
        let record = load_record(identities, module)
            .inspect_err(|error| report_unreadable("a presence record", error))
            .ok()
            .filter(|record| record.last_activity < last_activity)?;
        let record = PresenceRecord { last_activity, ..record };
        Self::store_deferred(identities, module, None);
        let update = encode(identities, module, record, None, Some(unsaved));
        Some(propose(identities, update, reply, None))
    }

    /// The sequence number of the device continues if it is created again.
    pub(super) fn on_device_deleted(&mut self, identities: &Identities) {
        // Its session must not continue as that of a new device with the same id.
        if self.is_awaited(identities, None) {
            self.store_disconnect_event(identities, None);
        }
        let sequence = std::mem::take(&mut self.0).take(None).sequence;
        self.0.get_or_default(None).sequence = sequence;
    }

    pub(super) fn on_module_deleted(&mut self, module: &ModuleId) {
        self.0.take(Some(module));
    }

    fn get_or_restore(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
    ) -> &mut IdentityPresence {
        self.0.get_or_insert_with(module, || IdentityPresence::restore(identities, module).0)
    }

    /// Only a connect has `login_received`.
    fn change_connection(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        reason: &str,
        model_id: Option<String>,
        login_received: Option<HubTime>,
    ) -> PresenceUpdate {
        Self::store_deferred(identities, module, None);
        let now = now();
        let connected = login_received.is_some();
        let presence = self.get_or_restore(identities, module);
        presence.note_connection(now);
        if connected {
            presence.last_activity = now;
        }
        let record = PresenceRecord {
            connected,
            connection_updated: now,
            last_activity: presence.last_activity,
            sequence: presence.sequence,
            model_id,
            login_received,
            trouble: None,
        };
        // This update contains the last activity, too.
        let unsaved = presence.unsaved.take();
        let event = connection_event(identities, module, connected, record.sequence, reason, now);
        encode(identities, module, record, event, unsaved)
    }
}

impl IdentityPresence {
    /// Loads the presence of an identity from its record. If the record says "connected" although all nodes have attached
    /// their sessions, a node stopped before it could report the disconnect, so this function stores it.
    fn restore(identities: &Identities, module: Option<&ModuleId>) -> (Self, Option<StoredSignal>) {
        let record = match load_record(identities, module) {
            Ok(record) => record,
            Err(error) => {
                report_unreadable("a presence record", &error);
                return (Self::default(), None);
            }
        };
        let mut presence = Self {
            last_activity: record.last_activity,
            connection_updated: record.connection_updated,
            sequence: record.sequence,
            ..Self::default()
        };
        let mut stored = None;
        presence.is_awaited = record.connected && identities.context().awaits_sessions();
        if record.connected && !presence.is_awaited {
            record_loss(identities, module);
            let at = now();
            presence.sequence = record.next_sequence(at);
            presence.connection_updated = at;
            let record = PresenceRecord {
                connected: false,
                connection_updated: at,
                sequence: presence.sequence,
                login_received: None,
                ..record
            };
            let event =
                connection_event(identities, module, false, presence.sequence, NODE_STOPPED, at);
            let update = encode(identities, module, record, event, None);
            stored = Some(propose(identities, update, None, None));
        }
        (presence, stored)
    }

    fn note_connection(&mut self, now: UnixMs) {
        self.is_awaited = false;
        self.connection_updated = now;
        self.next_sequence(now);
    }

    /// Returns the sequence number for a connect or disconnect at this time.
    fn next_sequence(&mut self, now: UnixMs) -> u64 {
        let record = PresenceRecord { sequence: self.sequence, ..PresenceRecord::default() };
        self.sequence = if Defect::EpochReused.is_seeded() { 1 } else { record.next_sequence(now) };
        self.sequence
    }
}

/// The node of a session writes its end to the device log. For a node that is gone, the leader does.
fn record_loss(identities: &Identities, module: Option<&ModuleId>) {
    let report = Report::new(Event::Disconnected, Cause::NodeLost, "");
    device_log::record(report.with_identity(identities.id(module)));
}

/// Includes a deferred disconnect, which can outlast the actor.
fn load_record(
    identities: &Identities,
    module: Option<&ModuleId>,
) -> Result<PresenceRecord, HubError> {
    let (context, identity) = (identities.context(), identities.id(module));
    let deferred = context.deferred_presences().presence(&identity);
    let stored = context.presence(&identity)?;
    // Without a stored connect, the identity was deleted since.
    let is_current = |deferred: &PresenceRecord| {
        stored.connected && !deferred.connected && deferred.sequence > stored.sequence
    };
    Ok(deferred.filter(is_current).unwrap_or(stored))
}

fn never_stored() -> StoredSignal {
    oneshot::channel().1
}

fn encode(
    identities: &Identities,
    module: Option<&ModuleId>,
    presence: PresenceRecord,
    event: Option<EventContext>,
    unsaved: Option<UnsavedActivity>,
) -> PresenceUpdate {
    let identity = identities.id(module);
    let command =
        Command::UpdatePresence { identity: identity.clone(), presence: presence.clone() };
    PresenceUpdate {
        identity,
        presence,
        has_event: event.is_some(),
        command: identities.context().encode(&command, event),
        unsaved,
    }
}

fn propose(
    identities: &Identities,
    mut update: PresenceUpdate,
    reply: Option<Reply<()>>,
    turn: Option<OwnedSemaphorePermit>,
) -> StoredSignal {
    let context = identities.context();
    let deferred = context.deferred_presences().clone();
    // It must not overtake an earlier one that the partition has just refused.
    if deferred.presence(&update.identity).is_some() {
        deferred.insert(update);
        if let Some(reply) = reply {
            let _ = reply.send(Err(HubError::Busy));
        }
        return never_stored();
    }
    let work = identities.begin_work();
    let (applied, stored) = oneshot::channel();
    context.propose_encoded(update.command.clone(), move |outcome| {
        drop((turn, update.unsaved.take()));
        if let Some(reply) = reply {
            let _ = reply.send(outcome.as_ref().map(drop).map_err(Clone::clone));
        }
        let device = &update.identity.device;
        match outcome {
            Ok(_) => drop(applied.send(())),
            Err(HubError::Busy) => deferred.insert(update),
            // Each connected device causes one of these when another node takes over.
            Err(error @ (HubError::NoLeader { .. } | HubError::OutcomeUnknown)) => {
                tracing::debug!(%device, %error, "failed to store a presence record");
            }
            Err(error) => tracing::warn!(%device, %error, "failed to store a presence record"),
        }
        drop(work);
    });
    stored
}

/// The reason for a disconnect, as events show it.
fn reason_text(close: Option<CloseReason>) -> &'static str {
    match close {
        None => "closed",
        Some(CloseReason::TakenOver) => "takenOver",
        Some(CloseReason::Disabled) => "disabled",
        Some(CloseReason::Deleted) => "deleted",
        Some(CloseReason::Rekeyed) => "rekeyed",
        Some(CloseReason::Slow) => "slow",
        Some(CloseReason::ShuttingDown | CloseReason::Rebalanced) => "nodeStopping",
        Some(CloseReason::Operator) => "operator",
        Some(CloseReason::NodeLost) => NODE_STOPPED,
    }
}
