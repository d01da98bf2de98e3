//! Opens the log and the state store of a node, with sizes that suit its disk.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use ironhub_cluster::log::{FileDisk, LogOptions, LogStore, SegmentLog};
use ironhub_cluster::partition::limits;
use ironhub_cluster::storage::{RocksOptions, RocksStore, StateStore};

use super::identity::NodeFile;
use super::membership::stored_membership;
use super::shared_files::SharedFiles;
use crate::config::Config;
use crate::hub::guard;

/// Prevents a second process from using the data directory. The lock is released when the process ends.
pub(super) fn lock(dir: &Path) -> anyhow::Result<fs::File> {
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

pub(super) fn open(dir: &Path) -> anyhow::Result<(Arc<dyn LogStore>, Arc<dyn StateStore>)> {
    let space = guard::space(dir)
        .with_context(|| format!("asking for the free space of {}", dir.display()))?;
    let disk = FileDisk::open(dir.join("log"))
        .with_context(|| format!("opening {}", dir.join("log").display()))?;
    let is_only_copy = NodeFile::load(dir).is_ok_and(|node| !node.has_others());
    let options = LogOptions { is_only_copy, ..log_options(space) };
    let log = SegmentLog::open(Arc::new(disk), options)
        .map_err(|error| anyhow::anyhow!("the log: {error}"))?;
    let mut store = open_state(dir, space)?;
    // The start needs these records before the replicas run. A database that has noticed damage is rebuilt when it is opened.
    if SharedFiles::load(&store).is_err() || stored_membership(&store).is_err() {
        drop(store);
        store = open_state(dir, space)?;
    }
    Ok((Arc::new(log), Arc::new(store)))
}

fn open_state(dir: &Path, space: guard::Space) -> anyhow::Result<RocksStore> {
    RocksStore::open(dir.join("state"), rocks_options(space))
        .map_err(|error| anyhow::anyhow!("the state store: {error}"))
}

/// Reduces the segment size on small disks, because the log has several segments at the same time.
fn log_options(space: guard::Space) -> LogOptions {
    let default = LogOptions::default();
    LogOptions { segment_bytes: default.segment_bytes.min(space.size / 64), ..default }
}

/// Reduces memtables and files on small disks. One flush must fit into the disk reserve that the guard keeps free.
fn rocks_options(space: guard::Space) -> RocksOptions {
    const LEAST: u64 = 4 << 20;
    let part = (space.size / 64).max(LEAST);
    let default = RocksOptions::default();
    RocksOptions {
        memtable_bytes: default.memtable_bytes.min(usize::try_from(part).unwrap_or(usize::MAX)),
        events_file_bytes: default.events_file_bytes.min(part),
        ..default
    }
}

/// The size of the log at which applied state is flushed and the log is truncated. It is smaller on small disks.
pub(super) fn flush_bytes(config: &Config) -> anyhow::Result<u64> {
    let space = guard::space(&config.data_dir).context("asking for free space")?;
    Ok((space.size / 16).clamp(8 << 20, limits::FLUSH_BYTES))
}
