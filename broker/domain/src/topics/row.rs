//! The stored state of a shard.
//!
//! Queues are not stored. A message lists its receivers, and a session how far it has got, so a message for many sessions is one write.
//! A row that belongs to no session is ignored and deleted later. A split can therefore copy all rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    ConnectionId, Envelope, GroupLock, Lane, MemberAddress, Qos, Serial, SessionKey, TopicMessage,
    TopicSubscription, Will,
};
use crate::event::Origin;
use crate::ids::PartitionId;
use crate::partition::KeyHash;
use crate::time::RunningMs;

/// Its key is a [`Serial`].
#[derive(Clone, Debug)]
pub enum TopicRow {
    Counters(ShardCounters),
    Session {
        record: Box<SessionRecord>,
        /// Empty for a group, which has [assignments](Self::Assignment) instead.
        in_flight: Vec<InFlightRecord>,
    },
    Will {
        session: Serial,
        will: Will,
    },
    Subscription(SubscriptionRecord),
    Member(MemberRecord),
    Assignment(AssignmentRecord),
    /// The messages that arrived together. Most are delivered before they need rows of their own.
    Journal(Vec<(Arc<TopicMessage>, Arc<Receivers>)>),
    /// A message that has left the journal. Its body is stored apart, and read only for a delivery.
    Message(Receivers),
    Outbox {
        source: PartitionId,
        envelopes: Vec<Envelope>,
    },
}

#[derive(Clone, Debug)]
pub struct ShardCounters {
    /// After a split, this is the parent until its outbox is empty, so that the messages of a publisher keep their order.
    pub partition: PartitionId,
    pub last: Serial,
    pub positions: BTreeMap<PartitionId, SourcePosition>,
}

/// The envelopes of another shard that have taken effect.
#[derive(Clone, Debug, Default)]
pub struct SourcePosition {
    pub last: Serial,
    /// The lanes that have not got so far.
    pub behind: BTreeMap<Lane, Serial>,
}

impl ShardCounters {
    pub const KEY: Serial = Serial(0);
}

#[derive(Clone, Debug)]
pub struct SessionRecord {
    pub key: SessionKey,
    /// The sender for routes. Only clients have one.
    pub origin: Option<Origin>,
    pub connection: Option<ConnectionRecord>,
    pub expiry_seconds: u32,
    pub offline_since: RunningMs,
    /// The messages up to this one are in flight or have ended.
    pub taken_through: Serial,
    /// Earlier connections may have sent the messages up to this one.
    pub written_through: Serial,
    pub last_packet_id: u16,
    /// The ids of the client's messages with QoS 2 that wait for PUBREL: the words of a bitmap that are not 0.
    pub unreleased: BTreeMap<u16, u64>,
    pub dropped: u64,
    /// That of the last login.
    pub credential: KeyHash,
    /// For a group: the owner of its first member, with whose other groups it shares its quota.
    pub founder: String,
    /// The last connections that were taken over or lost. A repeated connect must not revive them.
    pub replaced: Vec<ConnectionId>,
}

#[derive(Clone, Debug)]
pub struct ConnectionRecord {
    pub id: ConnectionId,
    /// Messages with a higher serial arrived during this connection.
    pub since: Serial,

    pub session_present: bool,
    pub receive_maximum: u16,
    /// The number of executed operations.
    pub operations: u64,
    pub address: String,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct InFlightRecord {
    pub message: Serial,
    pub packet_id: u16,
    /// The client has sent PUBREC.
    pub is_received: bool,
    /// The session has taken the message from its group for good.
    pub is_settled: bool,
}

#[derive(Clone, Debug)]
pub struct SubscriptionRecord {
    pub session: Serial,
    pub subscription: TopicSubscription,
    /// The retained messages after this topic are not queued yet.
    pub retained_after: Option<String>,
}

/// See [`EnvelopeContent::Join`](super::EnvelopeContent::Join).
#[derive(Clone, Copy, Debug)]
pub struct MemberRecord {
    pub group: Serial,
    pub address: MemberAddress,
    pub connection: Serial,
    pub window: u16,
}

/// A message in flight of a group. It has a row of its own, so that members that hang cause no further writes.
#[derive(Clone, Copy, Debug)]
pub struct AssignmentRecord {
    pub group: Serial,
    pub message: Serial,
    /// The key of its row. If that is gone, the message waits for another member.
    pub member: Serial,
}

#[derive(Clone, Debug)]
pub struct Receivers {
    pub message: Serial,
    /// [`TopicMessage::size`]
    pub size: usize,
    pub list: Vec<Receiver>,
}

#[derive(Clone, Debug)]
pub struct Receiver {
    pub session: Serial,
    pub qos: Qos,
    pub retain: bool,
    pub details: Option<Arc<ReceiverDetails>>,
}

/// Most receivers have none.
#[derive(Clone, Debug, Default)]
pub struct ReceiverDetails {
    /// Of the matching subscriptions.
    pub identifiers: Vec<u32>,
    pub lock: Option<GroupLock>,
}
