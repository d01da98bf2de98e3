//! Maps errors to reason codes. MQTT 3.1.1 cannot send errors to connected clients (device-protocols.md 2.3), so there the reason is only
//! counted and written to the device log.

use std::io;

use ironhub_domain::HubError;
use ironhub_domain::error::ErrorClass;
use ironhub_domain::fault_injection::MqttFault;
use ironhub_domain::topics::EndReason;
use ironhub_domain::topics::name::{NameError, is_reserved};
use ironhub_wire::mqtt::decode::DecodeError;
use ironhub_wire::mqtt::framer::FrameError;
use ironhub_wire::mqtt::property_bag::BagError;
use ironhub_wire::mqtt::reason::ReasonCode;

use crate::router::request::CloseReason;

/// The CONNACK code for an error (device-protocols.md 2.2). Code 5 is for errors that need other credentials or another
/// name, and code 3 for those that a retry can solve: some SDKs do not retry after any other code.
pub(super) fn connack_code(error: &HubError) -> ReasonCode {
    match error.class() {
        ErrorClass::Invalid
        | ErrorClass::NotFound
        | ErrorClass::Unauthorized
        | ErrorClass::TooLarge => ReasonCode::NOT_AUTHORIZED,
        ErrorClass::AlreadyExists
        | ErrorClass::PreconditionFailed
        | ErrorClass::LockLost
        | ErrorClass::LimitReached
        | ErrorClass::Fenced
        | ErrorClass::Timeout
        | ErrorClass::Busy
        | ErrorClass::NoLeader
        | ErrorClass::StorageFull
        | ErrorClass::ShuttingDown
        | ErrorClass::Internal => ReasonCode::UNAVAILABLE,
    }
}

