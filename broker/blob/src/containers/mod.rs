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

use std::sync::Arc;

use ironhub_domain::blob::{Blob, ContainerId, Content, StagedBlock, Staging, Stamp};
use ironhub_domain::time::UnixMs;
use tokio::sync::Semaphore;

use crate::blocks::{BlockId, ListedBlock};
use crate::error::BlobError;
use crate::files::Files;
use crate::name::BlobName;
use crate::reads::{
    FindBlob, FindBlock, FindStaging, ListBlocks, Read, ReadContent, ReadLongContent,
};
use crate::state::ReplicatedState;

pub use ironhub_client::container_name::ContainerName;
pub(crate) use registry::LEASE_BLOB;
pub use registry::{CONTAINERS_MAX, Containers};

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

    /// Runs a read of this container on its leader.
    pub(crate) async fn ask<R: Read>(
        &self,
        read: impl FnOnce(ContainerId) -> R,
    ) -> Result<R::Reply, BlobError> {
        self.state.read(self.state.partition_of(&self.id.name), read(self.id.clone())).await
    }

    /// Whether this node leads the partition of the container.
    pub(crate) fn is_led(&self) -> bool {
        self.state.leads(self.state.partition_of(&self.id.name))
    }

    /// The properties of a blob. `None` if the blob does not exist.
    pub async fn find(&self, name: &BlobName) -> Result<Option<Blob>, BlobError> {
        self.ask(|container| FindBlob { container, name: name.as_str().into() }).await
    }

    /// A blob with its content, or with the list of its files.
    pub async fn read(&self, name: &BlobName) -> Result<(Blob, Content), BlobError> {
        let found =
            self.ask(|container| ReadContent { container, name: name.as_str().into() }).await?;
        if let (blob, Some(content)) = found.ok_or(BlobError::NotFound)? {
            return Ok((blob, content));
        }
        let _permit = self.lists.acquire().await;
        let found =
            self.ask(|container| ReadLongContent { container, name: name.as_str().into() }).await?;
        found.ok_or(BlobError::NotFound)
    }

    /// The blocks of a blob, and its uncommitted blocks. `NotFound` if there are neither.
    pub async fn blocks(
        &self,
        name: &BlobName,
    ) -> Result<(Vec<ListedBlock>, Vec<ListedBlock>), BlobError> {
        let _permit = self.lists.acquire().await;
        let staged =
            self.ask(|container| ListBlocks { container, name: name.as_str().into() }).await?;
        let stored =
            self.ask(|container| ReadLongContent { container, name: name.as_str().into() }).await?;
        let (_, content) = match stored {
            None if staged.is_empty() => return Err(BlobError::NotFound),
            stored => stored.unwrap_or_default(),
        };
        let committed = content.segments.into_iter().filter_map(BlockId::of_segment);
        let uncommitted = staged.into_iter().filter_map(|block| BlockId::of_segment(block.segment));
        Ok((committed.collect(), uncommitted.collect()))
    }

    /// The sums of the uncommitted blocks of a blob, if it has any.
    pub(crate) async fn find_staging(&self, name: &BlobName) -> Result<Option<Staging>, BlobError> {
        self.ask(|container| FindStaging { container, name: name.as_str().into() }).await
    }

    /// An uncommitted block.
    pub(crate) async fn find_block(
        &self,
        name: &BlobName,
        id: BlockId,
    ) -> Result<Option<StagedBlock>, BlobError> {
        self.ask(|container| FindBlock {
            container,
            name: name.as_str().into(),
            id: id.as_bytes().to_vec().into(),
        })
        .await
    }
}

/// Creates a random ETag, quoted.
pub(crate) fn new_etag() -> String {
    format!("\"0x{:016X}\"", rand::random::<u64>())
}
