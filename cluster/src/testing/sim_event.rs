//! The events that the simulator schedules.

use crate::machine::{GroupId, NodeId};
use crate::partition::{Envelope, WriteRequest};
use crate::storage::StorageError;

/// An event in the queue of the simulator.
pub(super) struct Scheduled {
    /// Index of the node on which it happens.
    pub(super) node: usize,
    /// Generation of that node when the event was scheduled.
    pub(super) generation: u64,
    pub(super) event: SimEvent,
}

/// An event on a node.
pub(super) enum SimEvent {
    Request(Request),
    Tick,
    Poll,
    PollSnapshots,
    Deliver(Envelope),
    Unreachable(NodeId),
    Written(WriteRequest),
    Flushed(Option<Result<(), StorageError>>),
    Compact(Vec<(GroupId, u64)>),
    PowerCut,
    Restart,
}

/// A request of a client that reached a paused node.
pub(super) enum Request {
    Propose { group: GroupId, number: u64, term: Option<u64>, command: bytes::Bytes },
    Barrier { group: GroupId, number: u64 },
}
