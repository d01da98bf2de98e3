//! The log of a group as Raft reads it: the newest entries from memory, older ones from the [`LogStore`].
//!
//! Raft must be able to read an entry as soon as it has passed the entry on for writing, long before the write
//! finishes. So entries are first added to the tail in memory, and are evicted when they are durable and applied.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft::eraftpb::{ConfState, Entry, EntryType, HardState as RaftHardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::limits::{LOG_READ_BYTES_MAX, LOG_READ_BYTES_MIN};
use crate::log::{EntryKind, HardState, LogEntry, LogError, LogStart, LogStore};
use crate::machine::GroupId;

/// Bytes that an entry counts towards limits in addition to its data.
const ENTRY_OVERHEAD_BYTES: u64 = 32;
/// Maximum number of postponed reads of one group. Further ones are dropped, and Raft repeats them.
const POSTPONED_MAX: usize = 16;

/// Bytes that the groups of a node may still read from the log for followers in this poll.
pub(crate) type ReadBudget = Arc<AtomicU64>;

/// The storage of a group's `RawNode`.
pub(crate) struct TailStorage {
    group: GroupId,
    log: Arc<dyn LogStore>,
    initial: RaftState,
    /// Index and term of the last compacted entry.
    start: LogStart,
    last_index: u64,
    /// Contiguous; when not empty it ends with `last_index`.
    tail: VecDeque<LogEntry>,
    tail_bytes: usize,
    /// The last entry that was dropped from the tail. Raft asks for its term with each append.
    evicted: LogStart,
    budget: ReadBudget,
    /// Reads for followers that exceeded the budget.
    postponed: RefCell<Vec<GetEntriesContext>>,
    /// Index, term and members of the applied state, which a follower may fetch.
    offer: RefCell<Option<Snapshot>>,
    offer_wanted: Cell<bool>,
    /// The first read that failed.
    failure: RefCell<Option<LogError>>,
}

impl TailStorage {
    pub(crate) fn new(
        group: GroupId,
        log: Arc<dyn LogStore>,
        budget: ReadBudget,
        hard_state: HardState,
        members: ConfState,
        start: LogStart,
        last_index: u64,
    ) -> Self {
        let initial = RaftHardState {
            term: hard_state.term,
            vote: hard_state.vote,
            commit: hard_state.commit,
        };
        Self {
            group,
            log,
            initial: RaftState::new(initial, members),
            start,
            last_index,
            tail: VecDeque::new(),
            tail_bytes: 0,
            evicted: start,
            budget,
            postponed: RefCell::default(),
            offer: RefCell::default(),
            offer_wanted: Cell::new(false),
            failure: RefCell::default(),
        }
    }

    pub(crate) fn start(&self) -> LogStart {
        self.start
    }

    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// Appends entries. They replace entries with the same or higher indexes.
    pub(crate) fn append(&mut self, entries: &[LogEntry]) {
        let Some(first) = entries.first() else { return };
        while self.tail.back().is_some_and(|entry| entry.index >= first.index) {
            if let Some(entry) = self.tail.pop_back() {
                self.tail_bytes -= entry_bytes(&entry) as usize;
            }
        }
        for entry in entries {
            self.tail_bytes += entry_bytes(entry) as usize;
            self.last_index = entry.index;
            self.tail.push_back(entry.clone());
        }
    }

    /// Drops the oldest entries in memory up to `index`, keeping `keep` bytes.
    pub(crate) fn trim(&mut self, index: u64, keep: usize) {
        while self.tail_bytes > keep && self.tail.front().is_some_and(|entry| entry.index <= index)
        {
            if let Some(entry) = self.tail.pop_front() {
                self.evicted = LogStart { index: entry.index, term: entry.term };
                self.tail_bytes -= entry_bytes(&entry) as usize;
            }
        }
    }

    /// Hides the entries up to `index` from Raft. Must be called before the log store compacts them.
    pub(crate) fn compact(&mut self, index: u64) -> Result<(), LogError> {
        if index <= self.start.index || index > self.last_index {
            return Ok(());
        }
        self.start = LogStart { index, term: self.entry_term(index)? };
        self.trim(index, 0);
        Ok(())
    }

    /// Reads for followers that were postponed since the last call.
    pub(crate) fn take_postponed(&self) -> Vec<GetEntriesContext> {
        self.postponed.take()
    }

    pub(crate) fn has_postponed(&self) -> bool {
        !self.postponed.borrow().is_empty()
    }

    /// Whether Raft asked for a snapshot since the last call.
    pub(crate) fn take_offer_wanted(&self) -> bool {
        self.offer_wanted.replace(false)
    }

