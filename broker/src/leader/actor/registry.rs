//! Changes the identities of a device and its modules, and closes sessions that are no longer permitted after a change.

use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::{Command, Outcome, PutWithTwin};
use ironhub_domain::registry::{IfMatch, PutDevice, PutModule};
use ironhub_domain::twin::TwinChange;

use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use super::proof::{Proof, RegisteredCredentials, is_still_valid};
use crate::clock::now;
use crate::leader::context::unexpected_outcome;
use crate::partition::records;
use ironhub_api::session::CloseReason;
use ironhub_api::views::{DeviceView, ModuleView};

impl DeviceActor {
    pub(super) fn device_view(&self) -> Result<DeviceView, HubError> {
        let identity = self.registered()?.clone();
        let (last_activity, connection_updated) = self.times(None);
        Ok(DeviceView {
            identity,
            connected: self.sessions.current(None).is_some(),
            last_activity,
            connection_updated,
            c2d_count: self.context.c2d_count(&self.identity_id(None))?,
        })
    }

    pub(crate) fn module_view(&self, identity: ModuleIdentity) -> Result<ModuleView, HubError> {
        let module = Some(&identity.id);
        let (last_activity, connection_updated) = self.times(module);
        Ok(ModuleView {
            connected: self.sessions.current(module).is_some(),
            last_activity,
            connection_updated,
            c2d_count: self.context.c2d_count(&self.identity_id(module))?,
            identity,
        })
    }

    pub(crate) fn module_views(&self) -> Result<Vec<ModuleView>, HubError> {
        self.registered()?;
        let modules = self.context.read(|store, group| records::modules(store, group, &self.id))?;
        modules.into_iter().map(|module| self.module_view(module)).collect()
    }

    pub(super) fn put(&mut self, put: Box<PutDevice>, reply: Reply<DeviceView>, ctx: &mut Ctx) {
        // Updating an existing device creates no lifecycle event, and a refused command stores no event.
        let now = put.fresh.now;
        let event =
            self.identity.is_none().then(|| self.lifecycle_event(None, true, now)).flatten();
        self.change_with_event(&Command::PutDevice(put), event, ctx, move |actor, outcome, ctx| {
            let view = outcome.and_then(|outcome| match outcome {
                Outcome::Device(identity) => {
                    actor.adopt(identity, ctx);
                    actor.update_configured_twins(None, None, ctx);
                    actor.device_view()
                }
                other => Err(unexpected_outcome(&other)),
            });
            let _ = reply.send(view);
        });
    }

