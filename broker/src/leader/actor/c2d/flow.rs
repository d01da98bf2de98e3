//! The flow of cloud-to-device messages to one session: its credit, the messages that it holds, and its pending command.

use std::ops::ControlFlow::{self, Break, Continue};

use ironhub_api::session::{HeldDelivery, SessionEvent};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{Delivery, Entry, LockToken, Settlement};
use ironhub_domain::partition::Command;
use ironhub_domain::time::HubTime;

use super::attempts::{HeldMessage, renew};
use super::queue::{has_expired_lock, is_free};
use super::repeats::DeliveredMessages;
use crate::clock;
use crate::defects::Defect;
use crate::leader::actor::identities::{Identities, report_unreadable};
use crate::leader::actor::sessions::ActorSession;
use crate::metrics::device as meters;

/// Maximum number of messages that one command locks. It is the window of an MQTT session.
const LOCKS_AT_ONCE: usize = 16;

/// The next step of a delivery, which the actor executes.
#[must_use]
pub(crate) enum Step {
    /// Nothing, until messages or credit arrive or the pending command is applied.
    Wait,
    /// Look for more messages.
    Deliver,
    /// Look for messages after a pause.
    Retry,
    /// Propose the command, and pass its outcome to `C2d::on_locked`.
    Lock(Command, PendingLock),
    /// Release the locks of sessions, except those that the live session holds.
    ReleaseStale,
    /// Release all locks of sessions. These messages were sent to the client.
    Release(Vec<HeldMessage>),
    /// The same, and then close the session, because its queue is full.
    ReleaseAndClose(Vec<HeldMessage>),
}

pub(crate) struct PendingLock {
    pub(super) command: u64,
}

/// The messages that the next command locks.
pub(super) struct LockPlan {
    pub(super) count: usize,
    pub(super) now: HubTime,
    /// Messages that are held back, because they may have expired.
    pub(super) doubtful: Vec<u64>,
    pub(super) has_expired_lock: bool,
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    credit: u32,
    /// Credit that is reserved for the pending lock command.
    reserved: u32,
    /// Messages that were sent to the session and are not settled.
    held: Vec<HeldMessage>,
    /// Messages may be locked but were not sent, because the session is closing or was resumed.
    undelivered: bool,
    /// Number of the pending lock or release command.
    pending_command: Option<u64>,
    /// Something changed while a command was pending.
    changed: bool,
    /// No messages are locked by an older session.
    stale_released: bool,
    /// A timer will retry.
    retrying: bool,
}

impl Flow {
    /// The flow of a resumed session. `has_stale` is true if a command of its former flow may still lock messages.
    pub(super) fn resume(
        identities: &Identities,
        session: &ActorSession,
        held: &[HeldDelivery],
        has_stale: bool,
    ) -> Self {
        let queue = identities.context().load_c2d_queue(&identities.id(session.module()));
        let entries = queue.unwrap_or_default().entries;
        let held = held.iter().map(|delivery| {
            let entry = entries.iter().find(|entry| entry.sequence == delivery.sequence);
            // The former leader may have renewed the lock of an MQTT client.
            let renewed =
                entry.and_then(|entry| entry.lock).filter(|lock| lock.holder.is_session());
            let renewed = renewed.filter(|_| session.awaits_puback());
            let lock = renewed.map_or(delivery.lock, |lock| lock.token);
            HeldMessage { lock, ..HeldMessage::new(*delivery) }
        });
        let stale_released = Defect::UnlistedLockKept.is_seeded();
        Self { held: held.collect(), undelivered: has_stale, stale_released, ..Self::default() }
    }

    /// Starts a command that releases stale locks. Returns the sequence numbers of the messages that stay locked.
    pub(super) fn keep_held(&mut self, command: u64) -> Vec<u64> {
        self.undelivered = false;
        self.begin(command);
        self.held.iter().map(|held| held.sequence).collect()
    }

    pub(super) fn add_credit(&mut self, more: u32) {
        self.credit = self.credit.saturating_add(more);
    }

    /// Messages that are already being locked are still sent.
    pub(super) fn clear_credit(&mut self) {
        self.credit = 0;
        self.reserved = 0;
    }

    /// Whether messages may be locked for the session.
    pub(super) fn may_hold(&self) -> bool {
        !self.held.is_empty() || self.undelivered || self.pending_command.is_some()
    }

    /// Messages that were sent to the client and not settled.
    pub(super) fn sent_messages(&self, session: &ActorSession) -> Vec<HeldMessage> {
        if self.held.is_empty() {
            return Vec::new();
        }
        let unsent = session.unsent_c2d();
        self.held.iter().copied().filter(|held| !unsent.contains(&held.known)).collect()
    }

    /// Starts a command. The outcome of an earlier command is ignored from now on.
    pub(super) fn begin(&mut self, command: u64) {
        self.pending_command = Some(command);
        self.changed = false;
    }

    pub(super) fn is_pending(&self, command: u64) -> bool {
        self.pending_command == Some(command)
    }

    /// Returns whether this changes the state.
    pub(super) fn set_retrying(&mut self, retrying: bool) -> bool {
        std::mem::replace(&mut self.retrying, retrying) != retrying
    }

