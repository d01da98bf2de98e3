//! Sessions. Each identity has at most one live session, and the hub accepts only its messages. A newer session replaces it.
//!
//! Before that, the older session may *finish*: it stays live while it hands over the messages that it has received, and new
//! sessions of the identity wait for its end. A device that acknowledges a message, loses its connection and reconnects
//! immediately therefore does not receive the message again.

mod connect;
pub(super) mod stored;

use std::sync::Arc;

use ironhub_api::requests::connections::ConnectionView;
use ironhub_api::session::{CloseReason, Features, SessionEvent, SessionStart};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{Holder, LockToken};
use ironhub_domain::device::SessionTable;
use ironhub_domain::event::Origin;
use ironhub_domain::ids::{IdentityId, ModuleId};
use ironhub_domain::time::{HubTime, UnixMs};

use super::identities::Identities;
use super::login::{Proof, VerifiedLogin};
use crate::device_log::Client;
use crate::links::SessionPort;

pub(super) use connect::{Admitted, ConnectAttempt, ConnectReply, SessionKey};

/// The live sessions of a device and its modules.
#[derive(Default)]
pub(super) struct Sessions(SessionTable<Box<ActorSession>>);

/// The answer of a session that is asked to finish.
pub(super) enum Finish {
    /// There is no live session, or it cannot finish.
    Refused,
    /// It was asked before.
    InProgress,
    /// The session with this number has begun to finish.
    Started(u64),
}

impl Sessions {
    pub(super) fn current(&self, module: Option<&ModuleId>) -> Option<&ActorSession> {
        self.0.current(module).map(|(_, session)| &**session)
    }

    pub(super) fn current_number(&self, module: Option<&ModuleId>) -> Option<u64> {
        self.0.current(module).map(|(number, _)| number)
    }

    /// The session with this number, unless it is fenced.
    pub(super) fn live(&self, module: Option<&ModuleId>, number: u64) -> Option<&ActorSession> {
        self.0.live(module, number).map(|session| &**session)
    }

    /// The session of the device comes first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &ActorSession> {
        self.0.identities().filter_map(|module| self.current(module))
    }

    /// The identities whose session meets the condition.
    pub(super) fn select(
        &self,
        condition: impl Fn(&ActorSession) -> bool,
    ) -> Vec<Option<ModuleId>> {
        self.iter()
            .filter(|session| condition(session))
            .map(|session| session.module().cloned())
            .collect()
    }

    /// Makes a session the live one of its identity. Also returns the session that it fences.
    pub(super) fn open(
        &mut self,
        identities: &Identities,
        session: ActorSession,
    ) -> (SessionKey, Option<Box<ActorSession>>) {
        let module = session.module().cloned();
        let number = identities.context().facts().next_session();
        let older = self.0.connect(module.clone(), number, Box::new(session));
        (SessionKey { module, number }, older)
    }

    pub(super) fn renew(&mut self, key: &SessionKey, login: VerifiedLogin) -> Result<(), HubError> {
        let session =
            self.0.live_mut(key.module.as_ref(), key.number).ok_or(HubError::SessionFenced)?;
        session.proof = login.proof;
        session.origin.auth = login.auth;
        Ok(())
    }

    /// Returns the previous features, or `None` if the session is fenced or finishing.
    pub(super) fn replace_features(
        &mut self,
        key: &SessionKey,
        features: Features,
    ) -> Option<Features> {
        let session = self.0.live_mut(key.module.as_ref(), key.number)?;
        session.awaits_features = false;
        (!session.is_finishing()).then(|| std::mem::replace(&mut session.features, features))
    }

    /// Asks the live session of the identity to finish.
    pub(super) fn finish(&mut self, module: Option<&ModuleId>, reason: CloseReason) -> Finish {
        let Some((number, session)) = self.0.current_mut(module) else { return Finish::Refused };
        if session.is_finishing() {
            return Finish::InProgress;
        }
        if !session.port.send(SessionEvent::Finish(reason)) {
            return Finish::Refused;
        }
        session.pending_close = Some(Box::new(PendingClose { reason, successors: Vec::new() }));
        // Nothing new is sent to this session.
        session.features = Features::default();
        Finish::Started(number)
    }

    /// Lets a client wait for the end of the finishing session.
    pub(super) fn add_successor(&mut self, module: Option<&ModuleId>, attempt: ConnectAttempt) {
        if let Some((_, session)) = self.0.current_mut(module)
            && let Some(pending_close) = &mut session.pending_close
        {
            pending_close.successors.retain(|waiting| !waiting.reply.is_closed());
            pending_close.successors.push(attempt);
        }
    }

    /// Fences a session. Returns `None` if it was fenced before.
    pub(super) fn end(
        &mut self,
        module: Option<&ModuleId>,
        number: u64,
    ) -> Option<Box<ActorSession>> {
        self.0.end(module, number)
    }
}

