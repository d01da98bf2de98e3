//! Sessions that finish their work before they end, so that messages which the client sent before it disconnected or
//! was replaced are not lost.
//!
//! The older session stays live while it hands over received messages. New sessions of the identity wait for its end. A
//! device that acknowledges a message, loses its connection and reconnects immediately therefore does not receive the
//! message again.

use std::time::Duration;

use actix::AsyncContext;
use ironhub_domain::ids::ModuleId;

use super::call::{OpenedSession, Reply};
use super::connect::ConnectRequest;
use super::device::{Ctx, DeviceActor};
use super::edge_gateway::GatewayLogin;
use super::events;
use super::handle::DeviceHandle;
use ironhub_api::session::{CloseReason, Features};

/// Maximum time for a session to finish; then it is fenced. Clients wait longer than this for their CONNACK.
const FINISH_TIME_MAX: Duration = Duration::from_secs(5);

/// A session that was asked to finish.
pub(super) struct PendingClose {
    pub(super) reason: CloseReason,
    /// Sessions that wait for the end of this one, in order. There is at most one for each connection.
    pub(super) successors: Vec<Successor>,
}

impl PendingClose {
    /// Whether the disconnect is already stored. At shutdown it is stored early, because the node may stop before the
    /// session ends.
    pub(super) fn is_disconnect_stored(&self) -> bool {
        self.reason == CloseReason::ShuttingDown
    }
}

/// A session that wants to connect.
pub(super) struct Successor {
    pub(super) request: Box<ConnectRequest>,
    /// The session uses it to reach the actor.
    pub(super) handle: DeviceHandle,
    /// The login of a gateway, which replaces the credentials of the identity.
    pub(super) gateway_login: Option<Box<GatewayLogin>>,
    pub(super) reply: Reply<OpenedSession>,
}

impl DeviceActor {
    /// Asks the live session of the identity to finish. Returns `false` if there is no live session or it cannot
    /// finish.
    pub(super) fn finish_session(
        &mut self,
        module: Option<&ModuleId>,
        reason: CloseReason,
        ctx: &mut Ctx,
    ) -> bool {
        let Some((number, live)) = self.sessions.current_mut(module) else { return false };
        if live.pending_close.is_some() {
            return true;
        }
        if !live.sink.finish(reason) {
            return false;
        }
        let pending_close = Box::new(PendingClose { reason, successors: Vec::new() });
        let is_disconnect_stored = pending_close.is_disconnect_stored();
        live.pending_close = Some(pending_close);
        // Nothing new is sent to this session.
        live.features = Features::default();
        if is_disconnect_stored {
            let model_id = live.origin.model_id.clone();
            self.note_connection(module, false, events::reason(Some(reason)), model_id, ctx);
        }
        let module = module.cloned();
        ctx.run_later(FINISH_TIME_MAX, move |actor, ctx| {
            if let Some(live) = actor.sessions.end(module.as_ref(), number) {
                tracing::debug!(device = %actor.id, "session did not finish within the time limit");
                actor.on_session_end(module.as_ref(), *live, Some(reason), ctx);
            }
        });
        true
    }

    /// Connects a session as soon as the closing session has ended.
    pub(super) fn wait_for_end(&mut self, module: Option<&ModuleId>, successor: Successor) {
        if let Some((_, live)) = self.sessions.current_mut(module)
            && let Some(pending_close) = &mut live.pending_close
        {
            pending_close.successors.retain(|waiting| !waiting.reply.is_closed());
            pending_close.successors.push(successor);
        }
    }
}
