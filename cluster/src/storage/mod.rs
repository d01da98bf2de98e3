//! The applied state: an ordered map on disk. It has no write-ahead log, because the Raft log serves as one.
//!
//! A crash may lose the newest writes, but always leaves a prefix of the batches, each of them complete. The engine
//! replays the Raft log from the applied index that it finds here.
//!
//! A node uses a [`SegmentStore`], which keeps events in files, and its other rows in a [`RocksStore`].

mod damage;
mod merge;
pub mod rocks;
mod segments;

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};

pub use self::damage::{DamagedGroups, SkippedRows};
pub use self::merge::Direction;
use self::merge::merge;
pub use self::rocks::{RocksOptions, RocksStore};
pub use self::segments::{SegmentOptions, SegmentStore, UnindexedFiles};
use crate::machine::GroupId;

/// Errors of the state store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// The storage engine failed.
    #[error("state store: {message}")]
    Engine {
        /// The engine's message.
        message: String,
        /// The disk is full; the same write may succeed later.
        full: bool,
    },
    /// A file or record is damaged, or from another version.
    #[error("state record is damaged: {0}")]
    Damaged(String),
    /// This node does not lead the partition, so its state here may be old.
    #[error("partition {0} has no leader")]
    NoLeader(GroupId),
}

impl StorageError {
    /// Whether the disk is full, so that the same write may succeed later.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Engine { full: true, .. })
    }
}

/// The keyspace of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Area {
    /// Small records that are read by key: identities, twins, queues, applied index.
    Records,
    /// Event rows, written once and deleted by range. A key begins with its group, and ends with an 8-byte big-endian
    /// number that only increases among the keys with the same prefix (a *stream*). This allows a lagging replica to
    /// fetch only the rows that it lacks. The prefix of one stream must not begin with that of another one.
    Events,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Insert or replace.
    Put(Area, Vec<u8>, Vec<u8>),
    /// Remove one key.
    Delete(Area, Vec<u8>),
    /// Remove every key in `from..to`.
    DeleteRange(Area, Vec<u8>, Vec<u8>),
}

/// The keys of a group, as a half-open range. Keys with a zero byte after the group id are reserved for the engine.
pub(crate) fn key_range(group: GroupId) -> (Vec<u8>, Vec<u8>) {
    let from = group.0.to_be_bytes().to_vec();
    let to = prefix_end(&from);
    (from, to)
}

/// The first key after all keys that start with `prefix`; for an empty prefix, a key above any that is in use.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0xff; 64]
}

/// The changes that delete all rows of a group.
pub(crate) fn delete_group(group: GroupId) -> [Change; 2] {
    let (from, to) = key_range(group);
    [Area::Records, Area::Events].map(|area| Change::DeleteRange(area, from.clone(), to.clone()))
}

/// Called with each row of a scan. Its result continues or ends the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Read access to the state: to a store itself, or to a snapshot from [`StateStore::view`].
pub trait StateView: Send {
    /// The value of one key.
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError>;

    /// Visits the rows of `keys` until the visitor breaks.
    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError>;

    /// Visits `from..to` in key order.
    fn scan(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Direction::Forward, area, from..to, visit)
    }

    /// Visits `from..to` from the last key down.
    fn scan_back(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Direction::Back, area, from..to, visit)
    }
}

/// An ordered map with atomic batches. All methods may be called from any thread; writes of one group come from one
/// thread at a time.
pub trait StateStore: StateView + Sync + 'static {
    /// Applies a batch, all or nothing. Not durable until `flush`.
    fn write(&self, changes: &[Change]) -> Result<(), StorageError>;

    /// Makes everything written before this call durable. Slow; called from a background thread.
    fn flush(&self) -> Result<(), StorageError>;

    /// A snapshot of the current state. Keep it only briefly: it keeps deleted rows from being removed from the disk.
    fn view(&self) -> Result<Box<dyn StateView>, StorageError>;

    /// Like [`view`](Self::view), but only the rows of this group may be read. Deleted events of other groups are removed
    /// from the disk meanwhile.
    fn view_of(&self, _group: GroupId) -> Result<Box<dyn StateView>, StorageError> {
        self.view()
    }

    /// Whether the store accepts writes at full speed. `false` is backpressure: flushes lag behind, and the caller
    /// should wait instead of writing. Never blocks.
    fn has_room(&self) -> bool {
        true
    }

    /// Whether flushes lag so far behind that the store will soon have no [room](Self::has_room).
    fn is_behind(&self) -> bool {
        false
    }

    /// The groups whose rows cannot be read, or are known to be wrong.
    fn damaged_groups(&self) -> &DamagedGroups;

    /// Approximate bytes on disk.
    fn bytes(&self) -> u64;

    /// The part of [`Self::bytes`] that is in files whose events are all deleted. It is freed when no view needs it.
    fn deleted_bytes(&self) -> u64 {
        0
    }
}