/// The reason for which a connection ends after CONNECT was accepted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Cause {
    /// The client closed the connection regularly. The will is discarded.
    #[error("the client disconnected")]
    Disconnect,
    #[error("the client disconnected with the reason code {0:#04x}")]
    DisconnectWithWill(u8),
    #[error("the client closed the connection without DISCONNECT")]
    EndOfStream,
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("malformed input: {0}")]
    Frame(#[from] FrameError),
    #[error("malformed packet: {0}")]
    Packet(#[from] DecodeError),
    #[error("{0}")]
    Protocol(&'static str),
    #[error("topic alias {0} is out of range")]
    InvalidAlias(u32),
    #[error("more messages with QoS 2 wait for PUBREL than the Receive Maximum permits")]
    ReceiveMaximum,
    #[error("topic {0:?}: {1}")]
    Name(Box<str>, NameError),
    #[error("message to {0:?}")]
    NotAllowed(Box<str>),
    #[error("no room for the retained message of {0:?}")]
    RetainedQuota(Box<str>),
    #[error("the payload is not UTF-8, although its format says so")]
    PayloadFormat,
    #[error("{0}")]
    Topics(EndReason),
    #[error("PUBLISH with QoS 2 is not supported")]
    QoS2,
    #[error("PUBLISH to {0:?}, the topic of another identity")]
    OtherIdentity(Box<str>),
    #[error("PUBLISH to the unknown topic {0:?}")]
    UnknownTopic(Box<str>),
    #[error("{0}")]
    Bag(#[from] BagError),
    #[error("too many topic filters in one packet: {0}")]
    TooManyFilters(usize),
    #[error("keep alive timeout: no packet for 1.5 times the keep alive interval")]
    KeepAlive,
    #[error("the token has expired")]
    TokenExpired,
    #[error("the client does not read its data")]
    WriteStalled,
    #[error("memory limit of the device exceeded")]
    Memory,
    /// A message was not stored. MQTT has no negative acknowledgement, so the client must send it again.
    #[error("{0}")]
    Hub(#[from] HubError),
    #[error("fault injection: {0:?}")]
    Fault(MqttFault),
    #[error("closed by the device actor: {0:?}")]
    Owner(CloseReason),
}

/// Maximum length of a topic in a [`Cause`], in bytes. Topics can have 64 KB.
const TOPIC_BYTES_MAX: usize = 200;

/// Copies the start of a topic for a [`Cause`].
#[cold]
pub(super) fn shorten(topic: &str) -> Box<str> {
    topic[..topic.floor_char_boundary(TOPIC_BYTES_MAX)].into()
}

impl Cause {
    /// The label for metrics.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Disconnect | Self::DisconnectWithWill(_) | Self::Topics(EndReason::Closed) => {
                "disconnect"
            }
            Self::Topics(EndReason::TakenOver) => "taken_over",
            Self::Topics(EndReason::NotAllowed) => "rekeyed",
            Self::Topics(EndReason::OverQuota) | Self::RetainedQuota(_) => "quota",
            Self::Topics(EndReason::Operator) => "operator",
            Self::Topics(EndReason::Lost | EndReason::ShuttingDown) => "shutting_down",
            Self::EndOfStream => "end_of_stream",
            Self::Io(_) => "io",
            Self::Frame(_)
            | Self::Packet(_)
            | Self::Protocol(_)
            | Self::InvalidAlias(_)
            | Self::ReceiveMaximum
            | Self::PayloadFormat
            | Self::TooManyFilters(_) => "protocol",
            Self::QoS2 => "qos2",
            Self::OtherIdentity(_)
            | Self::UnknownTopic(_)
            | Self::Name(..)
            | Self::NotAllowed(_)
            | Self::Bag(_) => "topic",
            Self::KeepAlive => "keep_alive",
            Self::TokenExpired => "token_expired",
            Self::WriteStalled => "write_stalled",
            Self::Memory => "memory",
            Self::Hub(_) => "hub",
            Self::Fault(_) => "fault_injection",
            Self::Owner(reason) => match reason {
                CloseReason::TakenOver => "taken_over",
                CloseReason::Disabled => "disabled",
                CloseReason::Deleted => "deleted",
                CloseReason::Rekeyed => "rekeyed",
                CloseReason::ShuttingDown | CloseReason::NodeLost | CloseReason::Rebalanced => {
                    "shutting_down"
                }
                CloseReason::Slow => "slow",
                CloseReason::Operator => "operator",
            },
        }
    }

    /// The code for the PUBACK, if the cause concerns only one message.
    pub(super) fn refusal_code(&self) -> Option<ReasonCode> {
        match self {
            Self::OtherIdentity(_) | Self::NotAllowed(_) | Self::Name(_, NameError::Reserved) => {
                Some(ReasonCode::NOT_AUTHORIZED)
            }
            Self::UnknownTopic(topic) if !is_reserved(topic) => Some(ReasonCode::NOT_AUTHORIZED),
            Self::UnknownTopic(_) | Self::Bag(_) | Self::Name(_, NameError::TooLong) => {
                Some(ReasonCode::INVALID_TOPIC)
            }
            Self::RetainedQuota(_) => Some(ReasonCode::QUOTA_EXCEEDED),
            Self::PayloadFormat => Some(ReasonCode::INVALID_PAYLOAD_FORMAT),
            // A PUBACK has no code for "too large", and SDKs would retry after "quota exceeded".
            Self::QoS2 | Self::Hub(_) => Some(ReasonCode::IMPLEMENTATION_SPECIFIC),
            _ => None,
        }
    }

    /// The code for the DISCONNECT of MQTT 5, if the client can still get one.
    pub(super) fn disconnect_code(&self) -> Option<ReasonCode> {
        Some(match self {
            Self::Disconnect
            | Self::DisconnectWithWill(_)
            | Self::EndOfStream
            | Self::Io(_)
            | Self::WriteStalled
            | Self::Fault(_)
            | Self::Topics(EndReason::Closed) => return None,
            Self::Frame(FrameError::TooLarge { .. }) => ReasonCode::TOO_LARGE,
            Self::Frame(FrameError::Type(_)) | Self::Protocol(_) => ReasonCode::PROTOCOL_ERROR,
            Self::Frame(_) | Self::Name(_, NameError::Malformed(_)) => ReasonCode::MALFORMED,
            Self::Packet(error) => error.code(),
            Self::InvalidAlias(_) => ReasonCode::INVALID_ALIAS,
            Self::ReceiveMaximum => ReasonCode::RECEIVE_MAXIMUM_EXCEEDED,
            Self::QoS2 => ReasonCode::UNSUPPORTED_QOS,
            Self::OtherIdentity(_)
            | Self::UnknownTopic(_)
            | Self::Bag(_)
            | Self::Name(..)
            | Self::NotAllowed(_)
            | Self::RetainedQuota(_)
            | Self::PayloadFormat => return self.refusal_code(),
            Self::TooManyFilters(_)
            | Self::Memory
            | Self::Owner(CloseReason::Slow)
            | Self::Topics(EndReason::OverQuota) => ReasonCode::QUOTA_EXCEEDED,
            Self::KeepAlive => ReasonCode::KEEP_ALIVE_TIMEOUT,
            // SDKs do not reconnect after "not authorized", but a new token solves this.
            Self::TokenExpired => ReasonCode::MAXIMUM_CONNECT_TIME,
            Self::Owner(CloseReason::TakenOver)
            | Self::Topics(EndReason::TakenOver)
            | Self::Hub(HubError::SessionFenced) => ReasonCode::TAKEN_OVER,
            Self::Hub(_) | Self::Topics(EndReason::Lost) => ReasonCode::BUSY,
            Self::Owner(CloseReason::Disabled | CloseReason::Deleted | CloseReason::Rekeyed)
            | Self::Topics(EndReason::NotAllowed) => ReasonCode::NOT_AUTHORIZED,
            Self::Owner(CloseReason::Operator) | Self::Topics(EndReason::Operator) => {
                ReasonCode::ADMINISTRATIVE_ACTION
            }
            Self::Owner(
                CloseReason::ShuttingDown | CloseReason::NodeLost | CloseReason::Rebalanced,
            )
            | Self::Topics(EndReason::ShuttingDown) => ReasonCode::SHUTTING_DOWN,
        })
    }

    /// Whether the hub publishes the will (device-protocols.md 2.9): always, except after DISCONNECT, when the node
    /// stops, and when the device has lost its permission to send.
    pub(super) fn publishes_will(&self) -> bool {
        match self {
            Self::Disconnect | Self::Owner(CloseReason::ShuttingDown) => false,
            Self::Owner(reason) => !reason.revokes(),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {

    use ironhub_domain::ids::PartitionId;

    use super::*;

    #[test]
    fn errors_that_a_retry_can_solve_have_code_3() {
        let retried = [
            HubError::Busy,
            HubError::NoLeader { partition: PartitionId::Device(1) },
            HubError::OutcomeUnknown,
            HubError::StorageFull,
            HubError::ShuttingDown,
            HubError::SessionFenced,
            HubError::Internal(String::new()),
        ];
        for error in retried {
            assert_eq!(connack_code(&error), ReasonCode::UNAVAILABLE, "{error}");
        }
        let refused = [
            HubError::DeviceNotFound("d".into()),
            HubError::DeviceDisabled("d".into()),
            HubError::Unauthorized("expired".into()),
            HubError::Forbidden("scope".into()),
            HubError::InvalidArgument("name".into()),
        ];
        for error in refused {
            assert_eq!(connack_code(&error), ReasonCode::NOT_AUTHORIZED, "{error}");
        }
    }

    #[test]
    fn discards_the_will_after_disconnect_and_when_the_node_stops() {
        assert!(!Cause::Disconnect.publishes_will());
        assert!(!Cause::Owner(CloseReason::ShuttingDown).publishes_will());
        assert!(!Cause::Owner(CloseReason::Rekeyed).publishes_will());
        assert!(Cause::Owner(CloseReason::TakenOver).publishes_will());
        assert!(Cause::KeepAlive.publishes_will());
        assert!(Cause::QoS2.publishes_will());
    }
}
