//! The output of the engine: work for its driver, results of requests, and the status of groups.

use std::sync::Arc;

use super::error::{NodeError, ProposeError, ReplicaError};
use super::membership::Membership;
use super::transport::PeerMessage;
use crate::log::LogWrite;
use crate::machine::{GroupId, NodeId, ReplicaId};

/// Identifies a log write from [`Output::write`] until its result is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WriteToken(pub u64);

/// A log write for the driver to execute. Only one is in flight at a time.
#[derive(Clone, Debug)]
pub struct WriteRequest {
    /// Must be passed back with the result.
    pub token: WriteToken,
    /// The state store must be flushed before this write, for example because the write resets a log to a snapshot.
    pub flush_state_first: bool,
    /// The changes.
    pub write: Arc<LogWrite>,
}

/// The leader of a group, as one node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The newest term that this node knows.
    pub term: u64,
    /// This node leads, and has applied everything that earlier leaders acknowledged.
    pub leading: bool,
    /// The replica on this node has failed; see [`GroupStatus::failure`].
    pub failed: bool,
    /// The state store has all records of some moment: the replica is not new, and does not fetch a snapshot.
    pub is_complete: bool,
}

/// The status of one group on one node.
#[derive(Clone, Debug, Default)]
pub struct GroupStatus {
    /// The replica on this node, if there is one.
    pub replica: Option<ReplicaId>,
    /// The leader, as this node sees it.
    pub leadership: Leadership,
    /// Highest applied index.
    pub applied: u64,
    /// Highest index known to be committed.
    pub committed: u64,
    /// First index that is in the log.
    pub first_index: u64,
    /// Last index that is in the log, durable or not.
    pub last_index: u64,
    /// The term of that entry.
    pub last_term: u64,
    /// The replicas.
    pub members: Arc<Membership>,
    /// On the leader: the number of entries that each other replica lacks, or `None` if it has not responded recently.
    pub lag: Vec<(ReplicaId, Option<u64>)>,
    /// On the leader: the voters that might restart with an older configuration, because they have not confirmed that
    /// the commit of the last membership change is on their disks.
    pub unsettled: Vec<ReplicaId>,
    /// Queued commands, which are not in a log entry yet.
    pub queued: usize,
    /// The disk of the state store is full, so committed entries cannot be applied.
    pub stalled: bool,
    /// The replica fetches a snapshot.
    pub fetching: bool,
    /// The replica runs, but a part of its state is damaged.
    pub damaged: bool,
    /// This node hands its leaderships over, because it is draining or its disk is bad.
    pub reluctant: bool,
    /// Why the replica has stopped.
    pub failure: Option<Arc<ReplicaError>>,
}

/// A snapshot to fetch with [`Snapshots::fetch`](super::Snapshots::fetch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// The group.
    pub group: GroupId,
    /// The replica that needs the snapshot.
    pub replica: ReplicaId,
    /// The node to fetch the snapshot from.
    pub source: NodeId,
}

/// The result of a fetch.
#[derive(Debug)]
pub enum FetchResult {
    /// The state is complete.
    Complete,
    /// The source did not answer, or has no state or an older one. Nothing was changed.
    Unchanged,
    /// The fetch was interrupted after it had changed rows. The replica needs another one.
    Partial,
    /// The state store cannot be written.
    Failed(NodeError),
}

/// The work from one [`poll`](super::Engine::poll).
///
/// Start `write` first, then send `messages`, then deliver the results. Nothing in `messages` depends on `write`: the
/// engine holds back messages that must wait for the disk.
#[derive(Debug)]
pub struct Output<O, P, D> {
    /// Messages to other nodes.
    pub messages: Vec<(NodeId, PeerMessage)>,
    /// A log write to start. Report its result with `on_persisted` or `on_write_refused`.
    pub write: Option<WriteRequest>,
    /// Whether to flush the state store in the background. Report the result with `on_flushed`.
    pub flush: bool,
    /// Log prefixes that are no longer needed, for `LogStore::compact`.
    pub compact: Vec<(GroupId, u64)>,
    /// Snapshots to fetch. Report the results with `on_fetched`.
    pub fetch: Vec<FetchRequest>,
    /// Groups whose state [`Snapshots::delete`](super::Snapshots::delete) must delete. Report it with `on_deleted`.
    pub delete: Vec<GroupId>,
    /// Answers to proposals.
    pub completions: Vec<(P, Result<O, ProposeError>)>,
    /// Answers to read barriers and membership changes.
    pub done: Vec<(D, Result<(), ProposeError>)>,
    /// Groups that have applied entries, with the last index.
    pub progress: Vec<(GroupId, u64)>,
    /// Groups whose leadership changed.
    pub leadership: Vec<(GroupId, Leadership)>,
    /// Replicas that have stopped.
    pub failed: Vec<(GroupId, Arc<ReplicaError>)>,
    /// Followers do not know that entries are committed. Call `announce_commits` soon.
    pub has_unannounced_commits: bool,
    /// Apply rounds in this output.
    pub applied: usize,
    /// The engine has more work: poll again as soon as this output is dispatched.
    pub more: bool,
}

impl<O, P, D> Default for Output<O, P, D> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            write: None,
            flush: false,
            compact: Vec::new(),
            fetch: Vec::new(),
            delete: Vec::new(),
            completions: Vec::new(),
            done: Vec::new(),
            progress: Vec::new(),
            leadership: Vec::new(),
            failed: Vec::new(),
            has_unannounced_commits: false,
            applied: 0,
            more: false,
        }
    }
}
