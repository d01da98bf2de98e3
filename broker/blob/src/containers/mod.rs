//! The containers of the hub and their blobs.
//!
//! Containers, blobs and uncommitted blocks are records in the replicated state ([`ReplicatedState`]). Each change is one
//! command, and the state decides about its conditions. Content that is not small is written to [`Files`] first.
//! Read next: `writing.rs`, `registry.rs`.

pub mod listing;
mod registry;
#[cfg(test)]
mod tests;
pub(crate) mod writing;

use std::ops::ControlFlow;
use std::sync::Arc;

use ironhub_domain::blob::{Blob, ContainerId, Content, StagedBlock, Staging, Stamp};
use ironhub_domain::time::UnixMs;
use tokio::sync::Semaphore;

use crate::blocking;
use crate::blocks::{BlockId, ListedBlock};
use crate::error::BlobError;
use crate::files::Files;
use crate::name::BlobName;
use crate::state::{ReplicatedState, Visit};

pub use ironhub_client::container_name::ContainerName;
pub use registry::{CONTAINERS_MAX, Containers};

/// A longer list of segments is read on a thread for blocking work.
const SEGMENTS_READ_INLINE_MAX: u32 = 256;

/// A container. Cheap to clone.
#[derive(Clone)]
pub struct Container {
    id: ContainerId,
    state: Arc<dyn ReplicatedState>,
    files: Arc<Files>,
    /// Limits the long lists of blocks that are being read, in all containers.
    lists: Arc<Semaphore>,
}

impl Container {
    pub(crate) fn files(&self) -> &Arc<Files> {
        &self.files
    }

    /// The time for a change that a request makes at `now`.
    pub(crate) fn stamp(&self, now: UnixMs) -> Stamp {
        Stamp { now, lease_clock: self.state.lease_clock() }
    }

    /// The properties of a blob. `None` if the blob does not exist.
    pub async fn find(&self, name: &BlobName) -> Result<Option<Blob>, BlobError> {
        self.state.blob(&self.id, name.as_str())
    }

    /// A blob with its content, or with the list of its files.
    pub async fn read(&self, name: &BlobName) -> Result<(Blob, Content), BlobError> {
        let found = self.find(name).await?.ok_or(BlobError::NotFound)?;
        let read = if found.segments <= SEGMENTS_READ_INLINE_MAX {
            self.state.content(&self.id, name.as_str())
        } else {
            let name = name.clone();
            self.read_list(move |container| container.state.content(&container.id, name.as_str()))
                .await
        };
        read?.ok_or(BlobError::NotFound)
    }

    /// The blocks of a blob, and its uncommitted blocks. `NotFound` if there are neither.
    pub async fn blocks(
        &self,
        name: &BlobName,
    ) -> Result<(Vec<ListedBlock>, Vec<ListedBlock>), BlobError> {
        let name = name.clone();
        self.read_list(move |Self { id, state, .. }| {
            let staged = state.blocks(id, name.as_str())?;
            let stored = state.content(id, name.as_str())?;
            let (_, content) = match stored {
                None if staged.is_empty() => return Err(BlobError::NotFound),
                stored => stored.unwrap_or_default(),
            };
            let committed = content.segments.into_iter().filter_map(BlockId::of_segment);
            let uncommitted =
                staged.into_iter().filter_map(|block| BlockId::of_segment(block.segment));
            Ok((committed.collect(), uncommitted.collect()))
        })
        .await
    }

    /// The sums of the uncommitted blocks of a blob, if it has any.
    pub(crate) fn find_staging(&self, name: &BlobName) -> Result<Option<Staging>, BlobError> {
        let mut found = None;
        self.visit_stagings(name.as_str(), &mut |first, staging| {
            found = (first == name.as_str()).then_some(staging);
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// An uncommitted block.
    pub(crate) fn find_block(
        &self,
        name: &BlobName,
        id: &BlockId,
    ) -> Result<Option<StagedBlock>, BlobError> {
        self.state.block(&self.id, name.as_str(), id.as_bytes())
    }

    /// Visits the blobs whose names begin with `prefix`, in order. Takes long, so call it on a thread for blocking work.
    pub(crate) fn visit_blobs(
        &self,
        prefix: &str,
        visit: Visit<'_, Blob>,
    ) -> Result<(), BlobError> {
        self.state.visit_blobs(&self.id, prefix, &mut |name, blob| {
            if name.starts_with(prefix) { visit(name, blob) } else { ControlFlow::Break(()) }
        })
    }

    /// Like [`Container::visit_blobs`], for the names that have uncommitted blocks.
    pub(crate) fn visit_stagings(
        &self,
        prefix: &str,
        visit: Visit<'_, Staging>,
    ) -> Result<(), BlobError> {
        self.state.visit_stagings(&self.id, prefix, &mut |name, staging| {
            if name.starts_with(prefix) { visit(name, staging) } else { ControlFlow::Break(()) }
        })
    }

    async fn read_list<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let _permit = self.lists.acquire().await;
        let container = self.clone();
        blocking(move || read(&container)).await
    }
}

/// Creates a random ETag, quoted.
pub(crate) fn new_etag() -> String {
    format!("\"0x{:016X}\"", rand::random::<u64>())
}
