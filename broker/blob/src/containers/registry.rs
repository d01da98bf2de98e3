//! All containers of the hub.
//!
//! ```text
//! blobs/incoming/, pending/, stored/                the files of the container of uploads
//! blobs/containers/{name}.{number}/incoming/, …     the files of every other one, if it has any on this node
//! ```
//!
//! The replicated state determines which containers exist. Folders of other containers are deleted when the storage is
//! opened, except for those with a `container.json`: an older version of the hub stored containers there, and they become
//! part of the state.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ironhub_domain::blob::{
    BlobAction, BlobCommand, BlobOutcome, BlobRefusal, Claim, Conditions, Container as Record,
    ContainerId, Stamp, lease,
};
use ironhub_domain::time::UnixMs;
use parking_lot::RwLock;
use serde::Deserialize;
use tokio::sync::Mutex;

use super::{Container, ContainerName, check_outcome, new_etag};
use crate::error::BlobError;
use crate::filesystem::folder::Folder;
use crate::filesystem::pending::{CACHED_BLOCKS_MAX, PendingCache};
use crate::filesystem::{names_in, remove_dir, sync_dir};
use crate::state::ReplicatedState;

/// Most containers of a hub, including the container of uploads.
pub const CONTAINERS_MAX: usize = 1000;

/// The properties of a container in the folder of an older version.
const FILE: &str = "container.json";

/// The contents of [`FILE`].
#[derive(Deserialize)]
struct OldFacts {
    etag: String,
    modified: u64,
    metadata: BTreeMap<String, String>,
}

/// All containers of a hub.
pub struct Containers {
    pub(super) state: Arc<dyn ReplicatedState>,
    /// The folder of all containers except the container of uploads.
    dir: PathBuf,
    /// Folders that are being deleted. Emptied at every start.
    incoming: PathBuf,
    recent: Arc<PendingCache>,
    uploads: (ContainerName, Arc<Container>),
    /// The containers that were used since the start, and those that have files. At most [`CONTAINERS_MAX`].
    open: RwLock<HashMap<String, Arc<Container>>>,
    /// Held while a container is created, leased or deleted, so that their number stays within the limit, and so that no
    /// leased container is deleted.
    pub(super) changing: Mutex<()>,
}

impl Containers {
    /// Opens the files of every container below `dir`. The container of uploads is called `uploads`. Blocks.
    pub async fn open(
        dir: &Path,
        uploads: ContainerName,
        state: Arc<dyn ReplicatedState>,
        now: UnixMs,
    ) -> Result<Self, BlobError> {
        let recent = PendingCache::new(CACHED_BLOCKS_MAX);
        let id = ContainerId { name: uploads.as_str().to_owned(), number: 0 };
        let folder = Folder::new(dir.to_owned(), recent.clone());
        folder.create()?;
        let stamp = Stamp { now, lease_clock: state.lease_clock() };
        match adopt(&*state, &id, dir, stamp).await {
            Ok(true) => {}
            Ok(false) => drop(create(&*state, id.clone(), BTreeMap::new(), stamp).await?),
            // Its partition has no leader. The others work without it.
            Err(BlobError::Busy) => {}
            Err(error) => return Err(error),
        }
        let containers = Self {
            dir: dir.join("containers"),
            incoming: dir.join("incoming"),
            uploads: (uploads, Arc::new(Container::new(id, state.clone(), folder))),
            open: RwLock::default(),
            changing: Mutex::default(),
            recent,
            state,
        };
        fs::create_dir_all(&containers.dir)?;
        sync_dir(dir)?;
        for name in names_in(&containers.dir)? {
            containers.open_folder(&name, stamp).await?;
        }
        Ok(containers)
    }

    async fn open_folder(&self, folder_name: &str, stamp: Stamp) -> Result<(), BlobError> {
        let dir = self.dir.join(folder_name);
        let id = folder_name.split_once('.').and_then(|(name, number)| {
            let number = u32::from_str_radix(number, 16).ok()?;
            Some(ContainerId { name: ContainerName::new(name).ok()?.as_str().to_owned(), number })
        });
        let Some(id) = id else { return Ok(()) };
        match adopt(&*self.state, &id, &dir, stamp).await {
            Ok(true) => {}
            Ok(false) => return Ok(remove_dir(&dir)?),
            // Its partition has no leader, so nobody knows whether the container still exists.
            Err(BlobError::Busy) => return Ok(()),
            Err(error) => return Err(error),
        }
        let container = self.with_folder(id);
        container.folder().create()?;
        self.open.write().insert(container.id().name.clone(), Arc::new(container));
        Ok(())
    }

