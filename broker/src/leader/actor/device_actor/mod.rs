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
mod sessions;
mod telemetry;
mod twin;
mod uploads;
mod views;

use std::sync::atomic::Ordering;

use actix::fut::wrap_future;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler};
use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::partition::{Command, Outcome};

use super::c2d::C2d;
use super::identities::Identities;
use super::methods::Methods;
use super::presence::Presence;
use super::sessions::{SessionKey, Sessions};
use super::twin::Twins;
use crate::metrics::device as meters;
use crate::partition::commands;

pub(super) use mailbox::{Backlog, SessionCall};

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
const _: () = assert!(size_of::<DeviceActor>() <= 240);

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
            Call::SendD2c { session, messages, admission, reply } => {
                self.send_d2c(&session, &messages, admission, reply, ctx);
            }
            Call::Control { session, control } => self.control(&session, *control, ctx),
            Call::Backlog { session, backlog } => {
                let control = backlog.lock().take();
                self.control(&session, control.unwrap_or_default(), ctx);
            }
            Call::FromSession { session, call } => self.on_session_call(session, call, ctx),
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

    fn on_session_call(&mut self, session: SessionKey, call: SessionCall, ctx: &mut Ctx) {
        if self.sessions.live(session.module.as_ref(), session.number).is_none() {
            return call.refuse(HubError::SessionFenced);
        }
        match call {
            SessionCall::Settle { lock, how, reply } => {
                self.settle_c2d(session.module, Some(session.number), lock, how, reply, ctx);
            }
            SessionCall::Twin { reply } => self.device_twin(session.module, reply, ctx),
            SessionCall::PatchReported { patch, if_version, reply } => {
                self.patch_reported(session.module, &patch, if_version, reply, ctx);
            }
            SessionCall::Store { stored, reply } => {
                self.store_session(session.module, stored, reply, ctx);
            }
            SessionCall::Renew { credentials, gateway_login, reply } => {
                let _ = reply.send(self.renew(&session, &credentials, gateway_login.as_ref()));
            }
        }
    }

    /// Proposes an encoded change and pauses the mailbox until it is applied. Otherwise a later request could be decided by
    /// the old state and applied after the change (ARCHITECTURE.md, invariant 6).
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
        ctx.spawn(
            wrap_future(outcome)
                .map(move |outcome, actor: &mut Self, ctx| done(actor, outcome, ctx)),
        );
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

impl Drop for DeviceActor {
    fn drop(&mut self) {
        // This happens only at shutdown: a live session holds a handle, which keeps its actor in memory.
        if !self.identities.context().facts().stopping.load(Ordering::Relaxed) {
            self.sessions.iter().for_each(|_| meters::session_closed());
        }
    }
}
