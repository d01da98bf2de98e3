//! Proposes the commands of cloud-to-device messages. The mailbox continues while they are pending.

use std::time::Duration;

use ironhub_api::session::CloseReason;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Delivery, LockToken, Settlement};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::{Command, Outcome};

use super::{Ctx, DeviceActor};
use crate::clock::now;
use crate::leader::actor::c2d::{Enqueue, HeldMessage, PendingLock, Step};
use crate::leader::actor::reply::Reply;
use crate::leader::context::unexpected_outcome;
use crate::metrics::device as meters;

/// Delay before a failed command is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl DeviceActor {
    /// Adds a message to the queue, and returns its sequence number when it is durable.
    pub(crate) fn enqueue_c2d(
        &mut self,
        module: Option<ModuleId>,
        message: C2dMessage,
        reply: Reply<u64>,
        ctx: &mut Ctx,
    ) {
        let watched = self.tap().map(|tap| (tap, message.clone()));
        let enqueue = match self.c2d.enqueue(&self.identities, module.as_ref(), message) {
            Ok(Enqueue::New(command)) => command,
            Ok(Enqueue::Repeated(sequence)) => return drop(reply.send(Ok(sequence))),
            Err(error) => return drop(reply.send(Err(error))),
        };
        self.propose(&enqueue, ctx, move |actor, outcome, ctx| {
            let sequence = outcome.and_then(|outcome| match outcome {
                Outcome::Enqueued(sequence) => Ok(sequence),
                other => Err(unexpected_outcome(&other)),
            });
            if sequence.is_ok() {
                meters::c2d_enqueued();
            }
            if let (Some((tap, message)), Ok(sequence)) = (watched, &sequence) {
                let name = name_message(message.system.message_id.as_deref(), *sequence);
                tap.note("command", module.as_ref(), &message.body, format!("{name} is queued"));
            }
            let _ = reply.send(sequence);
            // Also if the outcome is unknown, because the message may be in the queue.
            actor.deliver_c2d(module.as_ref(), ctx);
        });
    }

    /// Removes all messages, and returns their number.
    pub(crate) fn purge_c2d(&self, module: Option<ModuleId>, reply: Reply<u32>) {
        if let Err(error) = self.identities.check_registered(module.as_ref()) {
            let _ = reply.send(Err(error));
            return;
        }
        let identity = self.identities.id(module.as_ref());
        self.identities.propose(&Command::PurgeC2d { identity, now: now() }, move |outcome| {
            let count = outcome.and_then(|outcome| match outcome {
                Outcome::Affected(count) => Ok(count),
                other => Err(unexpected_outcome(&other)),
            });
            let _ = reply.send(count);
        });
    }

    /// Locks one message for an HTTPS request.
    pub(crate) fn receive_c2d(
        &mut self,
        module: Option<ModuleId>,
        reply: Reply<Option<Delivery>>,
        ctx: &mut Ctx,
    ) {
        let session = self.sessions.current(module.as_ref());
        match self.c2d.receive(&self.identities, module.as_ref(), session) {
            Ok(Some(lock)) => self.propose(&lock, ctx, move |actor, outcome, _| {
                let _ = reply.send(actor.c2d.on_received(module.as_ref(), outcome));
            }),
            Ok(None) => drop(reply.send(Ok(None))),
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    /// Settles a delivery for the session with this number, or for an HTTPS request.
    pub(crate) fn settle_c2d(
        &mut self,
        module: Option<ModuleId>,
        session: Option<u64>,
        lock: LockToken,
        settlement: Settlement,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        if let Err(error) = self.identities.check_may_act(module.as_ref()) {
            return drop(reply.send(Err(error)));
        }
        let watched =
            self.tap().and_then(|tap| Some((tap, self.name_lock(module.as_ref(), lock)?)));
        let live = session.and_then(|number| self.sessions.live(module.as_ref(), number));
        let (settle, pending) =
            self.c2d.settle(&self.identities, module.as_ref(), live, lock, settlement);
        self.propose(&settle, ctx, move |actor, outcome, ctx| {
            let live = session.and_then(|number| actor.sessions.live(module.as_ref(), number));
            if !actor.c2d.on_settled(live, pending, &outcome) {
                return actor.settle_c2d(module, session, lock, settlement, reply, ctx);
            }
            if let (Some((tap, name)), Ok(_)) = (watched, &outcome) {
                let verb = match settlement {
                    Settlement::Complete => "completed",
                    Settlement::Reject => "rejected",
                    Settlement::Abandon => "abandoned",
                };
                tap.note("settlement", module.as_ref(), b"", format!("{name} is {verb}"));
            }
            let _ = reply.send(outcome.map(|_| ()));
            if settlement == Settlement::Abandon {
                actor.deliver_c2d(module.as_ref(), ctx);
            }
        });
    }

    /// Names the message with this lock, for a tap.
    fn name_lock(&self, module: Option<&ModuleId>, lock: LockToken) -> Option<String> {
        let queue = self.identities.context().load_c2d_queue(&self.identities.id(module)).ok()?;
        let entry =
            queue.entries.iter().find(|entry| entry.lock.is_some_and(|held| held.token == lock))?;
        Some(name_message(entry.message_id.as_deref(), entry.sequence))
    }

    /// Releases expired locks and removes expired messages.
    pub(crate) fn sweep_c2d(&mut self, module: Option<ModuleId>, reply: Reply<()>, ctx: &mut Ctx) {
        let session = self.sessions.current(module.as_ref());
        let Some(sweep) = self.c2d.sweep(&self.identities, module.as_ref(), session) else {
            return drop(reply.send(Ok(())));
        };
        self.propose(&sweep, ctx, move |actor, outcome, ctx| {
            let _ = reply.send(outcome.map(|_| ()));
            actor.deliver_c2d(module.as_ref(), ctx);
        });
    }

    /// Locks and sends messages. Must be called whenever messages were added or released, or the session got credit.
    pub(super) fn deliver_c2d(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        if let Some(session) = self.sessions.current(module) {
            let step = self.c2d.deliver(&self.identities, session);
            self.run_c2d_step(module, step, ctx);
        }
    }

    pub(super) fn release_c2d(
        &mut self,
        module: Option<&ModuleId>,
        sent: Vec<HeldMessage>,
        ctx: &mut Ctx,
    ) {
        let release = self.c2d.release(&self.identities, module, sent);
        self.propose_release(module, release, ctx);
    }

    fn propose_release(
        &mut self,
        module: Option<&ModuleId>,
        (release, number): (Command, u64),
        ctx: &mut Ctx,
    ) {
        let module = module.cloned();
        self.propose(&release, ctx, move |actor, outcome, ctx| {
            let step = actor.c2d.on_released(module.as_ref(), number, &outcome);
            actor.run_c2d_step(module.as_ref(), step, ctx);
        });
    }

    fn run_c2d_step(&mut self, module: Option<&ModuleId>, step: Step, ctx: &mut Ctx) {
        match step {
            Step::Wait => {}
            Step::Deliver => self.deliver_c2d(module, ctx),
            Step::Retry => {
                if self.c2d.begin_retry(module) {
                    let module = module.cloned();
                    self.run_later(RETRY_AFTER, ctx, move |actor, ctx| {
                        actor.c2d.end_retry(module.as_ref());
                        actor.deliver_c2d(module.as_ref(), ctx);
                    });
                }
            }
            Step::Lock(lock, pending) => {
                let module = module.cloned();
                self.propose(&lock, ctx, move |actor, outcome, ctx| {
                    actor.on_c2d_locked(module.as_ref(), &pending, outcome, ctx);
                });
            }
            Step::ReleaseStale => {
                let release = self.c2d.release_stale(&self.identities, module);
                self.propose_release(module, release, ctx);
            }
            Step::Release(sent) => self.release_c2d(module, sent, ctx),
            Step::ReleaseAndClose(sent) => {
                self.release_c2d(module, sent, ctx);
                self.close_session(module, CloseReason::Slow, ctx);
            }
        }
    }

    fn on_c2d_locked(
        &mut self,
        module: Option<&ModuleId>,
        pending: &PendingLock,
        outcome: Result<Outcome, HubError>,
        ctx: &mut Ctx,
    ) {
        let Some(session) = self.sessions.current(module) else { return };
        let (deferred, step) = self.c2d.on_locked(session, pending, outcome);
        if !deferred.is_empty() {
            let number = self.sessions.current_number(module);
            let module = module.cloned();
            self.run_later(Duration::ZERO, ctx, move |actor, ctx| {
                for (lock, settlement) in deferred {
                    let (ignored, _) = Reply::channel();
                    actor.settle_c2d(module.clone(), number, lock, settlement, ignored, ctx);
                }
            });
        }
        self.run_c2d_step(module, step, ctx);
    }
}

fn name_message(id: Option<&str>, sequence: u64) -> String {
    id.map_or_else(|| format!("message {sequence}"), str::to_owned)
}
