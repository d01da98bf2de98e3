//! Delivery of cloud-to-device messages: lock for a receiver, settle or release (device-protocols.md 7.4).
//!
//! The queue is a record with rules in `domain`. Commands of a device are applied in the order of their proposal.

use std::time::Duration;

use actix::AsyncContext;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{
    self, Delivery, DeliveryPolicy, Holder, LockToken, QueueTime, Settlement,
};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::limits::C2D_LOCK_MS;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;
use tokio::sync::oneshot;

use super::c2d_attempts::{HeldMessage, renew};
use super::c2d_time::{count_locks, has_lapsed};
use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use crate::leader::context::unexpected_outcome;
use crate::metrics::device as meters;
use crate::partition::records;
use ironhub_api::session::{CloseReason, Push};

/// Maximum number of messages that one command locks. It is the window of an MQTT session.
const LOCKS_AT_ONCE: usize = 16;
/// Delay before a failed command is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The state of the message flow to one session.
#[derive(Debug, Default)]
pub(super) struct C2dFlow {
    credit: u32,
    /// Credit that is reserved for the pending lock command.
    reserved: u32,
    /// Messages that were sent to the session and are not settled.
    pub(super) held: Vec<HeldMessage>,
    /// Messages were locked but not sent, because the session is closing.
    undelivered: bool,
    /// Number of the pending lock or release command.
    pending_command: Option<u64>,
    /// Number of the last command.
    commands: u64,
    /// Something changed while a command was pending.
    changed: bool,
    /// No messages are locked by an older session.
    stale_released: bool,
    /// A timer will retry.
    retrying: bool,
}

impl C2dFlow {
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

    /// Starts a command. The outcome of an earlier command is ignored from now on.
    fn begin(&mut self) -> u64 {
        self.commands += 1;
        self.pending_command = Some(self.commands);
        self.changed = false;
        self.commands
    }
}

impl DeviceActor {
    /// Locks and sends messages. Must be called whenever messages were added or released, or the session got credit.
    pub(super) fn deliver_c2d(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let identity = self.identity_id(module);
        let Some((session, live)) = self.sessions.current_mut(module) else { return };
        let (holder, awaits_puback) = (live.holder, live.awaits_puback);
        let Some(flow) = live.c2d.as_deref_mut().filter(|_| live.features.c2d) else { return };
        if flow.pending_command.is_some() {
            flow.changed = true;
            return;
        }
        let may_renew = awaits_puback && !flow.held.is_empty();
        if flow.stale_released && flow.credit == 0 && !may_renew {
            return;
        }
        let queue =
            match self.context.read(|store, group| records::c2d_queue(store, group, &identity)) {
                Ok(queue) => queue,
                Err(error) => {
                    tracing::error!(%error, "failed to read a C2D queue");
                    return self.retry_delivery(module, ctx);
                }
            };
        let is_stale = |entry: &c2d::Entry| entry.lock.is_some_and(|lock| lock.holder.is_session());
        if !flow.stale_released && queue.entries.iter().any(is_stale) {
            // Locks of an earlier session, perhaps before a restart. It is unknown which messages it has sent.
            return self.release_c2d(module.cloned(), Vec::new(), ctx);
        }
        flow.stale_released = true;
        let is_held = |held: &HeldMessage, entry: &c2d::Entry| match awaits_puback {
            true => entry.sequence == held.sequence,
            false => entry.lock.is_some_and(|lock| lock.token == held.lock),
        };
        flow.held.retain(|held| queue.entries.iter().any(|entry| is_held(held, entry)));
        let QueueTime { now, mut doubtful } = self.context.time_of(&identity, &queue);
        let (held, free): (Vec<_>, Vec<_>) =
            queue.entries.iter().filter(|entry| is_free(entry, now)).partition(|entry| {
                awaits_puback && flow.held.iter().any(|held| is_held(held, entry))
            });
        // A client that has not acknowledged a message keeps it: its expired lock is renewed, which needs no credit. Such
        // messages are the oldest in the queue, so the command locks them first.
        doubtful.retain(|sequence| held.iter().all(|entry| entry.sequence != *sequence));
        let new_max = LOCKS_AT_ONCE.min(flow.credit as usize);
        let (new, locks) = count_locks(&free, &doubtful, new_max);
        if held.len() + new == 0 {
            if !doubtful.is_empty() {
                self.retry_delivery(module, ctx);
            }
            return;
        }
        let tokens: Vec<LockToken> = (0..held.len() + locks).map(|_| new_token()).collect();
        flow.reserved = new as u32;
        flow.credit -= flow.reserved;
        let command = flow.begin();
        if has_lapsed(&queue, now) {
            let sweep = self.sweep_command(module, now);
            self.propose(&sweep, ctx, |_, _, _| {});
        }
        let lock = Command::LockC2d { identity, tokens, holder, now };
        let module = module.cloned();
        self.propose(&lock, ctx, move |actor, mut outcome, ctx| {
            if let Ok(Outcome::Locked(deliveries)) = &mut outcome {
                deliveries.retain(|delivery| !doubtful.contains(&delivery.sequence));
            }
            actor.on_locked(module.as_ref(), (session, command), outcome, ctx);
        });
    }

