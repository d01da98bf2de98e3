//! Cloud-to-device messages.

use bytes::Bytes;

use crate::event::AppProperty;
use crate::time::UnixMs;

/// The outcomes for which the sender requests feedback (`iothub-ack`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AckMode {
    /// No feedback.
    #[default]
    None,
    /// If the device completed the message.
    Positive,
    /// If the message expired, was rejected, or was delivered too often.
    Negative,
    /// For all outcomes.
    Full,
}

/// System properties of a cloud-to-device message (device-protocols.md 2.10, 3.9).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct C2dProperties {
    /// The address in the message; `None` for the default address, `/devices/{id}/messages/devicebound`.
    pub to: Option<String>,
    pub message_id: Option<String>,
    pub correlation_id: Option<String>,
    pub user_id: Option<String>,
    pub content_type: Option<String>,
    pub content_encoding: Option<String>,
    /// Set by the sender.
    pub creation_time: Option<UnixMs>,
    /// The expiry time that the sender set; `None` for the default TTL.
    pub absolute_expiry: Option<UnixMs>,
}

/// A cloud-to-device message for a device or module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct C2dMessage {
    pub system: C2dProperties,
    /// The outcomes for which the sender requests feedback.
    pub ack: AckMode,
    /// Application properties, in the order of the sender.
    pub properties: Vec<AppProperty>,
    pub body: Bytes,
}
