//! [`StateStore`] on RocksDB, without a write-ahead log of its own. It is the record store of a
//! [`SegmentStore`](super::SegmentStore), which uses [`Area::Events`] for the index of its files.
//!
//! **After a crash.** Batches go to memtables only. All column families are flushed together (`atomic_flush`), each flush
//! up to one point of the write order, so the disk always has a prefix of whole batches over both areas.
//!
//! **A full disk.** If a flush fails on a full disk, RocksDB sets a background error: writes and flushes fail with
//! `full: true`, reads continue, and memtables keep their rows. RocksDB then checks the free space every 5 seconds. As
//! soon as the memtables fit, it flushes them and clears the error (`SstFileManagerImpl::ClearError` in its source), so
//! writes work again without a restart. Before that, each waiting flush fails once more, which takes a second each;
//! [`RocksStore::has_room`] keeps their number low. A full disk during compaction only delays the compaction. Any other
//! background error, such as a failed sync, stays until the process restarts: writes fail with `full: false`.
//!
//! **Slow flushes.** See [`backpressure`].
//!
//! **Damaged files.** See [`salvage`].

mod backpressure;
mod error;
mod read;
mod salvage;
#[cfg(test)]
mod tests;
mod tuning;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::{Cache, ColumnFamilyDescriptor, DB, FlushOptions, WriteBatch, WriteOptions};

use self::backpressure::Backpressure;
use self::error::{engine_error, open_error};
use self::read::{RocksView, family};
use self::tuning::{database_options, index_options, records_options, unused_options};
use super::{Area, Change, DamagedGroups, StateStore, StateView, StorageError};

const RECORDS: &str = "records";
const INDEX: &str = "index";

/// Limits of one store.
#[derive(Clone, Copy, Debug)]
pub struct RocksOptions {
    /// Block cache for both areas, indexes and filters included, in bytes.
    pub cache_bytes: usize,
    /// Total size of the memtables at which a flush starts. They may grow to about twice this size during a flush.
    /// After a full disk, half of this must be free before writes work again.
    pub memtable_bytes: usize,
    /// Table files kept open.
    pub open_files_max: i32,
    /// Threads for flushes and compactions.
    pub background_jobs: i32,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            memtable_bytes: 64 << 20,
            open_files_max: 512,
            background_jobs: 2,
        }
    }
}

/// The damage that was found in a database.
struct Damage {
    /// Directory of the database, unless it is only read.
    path: Option<PathBuf>,
    groups: DamagedGroups,
}

impl Damage {
    /// If `result` shows damage, writes the marker file that makes the next start rebuild the database.
    fn mark<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let (Err(StorageError::Damaged(message)), Some(path)) = (&result, &self.path) {
            salvage::mark(path, message);
        }
        result
    }

    /// Like [`mark`](Self::mark), for a read of the row `key`. Also reports the row's group as damaged.
    fn read<T>(&self, key: &[u8], result: Result<T, StorageError>) -> Result<T, StorageError> {
        self.mark(self.groups.check(key, result))
    }
}

/// How a database is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Normal,
    /// Accepts damaged files, and changes none.
    ReadOnly,
    /// Accepts damaged files, but deletes tables that the manifest does not list.
    Damaged,
}

/// An open database; dropping it flushes and closes.
pub struct RocksStore {
    db: Arc<DB>,
    unlogged: WriteOptions,
    backpressure: Backpressure,
    damage: Arc<Damage>,
}

impl RocksStore {
    /// Opens the database in `path`, creating it if necessary. Fails if another process has locked the directory. A
    /// database with damaged files is rebuilt from the partitions that can be read, which takes a while.
    pub fn open(path: impl AsRef<Path>, options: RocksOptions) -> Result<RocksStore, StorageError> {
        Self::open_or_rebuild(path.as_ref(), options, false)
    }

