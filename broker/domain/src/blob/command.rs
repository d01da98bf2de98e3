//! The commands for containers and blobs, and their outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::conditions::Conditions;
use super::file::FileId;
use super::lease::{self, LeaseError};
use super::record::{Blob, Container, ContainerId, HeaderChange, Segment, StagedBlock};
use crate::time::UnixMs;

/// The time of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The wall-clock time, which clients see as the time of the last write.
    pub now: UnixMs,
    /// The time of the lease clock. It advances only while the hub runs, and no change of a wall clock affects it.
    /// Otherwise a clock that jumps ahead would end all leases at once.
    pub lease_clock: UnixMs,
}

/// A change of a container or of one of its blobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobCommand {
    /// The container. The command fails if the container was deleted since it was proposed.
    pub container: ContainerId,
    /// The time at which the command was proposed.
    pub stamp: Stamp,
    pub action: BlobAction,
}

impl BlobCommand {
    /// A command that only stores the lease clock, as every command does: no container has an empty name.
    pub fn store_clock(stamp: Stamp) -> Self {
        Self {
            container: ContainerId { name: String::new(), number: 0 },
            stamp,
            action: BlobAction::Clear,
        }
    }
}

/// The change of a [`BlobCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobAction {
    Create {
        /// The ETag, quoted.
        etag: String,
        /// `x-ms-meta-*` headers.
        metadata: BTreeMap<String, String>,
    },
    SetMetadata {
        /// The new ETag, quoted.
        etag: String,
        /// `x-ms-meta-*` headers.
        metadata: BTreeMap<String, String>,
        conditions: Conditions,
    },
    /// Deletes the container. Its blobs can no longer be read; [`BlobAction::Clear`] deletes them.
    Delete(Conditions),
    /// Deletes some blobs of a deleted container.
    Clear,
    Blob {
        name: String,
        change: BlobChange,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobChange {
    /// Creates or replaces the blob, and deletes its uncommitted blocks.
    Write(Box<NewContent>),
    /// Adds an uncommitted block, or replaces the one with the same id.
    Stage {
        block: StagedBlock,
        conditions: Conditions,
    },
    /// Deletes the uncommitted blocks that expire at this time or earlier.
    DropBlocks(UnixMs),
    Describe {
        headers: HeaderChange,
        /// The new ETag, quoted.
        etag: String,
        conditions: Conditions,
    },
    /// Acquires, renews, changes, releases or breaks the lease. The ETag and the time of the last write do not change.
    Lease {
        action: lease::Action,
        conditions: Conditions,
    },
    Delete(Conditions),
}

impl BlobChange {
    /// The files that the change adds.
    pub fn new_files(&self) -> Vec<FileId> {
        let segments = match self {
            Self::Write(new) => match &new.content {
                ContentSource::Files(segments) => segments,
                ContentSource::Inline(_) | ContentSource::Blocks(_) => &[][..],
            },
            Self::Stage { block, .. } => std::slice::from_ref(&block.segment),
            _ => &[],
        };
        segments.iter().map(|segment| segment.file).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewContent {
    /// The new ETag, quoted.
    pub etag: String,
    /// See [`Blob::headers`].
    pub headers: BTreeMap<String, String>,
    /// See [`Blob::md5`].
    pub md5: Option<String>,
    pub content: ContentSource,
    pub conditions: Conditions,
}

/// The content that a write stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContentSource {
    /// At most [`SMALL_BLOB_BYTES_MAX`](super::record::SMALL_BLOB_BYTES_MAX) bytes.
    Inline(Bytes),
    /// New files, each of which is on a quorum of its nodes.
    Files(Vec<Segment>),
    /// The decoded ids of blocks of the blob.
    Blocks(Vec<(BlockOrigin, Bytes)>),
}

/// Where to look for a listed block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockOrigin {
    /// Among the uncommitted blocks first, then among the committed ones.
    Latest,
    /// Among the uncommitted blocks.
    Uncommitted,
    /// Among the committed blocks.
    Committed,
}

/// The outcome of a successful [`BlobCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobOutcome {
    Container(Container),
    Blob(Box<Blob>),
    /// The block was stored.
    Staged,
    /// The container, the blob or its blocks were deleted.
    Deleted,
    /// Some blobs of a deleted container remain.
    Remaining,
}

/// Why a change or a request was refused. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlobRefusal {
    #[error("the container does not exist")]
    ContainerNotFound,
    #[error("the container already exists")]
    ContainerExists,
    #[error("the blob does not exist")]
    NotFound,
    /// The blob already exists, and the request may only create it.
    #[error("the blob already exists")]
    AlreadyExists,
    #[error("a condition of the request is not met")]
    ConditionNotMet,
    /// The client already has the current version of the blob.
    #[error("the blob was not modified")]
    NotModified,
    #[error("{0}")]
    Lease(#[from] LeaseError),
    /// The container has as many small blobs as it may have. The blob can be stored as a file.
    #[error("the container has too many small blobs")]
    NoRoom,
    #[error("the block list contains a block that was not uploaded")]
    UnknownBlock,
    #[error("the ids of the uncommitted blocks of a blob must have the same length")]
    BlockIdLength,
    #[error("the blob has too many uncommitted blocks")]
    TooManyBlocks,
    /// The [deadline](FileId::deadline) of a file has passed, so its copies may have been deleted.
    #[error("the upload took too long to complete")]
    DeadlinePassed,
}