    fn with_folder(&self, id: ContainerId) -> Container {
        let dir = self.dir.join(format!("{}.{:08x}", id.name, id.number));
        Container::new(id, self.state.clone(), Folder::new(dir, self.recent.clone()))
    }

    /// The container of uploads.
    pub fn uploads(&self) -> &Arc<Container> {
        &self.uploads.1
    }

    /// The name of the container of uploads.
    pub fn uploads_name(&self) -> &ContainerName {
        &self.uploads.0
    }

    /// Waits until this node can read every acknowledged change of a container and its blobs.
    pub async fn catch_up(&self, name: &ContainerName) -> Result<(), BlobError> {
        self.state.catch_up(name.as_str()).await
    }

    /// The properties of a container.
    pub fn properties(&self, name: &ContainerName) -> Result<Record, BlobError> {
        self.state.container(name.as_str())?.ok_or(BlobError::ContainerNotFound)
    }

    /// Finds a container by its name.
    pub fn get(&self, name: &ContainerName) -> Result<Arc<Container>, BlobError> {
        if *name == self.uploads.0 {
            return Ok(self.uploads.1.clone());
        }
        let id = self.properties(name)?.id;
        if let Some(found) = self.open.read().get(name.as_str()).filter(|found| *found.id() == id) {
            return Ok(found.clone());
        }
        let mut open = self.open.write();
        if let Some(found) = open.get(name.as_str()).filter(|found| *found.id() == id) {
            return Ok(found.clone());
        }
        let container = Arc::new(self.with_folder(id));
        open.insert(name.as_str().to_owned(), container.clone());
        Ok(container)
    }

    /// Creates a container. Durable when this returns.
    pub async fn create(
        &self,
        name: &ContainerName,
        metadata: BTreeMap<String, String>,
        now: UnixMs,
    ) -> Result<Record, BlobError> {
        let _changing = self.changing.lock().await;
        let existing = self.state.containers()?;
        if existing.iter().any(|existing| existing.id.name == name.as_str()) {
            return Err(BlobError::ContainerExists);
        }
        if existing.len() >= CONTAINERS_MAX {
            return Err(BlobError::TooManyContainers);
        }
        // The container of uploads has the number 0.
        let id =
            ContainerId { name: name.as_str().to_owned(), number: rand::random::<u32>().max(1) };
        create(&*self.state, id, metadata, self.uploads.1.stamp(now)).await
    }

    /// Replaces the metadata of a container. Durable when this returns.
    pub async fn set_metadata(
        &self,
        name: &ContainerName,
        metadata: BTreeMap<String, String>,
        conditions: Conditions,
        now: UnixMs,
    ) -> Result<Record, BlobError> {
        let action = BlobAction::SetMetadata { etag: new_etag(), metadata, conditions };
        let container = self.properties(name)?.id;
        let stamp = self.uploads.1.stamp(now);
        to_record(self.state.apply(BlobCommand { container, stamp, action }).await?)
    }

