//! Gives the storage access to the partitions, which contain all containers and blobs.
//!
//! A container and its blobs are in one partition, so that a list reads one sorted range, and so that a write and
//! the deletion of its container have an order. The hash of the container's name determines the partition. One partition
//! commits thousands of checkpoints at once, so event processors do not need several of them.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ironhub_api::requests::reads::ReadBlobs;
use ironhub_api::requests::steps::ChangeBlob;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::blob::BlobAction;
use ironhub_domain::blob::{
    Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId, Content, StagedBlock,
    Staging, Stamp,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::KeyHash;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::{Leader, internal_error};
use crate::blob::state::{PartitionRecords, Visit};
use crate::blob::{BlobError, ReplicatedState, reads};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The first time of the lease clock, on a node that knows no other. It must not be the wall clock: that is ahead of a hub
/// that was ever stopped, and a node with an empty disk would end all leases.
const LEASE_CLOCK_START: UnixMs = UnixMs(86_400_000);
/// Time for which a request waits for the lease clock. A node usually learns it within a second.
const CLOCK_WAIT: Duration = Duration::from_secs(3);
/// Time for which the system leader waits for the lease clock of a node that starts.
const REPORTS_WAIT: Duration = Duration::from_secs(5);

/// The clock of blob leases. It continues at the latest time that a partition has stored, so it stands still while the hub does
/// not run, and leases are prolonged by this time, at most by their duration. Nodes tell each other its time, and the latest
/// one counts. A node with a wrong wall clock can therefore neither end leases early nor keep them for long.
#[derive(Default)]
pub(crate) struct LeaseClock {
    time: Mutex<Option<(UnixMs, Instant)>>,
    /// The node has the time of the hub. Until then the clock can still jump, which would shorten a new lease.
    is_known: SetOnce<()>,
    /// When this node first got reports as the system leader.
    first_reports: OnceLock<Instant>,
}

impl LeaseClock {
    /// `None` until it is set.
    pub(crate) fn now(&self) -> Option<UnixMs> {
        let (time, at) = (*self.time.lock())?;
        Some(UnixMs(time.0.saturating_add(at.elapsed().as_millis() as u64)))
    }

    /// `None` until this node has the time of the hub.
    pub(crate) fn known(&self) -> Option<UnixMs> {
        self.is_known.get().and(self.now())
    }

    /// Sets the clock to a time that it has had on some node, unless it is ahead.
    fn advance(&self, time: Option<UnixMs>) {
        if time > self.now() {
            *self.time.lock() = time.map(|time| (time, Instant::now()));
        }
    }

    /// Takes the time that the system leader [knows](Self::known).
    pub(crate) fn follow(&self, time: Option<UnixMs>) {
        self.advance(time);
        if time.is_some() {
            let _ = self.is_known.set(());
        }
    }

    /// Takes the times of all running nodes, on the system leader. A node has none until it has read its partitions.
    pub(crate) fn merge(&self, times: &[Option<UnixMs>], now: Instant) {
        let latest = times.iter().copied().max().flatten();
        let has_waited = now - *self.first_reports.get_or_init(|| now) >= REPORTS_WAIT;
        if has_waited || times.iter().all(Option::is_some) {
            self.follow(latest);
        } else {
            self.advance(latest);
        }
    }
}

/// The containers and blobs: changes and reads go to their leaders.
pub(crate) struct PartitionBlobs {
    leader: Leader,
    clock: Arc<LeaseClock>,
}

impl PartitionBlobs {
    pub(crate) fn new(leader: Leader, clock: Arc<LeaseClock>) -> Result<Arc<Self>, StorageError> {
        for partition in leader.blob_partitions() {
            match records::lease_clock(leader.state.store(), partition) {
                Err(StorageError::NoLeader(_)) => {}
                stored => clock.advance(stored?),
            }
        }
        clock.advance(Some(LEASE_CLOCK_START));
        Ok(Arc::new(Self { leader, clock }))
    }
}

impl Leader {
    /// The partitions that can have containers.
    pub(super) fn blob_partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        PartitionId::devices(self.state.layout().first)
    }

    /// Answers a read of the storage. Also returns the stored time of the lease clock.
    pub(super) async fn read_blobs(
        &self,
        partition: PartitionId,
        read: Bytes,
    ) -> Result<(Bytes, Option<UnixMs>), HubError> {
        let reply =
            reads::answer(Arc::new(LedBlobs { store: self.state.shared_store(), partition }), read)
                .await;
        // Before the error of the read, because this fails with `NoLeader` if the replica is gone.
        let clock = self.state.context_at(partition)?.read(records::lease_clock)?;
        Ok((reply.map_err(internal_error)?, clock))
    }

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
        mut command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>> {
        // A replica of version 0.2 would compare the claim with no lease.
        if let BlobAction::Delete(conditions) = &mut command.action
            && self.leader.cluster_version() < ClusterVersion::V0_3
        {
            conditions.claim = None;
        }
        let partition = self.partition_of(&command.container.name);
        async move { self.leader.call(ChangeBlob { partition, command }).await.map_err(of_proposal) }
            .boxed()
    }

    fn send_read(
        &self,
        partition: PartitionId,
        read: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, BlobError>> {
        async move {
            let (reply, clock) =
                self.leader.call(ReadBlobs { partition, read }).await.map_err(of_proposal)?;
            // After a start of the hub, a node without this replica may not have heard the time yet.
            self.clock.advance(clock);
            Ok(reply)
        }
        .boxed()
    }

    fn partitions(&self) -> Vec<PartitionId> {
        self.leader.blob_partitions().collect()
    }

    fn leads(&self, partition: PartitionId) -> bool {
        self.leader.state.partition(partition).has_lead()
    }

    fn lease_clock(&self) -> UnixMs {
        self.clock.now().unwrap_or_default()
    }

    fn wait_for_lease_clock(&self) -> BoxFuture<'_, Result<(), BlobError>> {
        async {
            let known = tokio::time::timeout(CLOCK_WAIT, self.clock.is_known.wait()).await;
            known.map(drop).map_err(|_| BlobError::Unavailable("this node is starting"))
        }
        .boxed()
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
        KeyHash::of(container).partition(self.leader.state.layout().first)
    }
}

