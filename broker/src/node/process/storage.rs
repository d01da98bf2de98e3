//! Opens the log and the state store of a node, with sizes that suit its disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use ironhub_cluster::log::{
    Disk, FileDisk, GroupLog, LogOptions, LogScan, LogStore, SECRET_SEQUENCES, SegmentLog,
    WriteMark,
};
use ironhub_cluster::partition::{StateFit, limits};
use ironhub_cluster::storage::{
    RocksOptions, RocksStore, SegmentOptions, SegmentStore, StateStore, StorageError,
};
use ironhub_domain::ids::GroupId;

use crate::config::Config;
use crate::hub::guard;
use crate::node::keys::shared_files::SharedFiles;
use crate::node::lost_writes::{LossCause, LossNote};
use crate::node::members::identity::NodeFile;
use crate::node::members::membership::stored_membership;
use crate::partition::event_index;

/// A file in the directory of the log that only occupies space. The state store writes some small files when it is opened, so
/// a node could not start on a full disk without this space.
const BALLAST: &str = "ballast";
const BALLAST_BYTES: u64 = 4 << 20;
/// The file of the [`WriteMark`]. It is outside of the directory of the log, which may be replaced as a whole.
pub(crate) const WRITE_MARK: &str = "last-write";
/// The file with the names of the segment files in which this node has found damage, one on each line.
pub(crate) const DAMAGED_FILES: &str = "damaged-files";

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
    StorageScan::new(dir, limits::LOG_BYTES_KEPT)?.open()
}

/// Reads the data of this node, and changes no file. Fails if it is the only copy, and its state is older than its log.
pub(crate) fn scan_for_node(config: &Config) -> anyhow::Result<StorageScan> {
    let mut scan = StorageScan::new(&config.data_dir, log_bytes(config)?)?;
    let path = scan.dir.join("state");
    let Some(state) =
        scan.is_only_copy.then(|| RocksStore::inspect(&path, RocksOptions::default())).flatten()
    else {
        return Ok(scan);
    };
    for (group, log) in scan.log.groups() {
        match StateFit::of(group, &log, &state) {
            StateFit::Behind if !scan.log.has_holes() => anyhow::bail!(
                "{0} is older than the log, which no longer has the writes in between. No file was changed. Put the current \
                 state back, or run `ironhub backup restore --replace`. To continue without partition {1} and others that \
                 are as old, create the file {0}/DAMAGED",
                path.display(),
                group.partition()
            ),
            StateFit::Ahead => scan.has_lost_end = true,
            StateFit::Continues | StateFit::Behind | StateFit::Missing => {}
        }
    }
    Ok(scan)
}

/// The data of a node, before any file is changed.
pub(crate) struct StorageScan {
    dir: PathBuf,
    space: guard::Space,
    disk: Arc<FileDisk>,
    log: LogScan,
    is_only_copy: bool,
    /// Writes are missing at the end of the log.
    has_lost_end: bool,
}

impl StorageScan {
    fn new(dir: &Path, log_bytes: u64) -> anyhow::Result<Self> {
        let disk = open_disk(&dir.join("log"))?;
        let space = guard::space(dir)
            .with_context(|| format!("asking for the free space of {}", dir.display()))?;
        let is_only_copy = NodeFile::load(dir).is_ok_and(|node| !node.has_others());
        let options = LogOptions { is_only_copy, ..log_options(space, log_bytes) };
        let log = SegmentLog::scan(disk.clone(), options, WriteMark::read(&dir.join(WRITE_MARK)))
            .map_err(|error| anyhow::anyhow!("the log: {error}"))?;
        let has_lost_end = log.lost_end().is_some();
        Ok(Self { dir: dir.to_owned(), space, disk, log, is_only_copy, has_lost_end })
    }

    /// Whether the node has replicas.
    pub(crate) fn has_log(&self) -> bool {
        !self.log.groups().is_empty()
    }

    /// Opens the data, also on a full disk.
    pub(crate) fn open_for_node(self) -> anyhow::Result<Stores> {
        let disk = self.disk.clone();
        // A new directory has none.
        let _ = disk.delete(BALLAST);
        let stores = self.open()?;
        let bytes = disk.free_bytes().map(|free| BALLAST_BYTES.min(free / 2));
        if let Err(error) = bytes.and_then(|bytes| disk.create(BALLAST, bytes)) {
            tracing::debug!(%error, "no space is reserved for the next start");
        }
        Ok(stores)
    }

    fn open(self) -> anyhow::Result<Stores> {
        let Self { dir, space, log, is_only_copy, .. } = self;
        let groups = log.groups();
        if is_only_copy && self.has_lost_end && !groups.is_empty() {
            tracing::error!(
                "the last writes are lost, and no other node has them: the hub continues without them"
            );
            let partitions = groups.iter().map(|(group, _)| group.partition()).collect();
            LossNote::create(&dir, LossCause::LogEnd, partitions)?;
        }
        let mark = WriteMark::open(&dir.join(WRITE_MARK)).inspect_err(|error| {
            tracing::warn!(%error, "the next start cannot notice if the log loses its end");
        });
        let log = log
            .open(mark.ok(), rand::random_range(SECRET_SEQUENCES))
            .map_err(|error| anyhow::anyhow!("the log: {error}"))?;
        let events = open_disk(&dir.join("events"))?;
        let open_state = || open_state(&dir, space, Arc::clone(&events), &groups, is_only_copy);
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
}

fn open_disk(path: &Path) -> anyhow::Result<Arc<FileDisk>> {
    Ok(Arc::new(FileDisk::open(path).with_context(|| format!("opening {}", path.display()))?))
}

/// Reduces buffers and files on small disks. One flush must fit into the disk reserve that the guard keeps free.
fn open_state(
    dir: &Path,
    space: guard::Space,
    events: Arc<FileDisk>,
    groups: &[(GroupId, GroupLog)],
    is_only_copy: bool,
) -> Result<SegmentStore, StorageError> {
    const LEAST: u64 = 4 << 20;
    let part = (space.size / 64).max(LEAST);
    let memory = usize::try_from(part).unwrap_or(usize::MAX);
    let mut rocks = RocksOptions::default();
    rocks.memtable_bytes = rocks.memtable_bytes.min(memory);
    let mut segments = SegmentOptions::default();
    segments.buffer_bytes = segments.buffer_bytes.min(memory / 2);
    segments.segment_bytes = segments.segment_bytes.min(part);
    let path = dir.join("state");
    let records = if is_only_copy {
        RocksStore::open_only_copy(&path, rocks)?
    } else {
        RocksStore::open(&path, rocks)?
    };
    for name in fs::read_to_string(dir.join(DAMAGED_FILES)).unwrap_or_default().lines() {
        records.damaged_groups().note_file(name.to_owned());
    }
    let mut is_rebuilt = false;
    if is_only_copy {
        records.damaged_groups().set_only_copies(groups.iter().map(|(group, _)| *group).collect());
        for (group, _) in groups {
            is_rebuilt |= event_index::rebuild(&records, &*events, segments, group.partition())?;
        }
    }
    let may_cut = !is_rebuilt
        && groups.iter().all(|(group, log)| match StateFit::of(*group, log, &records) {
            StateFit::Continues | StateFit::Ahead => true,
            StateFit::Behind => false,
            StateFit::Missing => log.last_index == 0,
        });
    SegmentStore::open_with(Arc::new(records), events, segments, may_cut)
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
