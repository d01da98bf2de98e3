//! Ids of partitions and nodes, event logs, documents, and the properties of the hub.

use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::{GroupId, NodeId, PartitionId};
use ironhub_domain::partition::{
    Doubling, DoublingPhase, EventLog, Gap, Gaps, HubInfo, PartitionLayout, Split, Stream,
    TrimMark, UnreadPartitions,
};

use crate::wire::{Inline, Malformed};

message!(HubInfo { 1 name, 2 entity, 3 partitions, 4 created });
message!(PartitionLayout { 1 first, 2 active, 3 first_terms, 4 doubling });
message!(Doubling { 1 phase, 2 started, 3 is_forced, 4 unread, 5 failure });
names!(DoublingPhase { 1 Creating, 2 Waiting, 3 Splitting });
message!(UnreadPartitions { 1 endpoint, 2 consumer_group, 3 partitions, 4 receivers });
message!(Split { 1 parent, 2 modulus });

through!(PartitionId, u32, |partition| partition.group().0, |group| Ok(GroupId(group).partition()));
through!(NodeId, u64, |node| node.0, |number| Ok(NodeId(number)));
through!(Stream, u32, |stream| stream.0, |number| Ok(Stream(number)));
message!(TrimMark { 1 sequence, 2 offset, 3 stream });
message!(EventLog {
    1 first_sequence, 2 first_offset, 3 next_sequence, 4 next_offset, 5 last_offset, 6 last_enqueued,
    7 gaps as Inline
});
message!(Gap { 1 start_sequence, 2 end_sequence, 3 start_offset, 4 end_offset });

struct GapList {
    gaps: Vec<Gap>,
}
message!(GapList { 1 gaps });
through!(message Gaps, GapList, |gaps| GapList { gaps: gaps.iter().copied().collect() }, |list| {
    Ok(list.gaps.into_iter().collect())
});

// The same number as in the keys of records.
through!(DocumentKind, u8, |kind| kind.number(), |number| {
    let kind = DocumentKind::from_number(number);
    kind.ok_or_else(|| Malformed::new(format!("documents of kind {number}")))
});
message!(Document { 1 id, 2 etag, 3 body, 4 label });
