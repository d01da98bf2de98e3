//! Sessions. Each identity has at most one live session: a newer session replaces it, and it ends when the identity no
//! longer permits it.

use std::sync::Arc;

use ironhub_domain::HubError;
use ironhub_domain::c2d::Holder;
use ironhub_domain::device::StoredSession;
use ironhub_domain::event::{AuthMethod, D2cMessage, MessageSource, Origin};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::Command;
use tokio::sync::oneshot;

use super::c2d::C2dFlow;
use super::call::{OpenedSession, Reply, SessionKey};
use super::connect::{ConnectRequest, D2cReply, SessionSink};
use super::device::{Ctx, DeviceActor};
use super::edge_gateway::GatewayLogin;
use super::events;
use super::handle::DeviceHandle;
use super::method::PendingCalls;
use super::proof::{Proof, RegisteredCredentials, VerifiedLogin, verify_credentials};
use super::session_handle::SessionHandle;
use super::takeover::{PendingClose, Successor};
use crate::clock::now;
use crate::leader::context::Admission;
use crate::metrics::device as meters;
use crate::partition::records;
use ironhub_api::session::{CloseReason, Control, Features, SessionStart};
use ironhub_api::views::{Connected, Credentials};

/// The live session of an identity. The hub accepts only its messages.
pub(super) struct ActiveSession {
    pub(super) sink: Arc<dyn SessionSink>,
    pub(super) origin: Origin,
    pub(super) proof: Proof,
    pub(super) features: Features,
    /// Marks the message locks of this session.
    pub(super) holder: Holder,
    /// Whether the client acknowledges a message on the same connection, however long that takes: MQTT.
    pub(super) awaits_puback: bool,
    /// Created when the session first subscribes to C2D messages.
    pub(super) c2d: Option<Box<C2dFlow>>,
    /// Created at the first direct method call.
    pub(super) calls: Option<Box<PendingCalls>>,
    /// The newest desired `$version` that was sent to the session since it subscribed.
    pub(super) desired_sent: u64,
    /// Set while the session is closing.
    pub(super) pending_close: Option<Box<PendingClose>>,
}

impl DeviceActor {
    /// Opens a session. If the identity has an older session that can still hand over received messages, the new
    /// session waits for its end.
    pub(super) fn connect(&mut self, successor: Successor, ctx: &mut Ctx) {
        if successor.reply.is_closed() {
            return;
        }
        let module = successor.request.identity.module.clone();
        let module = module.as_ref();
        let login =
            self.verify(module, &successor.request.credentials, successor.gateway_login.as_deref());
        if login.is_ok() && self.finish_session(module, CloseReason::TakenOver, ctx) {
            return self.wait_for_end(module, successor);
        }
        let Successor { request, handle, reply, .. } = successor;
        let stored = || match request.start {
            SessionStart::None => Ok(None),
            SessionStart::Resume | SessionStart::Clean => self.load_session(module),
        };
        let admitted = login.and_then(|(login, generation)| Ok((login, generation, stored()?)));
        match admitted {
            Err(error) => drop(reply.send(Err(error))),
            Ok((login, generation, Some(_))) if request.start == SessionStart::Clean => {
                let identity = request.identity.clone();
                let forget = Command::PutSession { identity, session: None };
                self.change(&forget, ctx, move |actor, outcome, ctx| {
                    let opened =
                        outcome.map(|_| actor.open(*request, handle, login, generation, None, ctx));
                    let _ = reply.send(opened);
                });
            }
            Ok((login, generation, stored)) => {
                let _ = reply.send(Ok(self.open(*request, handle, login, generation, stored, ctx)));
            }
        }
    }

    fn open(
        &mut self,
        request: ConnectRequest,
        handle: DeviceHandle,
        login: VerifiedLogin,
        generation: String,
        resumed: Option<StoredSession>,
        ctx: &mut Ctx,
    ) -> OpenedSession {
        let module = request.identity.module;
        let model_id = request.model_id.clone();
        let key =
            SessionKey { module: module.clone(), number: self.context.facts().next_session() };
        let live = Box::new(ActiveSession {
            sink: request.sink,
            origin: Origin {
                device: self.id.clone(),
                module: module.clone(),
                generation,
                auth: login.auth,
                model_id: request.model_id.clone(),
                source: MessageSource::Telemetry,
            },
            proof: login.proof,
            features: Features::default(),
            holder: match request.start {
                SessionStart::None | SessionStart::Clean => Holder::Session,
                SessionStart::Resume => Holder::StoredSession,
            },
            awaits_puback: request.start != SessionStart::None,
            c2d: None,
            calls: None,
            desired_sent: 0,
            pending_close: None,
        });
        if let Some(older) = self.sessions.connect(module.clone(), key.number, live) {
            self.on_session_end(module.as_ref(), *older, Some(CloseReason::TakenOver), ctx);
        }
        self.note_connection(module.as_ref(), true, "connected", model_id, ctx);
        meters::session_opened(request.protocol);
        let connected = login.connected(resumed);
        OpenedSession { session: SessionHandle::new(handle, key), connected }
    }

