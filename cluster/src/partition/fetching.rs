//! Follows the fetch of a snapshot, during which the state of a replica is incomplete.

use super::error::{Fault, NodeError};
use super::group::Group;
use super::output::{FetchRequest, FetchResult, Output};
use crate::machine::{ReplicaId, StateMachine};

/// Ticks between a failed fetch and the next one.
const RETRY_TICKS: u64 = 10;

/// Progress of a fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetching {
    /// Some rows were already replaced, so the old state is no longer usable.
    is_partial: bool,
    is_in_progress: bool,
    /// The snapshot is complete. The replica is reopened as soon as it has no log write in flight.
    is_complete: bool,
    retry_at: u64,
}

impl Fetching {
    /// A fetch that has not changed any row yet.
    pub(super) fn new() -> Self {
        Self { is_partial: false, is_in_progress: false, is_complete: false, retry_at: 0 }
    }

    /// A fetch that continues an interrupted one.
    pub(super) fn partial() -> Self {
        Self { is_partial: true, ..Self::new() }
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Requests the next fetch, or reopens the replica if the snapshot is complete.
    pub(super) fn continue_fetch(
        &mut self,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<(), Fault> {
        let Some(fetching) = &mut self.fetching else { return Ok(()) };
        if fetching.is_complete {
            return if self.persistence.is_writing() { Ok(()) } else { self.reopen(out) };
        }
        let source = Some(self.raft.raft.leader_id).filter(|id| *id != 0 && *id != self.replica.0);
        if let Some(source) = source
            && !fetching.is_in_progress
            && fetching.retry_at <= self.ticks
            && self.stalled.is_none()
        {
            fetching.is_in_progress = true;
            let source = ReplicaId(source).node();
            out.fetch.push(FetchRequest { group: self.id, replica: self.replica, source });
        }
        Ok(())
    }

    /// Handles the result of a fetch.
    pub(super) fn on_fetched(&mut self, result: FetchResult) -> Result<(), NodeError> {
        let Some(fetching) = &mut self.fetching else { return Ok(()) };
        fetching.is_in_progress = false;
        fetching.retry_at = self.ticks + RETRY_TICKS;
        match result {
            FetchResult::Complete => fetching.is_complete = true,
            FetchResult::Partial => fetching.is_partial = true,
            // The leader may have changed, and the new one may still have the log.
            FetchResult::Unchanged if !fetching.is_partial => self.fetching = None,
            FetchResult::Unchanged => {}
            FetchResult::Failed(error) => return Err(error),
        }
        Ok(())
    }

    /// Keeps the log entries after `index` for a while, because another replica fetches a snapshot at this index.
    pub(super) fn retain(&mut self, index: u64) {
        let until = self.ticks + super::limits::SNAPSHOT_LOG_TICKS;
        let from = match self.retained {
            Some((from, until)) if until > self.ticks => from.min(index),
            Some(_) | None => index,
        };
        self.retained = Some((from, until));
    }
}
