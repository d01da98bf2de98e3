//! Gives the storage access to the partitions, which contain all containers and blobs.
//!
//! A container and its blobs are in one partition, so that a list reads one sorted range, and so that a write and
//! the deletion of its container have an order. The hash of the container's name determines the partition. One partition
//! commits thousands of checkpoints at once, so event processors do not need several of them.

use std::sync::Arc;
use std::time::Instant;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ironhub_cluster::GroupId;
use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::blob::{
    Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId, Content, StagedBlock,
    Staging, Stamp,
};
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;

use crate::blob::state::Visit;
use crate::blob::{BlobError, ReplicatedState};
use crate::partition::reader::hub_error;
use crate::partition::{Partition, records};

/// The containers and blobs in the partitions of this node.
pub(crate) struct PartitionBlobs {
    /// The device partitions.
    partitions: Vec<Partition>,
    store: Arc<dyn StateStore>,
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
        now: UnixMs,
    ) -> Result<Arc<Self>, StorageError> {
        let mut latest = None;
        for partition in partitions.iter().filter(|partition| partition.has_lead()) {
            latest = latest.max(records::lease_clock(&*store, partition.group())?);
        }
        let lease_clock = latest.unwrap_or(now);
        Ok(Arc::new(Self { partitions, store, lease_clock, started: Instant::now() }))
    }

    fn partition(&self, container: &str) -> &Partition {
        &self.partitions[usize::from(self.partition_of(container))]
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
                // A node with room takes over, and clients do not retry after `Full`.
                Err(HubError::StorageFull) if partition.has_peers() => Err(BlobError::Busy),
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

    fn store_lease_clock(&self, now: UnixMs) -> BoxFuture<'_, Result<(), BlobError>> {
        async move {
            let stamp = Stamp { now, lease_clock: self.lease_clock() };
            let command = Command::Blob(Box::new(BlobCommand::store_clock(stamp)));
            for partition in self.partitions.iter().filter(|partition| partition.has_lead()) {
                let stored = records::lease_clock(&*self.store, partition.group());
                if stored.map_err(of_storage)?.is_some() {
                    partition.change(&command).await.map_err(of_proposal)?;
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn partition_of(&self, container: &str) -> u16 {
        partition_of_container(container, self.partitions.len() as u32)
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
    ) -> Result<Option<(Blob, Content)>, BlobError> {
        let group = self.group(&container.name);
        records::blob_with_content(&*self.store, group, container, name).map_err(of_storage)
    }

    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Blob>,
    ) -> Result<(), BlobError> {
        let group = self.group(&container.name);
        records::visit_blobs(&*self.store, group, container, from, visit).map_err(of_storage)
    }

    fn visit_stagings(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Staging>,
    ) -> Result<(), BlobError> {
        let group = self.group(&container.name);
        records::visit_stagings(&*self.store, group, container, from, visit).map_err(of_storage)
    }

    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, BlobError> {
        let group = self.group(&container.name);
        records::staged_block(&*self.store, group, container, name, id).map_err(of_storage)
    }

    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, BlobError> {
        let group = self.group(&container.name);
        records::staged_blocks(&*self.store, group, container, name).map_err(of_storage)
    }
}

/// The device partition (0..) of a container, in a hub with this number of device partitions.
pub(crate) fn partition_of_container(container: &str, partitions: u32) -> u16 {
    // A hub has far fewer than 65,536 partitions.
    partition_of(container.as_bytes(), partitions) as u16
}

fn internal(error: impl std::fmt::Display) -> BlobError {
    BlobError::Io(std::io::Error::other(error.to_string()))
}

pub(crate) fn of_storage(error: StorageError) -> BlobError {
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
