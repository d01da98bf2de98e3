//! The doubling of the partitions.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Split;

use crate::Place;
use crate::commands::RecordCopy;

request! {
    /// Begins a doubling to `count` partitions, unless the hub has that many. If it `is_forced`, it does not wait for consumers.
    260 BeginDoubling { 1 count: u32, 2 is_forced: bool } -> (), Repeatable at |_| Place::Hub;

    /// Returns when the sessions of the running nodes have attached to the leader of a partition.
    261 AwaitSessions { 1 partition: PartitionId } -> (), Repeatable at |request| Place::Partition(request.partition);

    /// Lets the leader of the parent attempt a split in its next term.
    262 BeginSplit { 1 split: Split } -> (), Change at |request| Place::Partition(request.split.parent);

    /// Stores records in a partition that has no devices yet.
    263 CopyRecords { 1 child: PartitionId, 2 copy: RecordCopy } -> (), Repeatable at |request| Place::Partition(request.child);

    /// Reports the outcome of an attempt. After a success, returns when all nodes send the moved devices to the child.
    264 EndSplit { 1 split: Split, 2 failure: Option<String> } -> (), Repeatable at |_| Place::Hub;
}