    fn on_locked(
        &mut self,
        module: Option<&ModuleId>,
        (session, command): (u64, u64),
        outcome: Result<Outcome, HubError>,
        ctx: &mut Ctx,
    ) {
        let Some(live) = self.sessions.live_mut(module, session) else { return };
        let (features, awaits_puback) = (live.features, live.awaits_puback);
        let Some(flow) =
            live.c2d.as_deref_mut().filter(|flow| flow.pending_command == Some(command))
        else {
            return;
        };
        flow.pending_command = None;
        let (mut deliveries, failed) = match outcome {
            Ok(Outcome::Locked(deliveries)) => (deliveries, None),
            Ok(other) => (Vec::new(), Some(unexpected_outcome(&other))),
            Err(error) => (Vec::new(), Some(error)),
        };
        let outcomes = match awaits_puback {
            true => renew(&mut flow.held, &mut deliveries),
            false => Vec::new(),
        };
        if !outcomes.is_empty() {
            let module = module.cloned();
            ctx.run_later(Duration::ZERO, move |actor, ctx| {
                for (lock, outcome) in outcomes {
                    let (reply, _) = oneshot::channel();
                    actor.settle_c2d(module.clone(), Some(session), lock, outcome, reply, ctx);
                }
            });
        }
        let count = deliveries.len() as u32;
        flow.credit = flow.credit.saturating_add(flow.reserved.saturating_sub(count));
        flow.reserved = 0;
        if let Some(error) = failed {
            tracing::debug!(%error, "failed to lock C2D messages");
            return self.retry_delivery(module, ctx);
        }
        if deliveries.is_empty() {
            if flow.changed {
                self.deliver_c2d(module, ctx);
            }
            return;
        }
        if live.pending_close.is_some() {
            // Released when the session has ended. Until then it may settle others, whose locks must remain.
            flow.undelivered = true;
            return;
        }
        deliveries.iter().for_each(|delivery| self.delivered_c2d.add(module, delivery));
        let locked: Vec<HeldMessage> = deliveries.iter().map(HeldMessage::new).collect();
        let is_taken = features.c2d && live.sink.push(Push::C2d(deliveries));
        if !is_taken {
            let sent = live.sent_c2d();
            self.release_c2d(module.cloned(), sent, ctx);
            if features.c2d {
                self.close_session(module, CloseReason::Slow, ctx);
            }
            return;
        }
        flow.held.retain(|held| locked.iter().all(|new| new.sequence != held.sequence));
        flow.held.extend(locked);
        meters::c2d_delivered(count);
        self.deliver_c2d(module, ctx);
    }

    fn retry_delivery(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let Some((_, live)) = self.sessions.current_mut(module) else { return };
        let Some(flow) = live.c2d.as_deref_mut() else { return };
        if std::mem::replace(&mut flow.retrying, true) {
            return;
        }
        let module = module.cloned();
        ctx.run_later(RETRY_AFTER, move |actor, ctx| {
            if let Some((_, live)) = actor.sessions.current_mut(module.as_ref())
                && let Some(flow) = &mut live.c2d
            {
                flow.retrying = false;
            }
            actor.deliver_c2d(module.as_ref(), ctx);
        });
    }

    /// Releases all messages that sessions of this identity have locked, also by pending commands, because those are
    /// applied first. The delivery count of the messages in `sent` increases.
    pub(super) fn release_c2d(
        &mut self,
        module: Option<ModuleId>,
        sent: Vec<HeldMessage>,
        ctx: &mut Ctx,
    ) {
        let current = self.sessions.current_mut(module.as_ref());
        let of_session = current.and_then(|(session, live)| {
            let flow = live.c2d.as_deref_mut()?;
            flow.credit = flow.credit.saturating_add(flow.reserved);
            (flow.reserved, flow.held, flow.undelivered) = (0, Vec::new(), false);
            Some((session, flow.begin()))
        });
        let identity = self.identity_id(module.as_ref());
        let delivery_policy = self.delivery_policy(module.as_ref(), sent);
        let now = self.context.queue_time(&identity).now;
        self.propose(
            &Command::ReleaseC2d { identity, delivery_policy, now },
            ctx,
            move |actor, outcome, ctx| {
                let released = outcome.is_ok();
                if let Err(error) = outcome {
                    tracing::debug!(%error, "failed to release locks; they will expire");
                }
                let live = of_session.and_then(|(session, command)| {
                    let live = actor.sessions.live_mut(module.as_ref(), session)?;
                    live.c2d.as_deref_mut().filter(|flow| flow.pending_command == Some(command))
                });
                if let Some(flow) = live {
                    flow.pending_command = None;
                    flow.stale_released = released;
                }
                match released {
                    true => actor.deliver_c2d(module.as_ref(), ctx),
                    false => actor.retry_delivery(module.as_ref(), ctx),
                }
            },
        );
    }

