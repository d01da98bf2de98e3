//! The request that opens a session, and the receiving end of the session.

use std::sync::Arc;

use ironhub_api::session::{CloseReason, Push, SessionStart};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::c2d::LockToken;
use ironhub_domain::ids::{IdentityId, ModuleId};

use crate::leader::actor::login::GatewayLogin;

/// The receiving end of a session, through which its device actor reaches the connection. Called from any thread, so it
/// must not block.
pub trait SessionSink: Send + Sync + 'static {
    /// Asks the session to process everything that it has received and then to end. Until then it remains the live
    /// session, and a newer session of the identity waits. If this returns `false`, the actor closes the session.
    fn finish(&self, _reason: CloseReason) -> bool {
        false
    }

    /// Closes the session. Nothing that it sends afterwards is accepted.
    fn close(&self, reason: CloseReason);

    /// Queues a message for the client. Returns `false` if [`PUSHES_MAX`](ironhub_api::session::PUSHES_MAX) messages
    /// are waiting already, and the actor then closes the session.
    fn push(&self, push: Push) -> bool;

    /// Locks of cloud-to-device messages that are queued but not sent, and will not be sent if the session ends now.
    fn unsent_c2d(&self) -> Vec<LockToken>;
}

/// A request to open the live session of an identity.
pub struct ConnectRequest {
    /// The identity that the client claims to be.
    pub identity: IdentityId,
    /// Its credentials.
    pub credentials: Credentials,
    /// The treatment of a stored session.
    pub start: SessionStart,
    /// The model id that the client announced.
    pub model_id: Option<String>,
    /// The frontend, for metrics and presence: `mqtt` or `amqp`.
    pub protocol: &'static str,
    /// Sends messages of the hub to the client.
    pub sink: Arc<dyn SessionSink>,
}

/// One session of an identity. A newer session fences the older one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionKey {
    /// `None` for the device itself.
    pub(crate) module: Option<ModuleId>,
    /// Unique during the lifetime of the process.
    pub(crate) number: u64,
}

/// A client that wants to connect.
pub(crate) struct ConnectAttempt {
    pub(crate) request: Box<ConnectRequest>,
    /// The login of a gateway, which replaces the credentials of the identity.
    pub(crate) gateway_login: Option<Box<GatewayLogin>>,
    pub(crate) reply: Box<dyn ConnectReply>,
}

/// The reply to a [`ConnectAttempt`]. It is a trait because it sends a handle of the session, and the actor does not know
/// handles.
pub(crate) trait ConnectReply: Send {
    /// Whether the client has given up.
    fn is_closed(&self) -> bool;

    /// If the client has given up, the session ends again.
    fn send(self: Box<Self>, result: Result<(SessionKey, Connected), HubError>);
}
