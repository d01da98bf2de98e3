//! The commands for containers and small blobs, and their outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::conditions::Conditions;
use super::lease::{self, LeaseError};
use super::record::{Blob, Container, ContainerId, HeaderChange};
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

/// A change of a container or of one of its small blobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobCommand {
    /// The container. The command fails if the container was deleted since it was proposed.
    pub container: ContainerId,
    /// The time at which the command was proposed.
    pub stamp: Stamp,
    pub action: BlobAction,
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
    /// Creates or replaces the blob.
    Write(Box<NewContent>),
    /// Stores a blob that was a file, with all its properties.
    Place {
        /// The blob. `content_tag` is its ETag.
        blob: Box<Blob>,
        content: Bytes,
    },
    /// Removes the record of the blob, because a larger version was stored as a file.
    Remove,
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewContent {
    /// The new ETag, quoted.
    pub etag: String,
    /// See [`Blob::headers`].
    pub headers: BTreeMap<String, String>,
    /// See [`Blob::md5`].
    pub md5: Option<String>,
    pub content: Bytes,
    pub conditions: Conditions,
}

/// The outcome of a successful [`BlobCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobOutcome {
    Container(Container),
    Blob(Box<Blob>),
    /// The container, blob or record was deleted.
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
    /// The container has as many replicated blobs as it may have. The blob can be stored as a file.
    #[error("the container has too many small blobs")]
    NoRoom,
}
