//! The life of a session: connect, take over, subscribe, close. All parts take part in it.

use std::time::Duration;

use ironhub_api::requests::connections::ConnectionView;
use ironhub_api::session::{
    CloseReason, Control, Features, OpenSession, SessionReply, SessionStart,
};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::device::{StoredSession, is_outdated_login};
use ironhub_domain::ids::{IdentityId, ModuleId};
use ironhub_domain::time::HubTime;

use super::{Ctx, DeviceActor};
use crate::clock::now;
use crate::defects::Defect;
use crate::device_log::{self, Cause, Event, Report};
use crate::leader::actor::login::{GatewayKey, GatewayLogin, Proof};
use crate::leader::actor::presence::Presence;
use crate::leader::actor::reply::Reply;
use crate::leader::actor::sessions::{
    ActorSession, Admitted, ConnectAttempt, Finish, SessionKey, SlowSession, stored,
};
use crate::metrics::device as meters;

/// Maximum time for a session to finish; then it is fenced. Clients wait longer than this for their CONNACK.
const FINISH_TIME_MAX: Duration = Duration::from_secs(5);

impl DeviceActor {
    pub(crate) fn authenticate(
        &self,
        module: Option<&ModuleId>,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        let (login, _) = self.identities.verify(module, credentials, None)?;
        Ok(login.to_connected(None, self.identities.group()))
    }

    /// Opens a session. If the identity has an older session that can still hand over received messages, the new
    /// session waits for its end.
    pub(super) fn connect(&mut self, attempt: ConnectAttempt, ctx: &mut Ctx) {
        if attempt.reply.is_closed() {
            return;
        }
        let module = attempt.request.identity.module.clone();
        let module = module.as_ref();
        let gateway_login = attempt.gateway_login.as_deref();
        let (login, generation) =
            match self.identities.verify(module, &attempt.request.credentials, gateway_login) {
                Ok(verified) => verified,
                Err(error) => return attempt.reply.send(Err(error)),
            };
        let received = attempt.request.received;
        // It may have waited for a leader, or in a link, while its client gave up and connected again.
        if self.has_later_login(module, received) && !Defect::OutdatedLoginAccepted.is_seeded() {
            return attempt.reply.send(Err(HubError::Busy));
        }
        if self.identities.context().deferred_presences().is_full(&attempt.request.identity) {
            return attempt.reply.send(Err(HubError::Busy));
        }
        if self.finish_session(module, CloseReason::TakenOver, ctx) {
            return self.sessions.add_successor(module, attempt);
        }
        let ConnectAttempt { request, port, reply, .. } = attempt;
        let OpenSession { credentials, start, model_id, .. } = *request;
        let stored = match start {
            SessionStart::None => Ok(None),
            SessionStart::Resume | SessionStart::Clean => stored::load(&self.identities, module),
        };
        let origin = self.identities.to_origin(module.cloned(), generation, login.auth, model_id);
        let session =
            ActorSession::new(port, origin, login.proof, credentials.client, now(), start);
        let group = self.identities.group();
        match stored {
            Err(error) => reply.send(Err(error)),
            Ok(Some(stored))
                if start == SessionStart::Clean
                    || stored.expiry_seconds.is_some_and(|seconds| {
                        self.measure_absence(module).as_secs() >= seconds.into()
                    }) =>
            {
                let delete = stored::encode_put(&self.identities, module, None);
                self.change(delete, ctx, move |actor, outcome, ctx| {
                    reply.send(outcome.map(|_| {
                        actor.open(session, login.to_connected(None, group), received, ctx)
                    }));
                });
            }
            Ok(stored) => {
                reply.send(Ok(self.open(session, login.to_connected(stored, group), received, ctx)))
            }
        }
    }

    /// Whether the live or awaited session has a later login than one that was received at this time.
    fn has_later_login(&self, module: Option<&ModuleId>, received: HubTime) -> bool {
        let live = self.sessions.current(module).and_then(ActorSession::login_received);
        self.is_connected(module)
            && live
                .or_else(|| Presence::stored_login(&self.identities, module))
                .is_some_and(|live| is_outdated_login(received, live))
    }

