//! Gives the storage access to the partitions, which contain all containers and blobs.
//!
//! A container and its blobs are in one partition, so that a list reads one sorted range, and so that a write and
//! the deletion of its container have an order. The hash of the container's name determines the partition. One partition
//! commits thousands of checkpoints at once, so event processors do not need several of them.

use std::sync::Arc;
use std::time::Instant;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ironhub_api::requests::steps::ChangeBlob;
use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::blob::{
    Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId, Content, StagedBlock,
    Staging, Stamp,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

use super::Leader;
use crate::blob::state::Visit;
use crate::blob::{BlobError, ReplicatedState};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The first time of the lease clock, on a node that knows no other. It must not be the wall clock: that is ahead of a hub
/// that was ever stopped, and a node with an empty disk would end all leases.
const LEASE_CLOCK_START: UnixMs = UnixMs(86_400_000);

/// The clock of blob leases. It continues at the latest time that a partition has stored, so it stands still while the hub does
/// not run, and leases are prolonged by this time, at most by their duration. Nodes tell each other its time, and the latest
/// one counts. A node with a wrong wall clock can therefore neither end leases early nor keep them for long.
#[derive(Default)]
pub(crate) struct LeaseClock(Mutex<Option<(UnixMs, Instant)>>);

impl LeaseClock {
    /// `None` until it is set.
    pub(crate) fn now(&self) -> Option<UnixMs> {
        let (time, at) = (*self.0.lock())?;
        Some(UnixMs(time.0.saturating_add(at.elapsed().as_millis() as u64)))
    }

    /// Sets the clock to a time that it has had on some node, unless it is ahead.
    pub(crate) fn advance(&self, time: Option<UnixMs>) {
        if time > self.now() {
            *self.0.lock() = time.map(|time| (time, Instant::now()));
        }
    }
}

/// The containers and blobs: changes go to their leaders, and reads to the replicas of this node.
pub(crate) struct PartitionBlobs {
    leader: Leader,
    store: Arc<dyn StateStore>,
    clock: Arc<LeaseClock>,
}

impl PartitionBlobs {
    pub(crate) fn new(leader: Leader, clock: Arc<LeaseClock>) -> Result<Arc<Self>, StorageError> {
        let blobs = Self { store: leader.state.shared_store(), leader, clock };
        for partition in blobs.complete_partitions() {
            blobs.clock.advance(records::lease_clock(&*blobs.store, partition)?);
        }
        blobs.clock.advance(Some(LEASE_CLOCK_START));
        Ok(Arc::new(blobs))
    }

    fn complete_partitions(&self) -> Vec<PartitionId> {
        self.leader
            .device_partitions()
            .filter(|partition| self.leader.state.partition(*partition).is_complete())
            .collect()
    }
}

impl Leader {
    pub(super) async fn change_blob(
        &self,
        partition: PartitionId,
        command: BlobCommand,
    ) -> Result<Result<BlobOutcome, BlobRefusal>, HubError> {
        match self.change_partition(partition, &Command::Blob(Box::new(command))).await {
            Ok(Outcome::Blob(outcome)) => Ok(outcome),
            Ok(other) => Err(HubError::Internal(format!("unexpected outcome: {other:?}"))),
            // A node with room takes over, and clients do not retry after `Full`.
            Err(HubError::StorageFull) if self.state.partition(partition).has_peers() => {
                Err(HubError::Busy)
            }
            Err(error) => Err(error),
        }
    }
}

impl ReplicatedState for PartitionBlobs {
    fn apply(
        &self,
        command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>> {
        let partition = self.partition_of(&command.container.name);
        async move { self.leader.call(ChangeBlob { partition, command }).await.map_err(of_proposal) }
            .boxed()
    }

    fn catch_up<'c>(&'c self, name: &'c str) -> BoxFuture<'c, Result<(), BlobError>> {
        async move { self.leader.catch_up(self.partition_of(name)).await.map_err(of_proposal) }
            .boxed()
    }

    fn catch_up_all(&self) -> BoxFuture<'_, Result<(), BlobError>> {
        async move { self.leader.catch_up_all().await.map_err(of_proposal) }.boxed()
    }

    fn lease_clock(&self) -> UnixMs {
        self.clock.now().unwrap_or_default()
    }

    fn store_lease_clock(&self, now: UnixMs) -> BoxFuture<'_, Result<(), BlobError>> {
        async move {
            let stamp = Stamp { now, lease_clock: self.lease_clock() };
            let command = Command::Blob(Box::new(BlobCommand::store_clock(stamp)));
            for directory in self.leader.state.directories() {
                let partition = directory.context().partition();
                if partition.has_lead()
                    && directory
                        .context()
                        .read(records::lease_clock)
                        .map_err(of_proposal)?
                        .is_some()
                {
                    partition.change(&command).await.map_err(of_proposal)?;
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn partition_of(&self, container: &str) -> PartitionId {
        partition_of(container.as_bytes(), self.leader.partition_count())
    }

    fn container(&self, name: &str) -> Result<Option<Container>, BlobError> {
        records::blob_container(&*self.store, self.partition_of(name), name).map_err(of_storage)
    }

    fn containers(&self) -> Result<Vec<Container>, BlobError> {
        let mut all = Vec::new();
        for partition in self.leader.device_partitions() {
            let found = records::blob_containers(&*self.store, partition);
            all.extend(found.map_err(of_storage)?);
        }
        all.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        Ok(all)
    }

    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError> {
        let mut all = Vec::new();
        for partition in self.complete_partitions() {
            let found = records::deleted_blob_containers(&*self.store, partition);
            all.extend(found.map_err(of_storage)?);
        }
        Ok(all)
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError> {
        let partition = self.partition_of(&container.name);
        records::blob(&*self.store, partition, container, name).map_err(of_storage)
    }

    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Content)>, BlobError> {
        let partition = self.partition_of(&container.name);
        records::blob_with_content(&*self.store, partition, container, name).map_err(of_storage)
    }

    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Blob>,
    ) -> Result<(), BlobError> {
        let partition = self.partition_of(&container.name);
        records::visit_blobs(&*self.store, partition, container, from, visit).map_err(of_storage)
    }

    fn visit_stagings(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Staging>,
    ) -> Result<(), BlobError> {
        let partition = self.partition_of(&container.name);
        records::visit_stagings(&*self.store, partition, container, from, visit).map_err(of_storage)
    }

    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, BlobError> {
        let partition = self.partition_of(&container.name);
        records::staged_block(&*self.store, partition, container, name, id).map_err(of_storage)
    }

    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, BlobError> {
        let partition = self.partition_of(&container.name);
        records::staged_blocks(&*self.store, partition, container, name).map_err(of_storage)
    }
}

pub(crate) fn of_storage(error: StorageError) -> BlobError {
    of_proposal(hub_error(error))
}

/// Clients retry after `Busy` and `Unavailable`. The change may have been applied, as after a lost connection.
fn of_proposal(error: HubError) -> BlobError {
    match error {
        HubError::Busy => BlobError::Busy,
        HubError::NoLeader { .. } | HubError::OutcomeUnknown | HubError::ShuttingDown => {
            BlobError::Unavailable("the partition of the container is not available")
        }
        HubError::StorageFull => BlobError::Full,
        other => BlobError::Io(std::io::Error::other(other.to_string())),
    }
}

#[cfg(test)]
mod tests;
