//! Log compaction: flushes the applied state regularly, and deletes all but the newest bytes of the log.

use std::collections::{HashMap, VecDeque};

use super::config::EngineConfig;
use super::defect::Defect;
use super::error::Fault;
use super::group::Group;
use crate::machine::{GroupId, StateMachine};

/// The log is compacted in steps of this fraction of the kept bytes, which limits the number of flush points.
const FLUSH_POINTS_MAX: u64 = 32;

/// Applied index of each group at one moment.
type Positions = HashMap<GroupId, u64>;

/// Decides when to flush and how much log to keep.
pub(super) struct Compaction {
    flush_bytes: u64,
    flush_ticks: u64,
    bytes_kept: u64,
    /// Log bytes written since the start.
    written: u64,
    bytes_since_flush: u64,
    ticks_since_flush: u64,
    /// Applied indexes at the start of the flush that is in progress.
    flushing: Option<Positions>,
    /// Candidates for compaction, oldest first: the value of `written` and the applied indexes at earlier flushes.
    /// Entries up to such a point can be deleted when `bytes_kept` further bytes have been written.
    flush_points: VecDeque<(u64, Positions)>,
}

impl Compaction {
    pub(super) fn new(config: &EngineConfig) -> Self {
        Self {
            flush_bytes: config.flush_bytes,
            flush_ticks: config.flush_ticks,
            bytes_kept: config.log_bytes_kept,
            written: 0,
            bytes_since_flush: 0,
            ticks_since_flush: 0,
            flushing: None,
            flush_points: VecDeque::new(),
        }
    }

    pub(super) fn tick(&mut self) {
        self.ticks_since_flush += 1;
    }

    pub(super) fn on_write(&mut self, bytes: u64) {
        self.written += bytes;
        self.bytes_since_flush += bytes;
    }

    /// Starts a flush if one is due, and returns whether it did. `has_other_changes` says that the state has changed
    /// without a log write.
    pub(super) fn begin_flush(
        &mut self,
        has_other_changes: bool,
        positions: impl FnOnce() -> Positions,
    ) -> bool {
        let due = self.bytes_since_flush >= self.flush_bytes
            || (self.ticks_since_flush >= self.flush_ticks
                && (self.bytes_since_flush > 0 || has_other_changes));
        if !due || self.flushing.is_some() {
            return false;
        }
        self.flushing = Some(positions());
        self.bytes_since_flush = 0;
        self.ticks_since_flush = 0;
        true
    }

    /// Ends a flush. If it succeeded, returns the flushed indexes, and the indexes up to which lagging followers no
    /// longer need the log.
    pub(super) fn end_flush(&mut self, is_flushed: bool) -> Option<(Positions, Positions)> {
        let flushed = self.flushing.take().filter(|_| is_flushed)?;
        let step = self.bytes_kept / FLUSH_POINTS_MAX;
        if self.flush_points.back().is_none_or(|(written, _)| self.written - written >= step) {
            self.flush_points.push_back((self.written, flushed.clone()));
        }
        // Keeps the newest old point, because the next compaction may need it again.
        while self.flush_points.get(1).is_some_and(|(written, _)| self.is_old(*written)) {
            self.flush_points.pop_front();
        }
        let old = self.flush_points.front().filter(|(written, _)| self.is_old(*written));
        let old = old.map(|(_, positions)| positions.clone()).unwrap_or_default();
        Some((flushed, old))
    }

    fn is_old(&self, written: u64) -> bool {
        self.written - written >= self.bytes_kept
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Whether commands, changes of the log, or the exit from a joint configuration wait for the next log write.
    pub(super) fn has_queued_changes(&self) -> bool {
        self.proposals.queue_len() > 0
            || self.persistence.wants_write()
            || !self.members.outgoing.is_empty()
    }

    /// Whether no proposer waits for an answer.
    pub(super) fn is_idle(&self) -> bool {
        self.proposals.queue_len() == 0 && !self.proposals.has_waiters() && !self.wants_apply()
    }

    /// Compacts Raft's log up to the `flushed` index, or only up to `old` if there are followers. Returns the index up
    /// to which the log store may delete entries.
    pub(super) fn compact(&mut self, flushed: u64, old: u64) -> Result<Option<u64>, Fault> {
        let mut index = flushed.min(self.raft.raft.raft_log.applied);
        if self.members.has_peers(self.replica) {
            index = index.min(old);
        }
        if let Some((retained, until)) = self.retained
            && until > self.ticks
        {
            index = index.min(retained);
        }
        if self.defects().has(Defect::CompactAhead) {
            index = self.raft.raft.raft_log.applied;
        }
        if self.fetching.is_some() || index <= self.raft.store().start().index {
            return Ok(None);
        }
        self.raft.mut_store().compact(index)?;
        Ok(Some(index))
    }
}
