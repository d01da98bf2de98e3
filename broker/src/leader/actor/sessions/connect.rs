//! The request that opens a session.

use std::sync::Arc;
use std::time::Duration;

use ironhub_api::session::OpenSession;
use ironhub_api::views::Connected;
use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;

use crate::leader::actor::login::GatewayLogin;
use crate::leader::actor::reply::Pending;
use crate::links::SessionPort;

/// One attachment of a session. A newer session fences the older one, and so does a resume of the same session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionKey {
    /// `None` for the device itself.
    pub(crate) module: Option<ModuleId>,
    /// Unique during the lifetime of the process.
    pub(crate) number: u64,
}

/// A client that wants to connect.
pub(crate) struct ConnectAttempt {
    pub(crate) request: Box<OpenSession>,
    pub(crate) port: Arc<dyn SessionPort>,
    /// The login of a gateway, which replaces the credentials of the identity.
    pub(crate) gateway_login: Option<Box<GatewayLogin>>,
    pub(crate) reply: Box<dyn ConnectReply>,
}

/// The result of a successful [`ConnectAttempt`].
pub(crate) struct Admitted {
    pub(crate) connected: Connected,
    /// The sequence number of the connect in the presence record.
    pub(crate) epoch: u64,
    /// For how long the identity has had no session.
    pub(crate) absence: Duration,
    /// Resolves when the record has it. From then on, no leader resumes an older session.
    pub(crate) stored: Pending<()>,
}

/// The reply to a [`ConnectAttempt`]. It is a trait because it sends a handle of the session, and the actor does not know
/// handles.
pub(crate) trait ConnectReply: Send {
    /// Whether the client has given up.
    fn is_closed(&self) -> bool;

    /// If the client has given up, the session ends again.
    fn send(self: Box<Self>, result: Result<(SessionKey, Admitted), HubError>);
}