    fn open(
        &mut self,
        session: ActorSession,
        connected: Connected,
        received: HubTime,
        ctx: &mut Ctx,
    ) -> (SessionKey, Admitted) {
        self.stop_waiting(session.module(), CloseReason::NodeLost, ctx);
        let model_id = session.origin().model_id.clone();
        let ConnectionView { identity, client, .. } = session.to_view();
        let report = Report::new(Event::Connected, Cause::Connected, "");
        device_log::record(report.with_identity(identity).with_client(client));
        let absence = self.measure_absence(session.module());
        let (key, older) = self.sessions.open(&self.identities, session.with_login(received));
        if let Some(older) = older {
            self.on_session_end(*older, Some(CloseReason::TakenOver), ctx);
        }
        let module = key.module.as_ref();
        let (reply, stored) = Reply::channel();
        let (signal, epoch) =
            self.presence.store_connect(&self.identities, module, model_id, received, reply);
        self.configure_after_presence(module, signal, ctx);
        (key, Admitted { connected, epoch, absence, stored })
    }

    fn measure_absence(&self, module: Option<&ModuleId>) -> Duration {
        let (_, disconnected) = self.presence.times(&self.identities, module);
        let absence = Duration::from_millis(now().0.saturating_sub(disconnected.0));
        if self.is_connected(module) { Duration::ZERO } else { absence }
    }

    pub(crate) fn renew(
        &mut self,
        key: &SessionKey,
        credentials: &Credentials,
        gateway_login: Option<&GatewayLogin>,
    ) -> Result<SessionReply, HubError> {
        let (login, _) = self.identities.verify(key.module.as_ref(), credentials, gateway_login)?;
        self.sessions.renew(key, login)?;
        if gateway_login.is_some() {
            self.identities.note_gateway_renewal();
        }
        Ok(SessionReply::Renewed(Box::new(login.to_connected(None, self.identities.group()))))
    }

    pub(in crate::leader) fn identity(&self, module: Option<&ModuleId>) -> IdentityId {
        self.identities.id(module)
    }

    pub(super) fn store_session(
        &mut self,
        module: Option<ModuleId>,
        session: StoredSession,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        match stored::load(&self.identities, module.as_ref()) {
            Err(error) => drop(reply.send(Err(error))),
            Ok(Some(known)) if known == session => drop(reply.send(Ok(()))),
            Ok(_) => {
                let put = stored::encode_put(&self.identities, module.as_ref(), Some(session));
                self.change(put, ctx, move |_, outcome, _| drop(reply.send(outcome.map(|_| ()))));
            }
        }
    }

    /// Executes the controls of a session. A fenced session is ignored.
    pub(super) fn control(&mut self, key: &SessionKey, control: Control, ctx: &mut Ctx) {
        let Control { clear_credit, release, features, credit, seen, answers, stop, end, .. } =
            control;
        let module = key.module.as_ref();
        let Some(session) = self.sessions.live(module, key.number) else { return };
        for (id, answer) in answers {
            self.methods.on_response(&self.identities, module, id, answer);
        }
        if let Some(version) = seen {
            self.twins.mark_seen(&self.identities, module, version);
        }
        if let Some(version) = control.left_after {
            self.twins.on_goodbye(module, version);
        }
        if let Some(reason) = stop {
            return self.stop_session(key, reason, end, ctx);
        }
        if end {
            return self.end_session(key, None, ctx);
        }
        if clear_credit {
            self.c2d.clear_credit(module);
        }
        if credit > 0 {
            self.c2d.add_credit(module, credit);
        }
        if release && let Some(sent) = self.c2d.sent_messages(session) {
            self.release_c2d(module, sent, ctx);
        }
        if let Some(features) = features {
            self.set_features(key, features, ctx);
        }
        self.deliver_c2d(module, ctx);
    }

    /// Ends a session because its node wants this. At a shutdown it may finish first, unless it `has_ended` already.
    fn stop_session(
        &mut self,
        key: &SessionKey,
        reason: CloseReason,
        has_ended: bool,
        ctx: &mut Ctx,
    ) {
        let may_finish = reason == CloseReason::ShuttingDown && !has_ended;
        if !may_finish || !self.finish_session(key.module.as_ref(), reason, ctx) {
            self.end_session(key, Some(reason), ctx);
        }
    }

    fn end_session(&mut self, key: &SessionKey, reason: Option<CloseReason>, ctx: &mut Ctx) {
        if let Some(session) = self.sessions.end(key.module.as_ref(), key.number) {
            self.on_session_end(*session, reason, ctx);
        }
    }

    fn set_features(&mut self, key: &SessionKey, features: Features, ctx: &mut Ctx) {
        let module = key.module.as_ref();
        let Some(before) = self.sessions.replace_features(key, features) else { return };
        if features.c2d {
            self.c2d.on_subscribed(module);
        }
        if features.methods
            && !before.methods
            && let Some(session) = self.sessions.current(module)
        {
            let pushed = self.methods.on_subscribed(&self.identities, session);
            self.close_if_slow(module, pushed, ctx);
        }
        if !before.desired {
            self.send_missed_desired(module, ctx);
        }
    }

