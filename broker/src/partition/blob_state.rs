//! Gives the storage access to the partitions, which contain all containers and the small blobs.
//!
//! A container and its small blobs are in one partition, so that a list reads one sorted range, and so that a write and
//! the deletion of its container have an order. The hash of the container's name determines the partition. One partition
//! commits thousands of checkpoints at once, so event processors do not need several of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ironhub_cluster::GroupId;
use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::blob::{Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId};
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;

use crate::blob::state::VisitBlob;
use crate::blob::{BlobError, ReplicatedState};
use crate::partition::reader::hub_error;
use crate::partition::{Partition, records};

/// Counts the backups that have not read the files of this node yet. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct RunningBackups(Arc<AtomicUsize>);

/// A backup counts until this is dropped.
pub(crate) struct RunningBackup(RunningBackups);

impl RunningBackups {
    pub(crate) fn begin(&self) -> RunningBackup {
        self.0.fetch_add(1, Ordering::SeqCst);
        RunningBackup(self.clone())
    }
}

impl Drop for RunningBackup {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The containers and small blobs in the partitions of this node.
pub(crate) struct PartitionBlobs {
    /// The device partitions.
    partitions: Vec<Partition>,
    store: Arc<dyn StateStore>,
    backups: RunningBackups,
    /// The time of the lease clock at `started`.
    lease_clock: UnixMs,
    started: Instant,
}

impl PartitionBlobs {
    /// Call this when the node leads `partitions`, the device partitions.
    ///
    /// The lease clock continues at the latest time that a partition has stored. So it stands still while the hub does not
    /// run, and leases are prolonged by this time, at most by their duration. The wall clock `now` is only used by a new
    /// hub: a node with a wrong clock can neither end leases early nor keep them for long.
    pub(crate) fn new(
        partitions: Vec<Partition>,
        store: Arc<dyn StateStore>,
        backups: RunningBackups,
        now: UnixMs,
    ) -> Result<Arc<Self>, StorageError> {
        let mut latest = None;
        for partition in partitions.iter().filter(|partition| partition.has_lead()) {
            latest = latest.max(records::lease_clock(&*store, partition.group())?);
        }
        let lease_clock = latest.unwrap_or(now);
        Ok(Arc::new(Self { partitions, store, backups, lease_clock, started: Instant::now() }))
    }

    fn partition(&self, container: &str) -> &Partition {
        // There is at least one partition, and the hash is lower than their number.
        &self.partitions[partition_of(container.as_bytes(), self.partitions.len() as u32) as usize]
    }

    fn group(&self, container: &str) -> GroupId {
        self.partition(container).group()
    }
}

impl ReplicatedState for PartitionBlobs {
    fn apply(
        &self,
        command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>> {
        async move {
            let partition = self.partition(&command.container.name);
            match partition.change(&Command::Blob(Box::new(command))).await {
                Ok(Outcome::Blob(outcome)) => Ok(outcome),
                Ok(other) => Err(internal(format!("unexpected outcome: {other:?}"))),
                Err(error) => Err(of_proposal(error)),
            }
        }
        .boxed()
    }

    fn catch_up<'c>(&'c self, container: &'c str) -> BoxFuture<'c, Result<(), BlobError>> {
        async move { self.partition(container).read_barrier().await.map_err(of_proposal) }.boxed()
    }

    fn lease_clock(&self) -> UnixMs {
        let passed = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        UnixMs(self.lease_clock.0.saturating_add(passed))
    }

    fn is_backup_running(&self) -> bool {
        self.backups.0.load(Ordering::SeqCst) > 0
    }

    fn container(&self, name: &str) -> Result<Option<Container>, BlobError> {
        records::blob_container(&*self.store, self.group(name), name).map_err(of_storage)
    }

    fn containers(&self) -> Result<Vec<Container>, BlobError> {
        let mut all = Vec::new();
        for partition in &self.partitions {
            let found = records::blob_containers(&*self.store, partition.group());
            all.extend(found.map_err(of_storage)?);
        }
        all.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        Ok(all)
    }

    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError> {
        let mut all = Vec::new();
        for partition in self.partitions.iter().filter(|partition| partition.has_lead()) {
            let found = records::deleted_blob_containers(&*self.store, partition.group());
            all.extend(found.map_err(of_storage)?);
        }
        Ok(all)
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError> {
        let group = self.group(&container.name);
        records::blob(&*self.store, group, container, name).map_err(of_storage)
    }

    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Bytes)>, BlobError> {
        let group = self.group(&container.name);
        records::blob_with_content(&*self.store, group, container, name).map_err(of_storage)
    }

    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: VisitBlob<'_>,
    ) -> Result<(), BlobError> {
        let group = self.group(&container.name);
        records::visit_blobs(&*self.store, group, container, from, visit).map_err(of_storage)
    }
}

fn internal(error: impl std::fmt::Display) -> BlobError {
    BlobError::Io(std::io::Error::other(error.to_string()))
}

fn of_storage(error: StorageError) -> BlobError {
    of_proposal(hub_error(error))
}

/// Clients retry after `Busy`. The change may have been applied, as after a lost connection.
fn of_proposal(error: HubError) -> BlobError {
    match error {
        HubError::Busy
        | HubError::NoLeader { .. }
        | HubError::OutcomeUnknown
        | HubError::ShuttingDown => BlobError::Busy,
        HubError::StorageFull => BlobError::Full,
        other => internal(other),
    }
}
