//! The newest records, which wait for a checkpoint.
//!
//! A message on a quiet hub replaces two records of the previous one. The overlay keeps only the last version, and the
//! record store gets the rows in key order, which RocksDB inserts with almost no search.

use std::ops::{Bound, ControlFlow, Range};
use std::sync::Arc;

use crate::storage::merge::{Direction, merge};
use crate::storage::{Area, Change, StateView, StorageError, Visit};

/// Memory of a row beside its key and value.
const ROW_OVERHEAD_BYTES: usize = 80;
/// Rows in one node of the tree. A write copies such a node if a reader shares it.
const CHUNK_ROWS: usize = 32;

/// A value, or `None` if the row was deleted.
type Value = Option<Arc<[u8]>>;

/// The result of whole batches. A clone takes constant time, so a scan or a view reads its own copy without a lock.
#[derive(Clone, Default)]
pub(super) struct Overlay {
    rows: immutable_chunkmap::map::Map<Arc<[u8]>, Value, CHUNK_ROWS>,
    /// Ranges that were deleted before `rows` were written.
    deleted: Vec<Range<Vec<u8>>>,
    bytes: usize,
}

impl Overlay {
    /// Approximate bytes of memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_deleted_ranges(&self) -> bool {
        !self.deleted.is_empty()
    }

    pub(super) fn apply(&mut self, change: &Change) {
        match change {
            Change::Put(_, key, value) => self.put(key, value),
            Change::Delete(_, key) => self.insert(key, None),
            Change::DeleteRange(_, from, to) if from >= to => {}
            Change::DeleteRange(_, from, to) => {
                let before = self.rows.clone();
                for (key, value) in before.range::<[u8], _>(bounds(from, to)) {
                    self.rows.remove_cow(key);
                    self.bytes -= size(key, value);
                }
                self.deleted.push(from.clone()..to.clone());
            }
        }
    }

    /// Counters keep their length, so their new values need no allocation unless a reader shares the old ones.
    fn put(&mut self, key: &[u8], value: &[u8]) {
        let known = self.rows.get_mut_cow(key).and_then(Option::as_mut).and_then(Arc::get_mut);
        match known {
            Some(known) if known.len() == value.len() => known.copy_from_slice(value),
            _ => self.insert(key, Some(value.into())),
        }
    }

    fn insert(&mut self, key: &[u8], value: Value) {
        self.bytes += size(key, &value);
        if let Some(replaced) = self.rows.insert_cow(key.into(), value) {
            self.bytes -= size(key, &replaced);
        }
    }

    /// The value of a key, which is `None` if it was deleted. Returns `None` if the overlay does not know the key.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        match self.rows.get(key) {
            Some(value) => Some(value.as_deref().map(<[u8]>::to_vec)),
            None => self.is_deleted(key).then_some(None),
        }
    }

    fn is_deleted(&self, key: &[u8]) -> bool {
        self.deleted.iter().any(|range| *range.start <= *key && *key < *range.end)
    }

    /// Visits the records in a range, as they are after these changes to `stored`.
    pub(super) fn scan(
        &self,
        stored: &dyn StateView,
        keys: Range<&[u8]>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let Range { start: from, end: to } = keys;
        if from >= to {
            return Ok(());
        }
        let scan_stored = |visit: Visit<'_>| {
            // These rows may be damaged, which can be the reason for their deletion.
            if self.deleted.iter().any(|range| *range.start <= *from && *to <= *range.end) {
                return Ok(());
            }
            stored.scan_in(direction, Area::Records, from..to, &mut |key, value| {
                if self.is_deleted(key) { ControlFlow::Continue(()) } else { visit(key, value) }
            })
        };
        let rows = self.rows.range::<[u8], _>(bounds(from, to));
        let rows = rows.map(|(key, value)| (&**key, value.as_deref()));
        merge(rows, scan_stored, direction, visit)
    }

    /// The changes that have the same effect.
    pub(super) fn to_changes(&self) -> impl Iterator<Item = Change> {
        let ranges = self.deleted.iter().cloned();
        let rows = self.rows.into_iter().map(|(key, value)| match value {
            Some(value) => Change::Put(Area::Records, key.to_vec(), value.to_vec()),
            None => Change::Delete(Area::Records, key.to_vec()),
        });
        ranges.map(|range| Change::DeleteRange(Area::Records, range.start, range.end)).chain(rows)
    }
}

fn bounds<'a>(from: &'a [u8], to: &'a [u8]) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    (Bound::Included(from), Bound::Excluded(to))
}

fn size(key: &[u8], value: &Value) -> usize {
    ROW_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, |value| value.len())
}