    /// Verifies the credentials of an identity, or accepts the login of a gateway instead. Returns the proof and the
    /// generation of the identity.
    fn verify(
        &self,
        module: Option<&ModuleId>,
        credentials: &Credentials,
        gateway_login: Option<&GatewayLogin>,
    ) -> Result<(VerifiedLogin, String), HubError> {
        let device = self.registered()?;
        let loaded = module.map(|module| self.load_module(module)).transpose()?;
        let (registered, generation) = match &loaded {
            Some(module) => (RegisteredCredentials::module(module, device), &module.generation),
            None => (RegisteredCredentials::device(device), &device.generation),
        };
        let identity = self.identity_id(module);
        let facts = self.context.facts();
        let ids = self.context.ids();
        let login = match gateway_login {
            Some(gateway_login) => VerifiedLogin::through_gateway(gateway_login, &identity),
            None => verify_credentials(facts, &identity, &registered, credentials, &ids, now())?,
        };
        self.check_enabled()?;
        Ok((login, generation.clone()))
    }

    fn check_enabled(&self) -> Result<(), HubError> {
        match self.registered()?.is_enabled() {
            true => Ok(()),
            false => Err(HubError::DeviceDisabled(self.id.to_string())),
        }
    }

    /// Returns an error if the identity is not registered or its device is disabled.
    pub(super) fn check_may_act(&self, module: Option<&ModuleId>) -> Result<(), HubError> {
        self.check_enabled()?;
        self.check_registered(module)
    }

    pub(super) fn authenticate(
        &self,
        module: Option<ModuleId>,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        let (login, _) = self.verify(module.as_ref(), credentials, None)?;
        Ok(login.connected(None))
    }

    pub(super) fn renew(
        &mut self,
        session: &SessionKey,
        credentials: &Credentials,
        gateway_login: Option<&GatewayLogin>,
    ) -> Result<Connected, HubError> {
        let module = session.module.as_ref();
        let (login, _) = self.verify(module, credentials, gateway_login)?;
        let live = self.sessions.live_mut(module, session.number).ok_or(HubError::SessionFenced)?;
        live.proof = login.proof;
        live.origin.auth = login.auth;
        if gateway_login.is_some() {
            self.note_renewal();
        }
        Ok(login.connected(None))
    }

    /// Executes the controls of a session. A fenced session is ignored.
    pub(super) fn control(&mut self, session: &SessionKey, control: Control, ctx: &mut Ctx) {
        let Control { clear_credit, release, features, credit, seen, answers, end } = control;
        let module = session.module.as_ref();
        let Some(live) = self.sessions.live_mut(module, session.number) else { return };
        let methods_payload_max = self.context.facts().settings.load().method_payload_bytes_max();
        for (id, answer) in answers {
            live.answer(id, answer, methods_payload_max);
        }
        if let Some(version) = seen {
            self.mark_desired_seen(module, version);
        }
        if end {
            if let Some(live) = self.sessions.end(module, session.number) {
                self.on_session_end(module, *live, None, ctx);
            }
            return;
        }
        let Some(live) = self.sessions.live_mut(module, session.number) else { return };
        if clear_credit && let Some(flow) = &mut live.c2d {
            flow.clear_credit();
        }
        if credit > 0 {
            live.c2d.get_or_insert_default().add_credit(credit);
        }
        if release && live.c2d.as_ref().is_some_and(|flow| flow.may_hold()) {
            let sent = live.sent_c2d();
            self.release_c2d(session.module.clone(), sent, ctx);
        }
        if let Some(features) = features {
            self.set_features(session, features, ctx);
        }
        self.deliver_c2d(module, ctx);
    }

    fn set_features(&mut self, session: &SessionKey, features: Features, ctx: &mut Ctx) {
        let module = session.module.as_ref();
        let Some(live) = self.sessions.live_mut(module, session.number) else { return };
        if live.pending_close.is_some() {
            return;
        }
        let before = std::mem::replace(&mut live.features, features);
        if features.c2d {
            live.c2d.get_or_insert_default();
        }
        if features.methods && !before.methods {
            self.dispatch_waiting(module, ctx);
        }
        if features.desired && !before.desired {
            self.send_missed_changes(module, ctx);
        }
    }

    /// Fences the live session of an identity, if there is one. The hub accepts nothing from it any more.
    pub(super) fn close_session(
        &mut self,
        module: Option<&ModuleId>,
        reason: CloseReason,
        ctx: &mut Ctx,
    ) {
        let number = self.sessions.current(module).map(|(number, _)| number);
        if let Some(live) = number.and_then(|number| self.sessions.end(module, number)) {
            self.on_session_end(module, *live, Some(reason), ctx);
        }
    }

