//! Requests about the deletion of events and of their logs. Since version 0.3.

use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::{EventLog, Stream, TrimMark};
use ironhub_domain::time::UnixMs;

use crate::Place;

/// The next deletion in one log of a partition.
#[derive(Clone, Debug)]
pub struct PlannedTrim {
    /// The first event that stays.
    pub mark: TrimMark,
    /// The counters before the deletion.
    pub log: EventLog,
    /// The first event within the retention time.
    pub first_unexpired: u64,
    /// The first event that waits for an endpoint, or is an unsent dead letter. `None` for other logs.
    pub undelivered: Option<u64>,
}

message!(PlannedTrim { 1 mark, 2 log, 3 first_unexpired, 4 undelivered });

/// The events that make room on the disk of a node.
#[derive(Clone, Debug)]
pub struct GiveWay {
    /// The events before this time.
    pub before: UnixMs,
    /// The partitions of which the node has a replica.
    pub partitions: Vec<PartitionId>,
}

message!(GiveWay { 1 before, 2 partitions });

request! {
    /// Returns the next deletion in each log that has events.
    440 PlanTrims {
        1 partition: PartitionId,
        /// For each log, the first event that a consumer group needs.
        2 unread: Vec<(Stream, u64)>,
        /// Events before this time do not outlive the retention time.
        3 held_from: UnixMs,
    } -> Vec<PlannedTrim>, Repeatable at |request| Place::Partition(request.partition);

    /// Deletes the events before a mark.
    441 TrimEvents { 1 partition: PartitionId, 2 mark: TrimMark } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns `None` while the disk of a node has room.
    442 FindGiveWay { 1 node: NodeId } -> Option<GiveWay>,
        Repeatable at |request| Place::Node(request.node);

    /// Lets the numbers of a new event log start above those of deleted ones.
    444 StartEventLog { 1 partition: PartitionId, 2 stream: Stream } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Gives up the unsent dead letters in a log, and returns their number.
    443 DiscardDeadLetters { 1 partition: PartitionId, 2 stream: Stream } -> u64,
        Change at |request| Place::Partition(request.partition);
}
