//! [`StateStore`] on RocksDB, without a write-ahead log of its own.
//!
//! **After a crash.** Batches go to memtables only. All column families are flushed together (`atomic_flush`), each
//! flush up to one point of the write order, so the disk always has a prefix of whole batches over both areas.
//!
//! **Deleted event ranges.** A `DeleteRange` over events is a tombstone like any other change, so it obeys that rule.
//! Freeing the room is a second step, in [`RocksStore::flush`], once the tombstone is on disk: files that are wholly inside
//! the range are unlinked instead of compacted. Compaction of events is paused from before that flush until after the
//! unlinking, so the tombstone stays above every older file and no row that it hides can come back. A range that gets new
//! rows is not unlinked ([`ranges`]).
//!
//! **A full disk.** A flush that meets it leaves RocksDB with a background error: writes and flushes fail with `full: true`,
//! reads continue, memtables keep their rows. RocksDB's file manager then looks every 5 seconds; as soon as there is room for the
//! memtables again it flushes them and clears the error by itself (`SstFileManagerImpl::ClearError` in its source), and
//! writes work again without a restart. First it fails once more for each flush that was waiting, a second each;
//! [`RocksStore::has_room`] keeps them few. A full disk during compaction only delays compaction. Any other background
//! error (a failed sync) stays until the process restarts: writes fail with `full: false`.
//!
//! **Slow flushes.** RocksDB would block writers while too many memtables wait for a flush, and with them the thread that
//! drives all partitions. So its own limits are out of reach, and [`RocksStore::has_room`] asks the caller to wait.
//!
//! **Damaged files.** See [`salvage`].

mod ranges;
mod read;
mod salvage;
#[cfg(test)]
mod tests;
mod tuning;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::{Cache, ColumnFamilyDescriptor, DB, FlushOptions, WriteBatch, WriteOptions};

use self::ranges::{DeletedRanges, KeyRange};
use self::read::{RocksView, family};
use self::tuning::{database_options, events_options, records_options, unused_options};
use super::{Area, Change, DamagedGroups, StateStore, StateView, StorageError};

const RECORDS: &str = "records";
const EVENTS: &str = "events";
/// Bytes written between two checks of the size of all memtables.
const MEMTABLE_CHECK_BYTES: u64 = 1 << 20;
/// Longest time that writers are asked to wait for a flush. No disk is that slow, and one more write does no harm.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(60);

/// Bounds of one store.
#[derive(Clone, Copy, Debug)]
pub struct RocksOptions {
    /// Block cache for both areas, indexes and filters included, in bytes.
    pub cache_bytes: usize,
    /// All memtables together, in bytes; reaching it starts a flush. About as much again may exist while flushing.
    /// After a full disk, half of this must be free before writes work again.
    pub memtable_bytes: usize,
    /// Table files kept open.
    pub open_files_max: i32,
    /// Threads for flushes and compactions.
    pub background_jobs: i32,
    /// Size of one file of events; retention gives room back in such pieces.
    pub events_file_bytes: u64,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            memtable_bytes: 64 << 20,
            open_files_max: 512,
            background_jobs: 2,
            events_file_bytes: 64 << 20,
        }
    }
}

/// The damage that was found in a database.
struct Damage {
    /// Directory of the database.
    path: PathBuf,
    groups: DamagedGroups,
}

impl Damage {
    /// Notes damage, so that the next start rebuilds the database.
    fn mark<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(StorageError::Damaged(message)) = &result {
            salvage::mark(&self.path, message);
        }
        result
    }

    /// The same for a read of the row `key`, whose group is damaged.
    fn read<T>(&self, key: &[u8], result: Result<T, StorageError>) -> Result<T, StorageError> {
        self.mark(self.groups.check(key, result))
    }
}

/// An open database; dropping it flushes and closes.
pub struct RocksStore {
    db: Arc<DB>,
    unlogged: WriteOptions,
    /// Bytes of memtables above which writers should wait for a flush.
    memtables_max: u64,
    /// Bytes written since the last check.
    unchecked: AtomicU64,
    is_crowded: AtomicBool,
    /// Since when, and the number of background errors at that time.
    crowded: Mutex<Option<(Instant, u64)>>,
    /// Event ranges whose tombstones are not flushed yet.
    ranges: DeletedRanges,
    /// Compaction of events is paused; held while flushing and unlinking.
    paused: Mutex<bool>,
    /// Open views. Unlinking files would remove rows from them.
    views: Arc<AtomicUsize>,
    damage: Arc<Damage>,
}

