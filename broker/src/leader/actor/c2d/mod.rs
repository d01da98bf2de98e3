//! Cloud-to-device messages: enqueue, lock for a receiver, settle or release (device-protocols.md 7.4).
//!
//! The queue is a record with rules in `domain`. Commands of a device are applied in the order of their proposal, so the
//! actor must propose each command that it gets from here at once.

mod attempts;
mod flow;
mod queue;
mod repeats;

use std::ops::ControlFlow::{Break, Continue};

use ironhub_api::session::{CloseReason, HeldDelivery};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{
    self, C2dMessage, Delivery, DeliveryPolicy, Holder, LockToken, Settlement,
};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::limits::C2D_LOCK_MS;
use ironhub_domain::partition::{Command, EnqueueC2d, Outcome};
use ironhub_domain::time::HubTime;

use super::identities::Identities;
use super::per_identity::PerIdentity;
use super::sessions::ActorSession;
use crate::clock;
use crate::defects::Defect;
use crate::leader::context::unexpected_outcome;
use crate::metrics::device as meters;
use attempts::CountedAttempts;
use flow::{Flow, LockPlan};
use queue::{has_expired_lock, is_free};
use repeats::DeliveredMessages;

pub(super) use attempts::HeldMessage;
pub(super) use flow::{PendingLock, Step};

/// The deliveries to a device and its modules.
#[derive(Default)]
pub(super) struct C2d {
    /// The flow of each live session, created when it first subscribes or gives credit.
    flows: PerIdentity<Option<Box<Flow>>>,
    /// Number of the last lock or release command. It counts across sessions, so that no flow takes the outcome of an older one.
    last_command: u64,
    delivered: DeliveredMessages,
    attempts: CountedAttempts,
}

pub(super) enum Enqueue {
    /// The hub has already accepted the message, with this sequence number.
    Repeated(u64),
    New(Command),
}

/// The outcome of a delivery that a client has reported.
#[derive(Clone, Copy)]
pub(super) struct PendingSettle {
    /// The lock that the client knows.
    known: LockToken,
    /// The lock in the command.
    current: LockToken,
    settlement: Settlement,
}

impl C2d {
    pub(super) fn enqueue(
        &self,
        identities: &Identities,
        module: Option<&ModuleId>,
        message: C2dMessage,
    ) -> Result<Enqueue, HubError> {
        let context = identities.context();
        let now = clock::hub_time();
        let ttl_ms = context.facts().settings.load().c2d_ttl_seconds.saturating_mul(1000);
        identities.check_registered(module)?;
        message.validate()?;
        let expires = c2d::expiry(&message, now.clock, ttl_ms)?;
        let identity = identities.id(module);
        if let Some(sequence) = self.delivered.find_repeated(context, &identity, &message, now)? {
            return Ok(Enqueue::Repeated(sequence));
        }
        let enqueue = EnqueueC2d { identity, message, expires, now };
        Ok(Enqueue::New(Command::EnqueueC2d(Box::new(enqueue))))
    }

    pub(super) fn on_subscribed(&mut self, module: Option<&ModuleId>) {
        self.flows.get_or_default(module).get_or_insert_default();
    }

    pub(super) fn add_credit(&mut self, module: Option<&ModuleId>, credit: u32) {
        self.flows.get_or_default(module).get_or_insert_default().add_credit(credit);
    }

    pub(super) fn clear_credit(&mut self, module: Option<&ModuleId>) {
        if let Some(flow) = self.flow_mut(module) {
            flow.clear_credit();
        }
    }

    /// Looks for messages that the live session can receive.
    pub(super) fn deliver(&mut self, identities: &Identities, session: &ActorSession) -> Step {
        let module = session.module();
        let command = self.last_command + 1;
        let Some(flow) = self.flow_mut(module).filter(|_| session.features().c2d) else {
            return Step::Wait;
        };
        let LockPlan { count, now, doubtful, has_expired_lock } =
            match flow.plan_locks(identities, session) {
                Continue(plan) => plan,
                Break(step) => return step,
            };
        flow.begin(command);
        self.last_command = command;
        if has_expired_lock {
            let sweep = self.sweep_command(identities, module, Some(session), now);
            identities.propose(&sweep, |_| {});
        }
        let identity = identities.id(module);
        let tokens = new_tokens(count);
        let lock =
            Command::LockC2d { identity, tokens, skip: doubtful, holder: session.holder(), now };
        Step::Lock(lock, PendingLock { command })
    }

    /// Sends the locked messages to the live session, if they were locked for it. Also returns the outcomes that its client
    /// reported while their locks were expired, which must be settled now.
    pub(super) fn on_locked(
        &mut self,
        session: &ActorSession,
        pending: &PendingLock,
        outcome: Result<Outcome, HubError>,
    ) -> (Vec<(LockToken, Settlement)>, Step) {
        let flow = self.flows.get_mut(session.module()).and_then(Option::as_deref_mut);
        let Some(flow) = flow.filter(|flow| flow.is_pending(pending.command)) else {
            return (Vec::new(), Step::Wait);
        };
        flow.on_locked(session, into_deliveries(outcome), &mut self.delivered)
    }