    /// Asks the live session of the identity to finish. Returns `false` if no session can finish.
    fn finish_session(
        &mut self,
        module: Option<&ModuleId>,
        reason: CloseReason,
        ctx: &mut Ctx,
    ) -> bool {
        let number = match self.sessions.finish(module, reason) {
            Finish::Refused => return false,
            Finish::InProgress => return true,
            Finish::Started(number) => number,
        };
        // Stored early, because the node may stop before the session ends.
        if reason == CloseReason::ShuttingDown {
            self.store_disconnect(module, Some(reason), self.model_id(module), ctx);
        }
        let module = module.cloned();
        self.run_later(FINISH_TIME_MAX, ctx, move |actor, ctx| {
            if let Some(session) = actor.sessions.end(module.as_ref(), number) {
                let device = actor.identities.device_id();
                tracing::debug!(%device, "session did not finish within the time limit");
                actor.on_session_end(*session, Some(reason), ctx);
            }
        });
        true
    }

    /// Fences the live session of an identity, if there is one. The hub accepts nothing from it any more.
    pub(super) fn close_session(
        &mut self,
        module: Option<&ModuleId>,
        reason: CloseReason,
        ctx: &mut Ctx,
    ) {
        let number = self.sessions.current_number(module);
        if let Some(session) = number.and_then(|number| self.sessions.end(module, number)) {
            self.on_session_end(*session, Some(reason), ctx);
        }
    }

    /// Closes a session for an operator. Returns whether there was one.
    pub(crate) fn disconnect(
        &mut self,
        module: Option<&ModuleId>,
        ctx: &mut Ctx,
    ) -> Result<bool, HubError> {
        self.identities.check_registered(module)?;
        let was_connected = self.is_connected(module);
        self.stop_waiting(module, CloseReason::Operator, ctx);
        self.close_session(module, CloseReason::Operator, ctx);
        Ok(was_connected)
    }

    pub(super) fn close_if_slow(
        &mut self,
        module: Option<&ModuleId>,
        pushed: Result<(), SlowSession>,
        ctx: &mut Ctx,
    ) {
        if pushed.is_err() {
            self.close_session(module, CloseReason::Slow, ctx);
        }
    }

    /// Closes the sessions of the device and its modules.
    pub(super) fn close_sessions(&mut self, reason: CloseReason, ctx: &mut Ctx) {
        for module in self.sessions.select(|_| true) {
            self.close_session(module.as_ref(), reason, ctx);
        }
    }

    /// Closes the sessions that depend on a removed policy key or certificate authority.
    pub(crate) fn review_sessions(&mut self, ctx: &mut Ctx) {
        let facts = self.identities.context().facts();
        for module in self.sessions.select(|session| !session.proof().is_backed_by(facts)) {
            self.close_session(module.as_ref(), CloseReason::Rekeyed, ctx);
        }
    }

    /// Closes the session of an identity if a gateway opened it with this key.
    pub(crate) fn revoke_gateway_key(
        &mut self,
        module: Option<&ModuleId>,
        key: GatewayKey,
        reason: CloseReason,
        ctx: &mut Ctx,
    ) {
        if self
            .sessions
            .current(module)
            .is_some_and(|session| session.proof() == Proof::Gateway(key))
        {
            self.close_session(module, reason, ctx);
        }
    }

    /// Tells all parts that a session has ended, and then connects the clients that waited for this. `reason` is `None` if the
    /// session ended by itself.
    fn on_session_end(
        &mut self,
        session: ActorSession,
        reason: Option<CloseReason>,
        ctx: &mut Ctx,
    ) {
        if let Some(reason) = reason {
            session.close(reason);
        }
        let module = session.module();
        let reason = reason.or(session.finish_reason());
        let is_disconnect_stored = session.finish_reason() == Some(CloseReason::ShuttingDown);
        if reason == Some(CloseReason::Deleted) {
            self.presence.store_disconnect_event(&self.identities, module);
        } else if !is_disconnect_stored {
            self.store_disconnect(module, reason, session.origin().model_id.clone(), ctx);
        }
        if reason == Some(CloseReason::TakenOver) {
            meters::takeover();
        }
        if let Some(sent) = self.c2d.on_session_end(&session, reason) {
            self.release_c2d(module, sent, ctx);
        }
        self.twins.on_session_end(&self.identities, module);
        self.methods.on_session_end(module);
        for successor in session.into_successors() {
            self.connect(successor, ctx);
        }
    }
}
