//! The messages between the session of a device or module, on the node that has its connection, and the actor of the
//! device.

mod messages;

use bytes::Bytes;
use ironhub_domain::c2d::Delivery;
use ironhub_domain::twin::DesiredNotice;

pub use messages::{
    Batch, Control, EndedSession, HeldDelivery, OpenSession, ResumeSession, SessionEvent,
    SessionReply, SessionRequest,
};

/// The reason why the hub closes a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// A newer connection of the same identity replaced it.
    TakenOver,
    /// The identity was disabled.
    Disabled,
    /// The identity was deleted.
    Deleted,
    /// The keys of the identity were changed.
    Rekeyed,
    /// The client was too slow, and [`PUSHES_MAX`] messages were waiting.
    Slow,
    /// The node is shutting down.
    ShuttingDown,
    /// An operator asked for it. The client may connect again.
    Operator,
    /// The node of the session and the leader of its device have lost contact. Frontends get `ShuttingDown` instead.
    NodeLost,
    /// The node of the session has too many connections. Only for AMQP, which then closes the whole connection.
    Rebalanced,
}
names!(CloseReason { 1 TakenOver, 2 Disabled, 3 Deleted, 4 Rekeyed, 5 Slow, 6 ShuttingDown, 7 Operator, 8 NodeLost, 9 Rebalanced });

impl CloseReason {
    /// The reason that the frontend gets.
    pub fn for_client(self) -> Self {
        if self == Self::NodeLost { Self::ShuttingDown } else { self }
    }

    /// Whether the client lost its permission. The hub then discards everything that it has not processed yet.
    pub fn revokes(self) -> bool {
        match self {
            Self::Disabled | Self::Deleted | Self::Rekeyed => true,
            Self::TakenOver
            | Self::Slow
            | Self::ShuttingDown
            | Self::Operator
            | Self::NodeLost
            | Self::Rebalanced => false,
        }
    }
}

/// A message of the hub to a session that has subscribed to it ([`Features`]).
#[derive(Clone, Debug, PartialEq)]
pub enum Push {
    /// Cloud-to-device messages that are locked for this session, in order and within its credit.
    C2d(Vec<Delivery>),
    /// The desired properties changed. Versions are consecutive. If more than [`PUSHES_MAX`] changes wait, the session
    /// is closed.
    Desired(DesiredNotice),
    /// A direct method call. The response must have the same id.
    Method(MethodRequest),
}
/// A direct method call for a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodRequest {
    /// Unique among the calls of this session.
    pub id: u32,
    /// The method name.
    pub name: String,
    /// The payload, as JSON.
    pub payload: Bytes,
    /// Time until the service no longer waits for the response, in milliseconds.
    pub timeout_ms: u32,
}
message!(MethodRequest { 1 id, 2 name, 3 payload, 4 timeout_ms });

/// Maximum number of messages that wait for a session; the next one closes the session. C2D messages are limited by
/// credit, and methods by [`METHODS_IN_FLIGHT_MAX`](ironhub_domain::limits::METHODS_IN_FLIGHT_MAX), so this limit
/// matters for changes of desired properties.
pub const PUSHES_MAX: usize = 256;

/// The kinds of messages to which a session has subscribed, through its subscriptions or links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// Cloud-to-device messages, within the credit.
    pub c2d: bool,
    /// Direct methods. The identity is then "online for methods" (device-protocols.md 2.12).
    pub methods: bool,
    /// Changes of the desired properties. A new subscription first receives missed changes, as one notification with
    /// the complete section, unless `twin.notify_at_reconnect` is off (device-protocols.md 7.3).
    pub desired: bool,
}
message!(Features { 1 c2d, 2 methods, 3 desired });

/// The treatment of a stored MQTT session at connect (device-protocols.md 2.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStart {
    /// The protocol has no persistent sessions.
    None,
    /// Clean session 0: the stored session is resumed.
    Resume,
    /// Clean session 1: the stored session is deleted.
    Clean,
}
names!(SessionStart { 1 None, 2 Resume, 3 Clean });

/// The twin in the form for devices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceTwin {
    /// The `$version` of the desired properties in `body`.
    pub desired_version: u64,
    /// The twin as JSON (device-protocols.md 2.11).
    pub body: Bytes,
}
message!(DeviceTwin { 1 desired_version, 2 body });