impl RocksStore {
    /// Opens the database in `path`, creating it if need be. If another process holds the directory, the error says so. A database
    /// with damaged files is rebuilt from the partitions that can be read, which takes a while.
    pub fn open(path: impl AsRef<Path>, options: RocksOptions) -> Result<RocksStore, StorageError> {
        let path = path.as_ref();
        salvage::finish(path)?;
        if path.join(salvage::MARKER).exists() || salvage::is_incomplete(path) {
            return salvage::salvage(path, options);
        }
        match Self::open_with(path, options, true) {
            Err(StorageError::Damaged(message)) => {
                tracing::error!(%message, "cannot open the state store");
                salvage::salvage(path, options)
            }
            other => other,
        }
    }

    /// `strict` is false for a damaged database, which is only read.
    fn open_with(path: &Path, options: RocksOptions, strict: bool) -> Result<Self, StorageError> {
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let mut families = [
            ("default", unused_options(&options)),
            (RECORDS, records_options(&options, &cache)),
            (EVENTS, events_options(&options, &cache)),
        ];
        let mut database = database_options(&options);
        if !strict {
            database.create_if_missing(false);
            database.set_paranoid_checks(false);
            families.iter_mut().for_each(|(_, family)| family.set_disable_auto_compactions(true));
        }
        let families = families.map(|(name, family)| ColumnFamilyDescriptor::new(name, family));
        let db = DB::open_cf_descriptors(&database, path, families)
            .map_err(|error| open_error(path, error))?;
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        Ok(RocksStore {
            db: Arc::new(db),
            damage: Arc::new(Damage { path: path.to_path_buf(), groups: DamagedGroups::default() }),
            unlogged,
            memtables_max: options.memtable_bytes as u64 * 2,
            unchecked: AtomicU64::new(0),
            is_crowded: AtomicBool::new(false),
            crowded: Mutex::new(None),
            ranges: DeletedRanges::default(),
            paused: Mutex::new(false),
            views: Arc::default(),
        })
    }

    /// Errors of background flushes and compactions since the start; for a metric.
    pub fn background_errors(&self) -> u64 {
        self.db.property_int_value("rocksdb.background-errors").ok().flatten().unwrap_or(0)
    }

