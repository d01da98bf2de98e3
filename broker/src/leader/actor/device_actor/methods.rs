//! Direct method calls. Responses arrive as controls of the session.

use std::time::Duration;

use ironhub_domain::ids::ModuleId;

use super::{Ctx, DeviceActor};
use crate::defects::Defect;
use crate::leader::actor::methods::{Invocation, PendingResponse, patience};
use crate::leader::actor::reply::Reply;

impl DeviceActor {
    /// Returns how long the caller must wait for the call to be sent.
    pub(crate) fn invoke(
        &mut self,
        module: Option<&ModuleId>,
        invocation: Invocation,
        reply: Reply<PendingResponse>,
        ctx: &mut Ctx,
    ) -> Duration {
        let session = self.sessions.current(module);
        let is_awaited = session.is_none() && self.is_awaited(module);
        let patience = patience(&invocation.call, session, is_awaited);
        let may_wait = !patience.is_zero();
        let pushed =
            self.methods.invoke(&self.identities, module, session, invocation, may_wait, reply);
        self.close_if_slow(module, pushed, ctx);
        patience
    }

    /// Whether the identity counts as connected, but this leader has no contact with its session.
    pub(crate) fn is_unreachable(&self, module: Option<&ModuleId>) -> bool {
        match self.sessions.current(module) {
            Some(session) if session.is_resuming() => !Defect::ResumingSessionOffline.is_seeded(),
            Some(session) => !session.is_reachable(),
            None => self.is_awaited(module),
        }
    }
}