    /// If the command replaces the key of a live session, the session is closed and does not receive the twin change.
    pub(crate) fn put_with_twin(&mut self, put: Box<PutWithTwin>, reply: Reply<()>, ctx: &mut Ctx) {
        let event = self.put_event(&put);
        let command = Command::PutWithTwin(put);
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            let done = outcome.and_then(|outcome| {
                let (module, change) = match outcome {
                    Outcome::DeviceWithTwin(identity, change) => {
                        actor.adopt(identity, ctx);
                        (None, change)
                    }
                    Outcome::ModuleWithTwin(identity, change) => {
                        actor.note_module(&identity.id);
                        actor.adopt_module(&identity, ctx);
                        (Some(identity.id), change)
                    }
                    other => return Err(unexpected_outcome(&other)),
                };
                let TwinChange { twin, notice } = *change;
                if let Some(notice) = notice {
                    actor.send_desired_change(module.as_ref(), &twin, notice, ctx);
                }
                actor.update_configured_twins(module.as_ref(), Some(&twin.assigned), ctx);
                Ok(())
            });
            let _ = reply.send(done);
        });
    }

    pub(crate) fn delete(&mut self, precondition: IfMatch, reply: Reply<()>, ctx: &mut Ctx) {
        let command = Command::DeleteDevice { id: self.id.clone(), precondition };
        let event = self.lifecycle_event(None, false, now());
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            let _ = reply.send(outcome.map(|_| actor.forget(ctx)));
        });
    }

    /// Cleans up after the device was deleted.
    fn forget(&mut self, ctx: &mut Ctx) {
        let before = self.identity.take();
        self.note_move(before.as_deref());
        self.close_sessions(CloseReason::Deleted, ctx);
        let gone = HubError::DeviceNotFound(self.id.to_string());
        self.refuse_waiting(None, &gone);
        self.forget_presence();
        self.delivered_c2d = Default::default();
        let modules = std::mem::take(&mut self.modules);
        for waiter in modules.into_values().flat_map(|presence| presence.waiters).flat_map(|w| *w) {
            waiter.refuse(gone.clone());
        }
    }

    /// Takes over the applied identity and closes sessions that it no longer permits. If the device is disabled, its
    /// modules are disabled, too.
    fn adopt(&mut self, identity: Box<DeviceIdentity>, ctx: &mut Ctx) {
        let enabled = identity.is_enabled();
        let proof = self.sessions.current(None).map(|(_, live)| live.proof);
        let stale = proof
            .is_some_and(|proof| !is_still_valid(proof, &RegisteredCredentials::device(&identity)));
        let before = self.identity.replace(identity);
        self.note_move(before.as_deref());
        if !enabled {
            return self.close_sessions(CloseReason::Disabled, ctx);
        }
        if stale {
            self.close_session(None, CloseReason::Rekeyed, ctx);
        }
        let by_device_key = |module: &&ModuleId| {
            let live = self.sessions.current(Some(module));
            live.is_some_and(|(_, live)| matches!(live.proof, Proof::DeviceKey(_)))
        };
        let modules: Vec<_> =
            self.sessions.identities().flatten().filter(by_device_key).cloned().collect();
        self.reload_modules(modules, ctx);
    }

    /// Closes the sessions that depend on a removed policy key or certificate authority.
    pub(super) fn review_sessions(&mut self, ctx: &mut Ctx) {
        let facts = self.context.facts();
        let is_revoked = |module: &Option<&ModuleId>| {
            let live = self.sessions.current(*module);
            live.is_some_and(|(_, live)| !live.proof.is_backed_by(facts))
        };
        let revoked: Vec<_> =
            self.sessions.identities().filter(is_revoked).map(Option::<&_>::cloned).collect();
        for module in revoked {
            self.close_session(module.as_ref(), CloseReason::Rekeyed, ctx);
        }
    }

    pub(crate) fn put_module(
        &mut self,
        put: Box<PutModule>,
        reply: Reply<ModuleView>,
        ctx: &mut Ctx,
    ) {
        let now = put.fresh.now;
        let id = put.request.id.clone();
        let before = self.load_module(&id).ok();
        let event = before.is_none().then(|| self.lifecycle_event(Some(&id), true, now)).flatten();
        self.change_with_event(&Command::PutModule(put), event, ctx, move |actor, outcome, ctx| {
            let view = outcome.and_then(|outcome| match outcome {
                Outcome::Module(identity) => {
                    // The IoT Edge runtime updates its modules with unchanged keys at each start.
                    if before.is_some_and(|it| it.authentication != identity.authentication) {
                        actor.note_module(&identity.id);
                    }
                    actor.adopt_module(&identity, ctx);
                    actor.update_configured_twins(Some(&identity.id), None, ctx);
                    actor.module_view(*identity)
                }
                other => Err(unexpected_outcome(&other)),
            });
            let _ = reply.send(view);
        });
    }

    fn adopt_module(&mut self, identity: &ModuleIdentity, ctx: &mut Ctx) {
        let module = Some(&identity.id);
        let Some((_, live)) = self.sessions.current(module) else { return };
        let device = self.identity.as_deref();
        let stays = device.is_some_and(|device| {
            is_still_valid(live.proof, &RegisteredCredentials::module(identity, device))
        });
        if !stays {
            self.close_session(module, CloseReason::Rekeyed, ctx);
        }
    }

    pub(crate) fn delete_module(
        &mut self,
        module: ModuleId,
        precondition: IfMatch,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        let command =
            Command::DeleteModule { device: self.id.clone(), module: module.clone(), precondition };
        let event = self.lifecycle_event(Some(&module), false, now());
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            let _ = reply.send(outcome.map(|_| actor.forget_module(&module, ctx)));
        });
    }

    fn forget_module(&mut self, module: &ModuleId, ctx: &mut Ctx) {
        self.note_module(module);
        self.close_session(Some(module), CloseReason::Deleted, ctx);
        let gone = HubError::ModuleNotFound(self.identity_id(Some(module)).to_string());
        let presence = self.modules.remove(module);
        for waiter in presence.and_then(|presence| presence.waiters).into_iter().flat_map(|w| *w) {
            waiter.refuse(gone.clone());
        }
    }

    /// Loads the state from the records, after a change with an unknown outcome.
    pub(super) fn reload(&mut self, ctx: &mut Ctx) {
        match self.context.load_identity(&self.id) {
            Ok(Some(identity)) => self.adopt(Box::new(identity), ctx),
            Ok(None) => self.forget(ctx),
            Err(error) => tracing::error!(%error, "failed to read a device identity"),
        }
        self.note_edge_hub();
        let modules = self.sessions.identities().flatten().cloned().collect();
        self.reload_modules(modules, ctx);
    }

    fn reload_modules(&mut self, modules: Vec<ModuleId>, ctx: &mut Ctx) {
        for module in modules {
            match self.load_module(&module) {
                Ok(identity) => self.adopt_module(&identity, ctx),
                Err(HubError::ModuleNotFound(_)) => self.forget_module(&module, ctx),
                Err(error) => tracing::error!(%error, "failed to read a module identity"),
            }
        }
    }
}
