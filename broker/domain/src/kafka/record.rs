//! The stored state of a group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::limits::{OFFSET_RETENTION_MS, UNUSED_RETENTION_MS};
use crate::partition::Stream;
use crate::time::UnixMs;

/// A partition of a topic. The log has a number, so a new endpoint does not inherit the offsets of a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPartition {
    pub log: Stream,
    pub partition: u32,
}

/// The id that the hub has given to a member. A client without one sends the empty text.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberId(pub String);

pub type Offsets = BTreeMap<LogPartition, CommittedOffset>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupRecord {
    /// Case-sensitive.
    pub name: String,
    pub phase: GroupPhase,
    /// The number of rebalances whose members have joined.
    pub generation: i32,
    /// `consumer` for all consumers. Empty if the group has only committed offsets.
    pub protocol_type: String,
    /// The assignment strategy of this generation, such as `range`.
    pub protocol: String,
    pub leader: MemberId,
    pub members: BTreeMap<MemberId, Member>,
    pub offsets: Offsets,
    /// The oldest comes first.
    pub rebalances: Vec<Rebalance>,
    /// The number of partitions of the hub that the group knows.
    pub partitions: u32,
    /// Rebalances that the hub may still start because no member reads the new partitions.
    pub reminders: u32,
    pub created: UnixMs,
    /// The time of the last commit or change of members.
    pub last_active: UnixMs,
}

/// The states of a group, with Kafka's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupPhase {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl GroupPhase {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Set for a static member, which can restart without a rebalance (KIP-345).
    pub instance_id: Option<String>,
    pub client_id: String,
    /// The IP address of the client.
    pub address: String,
    pub session_timeout_ms: u32,
    pub rebalance_timeout_ms: u32,
    /// MemberAssignment strategies, the preferred one first, each with the subscription that the leader gets.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: MemberAssignment,
}

impl Member {
    pub fn subscription(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, bytes)| bytes)
    }

    /// At least its stored size, with an id that begins with the client id.
    pub(super) fn bytes(&self) -> usize {
        let protocols = self.protocols.iter().map(|(name, bytes)| name.len() + bytes.len() + 12);
        let names = 2 * self.client_id.len() + self.instance_id.as_ref().map_or(0, String::len);
        128 + names + protocols.sum::<usize>() + self.assignment.bytes()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAssignment {
    /// The member gets it unchanged.
    pub encoded: Bytes,
    /// The partitions of the hub in `encoded`.
    pub partitions: Vec<LogPartition>,
}

impl MemberAssignment {
    pub(super) fn bytes(&self) -> usize {
        self.encoded.len() + 12 * self.partitions.len()
    }
}

/// A client gets all fields back unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The sequence number of the next event.
    pub offset: i64,
    pub leader_epoch: Option<i32>,
    pub metadata: String,
}

impl CommittedOffset {
    pub fn at(offset: i64) -> Self {
        Self { offset, leader_epoch: None, metadata: String::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        40 + self.metadata.len()
    }
}

/// The start of a rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    pub time: UnixMs,
    /// The generation that it creates.
    pub generation: i32,
    pub cause: RebalanceCause,
    pub member: Option<MemberId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceCause {
    Joined,
    Rejoined,
    Left,
    SessionTimeout,
    AssignmentTimeout,
    InvalidAssignment,
    NewPartitions,
}

impl RebalanceCause {
    pub const ALL: [Self; 7] = [
        Self::Joined,
        Self::Rejoined,
        Self::Left,
        Self::SessionTimeout,
        Self::AssignmentTimeout,
        Self::InvalidAssignment,
        Self::NewPartitions,
    ];

    /// The stable name in metrics and in the REST API.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Rejoined => "rejoined",
            Self::Left => "left",
            Self::SessionTimeout => "session_timeout",
            Self::AssignmentTimeout => "assignment_timeout",
            Self::InvalidAssignment => "invalid_assignment",
            Self::NewPartitions => "new_partitions",
        }
    }

    pub const fn description(self) -> &'static str {
        match self {
            Self::Joined => "A member joined",
            Self::Rejoined => "A member asked for a new assignment",
            Self::Left => "A member left",
            Self::SessionTimeout => "A member sent no heartbeat within session.timeout.ms",
            Self::AssignmentTimeout => "The leader sent no assignment in time",
            Self::InvalidAssignment => {
                "The leader assigned a partition twice, or sent too much data"
            }
            Self::NewPartitions => "The hub has new partitions",
        }
    }
}

impl GroupRecord {
    /// False for a group that was deleted, or that nobody has used successfully.
    pub fn exists(&self) -> bool {
        self.created != UnixMs::default()
    }

    /// The approximate size of the members and offsets.
    pub fn bytes(&self) -> usize {
        let members = self.members.values().map(Member::bytes);
        members.chain(self.offsets.values().map(CommittedOffset::bytes)).sum()
    }

    /// The assigned partitions, each with its member.
    pub fn owners(&self) -> impl Iterator<Item = (LogPartition, &Member)> {
        self.members.values().flat_map(|member| {
            member.assignment.partitions.iter().map(move |partition| (*partition, member))
        })
    }

    /// The logs in which the group has an offset or an assigned partition.
    pub fn logs(&self) -> BTreeSet<Stream> {
        let assigned = self.owners().map(|(partition, _)| partition.log);
        assigned.chain(self.offsets.keys().map(|partition| partition.log)).collect()
    }

    /// The sequence number of the next event. Kafka clients treat a negative offset as none.
    pub fn position(&self, partition: LogPartition) -> Option<u64> {
        self.offsets.get(&partition)?.offset.try_into().ok()
    }

    /// When the hub deletes the group. `None` while it has members.
    pub fn expiry(&self) -> Option<UnixMs> {
        let retention =
            if self.offsets.is_empty() { UNUSED_RETENTION_MS } else { OFFSET_RETENTION_MS };
        self.members.is_empty().then_some(UnixMs(self.last_active.0 + retention))
    }
}
