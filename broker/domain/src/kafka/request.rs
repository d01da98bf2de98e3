//! The requests of members, and their results.

use bytes::Bytes;

use super::limits::{GROUP_BYTES_MAX, GROUPS_MAX, MEMBERS_MAX, NAME_CHARS_MAX};
use super::{Member, MemberId};

/// The member that a request claims to come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub id: MemberId,
    pub instance_id: Option<String>,
    /// `None` for a client that assigns its own partitions, and for tools.
    pub generation: Option<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Join {
    pub id: MemberId,
    /// The client has no id, and the hub has generated this one.
    pub is_new: bool,
    /// A new member first learns its id, so that a retry does not add a second member (KIP-394).
    pub confirms_id: bool,
    pub protocol_type: String,
    /// Without an assignment.
    pub member: Member,
}

/// The result of a join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation {
    pub number: i32,
    pub protocol: String,
    pub leader: MemberId,
    /// All members with their subscriptions. Only the leader gets them.
    pub members: Vec<(Caller, Bytes)>,
}

/// Each variant has an error code in Kafka's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    #[error("the name must have 1 to {NAME_CHARS_MAX} characters, and no control characters")]
    InvalidName,
    #[error("the group does not exist")]
    NotFound,
    #[error("the group has members; stop them first")]
    NotEmpty,
    #[error(
        "a limit is reached: {GROUPS_MAX} groups, each with {MEMBERS_MAX} members and {GROUP_BYTES_MAX} bytes; delete unused groups"
    )]
    Full,
    #[error("the client must join again with its new id")]
    MemberIdRequired,
    #[error("the client is not a member")]
    UnknownMember,
    #[error("another client has the same instance id")]
    Fenced,
    #[error("the generation has ended")]
    IllegalGeneration,
    #[error("a rebalance is in progress")]
    Rebalancing,
    #[error("the members have no assignment strategy in common")]
    InconsistentProtocol,
    #[error("the session timeout must be from 6 s to 30 minutes")]
    InvalidSessionTimeout,
    #[error("the request is too large, or assigns a partition twice")]
    InvalidRequest,
}

/// Checks the name of a group.
pub fn check_name(name: &str) -> Result<(), GroupError> {
    let is_valid =
        (1..=NAME_CHARS_MAX).contains(&name.chars().count()) && !name.contains(char::is_control);
    if is_valid { Ok(()) } else { Err(GroupError::InvalidName) }
}