pub(super) struct ActorSession {
    port: Arc<dyn SessionPort>,
    origin: Origin,
    proof: Proof,
    client: Option<Client>,
    since: UnixMs,
    /// The time at which its node received the login. `None` if it has logged in at a former leader.
    login_received: Option<HubTime>,
    start: SessionStart,
    features: Features,
    /// It is new on this leader, and its subscriptions may be on their way.
    awaits_features: bool,
    /// Set while the session is finishing.
    pending_close: Option<Box<PendingClose>>,
}

struct PendingClose {
    reason: CloseReason,
    /// Clients that wait for the end of this session, in order. There is at most one for each connection.
    successors: Vec<ConnectAttempt>,
}

/// The queue of a session is full. The actor must close the session.
pub(super) struct SlowSession;

impl ActorSession {
    pub(super) fn new(
        port: Arc<dyn SessionPort>,
        origin: Origin,
        proof: Proof,
        client: Option<Client>,
        since: UnixMs,
        start: SessionStart,
    ) -> Self {
        let features = Features::default();
        let awaits_features = port.remote_node().is_some();
        Self {
            port,
            origin,
            proof,
            client,
            since,
            login_received: None,
            start,
            features,
            awaits_features,
            pending_close: None,
        }
    }

    pub(super) fn with_login(self, received: HubTime) -> Self {
        Self { login_received: Some(received), ..self }
    }

    pub(super) fn login_received(&self) -> Option<HubTime> {
        self.login_received
    }

    /// Only the desired properties are subscribed at once.
    pub(super) fn resume(self, desired: bool) -> Self {
        Self {
            features: Features { desired, ..Features::default() },
            awaits_features: true,
            ..self
        }
    }

    pub(super) fn awaits_features(&self) -> bool {
        self.awaits_features
    }

    /// Whether it has attached again, but its subscriptions have not arrived yet. They need another round trip.
    pub(super) fn is_resuming(&self) -> bool {
        self.awaits_features && self.login_received.is_none()
    }

    pub(super) fn is_remote(&self) -> bool {
        self.port.remote_node().is_some()
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.port.is_reachable()
    }

    pub(super) fn module(&self) -> Option<&ModuleId> {
        self.origin.module.as_ref()
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(super) fn to_view(&self) -> ConnectionView {
        let Origin { device, module, .. } = &self.origin;
        let identity = IdentityId { device: device.clone(), module: module.clone() };
        ConnectionView {
            identity,
            client: self.client,
            since: self.since,
            node: self.port.remote_node(),
        }
    }

    pub(super) fn proof(&self) -> Proof {
        self.proof
    }

    pub(super) fn features(&self) -> Features {
        self.features
    }

    /// Marks the message locks of this session.
    pub(super) fn holder(&self) -> Holder {
        match self.start {
            SessionStart::None | SessionStart::Clean => Holder::Session,
            SessionStart::Resume => Holder::StoredSession,
        }
    }

    /// Whether the client acknowledges a message on the same connection, however long that takes: MQTT.
    pub(super) fn awaits_puback(&self) -> bool {
        self.start != SessionStart::None
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.pending_close.is_some()
    }

    pub(super) fn finish_reason(&self) -> Option<CloseReason> {
        self.pending_close.as_ref().map(|pending_close| pending_close.reason)
    }

    pub(super) fn push(&self, event: SessionEvent) -> Result<(), SlowSession> {
        if self.port.send(event) { Ok(()) } else { Err(SlowSession) }
    }

    pub(super) fn unsent_c2d(&self) -> Vec<LockToken> {
        self.port.unsent_c2d()
    }

    /// Tells the connection that the hub has ended its session.
    pub(super) fn close(&self, reason: CloseReason) {
        self.port.send(SessionEvent::Close(reason));
    }

    /// The clients that waited for the end of this session.
    pub(super) fn into_successors(self) -> Vec<ConnectAttempt> {
        self.pending_close.map(|pending_close| pending_close.successors).unwrap_or_default()
    }
}
