//! The interface to the replicated state of the hub, which contains all containers and blobs.

use std::ops::ControlFlow;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_domain::blob::{
    Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId, Content, StagedBlock,
    Staging,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;

use crate::error::BlobError;

/// Called with the name and a record of each blob.
pub type Visit<'v, R> = &'v mut dyn FnMut(&str, R) -> ControlFlow<()>;

/// The partitions of the hub, wherever their leaders are.
pub trait ReplicatedState: Send + Sync + 'static {
    /// Applies a command. Durable on a majority of the nodes when this returns. If the outer result is an error, the
    /// command may have been applied.
    fn apply(
        &self,
        command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>>;

    /// Passes an encoded read to [`answer`](crate::reads::answer) on the leader of a partition. The reply includes every acknowledged
    /// change.
    fn send_read(
        &self,
        partition: PartitionId,
        read: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, BlobError>>;

    /// All device partitions.
    fn partitions(&self) -> Vec<PartitionId>;

    /// Whether this node leads a partition, and therefore deletes its expired content.
    fn leads(&self, partition: PartitionId) -> bool;

    /// The current time of the lease clock.
    fn lease_clock(&self) -> UnixMs;

    /// Waits briefly until a node that starts has learned the lease clock. Until then it can jump ahead.
    fn wait_for_lease_clock(&self) -> BoxFuture<'_, Result<(), BlobError>>;

    /// Stores the lease clock in the partitions with blobs that this node leads. Nodes delete the files of failed uploads by the stored time.
    fn store_lease_clock(&self, now: UnixMs) -> BoxFuture<'_, Result<(), BlobError>>;

    /// The device partition of a container.
    fn partition_of(&self, container: &str) -> PartitionId;
}

/// The records of one partition on its leader. The methods may read the disk, but only for a short time, unless they return or
/// visit a long list.
pub trait PartitionRecords: Send + Sync + 'static {
    /// A container.
    fn container(&self, name: &str) -> Result<Option<Container>, BlobError>;

    /// All containers, sorted by name.
    fn containers(&self) -> Result<Vec<Container>, BlobError>;

    /// Deleted containers that may still have blobs.
    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError>;

    /// A blob without its content.
    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError>;

    /// A blob with its content.
    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Content)>, BlobError>;

    /// Visits the blobs of a container in the order of their names, starting at `from`, until the visitor returns
    /// `Break`.
    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Blob>,
    ) -> Result<(), BlobError>;

    /// Like [`ReplicatedState::visit_blobs`], for the names that have uncommitted blocks.
    fn visit_stagings(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Staging>,
    ) -> Result<(), BlobError>;

    /// The uncommitted block of a blob with this id.
    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, BlobError>;

    /// All uncommitted blocks of a blob.
    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, BlobError>;
}
