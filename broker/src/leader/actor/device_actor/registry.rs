//! Changes the identities of a device and its modules, and closes sessions that are no longer permitted after a change.

use bytes::Bytes;
use ironhub_api::session::CloseReason;
use ironhub_api::views::{DeviceView, ModuleView};
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::{Command, IdentityPut, Outcome, PutWithTwin};
use ironhub_domain::registry::{IfMatch, PutDevice, PutModule};

use super::{Ctx, DeviceActor};
use crate::clock::now;
use crate::leader::actor::events::{lifecycle_event, put_event};
use crate::leader::actor::identities::report_unreadable;
use crate::leader::actor::login::{Proof, RegisteredCredentials};
use crate::leader::actor::presence::Presence;
use crate::leader::actor::reply::Reply;
use crate::leader::context::{Turn, unexpected_outcome};

impl DeviceActor {
    pub(crate) fn put(&mut self, put: Box<PutDevice>, reply: Reply<DeviceView>, ctx: &mut Ctx) {
        // Updating an existing device creates no lifecycle event, and a refused command stores no event.
        let is_new = !self.identities.has_device();
        let event =
            is_new.then(|| lifecycle_event(&self.identities, None, true, put.fresh.now)).flatten();
        let command = self.identities.context().encode(&Command::PutDevice(put), event);
        self.change(command, ctx, move |actor, outcome, ctx| {
            let view = outcome.and_then(|outcome| match outcome {
                Outcome::Device(identity) => {
                    actor.on_device_changed(identity, ctx);
                    actor.update_configured_twins(None, None, ctx);
                    actor.device_view(None)
                }
                other => Err(unexpected_outcome(&other)),
            });
            let _ = reply.send(view);
        });
    }

    pub(crate) fn put_module(
        &mut self,
        put: Box<PutModule>,
        reply: Reply<ModuleView>,
        ctx: &mut Ctx,
    ) {
        let module = &put.request.id;
        let before = self.identities.load_module(module).ok();
        let event = before
            .is_none()
            .then(|| lifecycle_event(&self.identities, Some(module), true, put.fresh.now))
            .flatten();
        let command = self.identities.context().encode(&Command::PutModule(put), event);
        self.change(command, ctx, move |actor, outcome, ctx| {
            let view = outcome.and_then(|outcome| match outcome {
                Outcome::Module(identity) => {
                    // The IoT Edge runtime updates its modules with unchanged keys at each start.
                    if before.is_some_and(|before| before.authentication != identity.authentication)
                    {
                        actor.identities.note_module_change(&identity.id);
                    }
                    actor.on_module_changed(&identity, ctx);
                    actor.update_configured_twins(Some(&identity.id), None, ctx);
                    actor.module_view(*identity)
                }
                other => Err(unexpected_outcome(&other)),
            });
            let _ = reply.send(view);
        });
    }

    /// If the command replaces the key of a live session, the session is closed and does not receive the twin change.
    pub(crate) fn put_with_twin(&mut self, put: Box<PutWithTwin>, reply: Reply<()>, ctx: &mut Ctx) {
        let event = put_event(&self.identities, &put);
        let group = match &put.identity {
            IdentityPut::Device(put) => put.request.group,
            IdentityPut::Module(_) => self.identities.group(),
        };
        let command = self.identities.context().encode(&Command::PutWithTwin(put), event);
        // The command contains the twin as text. Each registration of a group can bring a large one.
        self.in_turn(group, None, &command.clone(), ctx, |actor, _, turn, ctx| {
            // Otherwise a group that cancels its registrations could queue them faster than they are stored.
            if turn.is_none() || !reply.is_closed() {
                actor.store_with_twin(command, turn, reply, ctx);
            }
        });
    }

    fn store_with_twin(&mut self, command: Bytes, turn: Turn, reply: Reply<()>, ctx: &mut Ctx) {
        self.change(command, ctx, move |actor, outcome, ctx| {
            drop(turn);
            let done = outcome.and_then(|outcome| {
                let (module, mut change) = match outcome {
                    Outcome::DeviceWithTwin(identity, change) => {
                        actor.on_device_changed(identity, ctx);
                        (None, change)
                    }
                    Outcome::ModuleWithTwin(identity, change) => {
                        actor.identities.note_module_change(&identity.id);
                        actor.on_module_changed(&identity, ctx);
                        (Some(identity.id), change)
                    }
                    other => return Err(unexpected_outcome(&other)),
                };
                actor.on_twin_updated(module.as_ref(), &mut change, ctx);
                Ok(())
            });
            let _ = reply.send(done);
        });
    }

