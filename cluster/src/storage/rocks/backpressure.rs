//! Tells writers when flushes lag behind.
//!
//! RocksDB stalls writers while too many memtables wait for a flush, which would block the thread that drives all partitions.
//! So its stall limits are set very high, and the store asks its callers to wait instead: first the busy senders
//! ([`Backpressure::is_behind`]), then everybody ([`Backpressure::has_room`]).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::DB;

use super::error::engine_error;
use super::read::family;
use crate::storage::{Area, StorageError};

/// Bytes written between two checks of the size of all memtables.
const CHECK_BYTES: u64 = 1 << 20;
/// Longest time for which the store has no room. No disk is that slow, and one more write does no harm.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(60);
const MEMTABLE_BYTES: &str = "rocksdb.cur-size-all-mem-tables";

#[derive(Default)]
pub(super) struct Backpressure {
    /// Bytes of memtables above which the store is behind.
    behind_bytes: u64,
    /// Bytes of memtables above which it has no room.
    full_bytes: u64,
    /// Bytes written since the last check.
    unchecked: AtomicU64,
    was_behind: AtomicBool,
    is_full: AtomicBool,
    /// When the store became full, and the number of background errors at that time.
    full_since: Mutex<Option<(Instant, u64)>>,
}

impl Backpressure {
    /// See [`RocksOptions::memtable_bytes`](super::RocksOptions::memtable_bytes).
    pub(super) fn new(memtable_bytes: usize) -> Self {
        let bytes = memtable_bytes as u64;
        Self { behind_bytes: bytes * 3 / 2, full_bytes: bytes * 2, ..Self::default() }
    }

    pub(super) fn on_written(&self, db: &DB, bytes: u64) -> Result<(), StorageError> {
        if self.unchecked.fetch_add(bytes, Ordering::Relaxed) + bytes > CHECK_BYTES {
            self.unchecked.store(0, Ordering::Relaxed);
            let used = sum_property(db, MEMTABLE_BYTES)?;
            self.was_behind.store(used > self.behind_bytes, Ordering::Relaxed);
            if used > self.full_bytes && !self.is_full.load(Ordering::Relaxed) {
                *self.full_since.lock() = Some((Instant::now(), count_errors(db)));
                self.is_full.store(true, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    pub(super) fn is_behind(&self, db: &DB) -> bool {
        if !self.was_behind.load(Ordering::Relaxed) {
            return false;
        }
        // Only the next write starts a flush, so nobody may wait for one that has not begun.
        let is_behind = sum_property(db, "rocksdb.num-immutable-mem-table").is_ok_and(|n| n > 0)
            && sum_property(db, MEMTABLE_BYTES).is_ok_and(|used| used > self.behind_bytes);
        self.was_behind.store(is_behind, Ordering::Relaxed);
        is_behind
    }

    pub(super) fn has_room(&self, db: &DB) -> bool {
        if !self.is_full.load(Ordering::Relaxed) {
            return true;
        }
        let mut full_since = self.full_since.lock();
        let is_full = full_since.is_some_and(|(since, errors)| {
            // A failed flush ends the wait, so that the next write returns the error.
            sum_property(db, MEMTABLE_BYTES).is_ok_and(|used| used > self.full_bytes)
                && count_errors(db) == errors
                && since.elapsed() < FLUSH_WAIT_MAX
        });
        if !is_full {
            *full_since = None;
            self.is_full.store(false, Ordering::Relaxed);
        }
        !is_full
    }
}

/// Errors of background flushes and compactions since the start.
fn count_errors(db: &DB) -> u64 {
    db.property_int_value("rocksdb.background-errors").ok().flatten().unwrap_or(0)
}

fn sum_property(db: &DB, name: &str) -> Result<u64, StorageError> {
    [Area::Records, Area::Events].into_iter().try_fold(0, |sum, area| {
        let value = db.property_int_value_cf(family(db, area)?, name);
        Ok(sum + value.map_err(engine_error)?.unwrap_or(0))
    })
}