    /// Like [`open`](Self::open), but a rebuild keeps the records of a group that has lost only its [`Area::Events`]. The caller must
    /// restore these with [`UnindexedFiles`](super::UnindexedFiles).
    pub fn open_only_copy(path: &Path, options: RocksOptions) -> Result<RocksStore, StorageError> {
        Self::open_or_rebuild(path, options, true)
    }

    fn open_or_rebuild(
        path: &Path,
        options: RocksOptions,
        is_only_copy: bool,
    ) -> Result<Self, StorageError> {
        salvage::finish(path)?;
        if path.join(salvage::MARKER).exists() || salvage::is_incomplete(path) {
            return salvage::salvage(path, options, is_only_copy);
        }
        match Self::open_with(path, options, Mode::Normal) {
            Err(StorageError::Damaged(message)) => {
                tracing::error!(%message, "cannot open the state store");
                salvage::salvage(path, options, is_only_copy)
            }
            other => other,
        }
    }

    /// Opens a database without changing any file. Returns `None` if it is missing, or known to need a rebuild.
    pub fn inspect(path: &Path, options: RocksOptions) -> Option<impl StateView + use<>> {
        let is_intact = path.is_dir() && !path.join(salvage::MARKER).exists();
        is_intact.then(|| Self::open_with(path, options, Mode::ReadOnly).ok())?
    }

    fn open_with(path: &Path, options: RocksOptions, mode: Mode) -> Result<Self, StorageError> {
        salvage::check_manifest(path)?;
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let mut families = [
            ("default", unused_options(&options)),
            (RECORDS, records_options(&options, &cache)),
            (INDEX, index_options(&options, &cache)),
        ];
        let mut database = database_options(&options);
        if mode != Mode::Normal {
            database.create_if_missing(false);
            database.set_paranoid_checks(false);
            families.iter_mut().for_each(|(_, family)| family.set_disable_auto_compactions(true));
        }
        let families = families.map(|(name, family)| ColumnFamilyDescriptor::new(name, family));
        let db = match mode {
            Mode::ReadOnly => DB::open_cf_descriptors_read_only(&database, path, families, false),
            Mode::Normal | Mode::Damaged => DB::open_cf_descriptors(&database, path, families),
        };
        let db = db.map_err(|error| open_error(path, error))?;
        let path = (mode != Mode::ReadOnly).then(|| path.to_path_buf());
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        Ok(RocksStore {
            db: Arc::new(db),
            damage: Arc::new(Damage { path, groups: DamagedGroups::default() }),
            unlogged,
            backpressure: Backpressure::new(options.memtable_bytes),
        })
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
                // RocksDB would refuse the whole batch because of a reversed range.
                Change::DeleteRange(_, from, to) if from >= to => {}
                Change::DeleteRange(area, from, to) => {
                    batch.delete_range_cf(family(area), from, to);
                }
            }
        }
        let bytes = batch.size_in_bytes() as u64;
        self.damage.mark(self.db.write_opt(batch, &self.unlogged).map_err(engine_error))?;
        self.backpressure.on_written(&self.db, bytes)
    }

    fn flush(&self) -> Result<(), StorageError> {
        let families = [family(&self.db, Area::Records)?, family(&self.db, Area::Events)?];
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let flushed = self.db.flush_cfs_opt(&[&families[0], &families[1]], &options);
        self.damage.mark(flushed.map_err(engine_error))
    }

    fn view(&self) -> Result<Box<dyn StateView>, StorageError> {
        Ok(Box::new(RocksView::new(self)))
    }

    fn has_room(&self) -> bool {
        self.backpressure.has_room(&self.db)
    }

    fn is_behind(&self) -> bool {
        self.backpressure.is_behind(&self.db)
    }

    fn damaged_groups(&self) -> &DamagedGroups {
        &self.damage.groups
    }

    fn bytes(&self) -> u64 {
        let families = [Area::Records, Area::Events]
            .into_iter()
            .filter_map(|area| family(&self.db, area).ok());
        families
            .filter_map(|family| {
                self.db.property_int_value_cf(family, "rocksdb.total-sst-files-size").ok()?
            })
            .sum()
    }
}