/// A transaction: buffers the writes of one or more entries. Its reads see these writes.
pub struct StateTx<'a> {
    store: &'a dyn StateStore,
    group: GroupId,
    changes: Vec<Change>,
    /// Newest value of each key in `Area::Records` that this transaction wrote. Events are never read back here.
    written: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl<'a> StateTx<'a> {
    /// An empty transaction of one group.
    pub fn new(store: &'a dyn StateStore, group: GroupId) -> Self {
        Self { store, group, changes: Vec::new(), written: BTreeMap::new() }
    }

    /// The first bytes of every key of this group: its id, big-endian.
    pub fn prefix(&self) -> [u8; 4] {
        self.group.0.to_be_bytes()
    }

    /// The value of a record as this transaction would leave it.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match self.written.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.store.get(Area::Records, key),
        }
    }

    /// Visits the records in `from..to`, as this transaction would leave them, in key order until the visitor breaks.
    pub fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        if from >= to {
            return Ok(());
        }
        let written = (Bound::Included(from), Bound::Excluded(to));
        let written = self.written.range::<[u8], _>(written);
        let written = written.map(|(key, value)| (key.as_slice(), value.as_deref()));
        let scan_stored = |visit: Visit<'_>| self.store.scan(Area::Records, from, to, visit);
        merge(written, scan_stored, Direction::Forward, visit)
    }

    /// Puts a record.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.written.insert(key.clone(), Some(value.clone()));
        self.changes.push(Change::Put(Area::Records, key, value));
    }

    /// Removes a record.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.written.insert(key.clone(), None);
        self.changes.push(Change::Delete(Area::Records, key));
    }

    /// Appends an event row.
    pub fn put_event(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.changes.push(Change::Put(Area::Events, key, value));
    }

    /// Deletes the event rows in `from..to`.
    pub fn drop_events(&mut self, from: Vec<u8>, to: Vec<u8>) {
        self.changes.push(Change::DeleteRange(Area::Events, from, to));
    }

    /// The changes, in order.
    pub fn into_changes(self) -> Vec<Change> {
        self.changes
    }
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests {
    use super::*;
    use crate::testing::MemoryStore;

    /// Scans `b..y` over stored rows (`a` stands for `a=1`) and the changes of a transaction.
    fn check(stored: &str, written: &str, deleted: &str, max: usize, expected: &str) {
        let store = MemoryStore::new();
        let row = |key: char| key.to_string().into_bytes();
        let put = |key| Change::Put(Area::Records, row(key), b"1".to_vec());
        store.write(&stored.chars().map(put).collect::<Vec<_>>()).unwrap();
        let mut tx = StateTx::new(&store, GroupId(0));
        written.chars().for_each(|key| tx.put(row(key), b"2".to_vec()));
        deleted.chars().for_each(|key| tx.delete(row(key)));
        let mut seen = String::new();
        let mut count = 0;
        tx.scan(b"b", b"y", &mut |key, value| {
            seen.push_str(&String::from_utf8_lossy(key));
            seen.push_str(&String::from_utf8_lossy(value));
            count += 1;
            if count < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .unwrap();
        assert_eq!(seen, expected, "{stored} {written} {deleted} {max}");
    }

    #[test]
    fn transaction_scans_its_own_changes() {
        check("", "", "", 9, "");
        check("abcyz", "", "", 9, "b1c1");
        check("ce", "bcdx", "", 9, "b2c2d2e1x2");
        check("bcde", "", "bd", 9, "c1e1");
        check("bc", "d", "bcd", 9, "");
        check("ac", "azy", "", 9, "c1");
        for max in 1..4 {
            check("bd", "ce", "", max, &"b1c2d1e2"[..2 * max]);
        }
        check("", "cde", "", 2, "c2d2");
    }
}