    /// Closes the sessions of the device and its modules.
    pub(super) fn close_sessions(&mut self, reason: CloseReason, ctx: &mut Ctx) {
        let identities: Vec<_> = self.sessions.identities().map(Option::<&_>::cloned).collect();
        for module in identities {
            let may_finish = reason == CloseReason::ShuttingDown;
            if !may_finish || !self.finish_session(module.as_ref(), reason, ctx) {
                self.close_session(module.as_ref(), reason, ctx);
            }
        }
    }

    /// Cleans up after a session. Its pending method calls fail.
    pub(super) fn on_session_end(
        &mut self,
        module: Option<&ModuleId>,
        mut live: ActiveSession,
        reason: Option<CloseReason>,
        ctx: &mut Ctx,
    ) {
        if let Some(reason) = reason {
            live.sink.close(reason);
        }
        let pending_close = live.pending_close.take();
        let reason = reason.or(pending_close.as_ref().map(|pending_close| pending_close.reason));
        let is_disconnect_stored = pending_close
            .as_ref()
            .is_some_and(|pending_close| pending_close.is_disconnect_stored());
        // A deleted identity has no presence record.
        if reason == Some(CloseReason::Deleted) {
            self.store_disconnected_event(module);
        } else if !is_disconnect_stored {
            let model_id = live.origin.model_id.clone();
            self.note_connection(module, false, events::reason(reason), model_id, ctx);
        }
        meters::session_closed();
        if reason == Some(CloseReason::TakenOver) {
            meters::takeover();
        }
        // A deleted identity has no message queue.
        if reason != Some(CloseReason::Deleted)
            && live.c2d.as_ref().is_some_and(|flow| flow.may_hold())
        {
            let sent = match reason {
                // A shutdown of the node must not increase the delivery count.
                Some(CloseReason::ShuttingDown) => Vec::new(),
                _ => live.sent_c2d(),
            };
            self.release_c2d(module.cloned(), sent, ctx);
        }
        for successor in
            pending_close.into_iter().flat_map(|pending_close| pending_close.successors)
        {
            self.connect(successor, ctx);
        }
    }

    /// Stores a batch of the live session. The frontend has checked the limits of each message.
    pub(super) fn send_d2c(
        &mut self,
        session: &SessionKey,
        messages: &[D2cMessage],
        admission: Admission,
        reply: oneshot::Sender<D2cReply>,
        ctx: &mut Ctx,
    ) {
        let module = session.module.as_ref();
        let Some(live) = self.sessions.live(module, session.number) else {
            let _ = reply.send(Err(HubError::SessionFenced));
            return;
        };
        self.context.append(&live.origin, messages, Some(admission), reply);
        self.note_activity(session.module.as_ref(), ctx);
    }

    /// Stores messages that do not belong to a live session: those of an HTTPS request, or a will message.
    pub(super) fn store_d2c(
        &mut self,
        module: Option<ModuleId>,
        (auth, model_id): (AuthMethod, Option<String>),
        messages: &[D2cMessage],
        admission: Option<Admission>,
        reply: oneshot::Sender<D2cReply>,
        ctx: &mut Ctx,
    ) {
        let generation = self.check_enabled().and_then(|()| match &module {
            Some(module) => self.load_module(module).map(|module| module.generation),
            None => self.registered().map(|device| device.generation.clone()),
        });
        let checked = generation.and_then(|generation| {
            messages.iter().try_for_each(D2cMessage::validate).map(|()| generation)
        });
        match checked {
            Ok(generation) => {
                self.note_activity(module.as_ref(), ctx);
                let device = self.id.clone();
                let source = MessageSource::Telemetry;
                let origin = Origin { device, module, generation, auth, model_id, source };
                self.context.append(&origin, messages, admission, reply);
            }
            Err(error) => {
                meters::d2c_refused(messages.len() as u64, &error);
                let _ = reply.send(Err(error));
            }
        }
    }

    fn load_session(&self, module: Option<&ModuleId>) -> Result<Option<StoredSession>, HubError> {
        let identity = self.identity_id(module);
        self.context.read(|store, group| records::session(store, group, &identity))
    }

    pub(super) fn store_session(
        &mut self,
        module: Option<ModuleId>,
        stored: StoredSession,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        match self.load_session(module.as_ref()) {
            Err(error) => drop(reply.send(Err(error))),
            Ok(Some(known)) if known == stored => drop(reply.send(Ok(()))),
            Ok(_) => {
                let identity = self.identity_id(module.as_ref());
                let put = Command::PutSession { identity, session: Some(stored) };
                self.change(&put, ctx, move |_, outcome, _| {
                    let _ = reply.send(outcome.map(|_| ()));
                });
            }
        }
    }
}
