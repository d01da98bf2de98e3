//! Log compaction: flushes the applied state regularly, and deletes all but the newest bytes of the log.

use std::collections::HashMap;

use super::config::EngineConfig;
use super::defect::Defect;
use super::engine::Engine;
use super::error::{Fault, NodeError};
use super::group::Group;
use super::limits::{LONG_LOG_FLUSH_TICKS, LOW_SPACE_DIVISOR};
use crate::log::LogStore;
use crate::machine::{GroupId, StateMachine};
use crate::storage::StorageError;

/// Applied index of each group at one moment.
type Positions = HashMap<GroupId, u64>;

/// Decides when to flush and how much log to keep. The log itself measures its size, because a count in memory would
/// begin again at each start.
pub(super) struct Compaction {
    flush_bytes: u64,
    flush_ticks: u64,
    bytes_kept: u64,
    is_space_low: bool,
    /// The next flush does not wait for writes or ticks.
    is_urgent: bool,
    bytes_since_flush: u64,
    ticks_since_flush: u64,
    /// Applied indexes at the start of the flush that is in progress.
    flushing: Option<Positions>,
    /// A log write would delete a segment, so it is due even if no group has changes.
    pub(super) wants_write: bool,
}

impl Compaction {
    pub(super) fn new(config: &EngineConfig) -> Self {
        Self {
            flush_bytes: config.flush_bytes,
            flush_ticks: config.flush_ticks,
            bytes_kept: config.log_bytes_kept,
            is_space_low: false,
            // Otherwise a node that always restarts before its first flush would never compact its log.
            is_urgent: true,
            bytes_since_flush: 0,
            ticks_since_flush: 0,
            flushing: None,
            wants_write: false,
        }
    }

    pub(super) fn tick(&mut self, log: &dyn LogStore) {
        self.ticks_since_flush += 1;
        self.wants_write = log.has_surplus_segment();
        // `bytes_since_flush` omits the headers of the log, and the entries that were applied again after a crash.
        self.is_urgent |= self.ticks_since_flush >= LONG_LOG_FLUSH_TICKS
            && self.bytes_since_flush > 0
            && log.bytes() > self.bytes_kept().saturating_add(self.flush_bytes);
    }

    pub(super) fn on_write(&mut self, bytes: u64) {
        self.bytes_since_flush += bytes;
        self.wants_write = false;
    }

    /// Starts a flush if one is due, and returns whether it did. `has_other_changes` says that the state has changed
    /// without a log write.
    pub(super) fn begin_flush(
        &mut self,
        has_other_changes: bool,
        positions: impl FnOnce() -> Positions,
    ) -> bool {
        let due = self.is_urgent
            || self.bytes_since_flush >= self.flush_bytes
            || (self.ticks_since_flush >= self.flush_ticks
                && (self.bytes_since_flush > 0 || has_other_changes));
        if !due || self.flushing.is_some() {
            return false;
        }
        self.flushing = Some(positions());
        self.is_urgent = false;
        self.bytes_since_flush = 0;
        self.ticks_since_flush = 0;
        true
    }

    fn bytes_kept(&self) -> u64 {
        self.bytes_kept / if self.is_space_low { LOW_SPACE_DIVISOR } else { 1 }
    }
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Sets whether disk space is low. The log then gives up most of the entries that it keeps for absent followers.
    pub fn set_space_low(&mut self, is_low: bool) {
        self.compaction.is_urgent |= is_low && !self.compaction.is_space_low;
        self.compaction.is_space_low = is_low;
    }

    /// Reports the result of the flush that [`Output::flush`](super::Output::flush) requested.
    pub fn on_flushed(&mut self, result: Result<(), StorageError>) {
        let is_flushed = match result {
            Ok(()) => true,
            // Entries of earlier flushes can still be deleted, which may make room for the next one.
            Err(StorageError::Engine { full: true, message }) => {
                tracing::error!(%message, "no room to flush applied state, will try again");
                false
            }
            Err(source) => {
                self.fatal.get_or_insert(NodeError::Storage(source));
                return;
            }
        };
        let Some(positions) = self.compaction.flushing.take() else { return };
        let surplus = self.shared.log.find_surplus(self.compaction.bytes_kept());
        for (id, applied) in positions {
            let Some(&slot) = self.slot_of_group.get(&id) else { continue };
            let old = surplus.get(&id).copied().unwrap_or(0);
            let compacted = self.with(slot, |group, _| {
                if is_flushed {
                    group.flushed = applied;
                }
                group.compact(old)
            });
            if let Some(Some(index)) = compacted {
                self.out.compact.push((id, index));
            }
        }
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

    /// Compacts Raft's log up to the flushed index, or only up to `old` if there are followers. Returns the index up
    /// to which the log store may delete entries.
    fn compact(&mut self, old: u64) -> Result<Option<u64>, Fault> {
        let mut index = self.flushed.min(self.raft.raft.raft_log.applied);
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
        if self.shared.config.keeps_log
            || self.fetching.is_some()
            || index <= self.raft.store().start().index
        {
            return Ok(None);
        }
        self.raft.mut_store().compact(index)?;
        Ok(Some(index))
    }
}