    /// Sets the snapshot offer that Raft gets when it asks again.
    pub(crate) fn offer(&self, snapshot: Option<Snapshot>) {
        self.offer.replace(snapshot);
    }

    /// The error of a failed read. Raft panics after such a read without passing the error on.
    pub(crate) fn take_failure(&self) -> Option<LogError> {
        self.failure.take()
    }

    /// Entries `low..high`: at least one, further ones up to `bytes_max`.
    pub(crate) fn read(
        &self,
        low: u64,
        high: u64,
        bytes_max: u64,
    ) -> Result<Vec<LogEntry>, LogError> {
        if low <= self.start.index {
            return Err(LogError::Compacted { group: self.group, index: low });
        }
        let tail_first = self.tail_first();
        let mut entries = Vec::new();
        let mut bytes = 0;
        if low < tail_first {
            let disk_high = high.min(tail_first);
            entries = self.log.entries(self.group, low, disk_high, bytes_max)?;
            if (entries.len() as u64) < disk_high - low {
                return Ok(entries);
            }
            bytes = entries.iter().map(entry_bytes).sum();
        }
        let from = low.max(tail_first).saturating_sub(tail_first) as usize;
        for entry in self.tail.iter().skip(from).take_while(|entry| entry.index < high) {
            bytes += entry_bytes(entry);
            if !entries.is_empty() && bytes > bytes_max {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    /// The entries `low..high` without their data. Before a campaign, Raft asks for all unapplied entries at once, which after a
    /// crash can be larger than the memory.
    fn read_headers(&self, mut low: u64, high: u64) -> Result<Vec<Entry>, LogError> {
        let mut headers = Vec::new();
        while low < high {
            let entries = self.read(low, high, LOG_READ_BYTES_MAX)?;
            let last =
                entries.last().ok_or(LogError::Unavailable { group: self.group, index: low });
            low = last?.index + 1;
            headers.extend(entries.iter().map(without_data));
        }
        Ok(headers)
    }

    /// The first index that is in memory.
    fn tail_first(&self) -> u64 {
        self.tail.front().map_or(self.last_index + 1, |entry| entry.index)
    }

    /// The term of an entry, or of the log's start.
    pub(crate) fn entry_term(&self, index: u64) -> Result<u64, LogError> {
        if index == self.start.index {
            return Ok(self.start.term);
        }
        if index < self.start.index {
            return Err(LogError::Compacted { group: self.group, index });
        }
        if index > self.last_index {
            return Err(LogError::Unavailable { group: self.group, index });
        }
        match self.tail.front() {
            Some(first) if index >= first.index => {
                Ok(self.tail[(index - first.index) as usize].term)
            }
            // Otherwise the entry was replaced.
            Some(_) | None if index == self.evicted.index && index + 1 == self.tail_first() => {
                Ok(self.evicted.term)
            }
            Some(_) | None => self.log.term(self.group, index),
        }
    }

    /// Stores an error that stops the replica, and converts it for Raft.
    fn record_failure(&self, error: LogError) -> raft::Error {
        let message = error.to_string();
        self.failure.borrow_mut().get_or_insert(error);
        raft::Error::Store(StorageError::Other(message.into()))
    }
}

impl Storage for TailStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        // Only reads for followers need the data and can be postponed. Raft's other reads use only types and indexes.
        let is_for_follower = context.can_async();
        if !is_for_follower && low >= self.tail_first() {
            let from = (low - self.tail_first()) as usize;
            let wanted = self.tail.iter().skip(from).take_while(|entry| entry.index < high);
            return Ok(wanted.map(without_data).collect());
        }
        if !is_for_follower && bytes_max == u64::MAX {
            return self.read_headers(low, high).map_err(|error| match error {
                LogError::Compacted { .. } => raft::Error::Store(StorageError::Compacted),
                error => self.record_failure(error),
            });
        }
        let reads_disk = is_for_follower && low < self.tail_first();
        let budget = self.budget.load(Ordering::Relaxed);
        if reads_disk && budget == 0 {
            let mut postponed = self.postponed.borrow_mut();
            if postponed.len() < POSTPONED_MAX {
                postponed.push(context);
            }
            return Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable));
        }
        let affordable = if reads_disk { low + budget.div_ceil(LOG_READ_BYTES_MIN) } else { high };
        match self.read(low, high.min(affordable), bytes_max) {
            Ok(entries) => {
                if reads_disk {
                    let costs = entries.iter().map(|one| entry_bytes(one).max(LOG_READ_BYTES_MIN));
                    self.budget.store(budget.saturating_sub(costs.sum()), Ordering::Relaxed);
                }
                Ok(entries.into_iter().map(to_raft).collect())
            }
            Err(LogError::Compacted { .. }) => Err(raft::Error::Store(StorageError::Compacted)),
            // The follower gets a snapshot instead. This replica can continue without the entry.
            Err(error) if is_for_follower => {
                tracing::error!(partition = %self.group, %error, "cannot read log entries for a follower");
                Err(raft::Error::Store(StorageError::Compacted))
            }
            Err(error) => Err(self.record_failure(error)),
        }
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.entry_term(index).map_err(|error| match error {
            LogError::Compacted { .. } => raft::Error::Store(StorageError::Compacted),
            LogError::Unavailable { .. } => raft::Error::Store(StorageError::Unavailable),
            error => self.record_failure(error),
        })
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_index)
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        if let Some(snapshot) = &*self.offer.borrow() {
            let index = snapshot.get_metadata().index;
            if index >= request_index && index >= self.start.index {
                return Ok(snapshot.clone());
            }
        }
        self.offer_wanted.set(true);
        Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

