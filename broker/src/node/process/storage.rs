//! Opens the log and the state store of a node, with sizes that suit its disk.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use ironhub_cluster::log::{Disk, FileDisk, LogOptions, LogStore, SegmentLog};
use ironhub_cluster::partition::limits;
use ironhub_cluster::storage::{
    RocksOptions, RocksStore, SegmentOptions, SegmentStore, StateStore, StorageError,
};

use crate::config::Config;
use crate::hub::guard;
use crate::node::keys::shared_files::SharedFiles;
use crate::node::members::identity::NodeFile;
use crate::node::members::membership::stored_membership;

/// A file in the directory of the log that only occupies space. The state store writes some small files when it is opened, so
/// a node could not start on a full disk without this space.
const BALLAST: &str = "ballast";
const BALLAST_BYTES: u64 = 4 << 20;

/// Prevents a second process from using the data directory. The lock is released when the process ends.
pub(crate) fn lock(dir: &Path) -> anyhow::Result<fs::File> {
    let path = dir.join("lock");
    let file = fs::File::create(&path).with_context(|| format!("creating {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => anyhow::bail!(
            "another ironhub process is using {}: stop it, or set a different --data-dir",
            dir.display()
        ),
        Err(fs::TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("locking {}", path.display()))
        }
    }
}

type Stores = (Arc<dyn LogStore>, Arc<dyn StateStore>);

/// Opens the data of a node that does not run.
pub(crate) fn open(dir: &Path) -> anyhow::Result<Stores> {
    open_with(dir, open_disk(&dir.join("log"))?, limits::LOG_BYTES_KEPT)
}

/// Opens the data of this node, also on a full disk.
pub(crate) fn open_for_node(config: &Config) -> anyhow::Result<Stores> {
    let disk = open_disk(&config.data_dir.join("log"))?;
    // A new directory has none.
    let _ = disk.delete(BALLAST);
    let stores = open_with(&config.data_dir, disk.clone(), log_bytes(config)?)?;
    let bytes = disk.free_bytes().map(|free| BALLAST_BYTES.min(free / 2));
    if let Err(error) = bytes.and_then(|bytes| disk.create(BALLAST, bytes)) {
        tracing::debug!(%error, "no space is reserved for the next start");
    }
    Ok(stores)
}

fn open_disk(path: &Path) -> anyhow::Result<Arc<FileDisk>> {
    Ok(Arc::new(FileDisk::open(path).with_context(|| format!("opening {}", path.display()))?))
}

fn open_with(dir: &Path, disk: Arc<FileDisk>, log_bytes: u64) -> anyhow::Result<Stores> {
    let space = guard::space(dir)
        .with_context(|| format!("asking for the free space of {}", dir.display()))?;
    let is_only_copy = NodeFile::load(dir).is_ok_and(|node| !node.has_others());
    let options = LogOptions { is_only_copy, ..log_options(space, log_bytes) };
    let log =
        SegmentLog::open(disk, options).map_err(|error| anyhow::anyhow!("the log: {error}"))?;
    let events = open_disk(&dir.join("events"))?;
    let open_state = || open_state(dir, space, Arc::clone(&events));
    // The start needs some records before the replicas run. A database that has noticed damage is rebuilt when it is opened.
    let store = match open_state() {
        Ok(store) if SharedFiles::load(&store).is_ok() && stored_membership(&store).is_ok() => {
            Ok(store)
        }
        damaged @ (Ok(_) | Err(StorageError::Damaged(_))) => {
            drop(damaged);
            open_state()
        }
        failed => failed,
    };
    let store = store.map_err(|error| anyhow::anyhow!("the state store: {error}"))?;
    Ok((Arc::new(log), Arc::new(store.start_thread().context("starting a thread")?)))
}

/// Reduces buffers and files on small disks. One flush must fit into the disk reserve that the guard keeps free.
fn open_state(
    dir: &Path,
    space: guard::Space,
    events: Arc<FileDisk>,
) -> Result<SegmentStore, StorageError> {
    const LEAST: u64 = 4 << 20;
    let part = (space.size / 64).max(LEAST);
    let memory = usize::try_from(part).unwrap_or(usize::MAX);
    let mut rocks = RocksOptions::default();
    rocks.memtable_bytes = rocks.memtable_bytes.min(memory);
    let mut segments = SegmentOptions::default();
    segments.buffer_bytes = segments.buffer_bytes.min(memory / 2);
    segments.segment_bytes = segments.segment_bytes.min(part);
    SegmentStore::open(Arc::new(RocksStore::open(dir.join("state"), rocks)?), events, segments)
}

/// Reduces the segment size on small disks and for short logs, because the log is deleted in whole segments.
fn log_options(space: guard::Space, log_bytes: u64) -> LogOptions {
    let default = LogOptions::default();
    LogOptions {
        segment_bytes: default.segment_bytes.min(space.size / 64).min(log_bytes / 16),
        ..default
    }
}

/// Bytes of the log that are kept for other nodes. The default is at most a quarter of the disk.
pub(crate) fn log_bytes(config: &Config) -> anyhow::Result<u64> {
    let space = guard::space(&config.data_dir).context("asking for free space")?;
    Ok(config.log_bytes.unwrap_or((space.size / 4).clamp(32 << 20, limits::LOG_BYTES_KEPT)))
}