    /// Returns whether the actor must start a timer for the retry. Each flow has at most one.
    pub(super) fn begin_retry(&mut self, module: Option<&ModuleId>) -> bool {
        self.flow_mut(module).is_some_and(|flow| flow.set_retrying(true))
    }

    pub(super) fn end_retry(&mut self, module: Option<&ModuleId>) {
        if let Some(flow) = self.flow_mut(module) {
            flow.set_retrying(false);
        }
    }

    /// The unsettled messages that were sent to the client, or `None` if no messages can be locked for the session.
    pub(super) fn sent_messages(&self, session: &ActorSession) -> Option<Vec<HeldMessage>> {
        let flow = self.flow(session.module()).filter(|flow| flow.may_hold())?;
        Some(flow.sent_messages(session))
    }

    /// Returns the command that releases all messages that sessions of this identity have locked, and its number. This includes
    /// the locks of pending commands, because those are applied first. The delivery count of the messages in `sent` increases.
    pub(super) fn release(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        sent: Vec<HeldMessage>,
    ) -> (Command, u64) {
        self.last_command += 1;
        let command = self.last_command;
        if let Some(flow) = self.flow_mut(module) {
            flow.begin_release(command);
        }
        let identity = identities.id(module);
        let delivery_policy = self.delivery_policy(identities, module, sent);
        let now = clock::hub_time();
        (Command::ReleaseC2d { identity, keep: Vec::new(), delivery_policy, now }, command)
    }

    /// Like [`Self::release`], but the messages that the live session holds stay locked.
    pub(super) fn release_stale(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
    ) -> (Command, u64) {
        self.last_command += 1;
        let command = self.last_command;
        let keep = self.flow_mut(module).map_or(Vec::new(), |flow| flow.keep_held(command));
        let identity = identities.id(module);
        let delivery_policy = self.delivery_policy(identities, module, Vec::new());
        let now = clock::hub_time();
        (Command::ReleaseC2d { identity, keep, delivery_policy, now }, command)
    }

    /// Starts the flow of a resumed session, which holds these messages.
    pub(super) fn on_resumed(
        &mut self,
        identities: &Identities,
        session: &ActorSession,
        held: &[HeldDelivery],
    ) {
        let former = self.flows.take(session.module());
        let has_stale = former.is_some_and(|flow| flow.may_hold());
        if has_stale || !held.is_empty() && !Defect::HeldLockReleased.is_seeded() {
            let flow = Flow::resume(identities, session, held, has_stale);
            *self.flows.get_or_default(session.module()) = Some(Box::new(flow));
        }
    }

    pub(super) fn on_released(
        &mut self,
        module: Option<&ModuleId>,
        command: u64,
        outcome: &Result<Outcome, HubError>,
    ) -> Step {
        if let Some(flow) = self.flow_mut(module).filter(|flow| flow.is_pending(command)) {
            flow.on_released(outcome.is_ok());
        }
        let Err(error) = outcome else { return Step::Deliver };
        tracing::debug!(%error, "failed to release locks; they will expire");
        Step::Retry
    }

    /// `session` is `None` for an HTTPS request, and for a session that has ended.
    pub(super) fn settle(
        &self,
        identities: &Identities,
        module: Option<&ModuleId>,
        session: Option<&ActorSession>,
        known: LockToken,
        settlement: Settlement,
    ) -> (Command, PendingSettle) {
        let context = identities.context();
        let current = session.and_then(|_| self.flow(module)?.current_lock(known)).unwrap_or(known);
        let identity = identities.id(module);
        let settle = Command::SettleC2d {
            now: clock::hub_time(),
            identity,
            lock: current,
            settlement,
            deliveries_max: context.facts().settings.load().c2d_deliveries_max,
        };
        (settle, PendingSettle { known, current, settlement })
    }

    /// Returns `false` if the lock was renewed in the meantime, so that the message must be settled again.
    pub(super) fn on_settled(
        &mut self,
        session: Option<&ActorSession>,
        pending: PendingSettle,
        outcome: &Result<Outcome, HubError>,
    ) -> bool {
        let PendingSettle { known, current, settlement } = pending;
        if outcome.is_ok() {
            meters::c2d_settled(settlement);
            self.delivered.on_settled(known, settlement);
        }
        let Some(session) = session else { return true };
        let Some(flow) = self.flow_mut(session.module()) else { return true };
        if !session.awaits_puback() || !matches!(outcome, Err(HubError::LockLost)) {
            flow.remove(known);
        } else if flow.current_lock(known).is_some_and(|lock| lock != current) {
            return false;
        } else {
            flow.defer(known, settlement);
        }
        true
    }

