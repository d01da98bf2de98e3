//! The containers of the hub and their blobs.
//!
//! Containers and small blobs are in the replicated state ([`ReplicatedState`]). Larger blobs and uncommitted blocks are
//! files on this node ([`FileStore`](crate::filesystem::FileStore)). If a blob has both, the small blob is the current
//! version: the files are left from a move that was interrupted, and the next write deletes them.
//!
//! Writes of small blobs that have no files are single commands, so they run at the same time, and the state decides
//! about their conditions. All other writes of a blob wait for each other. Read next: `writing.rs`, `moving.rs`,
//! `registry.rs`.

mod leasing;
pub mod listing;
mod moving;
mod registry;
#[cfg(test)]
mod tests;
pub(crate) mod writing;

use std::io;
use std::sync::Arc;

use ironhub_domain::blob::{BlobOutcome, BlobRefusal, ContainerId, Stamp};
use ironhub_domain::time::UnixMs;
use tokio::sync::RwLock;

use crate::blocks::{BlockId, ListedBlock};
use crate::error::BlobError;
use crate::filesystem::folder::Folder;
use crate::filesystem::manifest::Manifest;
use crate::name::BlobName;
use crate::state::ReplicatedState;

pub use ironhub_client::container_name::ContainerName;
pub use registry::{CONTAINERS_MAX, Containers};

/// Number of locks of a container. With this many, writes to different blobs rarely wait for each other.
const LOCKS: usize = 64;

/// A container.
pub struct Container {
    id: ContainerId,
    state: Arc<dyn ReplicatedState>,
    folder: Folder,
    /// Writes of small blobs share the lock of their name. Writes that use files have it alone.
    locks: [RwLock<()>; LOCKS],
}

impl Container {
    fn new(id: ContainerId, state: Arc<dyn ReplicatedState>, folder: Folder) -> Self {
        Self { id, state, folder, locks: [const { RwLock::const_new(()) }; LOCKS] }
    }

    /// The name and number of the container.
    pub fn id(&self) -> &ContainerId {
        &self.id
    }

    /// The folder of the container's files.
    pub(crate) fn folder(&self) -> &Folder {
        &self.folder
    }

    /// The time for a change that a request makes at `now`.
    pub(crate) fn stamp(&self, now: UnixMs) -> Stamp {
        Stamp { now, lease_clock: self.state.lease_clock() }
    }

    /// The properties of a blob, without a long list of segments. `None` if the blob does not exist.
    pub async fn find(self: &Arc<Self>, name: &BlobName) -> Result<Option<Manifest>, BlobError> {
        self.search(name, Self::read_small).await
    }

    /// Like [`Container::find`], but with the content if the blob is small.
    pub async fn find_content(
        self: &Arc<Self>,
        name: &BlobName,
    ) -> Result<Option<Manifest>, BlobError> {
        self.search(name, |container, name| {
            let found = container.state.content(&container.id, name.as_str())?;
            Ok(found.map(|(blob, content)| Manifest {
                content: Some(content),
                ..Manifest::of_small(name, blob)
            }))
        })
        .await
    }

    /// A blob with its content, or with all its segments. `None` if the blob does not exist.
    pub async fn read(self: &Arc<Self>, name: &BlobName) -> Result<Option<Manifest>, BlobError> {
        let Some(found) = self.find_content(name).await? else { return Ok(None) };
        if found.segment_file.is_none() {
            return Ok(Some(found));
        }
        let container = self.clone();
        let name = name.clone();
        let read = blocking(move || match container.folder.files() {
            Some(files) => Ok(files.read(&name)?),
            None => Ok(None),
        });
        // The blob may have been replaced in the meantime. Clients retry after this error.
        read.await?.filter(|read| read.etag == found.etag).map(Some).ok_or(BlobError::Busy)
    }

    /// Searches a blob with `small` and among the files.
    async fn search(
        self: &Arc<Self>,
        name: &BlobName,
        small: impl Fn(&Self, &BlobName) -> Result<Option<Manifest>, BlobError>,
    ) -> Result<Option<Manifest>, BlobError> {
        let found = small(self, name)?;
        if found.is_some() || self.folder.files().is_none() {
            return Ok(found);
        }
        let found = self.find_file(name).await?;
        if found.is_some() {
            // If the blob has a record by now, these files are outdated, or belong to an unfinished write.
            return Ok(small(self, name)?.or(found));
        }
        // The blob may have moved to the state in the meantime. While this lock is held, it does not move.
        let _shared = self.lock(name).read().await;
        match small(self, name)? {
            Some(found) => Ok(Some(found)),
            None => self.find_file(name).await,
        }
    }

    /// The blocks of a blob, and its uncommitted blocks. `NotFound` if there are neither.
    pub async fn blocks(
        self: &Arc<Self>,
        name: &BlobName,
    ) -> Result<(Vec<ListedBlock>, Vec<ListedBlock>), BlobError> {
        let small = self.state.blob(&self.id, name.as_str())?;
        let container = self.clone();
        let name = name.clone();
        let files = blocking(move || match container.folder.files() {
            Some(files) => files.blocks(&name),
            None => Err(BlobError::NotFound),
        });
        let Some(small) = small else { return files.await };
        let uncommitted = match files.await {
            Ok((_, uncommitted)) => uncommitted,
            Err(BlobError::NotFound) => Vec::new(),
            Err(error) => return Err(error),
        };
        let committed = small
            .blocks
            .iter()
            .filter_map(|block| Some((BlockId::parse(&block.id)?, u64::from(block.bytes))));
        Ok((committed.collect(), uncommitted))
    }

    fn read_small(&self, name: &BlobName) -> Result<Option<Manifest>, BlobError> {
        let found = self.state.blob(&self.id, name.as_str())?;
        Ok(found.map(|blob| Manifest::of_small(name, blob)))
    }

    async fn find_file(self: &Arc<Self>, name: &BlobName) -> Result<Option<Manifest>, BlobError> {
        let container = self.clone();
        let name = name.clone();
        blocking(move || container.read_file(&name)).await
    }

    fn read_file(&self, name: &BlobName) -> Result<Option<Manifest>, BlobError> {
        match self.folder.files() {
            Some(files) => Ok(files.read_properties(name)?),
            None => Ok(None),
        }
    }

    /// Like [`Container::find`], on a thread for blocking work. May miss a blob that moves at the same time.
    fn read_properties(&self, name: &BlobName) -> Result<Option<Manifest>, BlobError> {
        match self.read_small(name)? {
            Some(found) => Ok(Some(found)),
            None => self.read_file(name),
        }
    }

    fn lock(&self, name: &BlobName) -> &RwLock<()> {
        let name = name.as_str().bytes();
        let hash = name.fold(0usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        &self.locks[hash % LOCKS]
    }
}

/// Creates a random ETag, quoted.
pub(crate) fn new_etag() -> String {
    format!("\"0x{:016X}\"", rand::random::<u64>())
}

/// Runs `work` on a thread for blocking work.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| BlobError::Io(io::Error::other(error)))?
}

/// Converts a refusal to an error, and drops the result of a command that succeeded.
fn check_outcome(outcome: Result<BlobOutcome, BlobRefusal>) -> Result<(), BlobError> {
    Ok(outcome.map(drop)?)
}