    /// Deletes a container with all its blobs. When this returns, nobody can access them any more. The caller should
    /// remove the returned folder, if there is one; otherwise the next start removes it.
    pub async fn delete(
        &self,
        name: &ContainerName,
        mut conditions: Conditions,
        now: UnixMs,
    ) -> Result<Option<PathBuf>, BlobError> {
        if *name == self.uploads.0 {
            return Err(BlobError::ContainerOfHub);
        }
        let _changing = self.changing.lock().await;
        let container = self.get(name)?;
        let id = container.id().clone();
        let stamp = container.stamp(now);
        if let Some(Claim(lease_id)) = conditions.claim.take() {
            let lease = self.lease_of(&self.properties(name)?)?;
            lease::check_write(lease.as_ref(), lease_id.as_deref(), stamp.lease_clock)
                .map_err(BlobError::ContainerLease)?;
        }
        let action = BlobAction::Delete(conditions);
        check_outcome(self.state.apply(BlobCommand { container: id, stamp, action }).await?)?;
        self.open.write().retain(|_, open| !Arc::ptr_eq(open, &container));
        let trash = self.incoming.join(format!("{:032x}.gone", rand::random::<u128>()));
        match fs::rename(container.folder().path(), &trash) {
            Ok(()) => Ok(Some(trash)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Lists the containers whose names begin with `prefix`, sorted by name and starting at `from`. Returns at most
    /// `max` containers, and the name at which the next page begins.
    pub fn list(
        &self,
        prefix: &str,
        from: &str,
        max: usize,
    ) -> Result<(Vec<Record>, Option<String>), BlobError> {
        let mut found = self.state.containers()?;
        found.retain(|one| one.id.name.as_str() >= from && one.id.name.starts_with(prefix));
        let next = found.get(max).map(|next| next.id.name.clone());
        found.truncate(max);
        Ok((found, next))
    }

    /// Moves small blobs that an older version stored as files to the replicated state. Uploads move when they are
    /// written again: there may be millions of them.
    pub async fn move_small_blobs(&self, now: UnixMs) -> Result<(), BlobError> {
        let all: Vec<Arc<Container>> = self.open.read().values().cloned().collect();
        for container in all {
            container.move_small_blobs(now).await?;
        }
        Ok(())
    }

    /// Deletes the small blobs of deleted containers.
    pub async fn clear_deleted(&self, now: UnixMs) -> Result<(), BlobError> {
        let stamp = self.uploads.1.stamp(now);
        for container in self.state.deleted_containers()? {
            let clear = BlobCommand { container, stamp, action: BlobAction::Clear };
            while self.state.apply(clear.clone()).await?? == BlobOutcome::Remaining {}
        }
        Ok(())
    }

    /// Deletes uncommitted blocks whose token has expired, in all containers. Returns the number of deleted blocks.
    pub fn sweep(&self, now: UnixMs) -> io::Result<usize> {
        let mut all: Vec<Arc<Container>> = self.open.read().values().cloned().collect();
        all.push(self.uploads.1.clone());
        all.iter()
            .filter_map(|container| container.folder().files())
            .map(|one| one.sweep(now))
            .sum()
    }
}

/// Returns whether a container exists. Creates it if an older version stored it in `dir`.
async fn adopt(
    state: &dyn ReplicatedState,
    id: &ContainerId,
    dir: &Path,
    stamp: Stamp,
) -> Result<bool, BlobError> {
    let file = dir.join(FILE);
    let old = match fs::read(&file) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error.into()),
    };
    let existing = state.container(&id.name)?;
    if existing.is_none()
        && let Some(bytes) = &old
    {
        let old: OldFacts = serde_json::from_slice(bytes)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let action = BlobAction::Create { etag: old.etag, metadata: old.metadata };
        let stamp = Stamp { now: UnixMs(old.modified), ..stamp };
        check_outcome(state.apply(BlobCommand { container: id.clone(), stamp, action }).await?)?;
    }
    if old.is_some() {
        // Otherwise the container would be created again after it was deleted.
        fs::remove_file(&file)?;
        sync_dir(dir)?;
    }
    Ok(existing.map_or(old.is_some(), |existing| existing.id == *id))
}

async fn create(
    state: &dyn ReplicatedState,
    container: ContainerId,
    metadata: BTreeMap<String, String>,
    stamp: Stamp,
) -> Result<Record, BlobError> {
    let action = BlobAction::Create { etag: new_etag(), metadata };
    to_record(state.apply(BlobCommand { container, stamp, action }).await?)
}

fn to_record(outcome: Result<BlobOutcome, BlobRefusal>) -> Result<Record, BlobError> {
    match outcome? {
        BlobOutcome::Container(container) => Ok(container),
        BlobOutcome::Blob(_) | BlobOutcome::Deleted | BlobOutcome::Remaining => {
            Err(BlobError::ContainerNotFound)
        }
    }
}
