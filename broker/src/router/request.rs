//! The types of sessions, and the replies to requests.

use std::sync::Arc;

pub use ironhub_api::session::{
    CloseReason, DeviceTwin, Features, MethodRequest, PUSHES_MAX, Push, SessionStart,
};
pub use ironhub_api::views::{
    Connected, Credentials, DeviceView, EdgeDeviceLogin, ModuleView, TwinView,
};
use ironhub_domain::c2d::LockToken;
use ironhub_domain::ids::IdentityId;

pub use crate::leader::actor::{D2cReply, Pending};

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

    /// Queues a message for the client. Returns `false` if [`PUSHES_MAX`] messages are waiting already, and the actor then
    /// closes the session.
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
    /// The frontend, for metrics: `mqtt`, `amqp` or `gateway`.
    pub protocol: &'static str,
    /// Sends messages of the hub to the client.
    pub sink: Arc<dyn SessionSink>,
}
