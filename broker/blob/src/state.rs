//! The interface to the replicated state of the hub, which contains all containers and the small blobs.

use std::ops::ControlFlow;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_domain::blob::{Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId};
use ironhub_domain::time::UnixMs;

use crate::error::BlobError;

/// Called with the name and the properties of each blob.
pub type VisitBlob<'v> = &'v mut dyn FnMut(&str, Blob) -> ControlFlow<()>;

/// The replicated state. The methods without a future read what this node has applied. They may read the disk, but only
/// for a short time, except for [`ReplicatedState::visit_blobs`].
pub trait ReplicatedState: Send + Sync + 'static {
    /// Applies a command. Durable on a majority of the nodes when this returns. If the outer result is an error, the
    /// command may have been applied.
    fn apply(
        &self,
        command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>>;

    /// Waits until this node can read every change of a container and its blobs that was acknowledged before this call.
    /// Fails if the node no longer leads the partition.
    fn catch_up<'c>(&'c self, container: &'c str) -> BoxFuture<'c, Result<(), BlobError>>;

    /// The current time of the lease clock.
    fn lease_clock(&self) -> UnixMs;

    /// Whether a backup has taken its view of this state, but not yet read the files.
    fn is_backup_running(&self) -> bool;

    /// A container.
    fn container(&self, name: &str) -> Result<Option<Container>, BlobError>;

    /// All containers, sorted by name.
    fn containers(&self) -> Result<Vec<Container>, BlobError>;

    /// Deleted containers that may still have blobs.
    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError>;

    /// A small blob without its content.
    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError>;

    /// A small blob with its content.
    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Bytes)>, BlobError>;

    /// Visits the small blobs of a container in the order of their names, starting at `from`, until the visitor returns
    /// `Break`.
    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: VisitBlob<'_>,
    ) -> Result<(), BlobError>;
}