    pub(crate) fn delete(&mut self, precondition: IfMatch, reply: Reply<()>, ctx: &mut Ctx) {
        Presence::store_all_deferred(&self.identities);
        let delete =
            Command::DeleteDevice { id: self.identities.device_id().clone(), precondition };
        let event = lifecycle_event(&self.identities, None, false, now());
        let command = self.identities.context().encode(&delete, event);
        self.change(command, ctx, move |actor, outcome, ctx| {
            let _ = reply.send(outcome.map(|_| actor.on_device_deleted(ctx)));
        });
    }

    pub(crate) fn delete_module(
        &mut self,
        module: ModuleId,
        precondition: IfMatch,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        Presence::store_all_deferred(&self.identities);
        let device = self.identities.device_id().clone();
        let delete = Command::DeleteModule { device, module: module.clone(), precondition };
        let event = lifecycle_event(&self.identities, Some(&module), false, now());
        let command = self.identities.context().encode(&delete, event);
        self.change(command, ctx, move |actor, outcome, ctx| {
            let _ = reply.send(outcome.map(|_| actor.on_module_deleted(&module, ctx)));
        });
    }

    /// Loads the state from the records, after a change with an unknown outcome.
    pub(super) fn reload(&mut self, ctx: &mut Ctx) {
        match self.identities.context().load_identity(self.identities.device_id()) {
            Ok(Some(identity)) => self.on_device_changed(Box::new(identity), ctx),
            Ok(None) => self.on_device_deleted(ctx),
            Err(error) => report_unreadable("a device identity", &error),
        }
        self.identities.note_edge_hub_change();
        self.reload_modules(|_| true, ctx);
    }

    /// Loads the identities of the connected modules whose proof meets the condition.
    fn reload_modules(&mut self, condition: fn(Proof) -> bool, ctx: &mut Ctx) {
        for module in self.sessions.select(|session| condition(session.proof())).iter().flatten() {
            match self.identities.load_module(module) {
                Ok(identity) => self.on_module_changed(&identity, ctx),
                Err(HubError::ModuleNotFound(_)) => self.on_module_deleted(module, ctx),
                Err(error) => report_unreadable("a module identity", &error),
            }
        }
    }

    /// If the device is disabled, its modules are disabled, too.
    fn on_device_changed(&mut self, identity: Box<DeviceIdentity>, ctx: &mut Ctx) {
        let is_enabled = identity.is_enabled();
        let registered = RegisteredCredentials::device(&identity);
        let session = self.sessions.current(None);
        let is_rekeyed =
            session.is_some_and(|session| !session.proof().is_still_valid(&registered));
        self.identities.replace_device(Some(identity), !self.gateway_sessions().is_empty());
        if !is_enabled {
            self.stop_waiting(None, CloseReason::Disabled, ctx);
            for module in self.identities.load_modules().unwrap_or_default() {
                self.stop_waiting(Some(&module.id), CloseReason::Disabled, ctx);
            }
            return self.close_sessions(CloseReason::Disabled, ctx);
        }
        if is_rekeyed {
            self.close_session(None, CloseReason::Rekeyed, ctx);
        }
        self.reload_modules(|proof| matches!(proof, Proof::DeviceKey(_)), ctx);
    }

    fn on_module_changed(&mut self, identity: &ModuleIdentity, ctx: &mut Ctx) {
        let module = Some(&identity.id);
        let Some(session) = self.sessions.current(module) else { return };
        let is_valid = self.identities.device().is_ok_and(|device| {
            session.proof().is_still_valid(&RegisteredCredentials::module(identity, device))
        });
        if !is_valid {
            self.close_session(module, CloseReason::Rekeyed, ctx);
        }
    }

    fn on_device_deleted(&mut self, ctx: &mut Ctx) {
        self.identities.replace_device(None, !self.gateway_sessions().is_empty());
        self.close_sessions(CloseReason::Deleted, ctx);
        self.presence.on_device_deleted(&self.identities);
        self.twins.on_device_deleted();
        self.c2d.on_device_deleted();
        self.methods.on_device_deleted(&self.identities);
    }

    fn on_module_deleted(&mut self, module: &ModuleId, ctx: &mut Ctx) {
        self.identities.note_module_change(module);
        self.close_session(Some(module), CloseReason::Deleted, ctx);
        self.presence.on_module_deleted(module);
        self.twins.on_module_deleted(module);
        self.methods.on_module_deleted(&self.identities, module);
    }
}
