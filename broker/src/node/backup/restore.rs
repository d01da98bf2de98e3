//! Creates the data directory of a new hub from the entries of a backup.
//!
//! The new data is written to `DIR/restoring`. When it is complete and on disk, this directory is renamed to
//! `DIR/restored`, and its content takes the place of the old data. A node does not start while `DIR/restored` exists.
//!
//! The hub gets a new id and a new authority for its nodes, so that it never talks to the nodes of the old one. It has one
//! node, which others join as they join any hub.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use ironhub_cluster::log::LogStore;
use ironhub_cluster::partition::{NoPeers, Node, NodeConfig};
use ironhub_cluster::storage::{Area, Change, StateStore, StorageError};
use ironhub_domain::clock_history::ClockHistory;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::PARTITIONS_MAX;
use ironhub_domain::partition::RestoreTime;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use ironhub_peer::Authority;

use super::format::{BackupEntry, Header};
use crate::blob::files::restore_file;
use crate::node::keys::shared_files::SharedFiles;
use crate::node::keys::{secrets, shared_files};
use crate::node::lost_writes::{self, LossCause, LossNote};
use crate::node::members::identity::{NODE_FILE, NodeFile};
use crate::node::members::membership::{Membership, store_membership};
use crate::node::members::removal;
use crate::node::process::{data_dir, storage};
use crate::partition::{Partition, PartitionMachine, Watermarks, backup};

const RESTORING: &str = "restoring";
const RESTORED: &str = "restored";
/// A directory with one of these contains a hub.
const DATA: [&str; 5] = [NODE_FILE, "log", "state", "events", "blobs"];
/// Entries of a data directory that are neither [`DATA`] nor shared files.
const TEMPORARY: [&str; 6] = [
    "transfers",
    "listeners.json",
    removal::MARK,
    storage::WRITE_MARK,
    storage::DAMAGED_FILES,
    lost_writes::DIRECTORY,
];
/// Interval between checks whether the state store has flushed enough.
const FLUSH_CHECK: Duration = Duration::from_millis(5);

/// Refuses a data directory in which old and new data may be mixed, or in which a node would create an empty hub instead
/// of the restored one.
pub(in crate::node) fn check_complete(dir: &Path) -> anyhow::Result<()> {
    ensure!(
        !dir.join(RESTORED).exists() && (has_hub(dir) || !dir.join(RESTORING).exists()),
        "a restore into {} was interrupted; run `ironhub backup restore` again, with --replace",
        dir.display()
    );
    Ok(())
}

/// A restore in progress. If it is dropped, the data directory remains as it was.
pub struct Restore {
    header: Header,
    has_events: bool,
    is_incomplete: bool,
    log: Arc<dyn LogStore>,
    store: Arc<dyn StateStore>,
    /// Declared after the stores, so that it is deleted after they are closed.
    staging: Staging,
}

/// The directory `DIR/restoring`, and the lock of `DIR`.
struct Staging {
    dir: PathBuf,
    new: PathBuf,
    _lock: File,
}

impl Drop for Staging {
    fn drop(&mut self) {
        // Otherwise the next restore removes it.
        let _ = fs::remove_dir_all(&self.new);
    }
}

impl Restore {
    /// Prepares the restore into `dir`, which may contain a hub only if `replace` is set. If root restores into the
    /// directory of another user, the process continues as that user.
    pub fn begin(dir: &Path, header: &Header, replace: bool) -> anyhow::Result<Self> {
        ensure!(
            header.commands_version <= ClusterVersion::OWN.0.into(),
            "ironhub {} made this backup; restore it with that version or a newer one",
            header.version
        );
        ensure!(
            (1..=PARTITIONS_MAX).contains(&header.partitions),
            "the backup is damaged: its number of partitions is invalid"
        );
        ensure!(
            has_hub(dir) || !has_hub(&dir.join("data")),
            "{0} is not a data directory, but contains one; use --data-dir {0}/data",
            dir.display()
        );
        if let Some(name) = find_own_entries(dir).next().filter(|_| !replace) {
            bail!(
                "{} already contains {name} of a hub; choose an empty --data-dir, or add --replace",
                dir.display()
            );
        }
        become_owner(dir).with_context(|| format!("changing to the owner of {}", dir.display()))?;
        data_dir::open(dir)?;
        let lock = storage::lock(dir)?;
        let staging = Staging { dir: dir.to_owned(), new: dir.join(RESTORING), _lock: lock };
        remove_dir(&staging.new)?;
        fs::create_dir(&staging.new)?;
        let (log, store) = storage::open(&staging.new)?;
        Ok(Self {
            header: header.clone(),
            has_events: true,
            is_incomplete: false,
            log,
            store,
            staging,
        })
    }

    /// Leaves all event logs empty. Call it before the first entry.
    pub fn omit_events(&mut self) {
        self.has_events = false;
    }

    pub fn apply(&mut self, entry: BackupEntry) -> anyhow::Result<()> {
        match entry {
            BackupEntry::Records { rows } => self.write_rows(Area::Records, rows)?,
            BackupEntry::Events { .. } if !self.has_events => {}
            BackupEntry::Events { rows } => self.write_rows(Area::Events, rows)?,
            BackupEntry::Files { parts } => {
                for part in parts {
                    restore_file(&self.staging.new, part.id, &part.content)?;
                }
            }
            BackupEntry::Missing(_) => self.is_incomplete = true,
            BackupEntry::Header(_) | BackupEntry::End => {}
        }
        Ok(())
    }

