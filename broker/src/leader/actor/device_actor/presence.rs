//! The timer of the presence, and its effect on configurations.

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext};
use ironhub_api::session::{CloseReason, EndedSession};
use ironhub_domain::ids::ModuleId;

use super::{Ctx, DeviceActor};
use crate::leader::actor::presence::{Presence, StoredSignal};
use crate::leader::actor::reply::Reply;

impl DeviceActor {
    /// Loads the presence, and stores a disconnect that the last run of the hub could not store.
    pub(super) fn restore_presence(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        if let Some(stored) = self.presence.restore(&self.identities, module) {
            self.configure_after_presence(module, stored, ctx);
        }
    }

    /// Stores the disconnect of a session that has not attached to this leader, if there is one.
    pub(crate) fn stop_waiting(
        &mut self,
        module: Option<&ModuleId>,
        reason: CloseReason,
        ctx: &mut Ctx,
    ) {
        if module.is_some() {
            self.restore_presence(module, ctx);
        }
        if let Some(stored) = self.presence.stop_waiting(&self.identities, module, Some(reason)) {
            self.configure_after_presence(module, stored, ctx);
        }
    }

    /// Like [`Self::stop_waiting`], for a session that has ended at a former leader.
    pub(crate) fn end_awaited(&mut self, ended: &EndedSession, ctx: &mut Ctx) {
        let module = ended.identity.module.as_ref();
        if self.presence.is_latest(&self.identities, module, ended.epoch)
            && let Some(stored) = self.presence.stop_waiting(&self.identities, module, ended.reason)
        {
            self.configure_after_presence(module, stored, ctx);
        }
    }

    pub(super) fn store_disconnect(
        &mut self,
        module: Option<&ModuleId>,
        reason: Option<CloseReason>,
        model_id: Option<String>,
        ctx: &mut Ctx,
    ) {
        let stored = self.presence.store_disconnect(&self.identities, module, reason, model_id);
        self.configure_after_presence(module, stored, ctx);
    }

    pub(super) fn note_activity(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let is_connected = self.sessions.current(module).is_some();
        let Some(delay) = self.presence.note_activity(&self.identities, module, is_connected)
        else {
            return;
        };
        let module = module.cloned();
        self.run_later(delay, ctx, move |actor, ctx| {
            actor.flush_activity(module.as_ref(), None, ctx)
        });
    }

    /// Stores the last activity. Drops `reply` if the record has it.
    pub(crate) fn flush_activity(
        &mut self,
        module: Option<&ModuleId>,
        reply: Option<Reply<()>>,
        ctx: &mut Ctx,
    ) {
        if let Some(stored) = self.presence.flush_activity(&self.identities, module, reply) {
            self.configure_after_presence(module, stored, ctx);
        }
    }

    /// Drops `reply` if there is nothing to store.
    pub(crate) fn store_deferred_presence(
        &mut self,
        module: Option<&ModuleId>,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        if let Some(stored) = Presence::store_deferred(&self.identities, module, Some(reply)) {
            self.configure_after_presence(module, stored, ctx);
        }
    }

    /// Checks the configurations after the presence is stored, if one of them has a condition on the presence.
    pub(super) fn configure_after_presence(
        &self,
        module: Option<&ModuleId>,
        stored: StoredSignal,
        ctx: &mut Ctx,
    ) {
        if !self.identities.context().facts().configurations.load().read_presence() {
            return;
        }
        let (module, work) = (module.cloned(), self.identities.begin_work());
        ctx.spawn(wrap_future(stored).map(move |stored, actor: &mut Self, ctx| {
            if stored.is_ok() {
                actor.update_configured_twins(module.as_ref(), None, ctx);
            }
            drop(work);
        }));
    }
}
