//! Errors of proposals, of replicas and of nodes.

use crate::log::LogError;
use crate::machine::{ApplyError, NodeId};
use crate::storage::StorageError;

/// Why a proposal, read barrier or membership change was not carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// A queue is full. Nothing was proposed; retry later.
    #[error("the partition's queue is full")]
    Busy,
    /// This node does not lead the group, or no longer in the term that the proposal names. Nothing was proposed.
    #[error("this node does not lead the partition")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
    },
    /// The disk is full, or nearly. Nothing was proposed.
    #[error("the disk is full")]
    StorageFull,
    /// The command is larger than `max` bytes. Nothing was proposed.
    #[error("command of {bytes} bytes is larger than {max}")]
    TooLarge {
        /// Size of the command.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// Another leader's entry replaced this one: it was not and never will be applied.
    #[error("the command was dropped by a change of leader")]
    Dropped,
    /// Leadership was lost before the command was committed: it may or may not be applied later.
    #[error("leadership was lost, the command may or may not take effect")]
    OutcomeUnknown,
    /// This node has no working replica of the group.
    #[error("this node has no such partition")]
    UnknownGroup,
    /// Another membership change is in progress, or a new voter has not caught up yet. Try again later.
    #[error("a membership change is already in progress, or the new replica has not caught up")]
    MembershipBusy,
    /// The node stops or has stopped; a command that was proposed before may or may not take effect.
    #[error("the node is stopping")]
    Stopped,
}

impl ProposeError {
    /// A short constant name, for metric labels.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::NotLeader { .. } => "not_leader",
            Self::StorageFull => "storage_full",
            Self::TooLarge { .. } => "too_large",
            Self::Dropped => "dropped",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::UnknownGroup => "unknown_group",
            Self::MembershipBusy => "membership_busy",
            Self::Stopped => "stopped",
        }
    }
}

/// Why a replica stopped. The node and its other replicas continue.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// Its log cannot be read, or votes or entries are lost.
    #[error("{0}")]
    Log(#[from] LogError),
    /// Its state cannot be read.
    #[error("{0}")]
    Storage(#[from] StorageError),
    /// Its stored data contradicts itself.
    #[error("{0}")]
    Inconsistent(String),
    /// The disk of the node was rolled back to a copy that lacks votes or entries that the replica had acknowledged.
    #[error("the data directory was set back to an older copy, which lacks confirmed writes")]
    RolledBack,
    /// The group has continued without entries that this replica has committed, because another replica has forgotten them.
    #[error(
        "log entry {index} contradicts the leader: a node has returned with an old disk, and acknowledged writes are lost"
    )]
    Diverged {
        /// An index at which the logs differ.
        index: u64,
    },
    /// A committed command that this version does not know. The replica continues after an upgrade.
    #[error(
        "log entry {index} has a command that this version of Ironhub does not know ({message}); upgrade this node"
    )]
    UnknownCommand {
        /// Index of the entry.
        index: u64,
        /// Description of the command.
        message: String,
    },
    /// A committed entry of a newer command set. The replica continues after an upgrade.
    #[error(
        "log entry {index} needs command set {version}, but this version of Ironhub knows only {known}; upgrade this node"
    )]
    NewerCommands {
        /// Index of the entry.
        index: u64,
        /// Version that the entry was written with.
        version: u16,
        /// Newest version that this node knows.
        known: u16,
    },
    /// A committed entry in a format that cannot be read any more. The data is intact, so the replica is not replaced.
    #[error(
        "log entry {index} was written by a development version of Ironhub whose format is no longer supported; \
         run `ironhub export` with that version, and import the devices into a hub with an empty data directory"
    )]
    ObsoleteFormat {
        /// Index of the entry.
        index: u64,
    },
    /// The Raft library refused its configuration or the stored state.
    #[error("raft: {0}")]
    Raft(String),
    /// The replica panicked because of a bug.
    #[error("panicked: {0}")]
    Panicked(String),
}

impl ReplicaError {
    /// Whether the data of the replica is lost, so that it must be removed from its group and replaced by a new one.
    pub fn needs_replacement(&self) -> bool {
        match self {
            Self::Log(_) | Self::Storage(_) | Self::Inconsistent(_) | Self::RolledBack => true,
            Self::Diverged { .. } => true,
            Self::UnknownCommand { .. } | Self::NewerCommands { .. } => false,
            Self::ObsoleteFormat { .. } | Self::Raft(_) | Self::Panicked(_) => false,
        }
    }

    pub(crate) fn apply(index: u64) -> impl FnOnce(ApplyError) -> Self {
        move |error| match error {
            ApplyError::Storage(source) => Self::Storage(source),
            ApplyError::UnknownCommand(message) => Self::UnknownCommand { index, message },
        }
    }
}

/// Why a node cannot start or continue. The process must end with this message.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state store cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The configuration is not valid.
    #[error("{0}")]
    Config(String),
    /// A thread of the node could not be started or ended by a panic.
    #[error("{thread} thread: {message}")]
    Thread {
        /// Name of the thread.
        thread: &'static str,
        /// Description.
        message: String,
    },
}

/// An error that stops either one replica or the whole node.
#[derive(Debug)]
pub(crate) enum Fault {
    /// Stops one replica.
    Replica(ReplicaError),
    /// Stops the node, because the shared log or store cannot be written.
    Node(NodeError),
}

impl<E: Into<ReplicaError>> From<E> for Fault {
    fn from(error: E) -> Self {
        Self::Replica(error.into())
    }
}

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message").to_owned()
}
