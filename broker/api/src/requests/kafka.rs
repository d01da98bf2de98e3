//! Requests to the coordinator of [Kafka groups](ironhub_domain::kafka). Since version 0.2.
//!
//! Most changes have the effect `Read`: they can be repeated, and a former coordinator must not refuse them by its old state.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_domain::kafka::{
    Caller, Generation, GroupError, GroupPhase, GroupRecord, Join, LogPartition, MemberAssignment,
    MemberId, Offsets,
};
use ironhub_domain::partition::Stream;

use crate::Place;

/// An entry in the list of groups.
#[derive(Clone, Debug)]
pub struct GroupSummary {
    /// The `group.id` of its clients.
    pub name: String,
    /// See [`GroupRecord::protocol_type`].
    pub protocol_type: String,
    /// Its state.
    pub phase: GroupPhase,
}

message!(GroupSummary { 1 name, 2 protocol_type, 3 phase });

request! {
    /// Waits for the other members, at most for their rebalance timeout.
    290 JoinGroup { 1 group: String, 2 join: Join } -> Result<Generation, GroupError>, Read at |_| Place::Hub;

    /// Waits for the leader of the group, and returns the assignment of the caller.
    291 SyncGroup { 1 group: String, 2 caller: Caller, 3 assignments: BTreeMap<MemberId, MemberAssignment> } -> Result<Bytes, GroupError>,
        Read at |_| Place::Hub;

    /// Renews the session of a member.
    292 SendHeartbeat { 1 group: String, 2 caller: Caller } -> Result<(), GroupError>, Repeatable at |_| Place::Hub;

    /// Removes a member.
    293 LeaveGroup { 1 group: String, 2 caller: Caller } -> Result<(), GroupError>, Read at |_| Place::Hub;

    /// Stores all of the offsets or none. Creates the group if the caller has no generation.
    294 CommitOffsets { 1 group: String, 2 caller: Caller, 3 offsets: Offsets } -> Result<(), GroupError>, Read at |_| Place::Hub;

    /// Returns all offsets of a group. An unknown group has none.
    295 GetOffsets { 1 group: String } -> Result<Offsets, GroupError>, Read at |_| Place::Hub;

    /// Returns the logs whose offsets remain, because members read them.
    296 DeleteOffsets { 1 group: String, 2 partitions: Vec<LogPartition> } -> Result<Vec<Stream>, GroupError>, Read at |_| Place::Hub;

    /// Returns a group, or `NotFound`.
    297 GetGroup { 1 group: String } -> Result<GroupRecord, GroupError>, Read at |_| Place::Hub;

    /// Lists the groups in the order of their names.
    298 ListGroups {} -> Vec<GroupSummary>, Read at |_| Place::Hub;

    /// Deletes a group without members.
    299 DeleteGroup { 1 group: String } -> Result<(), GroupError>, Change at |_| Place::Hub;
}
