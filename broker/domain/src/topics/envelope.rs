//! The messages between shards. Each one takes effect once, in the order of its sender and its lane.

use std::sync::Arc;

use super::{Serial, TopicMessage};
use crate::ids::PartitionId;
use crate::partition::KeyHash;

#[derive(Clone, Debug)]
pub struct Envelope {
    /// In the partition of the sender.
    pub serial: Serial,
    /// The [place](super::SessionKey::place) of the receiver. A published message has none.
    pub to: Option<KeyHash>,
    pub lane: Lane,
    pub content: EnvelopeContent,
}

#[derive(Clone, Debug)]
pub enum EnvelopeContent {
    /// For all subscribers.
    Published {
        message: Arc<TopicMessage>,
        /// The owner to whose quota a retained message counts.
        owner: String,
    },
    /// To a group: a member has subscribed, connected or disconnected. The group takes back the messages that it had.
    Join {
        filter: String,
        /// [`Owner::label`](super::Owner::label) of the member.
        owner: String,
        member: MemberAddress,
        /// The `since` of its connection.
        connection: Serial,
        /// 0 while it is offline.
        window: u16,
    },
    /// To a group.
    Leave { filter: String, member: MemberAddress },
    /// To a member.
    Assign { session: Serial, connection: Serial, lock: GroupLock, message: Arc<TopicMessage> },
    /// To a group: no other member must get this message.
    Settle(GroupLock),
    /// To a group: a former member has settled this message, but its session has ended without an acknowledgement.
    Return { group: Serial, message: Arc<TopicMessage> },
    /// To a shard: a partition has lost writes. Since version 0.3.
    Review(GroupReview),
    /// To a member, in a review. If it does not exist, its shard answers with `Leave`. Since version 0.3.
    Probe { filter: String, member: MemberAddress },
}

/// The comparison of groups and members of which at least one is in a partition that has lost writes.
#[derive(Clone, Copy, Debug)]
pub struct GroupReview {
    pub partition: PartitionId,
    /// Of that partition.
    pub modulus: u32,
    /// The session at which the receiver continues, and its first member that is left if it is a group.
    pub session: Serial,
    pub member: Serial,
}

/// The hash of the owner of a sender. Envelopes keep their order only within a lane, so that one with many receivers does not hold up
/// the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane(pub u32);

impl Lane {
    pub(super) fn of(owner: &str) -> Self {
        Self(KeyHash::of(owner).high_bits())
    }
}

impl EnvelopeContent {
    /// Bytes for limits.
    pub fn size(&self) -> usize {
        64 + match self {
            Self::Published { message, owner, .. } => message.size() + owner.len(),
            Self::Assign { message, .. } | Self::Return { message, .. } => message.size(),
            Self::Join { filter, owner, .. } => filter.len() + owner.len(),
            Self::Leave { filter, .. } | Self::Probe { filter, .. } => filter.len(),
            Self::Settle(_) | Self::Review(_) => 0,
        }
    }
}

/// A shared subscription of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberAddress {
    pub place: KeyHash,
    pub session: Serial,
    pub subscription: Serial,
}

/// A message that a group has assigned to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLock {
    /// The place of the group, and two serials there.
    pub place: KeyHash,
    pub group: Serial,
    pub message: Serial,
    /// In the partition of the member.
    pub subscription: Serial,
}
