//! The device actor. It puts all operations on one device and its modules in one order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::fut::wrap_future;
use actix::prelude::*;
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, SessionTable};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::partition::{Command, Outcome};

use super::c2d_attempts::CountedAttempts;
use super::c2d_send::DeliveredMessages;
use super::call::{Call, SessionCall, SessionKey};
use super::presence::Presence;
use super::session::ActiveSession;
use super::takeover::Successor;
use crate::leader::context::EventContext;
use crate::leader::context::PartitionContext;
use crate::metrics::device as meters;
use crate::partition::{commands, records};

pub(crate) type Ctx = Context<DeviceActor>;

/// One active device with its modules. Twins and message queues are read from the records when they are needed, so that
/// a device that is only connected uses little memory.
pub(crate) struct DeviceActor {
    pub(super) id: DeviceId,
    pub(super) context: Arc<PartitionContext>,
    pub(super) identity: Option<Box<DeviceIdentity>>,
    pub(super) sessions: SessionTable<Box<ActiveSession>>,
    pub(super) presence: Presence,
    pub(super) delivered_c2d: DeliveredMessages,
    pub(super) counted_c2d: CountedAttempts,
    /// Presence of the registered modules that have connected or sent messages.
    pub(super) modules: BTreeMap<ModuleId, Presence>,
}

impl Actor for DeviceActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Ctx) {
        self.restore_device_presence(ctx);
    }
}

impl Handler<Call> for DeviceActor {
    type Result = ();

    fn handle(&mut self, call: Call, ctx: &mut Ctx) {
        // Here and below, sending a reply fails if the caller no longer waits. This is not an error, so the result is
        // ignored.
        match call {
            Call::Connect { request, handle, gateway_login, reply } => {
                self.connect(Successor { request, handle, gateway_login, reply }, ctx);
            }
            Call::SendD2c { session, messages, admission, reply } => {
                self.send_d2c(&session, &messages, admission, reply, ctx);
            }
            Call::Control { session, control } => self.control(&session, *control, ctx),
            Call::Backlog { session, backlog } => {
                let control = backlog.lock().take();
                self.control(&session, control.unwrap_or_default(), ctx);
            }
            Call::FromSession { session, ask } => self.ask_from_session(session, ask, ctx),
            Call::Run(run) => run(self, ctx),
        }
    }
}

impl DeviceActor {
    pub(super) fn new(
        id: DeviceId,
        context: Arc<PartitionContext>,
        identity: Option<DeviceIdentity>,
    ) -> Self {
        Self {
            id,
            context,
            identity: identity.map(Box::new),
            sessions: SessionTable::default(),
            presence: Presence::default(),
            delivered_c2d: DeliveredMessages::default(),
            counted_c2d: CountedAttempts::default(),
            modules: BTreeMap::new(),
        }
    }

    fn ask_from_session(&mut self, session: SessionKey, ask: SessionCall, ctx: &mut Ctx) {
        if !self.sessions.is_live(session.module.as_ref(), session.number) {
            let fenced = HubError::SessionFenced;
            return match ask {
                SessionCall::Settle { reply, .. } | SessionCall::Store { reply, .. } => {
                    drop(reply.send(Err(fenced)));
                }
                SessionCall::Twin { reply } => drop(reply.send(Err(fenced))),
                SessionCall::PatchReported { reply, .. } => drop(reply.send(Err(fenced))),
                SessionCall::Renew { reply, .. } => drop(reply.send(Err(fenced))),
            };
        }
        match ask {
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

    pub(super) fn identity_id(&self, module: Option<&ModuleId>) -> IdentityId {
        IdentityId { device: self.id.clone(), module: module.cloned() }
    }

    /// The identity of the device, if it is registered.
    pub(super) fn registered(&self) -> Result<&DeviceIdentity, HubError> {
        self.identity.as_deref().ok_or_else(|| HubError::DeviceNotFound(self.id.to_string()))
    }

    /// The identity of a module, if it and its device are registered.
    pub(crate) fn load_module(&self, module: &ModuleId) -> Result<ModuleIdentity, HubError> {
        self.registered()?;
        self.context
            .read(|store, group| records::module(store, group, &self.id, module))?
            .ok_or_else(|| HubError::ModuleNotFound(self.identity_id(Some(module)).to_string()))
    }

    /// Returns an error if the identity is not registered.
    pub(super) fn check_registered(&self, module: Option<&ModuleId>) -> Result<(), HubError> {
        match module {
            Some(module) => self.load_module(module).map(|_| ()),
            None => self.registered().map(|_| ()),
        }
    }

    /// Proposes a change and pauses the mailbox until the change is applied. Otherwise a later request could be decided
    /// by the old state and applied after the change (design.md 10, invariants 3 and 6).
    pub(super) fn change(
        &mut self,
        command: &Command,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<Outcome, HubError>, &mut Ctx) + 'static,
    ) {
        self.change_with_event(command, None, ctx, done);
    }

    /// Like [`Self::change`], and stores the event about the change with it.
    pub(super) fn change_with_event(
        &mut self,
        command: &Command,
        event: Option<EventContext>,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<Outcome, HubError>, &mut Ctx) + 'static,
    ) {
        let outcome = self.context.submit(self.with_event(command, event));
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
    pub(super) fn propose(
        &mut self,
        command: &Command,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<Outcome, HubError>, &mut Ctx) + 'static,
    ) {
        let outcome = self.context.submit(commands::encode(command));
        ctx.spawn(
            wrap_future(outcome)
                .map(move |outcome, actor: &mut Self, ctx| done(actor, outcome, ctx)),
        );
    }

    /// Calls `done` when the records contain everything that was acknowledged before. The mailbox pauses, so that the
    /// reads and changes of a session keep their order.
    pub(super) fn after_barrier(
        &mut self,
        ctx: &mut Ctx,
        done: impl FnOnce(&mut Self, Result<(), HubError>) + 'static,
    ) {
        let context = self.context.clone();
        let passed = async move { context.partition().read_barrier().await };
        ctx.wait(wrap_future(passed).map(move |passed, actor: &mut Self, _| done(actor, passed)));
    }
}

impl Drop for DeviceActor {
    fn drop(&mut self) {
        // This happens only at shutdown: a live session holds a handle, which keeps its actor in memory.
        if !self.context.facts().stopping.load(Ordering::Relaxed) {
            self.sessions.end_all().iter().for_each(|_| meters::session_closed());
        }
    }
}