/// The containers and blobs of a partition that this node leads.
struct LedBlobs {
    store: Arc<dyn StateStore>,
    partition: PartitionId,
}

impl PartitionRecords for LedBlobs {
    fn container(&self, name: &str) -> Result<Option<Container>, BlobError> {
        records::blob_container(&*self.store, self.partition, name).map_err(of_storage)
    }

    fn containers(&self) -> Result<Vec<Container>, BlobError> {
        records::blob_containers(&*self.store, self.partition).map_err(of_storage)
    }

    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError> {
        records::deleted_blob_containers(&*self.store, self.partition).map_err(of_storage)
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError> {
        records::blob(&*self.store, self.partition, container, name).map_err(of_storage)
    }

    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Content)>, BlobError> {
        records::blob_with_content(&*self.store, self.partition, container, name)
            .map_err(of_storage)
    }

    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Blob>,
    ) -> Result<(), BlobError> {
        records::visit_blobs(&*self.store, self.partition, container, from, visit)
            .map_err(of_storage)
    }

    fn visit_stagings(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Staging>,
    ) -> Result<(), BlobError> {
        records::visit_stagings(&*self.store, self.partition, container, from, visit)
            .map_err(of_storage)
    }

    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, BlobError> {
        records::staged_block(&*self.store, self.partition, container, name, id).map_err(of_storage)
    }

    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, BlobError> {
        records::staged_blocks(&*self.store, self.partition, container, name).map_err(of_storage)
    }
}

fn of_storage(error: StorageError) -> BlobError {
    of_proposal(hub_error(error))
}

/// Clients retry after `Busy` and `Unavailable`. The change may have been applied, as after a lost connection.
pub(crate) fn of_proposal(error: HubError) -> BlobError {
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