fn entry_bytes(entry: &LogEntry) -> u64 {
    entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES
}

/// Converts an entry for Raft, without its data.
fn without_data(entry: &LogEntry) -> Entry {
    let mut raft = Entry::default();
    raft.set_entry_type(entry_type(entry.kind));
    raft.index = entry.index;
    raft.term = entry.term;
    raft
}

fn entry_type(kind: EntryKind) -> EntryType {
    match kind {
        EntryKind::Normal => EntryType::EntryNormal,
        EntryKind::ConfChange => EntryType::EntryConfChange,
        EntryKind::ConfChangeV2 => EntryType::EntryConfChangeV2,
    }
}

/// Converts an entry for Raft.
fn to_raft(entry: LogEntry) -> Entry {
    let mut raft = without_data(&entry);
    raft.data = entry.data.into();
    raft
}

/// Converts an entry of Raft for the log.
pub(crate) fn from_raft(entry: Entry) -> LogEntry {
    let kind = match entry.get_entry_type() {
        EntryType::EntryNormal => EntryKind::Normal,
        EntryType::EntryConfChange => EntryKind::ConfChange,
        EntryType::EntryConfChangeV2 => EntryKind::ConfChangeV2,
    };
    LogEntry { index: entry.index, term: entry.term, kind, data: entry.data.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{GroupWrite, LogOptions, LogWrite, SegmentLog};
    use crate::partition::limits::APPEND_BYTES_MAX;
    use crate::testing::SimDisk;

    /// A log whose entries have this size, and are only on the disk.
    fn create_storage(bytes: usize, stored: u64) -> TailStorage {
        let (group, data) = (GroupId(1), bytes::Bytes::from(vec![7; bytes]));
        let entry =
            |index| LogEntry { index, term: 1, kind: EntryKind::Normal, data: data.clone() };
        let write = GroupWrite { entries: (1..=stored).map(entry).collect(), ..Default::default() };
        let log = SegmentLog::open(Arc::new(SimDisk::new(1)), LogOptions::default()).unwrap();
        log.write(&LogWrite { groups: vec![(group, write)] }).unwrap();
        let budget = Arc::new(AtomicU64::new(LOG_READ_BYTES_MAX));
        let (state, members, start) = Default::default();
        TailStorage::new(group, Arc::new(log), budget, state, members, start, stored)
    }

    #[test]
    fn a_campaign_gets_all_unapplied_entries_without_their_data() {
        let context = GetEntriesContext::empty(false);
        let entries = create_storage(1 << 20, 10).entries(2, 11, None, context).unwrap();
        assert!(entries.iter().map(|entry| entry.index).eq(2..11));
        assert!(entries.iter().all(|entry| entry.data.is_empty()));
    }

    /// Returns how many entries of this size one poll reads from the disk for a follower.
    fn count_read_entries(bytes: usize, stored: u64) -> u64 {
        let storage = create_storage(bytes, stored);
        let mut read = 0;
        while read < stored && !storage.has_postponed() {
            let context = GetEntriesContext::empty(true);
            let entries = storage.entries(read + 1, stored + 1, APPEND_BYTES_MAX, context);
            read += entries.map_or(0, |entries| entries.len() as u64);
        }
        read
    }

    #[test]
    fn a_poll_reads_few_bytes_and_few_entries_for_followers() {
        assert_eq!(count_read_entries(300, 20_000), 128);
        assert_eq!(count_read_entries(1 << 20, 10), 4);
    }
}
