//! The events that the simulator schedules.

use crate::machine::{GroupId, NodeId};
use crate::partition::{Envelope, WriteRequest};
use crate::storage::StorageError;

/// An event on a node. The `usize` is the index of that node.
pub(super) enum SimEvent {
    Request(usize, Request),
    Tick(usize),
    Poll(usize),
    PollSnapshots(usize),
    Deliver { to: usize, envelope: Envelope },
    Unreachable { node: usize, peer: NodeId },
    Written(usize, WriteRequest),
    Flushed(usize, Option<Result<(), StorageError>>),
    Compact(usize, Vec<(GroupId, u64)>),
    PowerCut(usize),
    Restart(usize),
}

/// A request of a client that reached a paused node.
pub(super) enum Request {
    Propose { group: GroupId, number: u64, term: Option<u64>, command: bytes::Bytes },
    Barrier { group: GroupId, number: u64 },
}

impl SimEvent {
    pub(super) fn node(&self) -> usize {
        match self {
            Self::Request(node, _)
            | Self::Tick(node)
            | Self::Poll(node)
            | Self::PollSnapshots(node)
            | Self::Deliver { to: node, .. }
            | Self::Unreachable { node, .. }
            | Self::Written(node, _)
            | Self::Flushed(node, _)
            | Self::Compact(node, _)
            | Self::PowerCut(node)
            | Self::Restart(node) => *node,
        }
    }
}