    /// Returns the command that locks one message for an HTTPS request. Polling an empty queue is cheap, because it needs none.
    pub(super) fn receive(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        session: Option<&ActorSession>,
    ) -> Result<Option<Command>, HubError> {
        identities.check_may_act(module)?;
        let context = identities.context();
        let identity = identities.id(module);
        let queue = context.load_c2d_queue(&identity)?;
        let now = clock::hub_time();
        let skip = clock::find_doubtful(&queue);
        if !queue.entries.iter().any(|entry| is_free(entry, now) && !skip.contains(&entry.sequence))
        {
            return Ok(None);
        }
        if has_expired_lock(&queue, now) {
            identities.propose(&self.sweep_command(identities, module, session, now), |_| {});
        }
        Ok(Some(Command::LockC2d {
            identity,
            tokens: new_tokens(1),
            skip,
            holder: Holder::Request,
            now,
        }))
    }

    pub(super) fn on_received(
        &mut self,
        module: Option<&ModuleId>,
        outcome: Result<Outcome, HubError>,
    ) -> Result<Option<Delivery>, HubError> {
        let delivery = into_deliveries(outcome).map(|mut deliveries| deliveries.pop());
        if let Ok(Some(delivery)) = &delivery {
            self.delivered.add(module, delivery);
        }
        meters::c2d_delivered(matches!(delivery, Ok(Some(_))).into());
        delivery
    }

    /// Returns the command that releases expired locks and removes expired messages, if there are any.
    pub(super) fn sweep(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        session: Option<&ActorSession>,
    ) -> Option<Command> {
        let identity = identities.id(module);
        let now = clock::hub_time();
        let queue = identities.context().load_c2d_queue(&identity);
        // Another command may have done the work in the meantime.
        if queue.is_ok_and(|queue| queue.next_due().is_none_or(|due| now.running < due)) {
            return None;
        }
        Some(self.sweep_command(identities, module, session, now))
    }

    /// Removes the flow of a session. Returns the messages for [`Self::release`], or `None` if there is nothing to release.
    pub(super) fn on_session_end(
        &mut self,
        session: &ActorSession,
        reason: Option<CloseReason>,
    ) -> Option<Vec<HeldMessage>> {
        let flow = self.flows.take(session.module()).filter(|flow| flow.may_hold())?;
        match reason {
            // A deleted identity has no message queue.
            Some(CloseReason::Deleted) => None,
            // A shutdown of the node must not increase the delivery count.
            Some(CloseReason::ShuttingDown | CloseReason::NodeLost) => Some(Vec::new()),
            _ => Some(flow.sent_messages(session)),
        }
    }

    pub(super) fn on_device_deleted(&mut self) {
        self.delivered = DeliveredMessages::default();
    }

    fn flow(&self, module: Option<&ModuleId>) -> Option<&Flow> {
        self.flows.get(module)?.as_deref()
    }

    fn flow_mut(&mut self, module: Option<&ModuleId>) -> Option<&mut Flow> {
        self.flows.get_mut(module)?.as_deref_mut()
    }

    fn sweep_command(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        session: Option<&ActorSession>,
        now: HubTime,
    ) -> Command {
        // An expired lock of an MQTT session is no failed attempt, because the client may still acknowledge the message.
        let session = session.filter(|session| !session.awaits_puback());
        let mut sent = session.and_then(|session| self.sent_messages(session)).unwrap_or_default();
        sent.retain(|held| held.sent.0.saturating_add(C2D_LOCK_MS) <= now.clock.0);
        let delivery_policy = self.delivery_policy(identities, module, sent);
        Command::SweepC2d { identity: identities.id(module), delivery_policy, now }
    }

    /// `sent` are the messages that are released.
    fn delivery_policy(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        mut sent: Vec<HeldMessage>,
    ) -> DeliveryPolicy {
        let deliveries_max = identities.context().facts().settings.load().c2d_deliveries_max;
        sent.retain(|held| self.attempts.count(module, *held));
        DeliveryPolicy { sent: sent.iter().map(|held| held.lock).collect(), deliveries_max }
    }
}

fn into_deliveries(outcome: Result<Outcome, HubError>) -> Result<Vec<Delivery>, HubError> {
    match outcome? {
        Outcome::Locked(deliveries) => Ok(deliveries),
        other => Err(unexpected_outcome(&other)),
    }
}

fn new_tokens(count: usize) -> Vec<LockToken> {
    (0..count).map(|_| new_token()).collect()
}

/// A random UUID, version 4 (RFC 9562 5.4).
fn new_token() -> LockToken {
    LockToken(uuid::Builder::from_random_bytes(rand::random()).into_uuid().into_bytes())
}
