//! The interface between replication (this crate) and the replicated state machine (the hub).

use std::fmt;

use bytes::Bytes;
pub use ironhub_ids::{GroupId, NodeId};

use crate::storage::{StateStore, StateTx, StorageError};

/// Raft's id for the replica of a group on one node. Ids are never reused: a replica that lost its disk, or was removed
/// and added again, is a new member that must catch up before it votes.
///
/// The low 32 bits are the node id. The high 32 bits are a serial number that the hub assigns only once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// The replica with this serial number on a node. `node` must be between 1 and [`NodeId::MAX`].
    pub const fn new(node: NodeId, serial: u32) -> Self {
        Self((serial as u64) << 32 | node.0 & NodeId::MAX.0)
    }

    /// The initial replica of a node that bootstraps a group. It has the serial number 0.
    pub const fn first(node: NodeId) -> Self {
        Self::new(node, 0)
    }

    /// The node that holds the replica.
    pub const fn node(self) -> NodeId {
        NodeId(self.0 & NodeId::MAX.0)
    }

    /// The serial number.
    pub const fn serial(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

impl fmt::Debug for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node().0, self.serial())
    }
}

/// The position of the entry being applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyContext {
    /// The group.
    pub group: GroupId,
    /// The entry's log index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// Version of the commands and of the rules that apply to them; see [`StateMachine::COMMANDS_VERSION`].
    pub commands_version: u16,
}

/// Why committed commands could not be applied. Both errors stop the replica, because its state would diverge if it
/// skipped a command that other replicas apply.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// State could not be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// This version does not know the command, or cannot decode it.
    #[error("unknown command: {0}")]
    UnknownCommand(String),
}

/// The replicated state of one partition.
///
/// `apply` is deterministic: it reads only its arguments and the transaction. Time, random ids and tokens
/// are in the commands; the proposer puts them there. The same commands at the same indexes give byte-equal
/// state on every replica.
pub trait StateMachine: Send + 'static {
    /// The answer to one command, sent to the proposer on the node where it was proposed.
    type Outcome: Send + 'static;

    /// Newest version of the command set that this state machine can apply. Every log entry contains the version that
    /// it was written with. A replica that reads a newer version stops until its node is upgraded. Implementations
    /// raise their value with every new kind of command and every changed rule.
    const COMMANDS_VERSION: u16 = 1;

    /// Applies the commands of one committed entry, in order; exactly one outcome per command.
    ///
    /// All writes go through `tx`, whose keys must start with [`StateTx::prefix`] of the group. The engine commits them
    /// in one atomic write with the applied index. A command that breaks a rule is an ordinary outcome, not an error.
    fn apply(
        &mut self,
        context: ApplyContext,
        commands: &[Bytes],
        tx: &mut StateTx<'_>,
    ) -> Result<Vec<Self::Outcome>, ApplyError>;

    /// Whether the command takes much longer to apply than to copy, for example because it reads rows. The engine applies few of
    /// them at a time; see [`COSTLY_COMMANDS_FULL`](crate::partition::limits::COSTLY_COMMANDS_FULL).
    fn is_costly(_command: &[u8]) -> bool {
        true
    }

    /// Whether the command deletes data. A node whose disk is nearly full accepts such commands and refuses all others.
    fn frees_space(_command: &[u8]) -> bool {
        false
    }

    /// Called after the transaction was written to the store, for example to publish watermarks or invalidate caches.
    fn on_commit(&mut self) {}

    /// Reloads cached state from the store, at start and after a snapshot replaced the group's state.
    fn reload(&mut self, group: GroupId, store: &dyn StateStore) -> Result<(), StorageError>;

    /// Called when this node gains the leadership of the group (`Some(term)`) or loses it (`None`).
    fn on_leadership_change(&mut self, _leading: Option<u64>) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_id_names_its_node_and_serial_number() {
        let replica = ReplicaId::new(NodeId(7), 3);
        assert_eq!((replica.node(), replica.serial()), (NodeId(7), 3));
        assert_eq!(replica.to_string(), "7.3");
        let last = ReplicaId::new(NodeId::MAX, u32::MAX);
        assert_eq!((last.node(), last.serial()), (NodeId::MAX, u32::MAX));
        // A log that names no replica belongs to the first replica, whose id equals the node id.
        assert_eq!(ReplicaId::first(NodeId(5)).0, 5);
    }
}