    fn write_rows(&self, area: Area, rows: Vec<(Bytes, Bytes)>) -> anyhow::Result<()> {
        ensure!(
            rows.iter().all(|(key, _)| backup::is_key_of_hub(key, self.header.partitions)),
            "the backup is damaged: a row belongs to no partition"
        );
        let changes =
            rows.iter().map(|(key, value)| Change::Put(area, key.to_vec(), value.to_vec()));
        Ok(self.write(&changes.collect::<Vec<_>>())?)
    }

    fn write(&self, changes: &[Change]) -> Result<(), StorageError> {
        while !self.store.has_room() {
            std::thread::sleep(FLUSH_CHECK);
        }
        self.store.write(changes)
    }

    /// Makes the written data the hub in the data directory. Returns the directory to which an earlier hub was moved.
    pub async fn finish(self, now: UnixMs) -> anyhow::Result<Option<PathBuf>> {
        let new = &self.staging.new;
        let partitions = self.header.partitions;
        self.write(&backup::reset_layout(&*self.store)?)?;
        if !self.has_events {
            self.write(&backup::empty_event_logs(&*self.store.view()?, partitions)?)?;
        }
        backup::skip_lost_numbers(
            &*self.store.view()?,
            &Vec::from_iter(PartitionId::all(partitions)),
            RestoreTime(now),
            &mut |changes| self.write(changes),
        )?;
        SharedFiles::load(&*self.store)?.write(new)?;
        secrets::write_authorities(new, &[Authority::generate()?])?;
        if self.is_incomplete {
            LossNote::create(new, LossCause::IncompleteBackup, Vec::new())?;
        }
        self.create_replicas().await.context("starting the restored partitions")?;
        self.store.flush()?;
        let Self { log, store, staging, .. } = self;
        drop((log, store));
        staging.install(now)
    }

    /// Starts the Raft groups with the restored rows as their first state, and stores the list of nodes.
    async fn create_replicas(&self) -> anyhow::Result<()> {
        let Header { partitions, created, clock, .. } = &self.header;
        let mut node_file = NodeFile::of_restored_hub(*partitions, UnixMs(*created));
        let mut config = NodeConfig::single(node_file.node_id);
        config.engine.hub = node_file.hub()?;
        let version = ClusterVersion(self.header.commands_version.try_into()?);
        config.engine.commands_version.raise(version.0);
        let watermarks = Watermarks::default();
        let machines = PartitionMachine::create_all(*partitions, &watermarks);
        let node = Node::start(config, self.log.clone(), self.store.clone(), machines, NoPeers)?;
        for partition in PartitionId::all(*partitions) {
            Partition::new(node.partition(partition.group())).led().await?;
        }
        // The node announces its address when it starts.
        let mut membership =
            Membership::of_founder(node_file.node_id, String::new(), String::new());
        membership.clock = ClockHistory::from_json(serde_json::from_str(clock)?)?;
        membership.latest_backup = *created;
        membership.version = version;
        let system = Partition::new(node.partition(PartitionId::System.group()));
        store_membership(&system, &membership, None).await?;
        node.stop();
        if let Some(failure) = node.failure() {
            bail!("{failure}");
        }
        node_file.remember(&self.staging.new, &membership)
    }
}

impl Staging {
    /// Moves the old data aside, and the new data into its place.
    fn install(self, now: UnixMs) -> anyhow::Result<Option<PathBuf>> {
        let dir = &self.dir;
        let restored = dir.join(RESTORED);
        sync_file_system(dir)?;
        if restored.exists() {
            // It must exist until the data directory is consistent again.
            fs::read_dir(&restored)?.try_for_each(|entry| remove(&entry?.path()))?;
        }
        fs::rename(&self.new, &restored)?;
        sync_file_system(dir)?;
        let mut old = dir.join(format!("replaced-{}", now.file_name_time()));
        while old.exists() {
            old.as_mut_os_string().push("+");
        }
        for name in find_own_entries(dir) {
            fs::create_dir_all(&old)?;
            fs::rename(dir.join(name), old.join(name))?;
        }
        for entry in fs::read_dir(&restored)? {
            let entry = entry?;
            fs::rename(entry.path(), dir.join(entry.file_name()))?;
        }
        sync_file_system(dir)?;
        fs::remove_dir(&restored)?;
        sync_file_system(dir)?;
        Ok(old.exists().then_some(old))
    }
}

/// The entries of a directory that a hub would use. Others, such as a configuration file, are left alone.
pub(in crate::node) fn find_own_entries(dir: &Path) -> impl Iterator<Item = &'static str> {
    let names = DATA.into_iter().chain(TEMPORARY).chain(shared_files::names());
    names.filter(|name| dir.join(name).exists())
}

fn has_hub(dir: &Path) -> bool {
    DATA.iter().any(|name| dir.join(name).exists())
}

pub(in crate::node) fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// One call instead of one for each of perhaps millions of files.
fn sync_file_system(dir: &Path) -> io::Result<()> {
    let dir = File::open(dir)?;
    // SAFETY: the descriptor is open.
    let status = unsafe { libc::syncfs(dir.as_raw_fd()) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Files of root would keep the service from starting. A directory that does not exist yet gets the owner of its parent.
fn become_owner(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let Some(owner) = dir.ancestors().find_map(|path| fs::metadata(path).ok()) else {
        return Ok(());
    };
    // SAFETY: the calls have no preconditions.
    let has_failed = unsafe {
        libc::geteuid() == 0
            && owner.uid() != 0
            && (libc::setgroups(0, std::ptr::null()) != 0
                || libc::setgid(owner.gid()) != 0
                || libc::setuid(owner.uid()) != 0)
    };
    if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}
