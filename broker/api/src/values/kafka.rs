//! Kafka groups.

use ironhub_domain::kafka::{
    Caller, CommittedOffset, Generation, GroupError, GroupPhase, GroupRecord, Join, LogPartition,
    Member, MemberAssignment, MemberId, Rebalance, RebalanceCause,
};

through!(MemberId, String, |id| id.0.clone(), |text| Ok(MemberId(text)));
message!(LogPartition { 1 log, 2 partition });
message!(GroupRecord {
    1 name, 2 phase, 3 generation, 4 protocol_type, 5 protocol, 6 leader, 7 members, 8 offsets, 9 rebalances, 10 partitions,
    11 reminders, 12 created, 13 last_active,
});
names!(GroupPhase { 0 Empty, 1 PreparingRebalance, 2 CompletingRebalance, 3 Stable });
message!(Member {
    1 instance_id, 2 client_id, 3 address, 4 session_timeout_ms, 5 rebalance_timeout_ms, 6 protocols, 7 assignment
});
message!(MemberAssignment { 1 encoded, 2 partitions });
message!(CommittedOffset { 1 offset, 2 leader_epoch, 3 metadata });
message!(Rebalance { 1 time, 2 generation, 3 cause, 4 member });
names!(RebalanceCause {
    1 Joined, 2 Rejoined, 3 Left, 4 SessionTimeout, 5 AssignmentTimeout, 6 InvalidAssignment, 7 NewPartitions
});

message!(Caller { 1 id, 2 instance_id, 3 generation });
message!(Join { 1 id, 2 is_new, 3 confirms_id, 4 protocol_type, 5 member });
message!(Generation { 1 number, 2 protocol, 3 leader, 4 members });
names!(GroupError {
    1 InvalidName, 2 NotFound, 3 NotEmpty, 4 Full, 5 MemberIdRequired, 6 UnknownMember, 7 Fenced, 8 IllegalGeneration,
    9 Rebalancing, 10 InconsistentProtocol, 11 InvalidSessionTimeout, 12 InvalidRequest,
});
