//! Reads of rows, from the database itself or from a snapshot of it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rocksdb::{ColumnFamily, DB, Direction, ReadOptions, Snapshot};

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

fn scan(
    db: &DB,
    area: Area,
    keys: Range<&[u8]>,
    direction: Direction,
    mut options: ReadOptions,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    if keys.is_empty() {
        return Ok(());
    }
    options.set_iterate_lower_bound(keys.start);
    options.set_iterate_upper_bound(keys.end);
    let mut rows = db.raw_iterator_cf_opt(family(db, area)?, options);
    match direction {
        Direction::Forward => rows.seek(keys.start),
        Direction::Reverse => rows.seek_to_last(),
    }
    while let Some((key, value)) = rows.item() {
        if visit(key, value).is_break() {
            return Ok(());
        }
        match direction {
            Direction::Forward => rows.next(),
            Direction::Reverse => rows.prev(),
        }
    }
    rows.status().map_err(engine_error)
}

impl StateView for RocksStore {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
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
        let options = ReadOptions::default();
        self.damage.read(from, scan(&self.db, area, from..to, Direction::Forward, options, visit))
    }

    fn scan_back(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let options = ReadOptions::default();
        self.damage.read(from, scan(&self.db, area, from..to, Direction::Reverse, options, visit))
    }
}

/// A RocksDB snapshot that keeps its database open.
pub(super) struct RocksView {
    /// Borrows from `db`; declared first, so that it is dropped first.
    snapshot: Snapshot<'static>,
    db: Arc<DB>,
    /// Number of open views of the store.
    open: Arc<AtomicUsize>,
    damage: Arc<Damage>,
}

impl RocksView {
    pub(super) fn new(db: &Arc<DB>, open: &Arc<AtomicUsize>, damage: &Arc<Damage>) -> Self {
        open.fetch_add(1, Ordering::AcqRel);
        let snapshot = db.snapshot();
        // SAFETY: the snapshot borrows the database behind `db`, which this struct keeps alive and which never moves:
        // it is on the heap. The snapshot is dropped before it.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self { snapshot, db: Arc::clone(db), open: Arc::clone(open), damage: Arc::clone(damage) }
    }

    fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options
    }
}

impl Drop for RocksView {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::AcqRel);
    }
}

impl StateView for RocksView {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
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
        let mut options = self.read_options();
        // A large read for another node must not evict the rows that clients read from the cache.
        options.fill_cache(false);
        self.damage.read(from, scan(&self.db, area, from..to, Direction::Forward, options, visit))
    }

    fn scan_back(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let options = self.read_options();
        self.damage.read(from, scan(&self.db, area, from..to, Direction::Reverse, options, visit))
    }
}