    fn write_batch(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let bytes = batch.size_in_bytes() as u64;
        self.db.write_opt(batch, &self.unlogged).map_err(engine_error)?;
        if self.unchecked.fetch_add(bytes, Ordering::Relaxed) + bytes > MEMTABLE_CHECK_BYTES {
            self.unchecked.store(0, Ordering::Relaxed);
            if !self.is_crowded.load(Ordering::Relaxed)
                && self.memtable_bytes()? > self.memtables_max
            {
                *self.crowded.lock() = Some((Instant::now(), self.background_errors()));
                self.is_crowded.store(true, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn memtable_bytes(&self) -> Result<u64, StorageError> {
        [Area::Records, Area::Events].into_iter().try_fold(0, |sum, area| {
            let family = family(&self.db, area)?;
            let size = self.db.property_int_value_cf(family, "rocksdb.cur-size-all-mem-tables");
            Ok(sum + size.map_err(engine_error)?.unwrap_or(0))
        })
    }

    fn flush_families(&self) -> Result<(), StorageError> {
        let families = [family(&self.db, Area::Records)?, family(&self.db, Area::Events)?];
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_cfs_opt(&[&families[0], &families[1]], &options).map_err(engine_error)
    }

    /// Whether some table file lies wholly inside one of the ranges, where unlinking can take it.
    fn any_file_inside(&self, ranges: &[KeyRange]) -> Result<bool, StorageError> {
        let files = self.db.live_files().map_err(engine_error)?;
        Ok(files.iter().filter(|file| file.column_family_name == EVENTS && file.level > 0).any(
            |file| match (&file.start_key, &file.end_key) {
                (Some(first), Some(last)) => {
                    ranges.iter().any(|(from, to)| from <= first && last < to)
                }
                (Some(_), None) | (None, Some(_)) | (None, None) => false,
            },
        ))
    }

    fn pause_compaction(&self, pause: bool) -> Result<(), StorageError> {
        let options = [("disable_auto_compactions", if pause { "true" } else { "false" })];
        self.db.set_options_cf(family(&self.db, Area::Events)?, &options).map_err(engine_error)
    }

    fn flush_and_unlink(&self) -> Result<(), StorageError> {
        self.pause_compaction(true)?;
        // Rows that are written into these ranges from now on stay in level 0, where no file is unlinked.
        let ranges = self.ranges.take();
        self.flush_families()?;
        let events = family(&self.db, Area::Events)?;
        for (from, to) in &ranges {
            // The call takes an inclusive end.
            let last = key_before(to);
            if *from < last {
                self.db.delete_file_in_range_cf(events, from, &last).map_err(engine_error)?;
            }
        }
        Ok(())
    }
}

impl StateStore for RocksStore {
    fn write(&self, changes: &[Change]) -> Result<(), StorageError> {
        let records = family(&self.db, Area::Records)?;
        let events = family(&self.db, Area::Events)?;
        let family = |area: &Area| match area {
            Area::Records => records,
            Area::Events => events,
        };
        let mut batch = WriteBatch::default();
        for change in changes {
            match change {
                Change::Put(area, key, value) => batch.put_cf(family(area), key, value),
                Change::Delete(area, key) => batch.delete_cf(family(area), key),
                // RocksDB refuses a reversed range and with it the batch.
                Change::DeleteRange(_, from, to) if from >= to => {}
                Change::DeleteRange(area, from, to) => {
                    batch.delete_range_cf(family(area), from, to);
                }
            }
        }
        let deleted = self.ranges.refill(changes);
        self.damage.mark(self.write_batch(batch))?;
        self.ranges.add(deleted);
        Ok(())
    }

    fn flush(&self) -> Result<(), StorageError> {
        let mut paused = self.paused.lock();
        let ranges = self.ranges.list();
        let unlink = !ranges.is_empty()
            && self.views.load(Ordering::Acquire) == 0
            && self.any_file_inside(&ranges)?;
        let result = if unlink {
            *paused = true;
            self.flush_and_unlink()
        } else {
            self.flush_families()
        };
        if *paused {
            // If this fails, the next flush tries again.
            self.pause_compaction(false)?;
            *paused = false;
        }
        self.damage.mark(result)
    }

    fn view(&self) -> Result<Box<dyn StateView>, StorageError> {
        Ok(Box::new(RocksView::new(&self.db, &self.views, &self.damage)))
    }

    fn has_room(&self) -> bool {
        if !self.is_crowded.load(Ordering::Relaxed) {
            return true;
        }
        let mut crowded = self.crowded.lock();
        let is_crowded = crowded.is_some_and(|(since, errors)| {
            // After a failed flush RocksDB answers the next write with the reason.
            self.memtable_bytes().is_ok_and(|bytes| bytes > self.memtables_max)
                && self.background_errors() == errors
                && since.elapsed() < FLUSH_WAIT_MAX
        });
        if !is_crowded {
            *crowded = None;
            self.is_crowded.store(false, Ordering::Relaxed);
        }
        !is_crowded
    }

    fn damaged_groups(&self) -> &DamagedGroups {
        &self.damage.groups
    }

    fn bytes(&self) -> u64 {
        let size = |area| {
            let family = family(&self.db, area).ok()?;
            self.db.property_int_value_cf(family, "rocksdb.total-sst-files-size").ok().flatten()
        };
        size(Area::Records).unwrap_or(0) + size(Area::Events).unwrap_or(0)
    }
}

/// A key below `end` with few keys between; equal to its predecessor if `end` ends in zero.
fn key_before(end: &[u8]) -> Vec<u8> {
    let mut key = end.to_vec();
    if let Some(last) = key.pop()
        && last > 0
    {
        key.push(last - 1);
        key.extend_from_slice(&[0xff; 16]);
    }
    key
}

fn open_error(path: &Path, error: rocksdb::Error) -> StorageError {
    let words: &str = error.as_ref();
    // "While lock file: …/LOCK: Resource temporarily unavailable", or "lock hold by current process …/LOCK".
    if words.contains("/LOCK") && words.contains("lock ") {
        let path = path.display();
        let message = format!("another ironhub uses this data directory ({path})");
        return StorageError::Engine { message, full: false };
    }
    engine_error(error)
}

fn engine_error(error: rocksdb::Error) -> StorageError {
    let message = error.into_string();
    // The others are a missing file, and a sector that cannot be read.
    let damaged = ["No such file", "While pread"];
    if message.starts_with("Corruption") || damaged.iter().any(|words| message.contains(words)) {
        return StorageError::Damaged(message);
    }
    let full = ["No space left", "NoSpace", "Space limit reached", "Disk quota exceeded"];
    let full = full.iter().any(|words| message.contains(words));
    StorageError::Engine { message, full }
}
