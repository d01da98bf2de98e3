//! The newest small batches, which are written to RocksDB together.
//!
//! A message on a quiet hub is a batch of three rows, and two of them replace those of the previous message. Each row would
//! cost a search in a memtable that is far larger than the processor's cache. The buffer drops the replaced rows, and
//! RocksDB inserts the others in key order, which needs almost no search.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use crate::storage::{Area, Change};

/// Bytes at which the buffer is full. With the next limit, it bounds the rows that a scan or a view copies, and the time
/// for which acknowledgements wait while RocksDB takes the rows.
const BYTES_FULL: usize = 256 << 10;
const ROWS_FULL: usize = 512;
/// Most bytes of a batch that is buffered. Larger ones would gain less than their copy costs.
const BATCH_BYTES_MAX: usize = 32 << 10;

/// A key with its value, or with `None` if the row was deleted.
pub(super) type Row = (Arc<[u8]>, Option<Arc<[u8]>>);
type Rows = BTreeMap<Arc<[u8]>, Option<Arc<[u8]>>>;

/// The result of whole batches, all of which are newer than those in RocksDB.
#[derive(Clone, Default)]
pub(super) struct WriteBuffer {
    areas: [Rows; 2],
    bytes: usize,
}

impl WriteBuffer {
    /// Whether a batch can be buffered.
    pub(super) fn accepts(changes: &[Change]) -> bool {
        let sizes = changes.iter().map(|change| match change {
            Change::Put(_, key, value) => Some(key.len() + value.len()),
            Change::Delete(_, key) => Some(key.len()),
            Change::DeleteRange(..) => None,
        });
        sizes.sum::<Option<usize>>().is_some_and(|bytes| bytes <= BATCH_BYTES_MAX)
    }

    fn len(&self) -> usize {
        self.areas.iter().map(Rows::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Upper bound for the size of the rows as a batch of RocksDB, which adds a header to the batch and to each row.
    pub(super) fn encoded_bytes(&self) -> usize {
        self.bytes + 12 * (self.len() + 1)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_FULL || self.len() >= ROWS_FULL
    }

    /// Adds a batch that the buffer [`accepts`](Self::accepts).
    pub(super) fn add(&mut self, changes: &[Change]) {
        for change in changes {
            let (area, key, value) = match change {
                Change::Put(area, key, value) => (area, key.as_slice(), Some(value.as_slice())),
                Change::Delete(area, key) => (area, key.as_slice(), None),
                Change::DeleteRange(..) => unreachable!("ranges are not buffered"),
            };
            self.bytes += value.map_or(0, <[u8]>::len);
            match self.areas[*area as usize].insert(key.into(), value.map(Arc::from)) {
                Some(replaced) => self.bytes -= replaced.map_or(0, |value| value.len()),
                None => self.bytes += key.len(),
            }
        }
    }

    /// The value of a key, which is `None` if it was deleted. Returns `None` if the buffer does not know the key.
    pub(super) fn get(&self, area: Area, key: &[u8]) -> Option<Option<Vec<u8>>> {
        Some(self.areas[area as usize].get(key)?.as_deref().map(<[u8]>::to_vec))
    }

    /// The rows of a range that is not reversed, in key order.
    pub(super) fn list(&self, area: Area, keys: Range<&[u8]>) -> Vec<Row> {
        let keys = (Bound::Included(keys.start), Bound::Excluded(keys.end));
        let rows = self.areas[area as usize].range::<[u8], _>(keys);
        rows.map(|(key, value)| (Arc::clone(key), value.clone())).collect()
    }

    /// All rows of an area, in key order.
    pub(super) fn iter(&self, area: Area) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.areas[area as usize].iter().map(|(key, value)| (&**key, value.as_deref()))
    }
}
