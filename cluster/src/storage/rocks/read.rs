//! Reads of rows, from the database itself or from a snapshot of it.

use std::ops::Range;
use std::sync::Arc;

use rocksdb::{ColumnFamily, DB, ReadOptions, Snapshot};

use super::{Damage, INDEX, RECORDS, RocksStore, engine_error};
use crate::storage::{Area, Direction, StateView, StorageError, Visit};

pub(super) fn family(db: &DB, area: Area) -> Result<&ColumnFamily, StorageError> {
    let name = match area {
        Area::Records => RECORDS,
        Area::Events => INDEX,
    };
    db.cf_handle(name)
        .ok_or_else(|| StorageError::Damaged(format!("column family {name} is missing")))
}

fn scan(
    db: &DB,
    mut options: ReadOptions,
    direction: Direction,
    area: Area,
    keys: Range<&[u8]>,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    if keys.is_empty() {
        return Ok(());
    }
    options.set_iterate_lower_bound(keys.start);
    options.set_iterate_upper_bound(keys.end);
    let mut rows = db.raw_iterator_cf_opt(family(db, area)?, options);
    match direction {
        Direction::Forward => rows.seek_to_first(),
        Direction::Back => rows.seek_to_last(),
    }
    while let Some((key, value)) = rows.item() {
        if visit(key, value).is_break() {
            return Ok(());
        }
        match direction {
            Direction::Forward => rows.next(),
            Direction::Back => rows.prev(),
        }
    }
    rows.status().map_err(engine_error)
}

impl StateView for RocksStore {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let value = self.db.get_cf(family(&self.db, area)?, key).map_err(engine_error);
        self.damage.read(key, value)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let options = ReadOptions::default();
        self.damage.read(keys.start, scan(&self.db, options, direction, area, keys.clone(), visit))
    }
}

/// A RocksDB snapshot that keeps its database open.
pub(super) struct RocksView {
    /// Borrows from `db`; declared first, so that it is dropped first.
    snapshot: Snapshot<'static>,
    db: Arc<DB>,
    damage: Arc<Damage>,
}

impl RocksView {
    pub(super) fn new(store: &RocksStore) -> Self {
        let RocksStore { db, damage, .. } = store;
        let snapshot = db.snapshot();
        // SAFETY: the snapshot borrows the database behind `db`, which this struct keeps alive and which never moves:
        // it is on the heap. The snapshot is dropped before it.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self { snapshot, db: Arc::clone(db), damage: Arc::clone(damage) }
    }
}

impl StateView for RocksView {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let value = self.snapshot.get_cf(family(&self.db, area)?, key).map_err(engine_error);
        self.damage.read(key, value)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        // A large read for another node must not evict the rows that clients read from the cache.
        options.fill_cache(matches!(direction, Direction::Back));
        self.damage.read(keys.start, scan(&self.db, options, direction, area, keys.clone(), visit))
    }
}
