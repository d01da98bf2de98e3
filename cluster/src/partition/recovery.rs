//! Matches the log and the state of a group, when a node starts and after a snapshot has replaced the state.

use raft::eraftpb::ConfState;

use super::error::ReplicaError;
use super::record::Applied;
use crate::log::{GroupLog, HardState, LogStart, LogStore};
use crate::machine::{GroupId, NodeId, ReplicaId};

/// The position where every group's history begins. No log has the first configuration, so a new replica must not find a log that
/// starts at 1: it gets a snapshot instead.
const FIRST_INDEX: u64 = 5;
const FIRST_TERM: u64 = 1;

/// A group as it begins to run.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) applied: Applied,
    pub(super) hard_state: HardState,
    /// The commit index in the log, which may be older than that of `hard_state`.
    pub(super) stored_commit: u64,
    pub(super) start: LogStart,
    pub(super) last_index: u64,
    /// The log on disk must be reset to `start`.
    pub(super) resets_log: bool,
}

impl Plan {
    /// A replica without log and state, which the leader will bring up to date.
    pub(super) fn empty() -> Self {
        Self::kept(Applied::default(), GroupLog::default())
    }

    /// A group that begins with this node, and the same on the other founders. Its state must be stored.
    pub(super) fn founded(founders: &[NodeId]) -> Self {
        let voters: Vec<u64> = founders.iter().map(|node| ReplicaId::first(*node).0).collect();
        let members = ConfState::from((voters, Vec::new()));
        let index = FIRST_INDEX;
        let term = FIRST_TERM;
        let applied = Applied { index, term, members, is_partial: false };
        Self::replaced(applied, HardState::default())
    }

    fn kept(applied: Applied, log: GroupLog) -> Self {
        let mut hard_state = log.hard_state;
        let stored_commit = hard_state.commit;
        // The commit index is written lazily; applied entries were committed.
        hard_state.commit = hard_state.commit.max(applied.index).min(log.last_index);
        let start = log.start;
        let last_index = log.last_index;
        Self { applied, hard_state, stored_commit, start, last_index, resets_log: false }
    }

    /// Continues with this replica as the only voter. All entries in its log count as committed: some of them may have been acknowledged.
    pub(super) fn orphaned(mut self, replica: ReplicaId) -> Result<Self, ReplicaError> {
        if self.applied.index == 0 || self.applied.is_partial {
            return Err(ReplicaError::Inconsistent("this copy is not complete".into()));
        }
        self.applied.members = ConfState::from((vec![replica.0], Vec::new()));
        Ok(self)
    }

    /// The log is replaced by the position of the state.
    fn replaced(applied: Applied, mut hard_state: HardState) -> Self {
        let start = LogStart { index: applied.index, term: applied.term };
        if hard_state.term < applied.term {
            hard_state.term = applied.term;
            hard_state.vote = 0;
        }
        hard_state.commit = applied.index;
        let last_index = start.index;
        Self { applied, hard_state, stored_commit: 0, start, last_index, resets_log: true }
    }
}

/// Whether state without a log may be replaced by that of a new group: a crash interrupted its founding.
pub(super) fn is_half_founded(applied: &Applied) -> bool {
    applied.index == FIRST_INDEX
}

/// Continues a group with the log and state that were found.
pub(super) fn restore(
    group: GroupId,
    known: GroupLog,
    applied: Option<Applied>,
    log: &dyn LogStore,
) -> Result<Plan, ReplicaError> {
    if known.is_damaged {
        let what = "the log is damaged: votes or entries of this replica are lost";
        return Err(ReplicaError::Inconsistent(what.into()));
    }
    let Some(applied) = applied else {
        // A new replica that voted or saw a term before its first snapshot was complete.
        if known.last_index == 0 {
            return Ok(Plan::kept(Applied::default(), known));
        }
        let what = format!("the log ends at {} but the state is gone", known.last_index);
        return Err(ReplicaError::Inconsistent(what));
    };
    if applied.index < known.start.index {
        let what = format!(
            "state is applied up to {}, but the log starts behind {}: entries are lost",
            applied.index, known.start.index
        );
        return Err(ReplicaError::Inconsistent(what));
    }
    // State that the log does not reach comes from a snapshot. It is flushed before the log is reset, so that a crash in
    // between leads here.
    let is_in_log =
        applied.index <= known.last_index && log.term(group, applied.index)? == applied.term;
    if is_in_log {
        Ok(Plan::kept(applied, known))
    } else if applied.is_partial {
        // A second snapshot was begun before the log was reset for the first one. The log goes on as it is, and the state counts for
        // nothing until it is complete.
        let LogStart { index, term } = known.start;
        Ok(Plan::kept(Applied { index, term, ..applied }, known))
    } else {
        Ok(Plan::replaced(applied, known.hard_state))
    }
}
