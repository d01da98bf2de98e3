//! Reconciles the log and the state of a group, when a node starts and after a snapshot has replaced the state.

use raft::eraftpb::ConfState;

use super::error::ReplicaError;
use super::record::Applied;
use crate::log::{GroupLog, HardState, LogStart, LogStore};
use crate::machine::{GroupId, ReplicaId};
use crate::storage::StateView;

/// Index and term at which every group is bootstrapped. The initial configuration is not in the log, so a new replica
/// must get a snapshot. If the log started at index 1, Raft would send it the log instead.
const FIRST_INDEX: u64 = 5;
const FIRST_TERM: u64 = 1;
/// A former member that lags by more terms was given up in a [recovery](super::EngineConfig::orphan_term).
pub(super) const RECOVERY_TERMS_MIN: u64 = 1_000;
/// A recovery skips at least these terms, because the lost replicas may have held elections without this one.
pub const ORPHAN_TERM_GAP: u64 = 10 * RECOVERY_TERMS_MIN;

/// The state, hard state and log range with which a replica is opened.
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
        Self::keep_log(Applied::default(), GroupLog::default())
    }

    /// Bootstraps a group. All founders compute the same plan. The caller must store `applied`.
    pub(super) fn bootstrap(founders: impl IntoIterator<Item = ReplicaId>) -> Self {
        let voters: Vec<u64> = founders.into_iter().map(|replica| replica.0).collect();
        let members = ConfState::from((voters, Vec::new()));
        let index = FIRST_INDEX;
        let term = FIRST_TERM;
        let applied = Applied { index, term, members, is_partial: false };
        Self::reset_log(applied, HardState::default())
    }

    fn keep_log(applied: Applied, log: GroupLog) -> Self {
        let mut hard_state = log.hard_state;
        let stored_commit = hard_state.commit;
        // The commit index is written lazily; applied entries were committed.
        hard_state.commit = hard_state.commit.max(applied.index).min(log.last_index);
        let start = log.start;
        let last_index = log.last_index;
        Self { applied, hard_state, stored_commit, start, last_index, resets_log: false }
    }

    /// Makes this replica the only voter. It will commit all entries in its log, since some may have been acknowledged.
    pub(super) fn make_only_voter(
        mut self,
        replica: ReplicaId,
        lowest_term: u64,
    ) -> Result<Self, ReplicaError> {
        if self.applied.index == 0 || self.applied.is_partial {
            return Err(ReplicaError::Inconsistent("this copy is not complete".into()));
        }
        self.applied.members = ConfState::from((vec![replica.0], Vec::new()));
        self.hard_state.term = lowest_term.max(self.hard_state.term + ORPHAN_TERM_GAP);
        Ok(self)
    }

    /// Discards the log, so that it continues after the applied state.
    fn reset_log(applied: Applied, mut hard_state: HardState) -> Self {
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

/// How the stored state of a group relates to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFit {
    /// The log has all entries after the state.
    Continues,
    /// The log begins after the state, so it cannot apply the entries in between again.
    Behind,
    /// The log ends before the state. Unless a snapshot has replaced the state, the end of the log is lost.
    Ahead,
    /// The state is missing or cannot be read.
    Missing,
}

impl StateFit {
    /// Compares the two without changing them.
    pub fn of(group: GroupId, log: &GroupLog, state: &dyn StateView) -> Self {
        match Applied::load_from(group, state) {
            Ok(Some(applied)) if applied.index < log.start.index => Self::Behind,
            Ok(Some(applied)) if applied.index > log.last_index => Self::Ahead,
            Ok(Some(_)) => Self::Continues,
            Ok(None) | Err(_) => Self::Missing,
        }
    }
}

/// Whether a state without a log is left over from a bootstrap that a crash interrupted, so that it can be replaced.
pub(super) fn is_interrupted_bootstrap(applied: &Applied) -> bool {
    applied.index == FIRST_INDEX
}

/// Plans the recovery of a group from its stored log and state.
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
            return Ok(Plan::keep_log(Applied::default(), known));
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
    // If the log does not contain the applied index, the state comes from a snapshot. The state is flushed before the
    // log is reset, so this happens after a crash between the two.
    let is_in_log =
        applied.index <= known.last_index && log.term(group, applied.index)? == applied.term;
    if is_in_log {
        Ok(Plan::keep_log(applied, known))
    } else if applied.is_partial {
        // A second snapshot was started before the log was reset for the first one. The log stays as it is, and the
        // state is ignored until it is complete.
        let LogStart { index, term } = known.start;
        Ok(Plan::keep_log(Applied { index, term, ..applied }, known))
    } else {
        Ok(Plan::reset_log(applied, known.hard_state))
    }
}
