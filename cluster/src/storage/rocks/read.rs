//! Reads of rows, from the database itself or from a snapshot of it.

use std::cmp::Ordering::{Greater, Less};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rocksdb::{ColumnFamily, DB, DBRawIterator, Direction, ReadOptions, Snapshot};

use super::buffer::{Row, WriteBuffer};
use super::{Damage, EVENTS, RECORDS, RocksStore, engine_error};
use crate::storage::{Area, StateView, StorageError, Visit};

pub(super) fn family(db: &DB, area: Area) -> Result<&ColumnFamily, StorageError> {
    let name = match area {
        Area::Records => RECORDS,
        Area::Events => EVENTS,
    };
    db.cf_handle(name)
        .ok_or_else(|| StorageError::Damaged(format!("column family {name} is missing")))
}

/// The rows of a range at one moment: those in RocksDB, and newer ones from the buffer.
struct Scan<'a> {
    stored: DBRawIterator<'a>,
    buffered: Vec<Row>,
}

impl<'a> Scan<'a> {
    /// `keys` must not be reversed.
    fn open(
        db: &'a DB,
        buffer: &WriteBuffer,
        area: Area,
        keys: Range<&[u8]>,
        mut options: ReadOptions,
    ) -> Result<Self, StorageError> {
        options.set_iterate_lower_bound(keys.start);
        options.set_iterate_upper_bound(keys.end);
        let stored = db.raw_iterator_cf_opt(family(db, area)?, options);
        Ok(Self { stored, buffered: buffer.list(area, keys) })
    }

    fn run(mut self, direction: Direction, visit: Visit<'_>) -> Result<(), StorageError> {
        let (step, later): (fn(&mut DBRawIterator<'a>), _) = match direction {
            Direction::Forward => {
                self.stored.seek_to_first();
                (DBRawIterator::next, Less)
            }
            Direction::Reverse => {
                self.stored.seek_to_last();
                self.buffered.reverse();
                (DBRawIterator::prev, Greater)
            }
        };
        let mut buffered = self.buffered.iter().peekable();
        loop {
            let stored = self.stored.item();
            if stored.is_none() {
                // Buffered rows after unreadable ones would hide the gap.
                self.stored.status().map_err(engine_error)?;
            }
            let newer =
                buffered.next_if(|(key, _)| stored.is_none_or(|row| row.0.cmp(key) != later));
            let (key, value) = match (newer, stored) {
                (Some((key, value)), _) => (&**key, value.as_deref()),
                (None, Some((key, value))) => (key, Some(value)),
                (None, None) => return Ok(()),
            };
            if value.is_some_and(|value| visit(key, value).is_break()) {
                return Ok(());
            }
            if newer.is_none() || stored.is_some_and(|row| row.0 == key) {
                step(&mut self.stored);
            }
        }
    }
}

impl RocksStore {
    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if keys.is_empty() {
            return Ok(());
        }
        let options = ReadOptions::default();
        let scan = Scan::open(&self.db, &self.buffer.read(), area, keys.clone(), options)?;
        self.damage.read(keys.start, scan.run(direction, visit))
    }
}

impl StateView for RocksStore {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some(value) = self.buffer.read().get(area, key) {
            return Ok(value);
        }
        let value = self.db.get_cf(family(&self.db, area)?, key).map_err(engine_error);
        self.damage.read(key, value)
    }

    fn scan(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Direction::Forward, area, from..to, visit)
    }

    fn scan_back(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Direction::Reverse, area, from..to, visit)
    }
}

/// A RocksDB snapshot that keeps its database open.
pub(super) struct RocksView {
    /// Borrows from `db`; declared first, so that it is dropped first.
    snapshot: Snapshot<'static>,
    db: Arc<DB>,
    buffer: WriteBuffer,
    /// Number of open views of the store.
    open: Arc<AtomicUsize>,
    damage: Arc<Damage>,
}

impl RocksView {
    pub(super) fn new(store: &RocksStore) -> Self {
        let RocksStore { db, views: open, damage, .. } = store;
        // Locked until the snapshot exists, so that both show the same moment.
        let buffer = store.buffer.read();
        open.fetch_add(1, Ordering::AcqRel);
        let snapshot = db.snapshot();
        // SAFETY: the snapshot borrows the database behind `db`, which this struct keeps alive and which never moves:
        // it is on the heap. The snapshot is dropped before it.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self {
            snapshot,
            db: Arc::clone(db),
            buffer: buffer.clone(),
            open: Arc::clone(open),
            damage: Arc::clone(damage),
        }
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if keys.is_empty() {
            return Ok(());
        }
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        // A large read for another node must not evict the rows that clients read from the cache.
        options.fill_cache(matches!(direction, Direction::Reverse));
        let scan = Scan::open(&self.db, &self.buffer, area, keys.clone(), options)?;
        self.damage.read(keys.start, scan.run(direction, visit))
    }
}

impl Drop for RocksView {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::AcqRel);
    }
}

impl StateView for RocksView {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some(value) = self.buffer.get(area, key) {
            return Ok(value);
        }
        let value = self.snapshot.get_cf(family(&self.db, area)?, key).map_err(engine_error);
        self.damage.read(key, value)
    }

    fn scan(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Direction::Forward, area, from..to, visit)
    }

    fn scan_back(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.scan_in(Direction::Reverse, area, from..to, visit)
    }
}