    /// Finds the messages to lock and reserves credit for them, or breaks with another step.
    pub(super) fn plan_locks(
        &mut self,
        identities: &Identities,
        session: &ActorSession,
    ) -> ControlFlow<Step, LockPlan> {
        if self.pending_command.is_some() {
            self.changed = true;
            return Break(Step::Wait);
        }
        let awaits_puback = session.awaits_puback();
        let may_renew = awaits_puback && !self.held.is_empty();
        if self.stale_released && self.credit == 0 && !may_renew {
            return Break(Step::Wait);
        }
        let identity = identities.id(session.module());
        let queue = match identities.context().load_c2d_queue(&identity) {
            Ok(queue) => queue,
            Err(error) => {
                report_unreadable("a C2D queue", &error);
                return Break(Step::Retry);
            }
        };
        self.held
            .retain(|held| queue.entries.iter().any(|entry| is_held(held, entry, awaits_puback)));
        let mut locked = queue.entries.iter().filter(|entry| is_locked_by_session(entry));
        if !self.stale_released
            && (self.undelivered
                || locked
                    .any(|locked| self.held.iter().all(|held| held.sequence != locked.sequence)))
        {
            // Locks of an earlier session, or messages that were lost on their way to this one.
            return Break(Step::ReleaseStale);
        }
        self.stale_released = true;
        let now = clock::hub_time();
        let mut doubtful = clock::find_doubtful(&queue);
        let (held, free): (Vec<_>, Vec<_>) =
            queue.entries.iter().filter(|entry| is_free(entry, now)).partition(|entry| {
                awaits_puback && self.held.iter().any(|held| is_held(held, entry, awaits_puback))
            });
        // A client that has not acknowledged a message keeps it: its expired lock is renewed, which needs no credit. Such
        // messages are the oldest in the queue, so the command locks them first.
        doubtful.retain(|sequence| held.iter().all(|entry| entry.sequence != *sequence));
        let new_max = LOCKS_AT_ONCE.min(self.credit as usize);
        let new =
            free.iter().filter(|entry| !doubtful.contains(&entry.sequence)).take(new_max).count();
        if held.len() + new == 0 {
            return Break(if doubtful.is_empty() { Step::Wait } else { Step::Retry });
        }
        self.reserved = new as u32;
        self.credit -= self.reserved;
        let has_expired_lock = has_expired_lock(&queue, now);
        Continue(LockPlan { count: held.len() + new, now, doubtful, has_expired_lock })
    }

    /// Sends the messages that the pending command has locked. Also returns the outcomes that the client reported while
    /// their locks were expired.
    pub(super) fn on_locked(
        &mut self,
        session: &ActorSession,
        mut locked: Result<Vec<Delivery>, HubError>,
        delivered: &mut DeliveredMessages,
    ) -> (Vec<(LockToken, Settlement)>, Step) {
        self.pending_command = None;
        let outcomes = match &mut locked {
            Ok(deliveries) if session.awaits_puback() => renew(&mut self.held, deliveries),
            _ => Vec::new(),
        };
        let count = locked.as_ref().map_or(0, Vec::len) as u32;
        self.credit = self.credit.saturating_add(self.reserved.saturating_sub(count));
        self.reserved = 0;
        let step = match locked {
            Ok(deliveries) => self.send(session, deliveries, delivered),
            Err(error) => {
                tracing::debug!(%error, "failed to lock C2D messages");
                Step::Retry
            }
        };
        (outcomes, step)
    }

    fn send(
        &mut self,
        session: &ActorSession,
        deliveries: Vec<Delivery>,
        delivered: &mut DeliveredMessages,
    ) -> Step {
        if deliveries.is_empty() {
            return if self.changed { Step::Deliver } else { Step::Wait };
        }
        if session.is_finishing() {
            // Released when the session has ended. Until then it may settle others, whose locks must remain.
            self.undelivered = true;
            return Step::Wait;
        }
        deliveries.iter().for_each(|delivery| delivered.add(session.module(), delivery));
        if !session.features().c2d {
            return Step::Release(self.sent_messages(session));
        }
        let locked: Vec<HeldMessage> =
            deliveries.iter().map(|delivery| HeldMessage::new(delivery.into())).collect();
        if session.push(SessionEvent::C2d(deliveries)).is_err() {
            return Step::ReleaseAndClose(self.sent_messages(session));
        }
        meters::c2d_delivered(locked.len() as u32);
        self.held.retain(|held| locked.iter().all(|new| new.sequence != held.sequence));
        self.held.extend(locked);
        Step::Deliver
    }

    pub(super) fn begin_release(&mut self, command: u64) {
        self.credit = self.credit.saturating_add(self.reserved);
        self.reserved = 0;
        self.held = Vec::new();
        self.undelivered = false;
        self.begin(command);
    }

    pub(super) fn on_released(&mut self, is_released: bool) {
        self.pending_command = None;
        self.stale_released = is_released;
    }

    /// The current lock of the message that the client knows by this lock.
    pub(super) fn current_lock(&self, known: LockToken) -> Option<LockToken> {
        self.held.iter().find(|held| held.known == known).map(|held| held.lock)
    }

    pub(super) fn remove(&mut self, known: LockToken) {
        if let Some(index) = self.held.iter().position(|held| held.known == known) {
            self.held.remove(index);
        }
    }

    /// Keeps the outcome of a message whose lock has expired, until the lock is renewed.
    pub(super) fn defer(&mut self, known: LockToken, outcome: Settlement) {
        if let Some(held) = self.held.iter_mut().find(|held| held.known == known) {
            held.outcome = Some(outcome);
        }
    }
}

fn is_locked_by_session(entry: &Entry) -> bool {
    entry.lock.is_some_and(|lock| lock.holder.is_session())
}

/// A client that sends PUBACKs holds a message even after its lock has expired.
fn is_held(held: &HeldMessage, entry: &Entry, awaits_puback: bool) -> bool {
    if awaits_puback {
        entry.sequence == held.sequence
    } else {
        entry.lock.is_some_and(|lock| lock.token == held.lock)
    }
}