    /// Settles a delivery for a session or for an HTTPS request.
    pub(crate) fn settle_c2d(
        &mut self,
        module: Option<ModuleId>,
        session: Option<u64>,
        lock: LockToken,
        settlement: Settlement,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        if let Err(error) = self.check_may_act(module.as_ref()) {
            return drop(reply.send(Err(error)));
        }
        let live = session.and_then(|session| self.sessions.live_mut(module.as_ref(), session));
        let held =
            live.and_then(|live| live.c2d.as_deref()?.held.iter().find(|it| it.known == lock));
        let current = held.map_or(lock, |held| held.lock);
        let identity = self.identity_id(module.as_ref());
        let settle = Command::SettleC2d {
            now: self.context.queue_time(&identity).now,
            identity,
            lock: current,
            settlement,
            deliveries_max: self.context.facts().settings.load().c2d_deliveries_max,
        };
        self.propose(&settle, ctx, move |actor, outcome, ctx| {
            if outcome.is_ok() {
                meters::c2d_settled(settlement);
                actor.delivered_c2d.settled(lock, settlement);
            }
            let live =
                session.and_then(|session| actor.sessions.live_mut(module.as_ref(), session));
            if let Some((awaits_puback, flow)) =
                live.and_then(|live| Some((live.awaits_puback, live.c2d.as_deref_mut()?)))
                && let Some(at) = flow.held.iter().position(|held| held.known == lock)
            {
                let held = &mut flow.held[at];
                if awaits_puback && outcome == Err(HubError::LockLost) {
                    if held.lock != current {
                        return actor.settle_c2d(module, session, lock, settlement, reply, ctx);
                    }
                    // The lock has expired and will be renewed.
                    held.outcome = Some(settlement);
                } else {
                    flow.held.remove(at);
                }
            }
            let _ = reply.send(outcome.map(|_| ()));
            if settlement == Settlement::Abandon {
                actor.deliver_c2d(module.as_ref(), ctx);
            }
        });
    }

    /// Locks one message for an HTTPS request. Polling an empty queue is cheap, because it proposes no command.
    pub(crate) fn receive_c2d(
        &mut self,
        module: Option<ModuleId>,
        reply: Reply<Option<Delivery>>,
        ctx: &mut Ctx,
    ) {
        let identity = self.identity_id(module.as_ref());
        let queue = self.check_may_act(module.as_ref()).and_then(|()| {
            self.context.read(|store, group| records::c2d_queue(store, group, &identity))
        });
        let queue = match queue {
            Ok(queue) => queue,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let QueueTime { now, doubtful } = self.context.time_of(&identity, &queue);
        let free: Vec<_> = queue.entries.iter().filter(|entry| is_free(entry, now)).collect();
        let (1, locks) = count_locks(&free, &doubtful, 1) else {
            return drop(reply.send(Ok(None)));
        };
        if has_lapsed(&queue, now) {
            let sweep = self.sweep_command(module.as_ref(), now);
            self.context.propose(&sweep, |_| {});
        }
        let tokens = (0..locks).map(|_| new_token()).collect();
        let lock = Command::LockC2d { identity, tokens, holder: Holder::Request, now };
        self.propose(&lock, ctx, move |actor, outcome, _| {
            let delivery = outcome.and_then(|outcome| match outcome {
                Outcome::Locked(mut deliveries) => Ok(deliveries.pop()),
                other => Err(unexpected_outcome(&other)),
            });
            if let Ok(Some(delivery)) = &delivery {
                actor.delivered_c2d.add(module.as_ref(), delivery);
            }
            meters::c2d_delivered(matches!(delivery, Ok(Some(_))).into());
            let _ = reply.send(delivery);
        });
    }

    pub(super) fn sweep_command(&mut self, module: Option<&ModuleId>, now: UnixMs) -> Command {
        // An expired lock of an MQTT session is no failed attempt, because the client may still acknowledge the message.
        let live = self.sessions.current(module).filter(|(_, live)| !live.awaits_puback);
        let mut sent = live.map(|(_, live)| live.sent_c2d()).unwrap_or_default();
        sent.retain(|held| held.sent.0.saturating_add(C2D_LOCK_MS) <= now.0);
        let delivery_policy = self.delivery_policy(module, sent);
        Command::SweepC2d { identity: self.identity_id(module), delivery_policy, now }
    }

    /// `sent` are the messages that are released.
    fn delivery_policy(
        &mut self,
        module: Option<&ModuleId>,
        mut sent: Vec<HeldMessage>,
    ) -> DeliveryPolicy {
        let deliveries_max = self.context.facts().settings.load().c2d_deliveries_max;
        sent.retain(|held| self.counted_c2d.count(module, *held));
        DeliveryPolicy { sent: sent.iter().map(|held| held.lock).collect(), deliveries_max }
    }
}

/// Whether the message can be locked now.
fn is_free(entry: &c2d::Entry, now: UnixMs) -> bool {
    entry.lock.is_none_or(|lock| lock.until <= now) && now < entry.expires
}

/// A random UUID, version 4 (RFC 9562 5.4).
fn new_token() -> LockToken {
    LockToken(uuid::Builder::from_random_bytes(rand::random()).into_uuid().into_bytes())
}
