//! The index of a queue.

use std::fmt;

use uuid::Uuid;

use crate::c2d::message::{AckMode, C2dMessage};
use crate::ids::parse_uuid;
use crate::time::{HubTime, RunningMs, UnixMs};

/// The lock token of a delivery: a random UUID. It is also the AMQP delivery tag (device-protocols.md 3.7).
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LockToken(pub [u8; 16]);

impl LockToken {
    /// Parses the canonical form, ignoring letter case.
    pub fn parse(text: &str) -> Option<Self> {
        parse_uuid(text).map(|uuid| Self(uuid.into_bytes()))
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Uuid::from_bytes(self.0).fmt(f)
    }
}

impl fmt::Debug for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The owner of a lock. It determines when the lock is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The live session of the device or module. The lock is released when the session ends.
    Session,
    /// Like [`Session`](Self::Session), but the session is persistent (MQTT with clean session 0): see [`Entry::sent`].
    StoredSession,
    /// An HTTPS request. The lock is released only when it expires.
    Request,
}

impl Holder {
    /// Whether the lock is released when the session ends.
    pub const fn is_session(self) -> bool {
        match self {
            Self::Session | Self::StoredSession => true,
            Self::Request => false,
        }
    }
}

/// Determines whether a delivery is counted when its lock is released without an outcome. Deliveries to HTTPS requests
/// are always counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryPolicy {
    /// Lock tokens of deliveries to a session that count. Other deliveries to sessions are not counted.
    pub sent: Vec<LockToken>,
    /// A message is removed after this number of deliveries, 1 to 100. 0 means that deliveries are not counted.
    pub deliveries_max: u32,
}

/// The lock of a message that is being delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    pub token: LockToken,
    pub until: RunningMs,
    pub holder: Holder,
}

/// A message in the index of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Increasing. Modulo [`C2D_SHORT_NUMBERS`](crate::limits::C2D_SHORT_NUMBERS) it is unique in the queue, so that
    /// MQTT packet identifiers can be derived from it.
    pub sequence: u64,
    /// The time at which the hub received the message.
    pub enqueued: UnixMs,
    /// The expiry that clients see. The message is removed at its `deadline`, because the clock may be wrong.
    pub expires: UnixMs,
    /// The sender has named `expires`.
    pub has_absolute_expiry: bool,
    /// The running time at its arrival, plus its time to live.
    pub deadline: RunningMs,
    /// The [run](HubTime::run) of the hub in which it arrived.
    pub run: u32,
    /// The number of deliveries that did not complete or reject the message.
    pub delivery_count: u32,
    /// `None` if the message is not locked.
    pub lock: Option<Lock>,
    /// The message was locked for the persistent session, which may have sent it to the device. If so, the next
    /// delivery to this session has the DUP flag and the same packet identifier (MQTT 3.1.1 3.3.1.1, 4.4).
    pub sent: bool,
    /// The outcomes for which the sender requests feedback.
    pub ack: AckMode,
    /// Copied from the message, because feedback contains it.
    pub message_id: Option<String>,
}

impl Entry {
    /// Whether the hub has run for the whole time to live. A node that has missed a start of the hub cannot know that.
    pub fn has_expired(&self, now: HubTime) -> bool {
        self.deadline <= now.running && self.run <= now.run
    }

    /// Whether the message has a lock that has not expired.
    pub fn is_locked(&self, now: HubTime) -> bool {
        self.lock.is_some_and(|lock| now.running < lock.until)
    }
}

/// The queue of a device or module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    /// The sequence number of the next message. The first one is 1.
    pub next_sequence: u64,
    /// Sorted by sequence number; at most [`C2D_QUEUE_MAX`](crate::limits::C2D_QUEUE_MAX).
    pub entries: Vec<Entry>,
}

/// The outcome of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The device processed the message.
    Complete,
    /// The message must not be delivered again.
    Reject,
    /// The message must be delivered again.
    Abandon,
}

/// A locked message for a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub sequence: u64,
    pub lock: LockToken,
    pub locked_until: UnixMs,
    /// See [`Entry::delivery_count`].
    pub delivery_count: u32,
    /// Whether the persistent session may have sent the message to the device before.
    pub sent_before: bool,
    /// The time at which the hub received the message.
    pub enqueued: UnixMs,
    pub expires: UnixMs,
    pub message: C2dMessage,
}
