//! The messages between a connection and the shard that has its session.

use std::sync::Arc;

use super::{Qos, ReceiverDetails, Serial, SessionKey, TopicMessage, Will};
use crate::event::AuthMethod;
use crate::partition::KeyHash;

/// Random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A channel carries the messages between the connections of one node and one shard, in order and without loss. After any failure, the
/// connections resume on a new channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChannelId(pub u64);

/// From a connection to its shard.
#[derive(Clone, Debug)]
pub enum Input {
    /// Can be repeated.
    Connect(Box<Login>),
    Resume {
        /// The last delivery that the connection has.
        received_through: Serial,
        /// The deliveries that are not done, in order, with their packet ids.
        open: Vec<(Serial, u16)>,
    },
    Work {
        /// The number of earlier operations. By it, the shard recognizes those that it has executed.
        after: u64,
        operations: Vec<Operation>,
        /// Deliveries that have ended.
        done: Vec<Serial>,
    },
    /// The connection is gone, and does not wait for its operations.
    Abort(Goodbye),
}

/// A client whose credentials are verified.
#[derive(Clone, Debug)]
pub struct Login {
    pub key: SessionKey,
    pub auth: AuthMethod,
    /// See [`Account::credential`](super::Account::credential).
    pub credential: KeyHash,
    pub is_clean: bool,
    pub expiry_seconds: u32,
    pub receive_maximum: u16,
    pub will: Option<Will>,
    pub address: String,
}

/// A shard executes each operation once, and completes them in order.
#[derive(Clone, Debug)]
pub enum Operation {
    Publish {
        message: Arc<TopicMessage>,
        /// 0 unless the QoS is 2.
        packet_id: u16,
    },
    /// PUBREL
    Release(u16),
    /// PUBREC
    Receive(Serial),
    /// The filters are valid.
    Subscribe(Vec<TopicSubscription>),
    Unsubscribe(Vec<String>),
    Close(Goodbye),
}

impl Operation {
    /// Bytes for limits.
    pub fn size(&self) -> usize {
        const BYTES: usize = 128;
        match self {
            Self::Publish { message, .. } => message.size(),
            Self::Subscribe(all) => {
                all.iter().map(|subscription| BYTES + subscription.filter.len()).sum()
            }
            Self::Unsubscribe(all) => all.iter().map(|filter| BYTES + filter.len()).sum(),
            Self::Release(_) | Self::Receive(_) | Self::Close(_) => BYTES,
        }
    }
}

/// The end of a connection. The default is that of a lost one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Goodbye {
    pub discards_will: bool,
    pub expiry_seconds: Option<u32>,
    /// The last delivery that may have reached the client, if that is known.
    pub written_through: Option<Serial>,
}

/// MQTT 5.0 §3.8.3.1
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSubscription {
    pub filter: String,
    pub qos: Qos,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub retain_handling: RetainHandling,
    pub identifier: Option<u32>,
}

/// When a SUBSCRIBE gets the retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainHandling {
    #[default]
    Always,
    IfNew,
    Never,
}

/// From a shard to a connection.
#[derive(Clone, Debug)]
pub enum Output {
    /// Answers `Connect` and `Resume`.
    Attached {
        session_present: bool,
    },
    /// This number of operations is durable. `filters` belong to the last one.
    Completed {
        count: u64,
        filters: Vec<FilterOutcome>,
    },
    /// In the order of their serials.
    Deliveries(Vec<TopicDelivery>),
    /// A newer connection waits for the end of this one.
    Finish,
    Ended(EndReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterOutcome {
    Done,
    NotAllowed,
    OverQuota,
    NotSubscribed,
}

#[derive(Clone, Debug)]
pub struct TopicDelivery {
    pub serial: Serial,
    pub message: Arc<TopicMessage>,
    pub qos: Qos,
    pub retain: bool,
    /// 0 with QoS 0.
    pub packet_id: u16,
    pub stage: Stage,
    pub details: Option<Arc<ReceiverDetails>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    New,
    /// An earlier connection may have sent it.
    Repeated,
    /// The client has sent PUBREC, and gets only PUBREL.
    Received,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndReason {
    #[error("the connection has ended")]
    Closed,
    #[error("replaced by a newer connection with the same client id")]
    TakenOver,
    #[error("the account, its password or its rules were changed or removed")]
    NotAllowed,
    #[error("too many sessions or wills, or too much data in the sessions")]
    OverQuota,
    #[error("an operator deleted the session")]
    Operator,
    #[error("the node had no contact with the leader of the session")]
    Lost,
    #[error("the node stops, or has too many connections")]
    ShuttingDown,
}
