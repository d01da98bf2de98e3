//! The device actor. It puts all operations on one device and its modules in one order, and coordinates its parts.
//!
//! This file dispatches the messages of the mailbox and has the ways to wait: [`DeviceActor::change`] and
//! [`DeviceActor::after_barrier`] pause the mailbox, [`DeviceActor::propose`] does not. The other files contain the requests,
//! by feature.

mod c2d;
mod mailbox;
mod methods;
mod presence;
mod registry;
mod resume;
mod sessions;
mod telemetry;
mod twin;
mod uploads;
mod views;

use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler};
use bytes::Bytes;
use ironhub_api::session::{Batch, SessionReply, SessionRequest};
use ironhub_domain::HubError;
use ironhub_domain::partition::{Command, Outcome};

use super::c2d::C2d;
use super::identities::Identities;
use super::methods::Methods;
use super::presence::Presence;
use super::reply::Reply;
use super::sessions::Sessions;
use super::twin::Twins;
use crate::partition::commands;

pub(super) use mailbox::SessionCall;

pub(crate) type Ctx = Context<DeviceActor>;

pub(super) type Call = mailbox::Call<Run>;

/// Processes a request within the actor.
pub(super) type Run = Box<dyn FnOnce(&mut DeviceActor, &mut Ctx) + Send>;

/// One active device with its modules.
pub(crate) struct DeviceActor {
    identities: Identities,
    sessions: Sessions,
    presence: Presence,
    twins: Twins,
    c2d: C2d,
    methods: Methods,
}

// Every connected device has an actor, so state that few devices need must be allocated when it is first used.
const _: () = assert!(size_of::<DeviceActor>() <= 248);

impl Actor for DeviceActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Ctx) {
        self.restore_presence(None, ctx);
    }
}

impl Handler<Call> for DeviceActor {
    type Result = ();

    fn handle(&mut self, call: Call, ctx: &mut Ctx) {
        match call {
            Call::Connect(attempt) => self.connect(attempt, ctx),
            Call::Control { session, control } => self.control(&session, *control, ctx),
            Call::FromSession(call) => self.on_session_call(call, ctx),
            Call::Run(run) => run(self, ctx),
        }
    }
}

impl DeviceActor {
    pub(super) fn new(identities: Identities) -> Self {
        Self {
            identities,
            sessions: Sessions::default(),
            presence: Presence::default(),
            twins: Twins::default(),
            c2d: C2d::default(),
            methods: Methods::default(),
        }
    }

    fn on_session_call(&mut self, call: SessionCall, ctx: &mut Ctx) {
        let SessionCall { session, port, number, request, admission } = call;
        let is_live = self.sessions.live(session.module.as_ref(), session.number).is_some();
        match request {
            SessionRequest::PublishWill { message, auth, model_id, table_key } => {
                let reply = Reply::Session(port, number, done);
                self.store_d2c(
                    session.module,
                    (auth, model_id),
                    &Batch { messages: vec![*message], table_key },
                    admission,
                    reply,
                    ctx,
                );
            }
            _ if !is_live => port.reply(number, Err(HubError::SessionFenced)),
            SessionRequest::SendD2c(batch) => {
                let reply = Reply::Session(port, number, done);
                self.send_d2c(session.module.as_ref(), &batch, admission, reply, ctx);
            }
            SessionRequest::SettleC2d { lock, settlement } => {
                let reply = Reply::Session(port, number, done);
                self.settle_c2d(session.module, Some(session.number), lock, settlement, reply, ctx);
            }
            SessionRequest::GetTwin => {
                let reply = Reply::Session(port, number, SessionReply::Twin);
                let group = self.identities.group();
                self.in_turn(group, session.module, &[], ctx, |actor, module, turn, ctx| {
                    actor.device_twin(module, reply, turn, ctx);
                });
            }
            SessionRequest::PatchReported { patch, if_version, number: id, is_repeated } => {
                let reply = Reply::Session(port, number, SessionReply::Version);
                self.in_turn(
                    self.identities.group(),
                    session.module,
                    &patch.clone(),
                    ctx,
                    move |actor, module, turn, ctx| match actor
                        .find_patch(module.as_ref(), id.filter(|_| is_repeated))
                    {
                        Some(result) => drop(reply.send(result)),
                        None => {
                            actor.patch_reported(module, &patch, if_version, id, (reply, turn), ctx)
                        }
                    },
                );
            }
            SessionRequest::Store(stored) => {
                self.store_session(session.module, stored, Reply::Session(port, number, done), ctx);
            }
            SessionRequest::Renew(credentials) => {
                port.reply(number, self.renew(&session, &credentials, None));
            }
        }
    }

    /// Proposes an encoded change and pauses the mailbox until it is applied. Otherwise a later request could be decided by
    /// the old state and applied after the change (architecture.md, invariant 6).
    fn change(
        &mut self,
        command: Bytes,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<Outcome, HubError>, &mut Ctx) + 'static,
    ) {
        let outcome = self.identities.context().submit(command);
        ctx.wait(wrap_future(outcome).map(move |outcome, actor: &mut Self, ctx| {
            if matches!(outcome, Err(HubError::OutcomeUnknown)) {
                // The change may have been applied, so load the state from the records.
                actor.reload(ctx);
            }
            done(actor, outcome, ctx);
        }));
    }

    /// Proposes a command after all earlier commands. The mailbox continues in the meantime. The queue of the partition
    /// limits the number of pending commands.
    fn propose(
        &mut self,
        command: &Command,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<Outcome, HubError>, &mut Ctx) + 'static,
    ) {
        let outcome = self.identities.context().submit(commands::encode(command));
        let work = self.identities.begin_work();
        ctx.spawn(wrap_future(outcome).map(move |outcome, actor: &mut Self, ctx| {
            done(actor, outcome, ctx);
            drop(work);
        }));
    }

    /// Starts a timer. The actor stays in the directory until it has run.
    fn run_later(
        &self,
        delay: Duration,
        ctx: &mut Ctx,
        run: impl FnOnce(&mut Self, &mut Ctx) + 'static,
    ) {
        let work = self.identities.begin_work();
        ctx.run_later(delay, move |actor, ctx| {
            run(actor, ctx);
            drop(work);
        });
    }

    /// Whether a timer or a command of this actor can still change the records.
    pub(super) fn has_work(&self) -> bool {
        self.identities.has_work()
    }

    /// Calls `done` when the records contain everything that was acknowledged before. The mailbox pauses, so that the
    /// reads and changes of a session keep their order.
    fn after_barrier(
        &mut self,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<(), HubError>) + 'static,
    ) {
        let context = self.identities.context().clone();
        let passed = async move { context.partition().read_barrier().await };
        ctx.wait(wrap_future(passed).map(move |passed, actor: &mut Self, _| done(actor, passed)));
    }
}

fn done((): ()) -> SessionReply {
    SessionReply::Done
}
