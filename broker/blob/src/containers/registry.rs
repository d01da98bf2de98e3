//! All containers of the hub.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use ironhub_domain::blob::lease::{self, Action, Lease};
use ironhub_domain::blob::{
    Blob, BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, Claim, Conditions,
    Container as Record, ContainerId, ContentSource, NewContent, Stamp,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;
use tokio::sync::{Mutex, Notify, Semaphore};

use super::{Container, ContainerName, new_etag};
use crate::error::BlobError;
use crate::files::Files;
use crate::name::BlobName;
use crate::reads::{FindBlob, FindContainer, ListContainers, ListDeletedContainers, ListStagings};
use crate::service::LISTS_MAX;
use crate::state::ReplicatedState;

/// Most containers of a hub, including the container of uploads.
pub const CONTAINERS_MAX: usize = 1000;
/// The name of the blob that has the lease of its container.
pub(crate) const LEASE_BLOB: &str = lease::CONTAINER_BLOB;

/// All containers of a hub.
pub struct Containers {
    pub(super) state: Arc<dyn ReplicatedState>,
    uploads: (ContainerName, Container),
    /// Held while this node creates, leases or deletes a container, so that their number stays within the limit.
    pub(super) changing: Mutex<()>,
    deleted: Notify,
    /// The partitions in which this node has deleted a container since its last sweep.
    unswept: parking_lot::Mutex<BTreeSet<PartitionId>>,
}

impl Containers {
    /// Creates the container of uploads, which is called `uploads`, if it does not exist.
    pub async fn open(
        uploads: ContainerName,
        state: Arc<dyn ReplicatedState>,
        files: Arc<Files>,
        now: UnixMs,
    ) -> Result<Self, BlobError> {
        let id = ContainerId { name: uploads.as_str().to_owned(), number: 0 };
        let lists = Arc::new(Semaphore::new(LISTS_MAX));
        let container = Container { id: id.clone(), state: state.clone(), files, lists };
        let found = match container.ask(|id| FindContainer { name: id.name }).await {
            Ok(None) => create(&*state, id, BTreeMap::new(), container.stamp(now)).await.map(drop),
            found => found.map(drop),
        };
        match found {
            // Its partition may have no leader. The others work without it.
            Ok(())
            | Err(BlobError::ContainerExists | BlobError::Busy | BlobError::Unavailable(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(Self {
            state,
            uploads: (uploads, container),
            changing: Mutex::default(),
            deleted: Notify::new(),
            unswept: Default::default(),
        })
    }

    /// Call it before the time for a change of a lease is read. With an outdated clock, the lease would end early.
    pub(crate) async fn wait_for_lease_clock(&self) -> Result<(), BlobError> {
        self.state.wait_for_lease_clock().await
    }

    /// The container of uploads.
    pub fn uploads(&self) -> &Container {
        &self.uploads.1
    }

    /// The name of the container of uploads.
    pub fn uploads_name(&self) -> &ContainerName {
        &self.uploads.0
    }

    /// The properties of a container.
    pub async fn properties(&self, name: &ContainerName) -> Result<Record, BlobError> {
        let read = FindContainer { name: name.as_str().into() };
        self.state
            .read(self.state.partition_of(name.as_str()), read)
            .await?
            .ok_or(BlobError::ContainerNotFound)
    }

    /// Finds a container by its name.
    pub async fn get(&self, name: &ContainerName) -> Result<Container, BlobError> {
        if *name == self.uploads.0 {
            return Ok(self.uploads.1.clone());
        }
        Ok(Container { id: self.properties(name).await?.id, ..self.uploads.1.clone() })
    }

    /// Creates a container. Durable when this returns.
    pub async fn create(
        &self,
        name: &ContainerName,
        metadata: BTreeMap<String, String>,
        now: UnixMs,
    ) -> Result<Record, BlobError> {
        let _changing = self.changing.lock().await;
        let existing = self.list_all().await?;
        if existing.iter().any(|(_, existing)| existing.id.name == name.as_str()) {
            return Err(BlobError::ContainerExists);
        }
        if existing.len() >= CONTAINERS_MAX {
            return Err(BlobError::TooManyContainers);
        }
        // The container of uploads has the number 0.
        let id =
            ContainerId { name: name.as_str().to_owned(), number: rand::random::<u32>().max(1) };
        create(&*self.state, id, metadata, self.uploads.1.stamp(now)).await
    }

    /// Replaces the metadata of a container. Durable when this returns.
    pub async fn set_metadata(
        &self,
        name: &ContainerName,
        metadata: BTreeMap<String, String>,
        conditions: Conditions,
        now: UnixMs,
    ) -> Result<Record, BlobError> {
        let action = BlobAction::SetMetadata { etag: new_etag(), metadata, conditions };
        let container = self.properties(name).await?.id;
        let stamp = self.uploads.1.stamp(now);
        to_record(self.state.apply(BlobCommand { container, stamp, action }).await?)
    }

    /// Deletes a container with all its blobs. When this returns, nobody can access them any more.
    pub async fn delete(
        &self,
        name: &ContainerName,
        conditions: Conditions,
        now: UnixMs,
    ) -> Result<(), BlobError> {
        if *name == self.uploads.0 {
            return Err(BlobError::ContainerOfHub);
        }
        let _changing = self.changing.lock().await;
        let container = self.get(name).await?;
        let stamp = container.stamp(now);
        // The command checks the lease again, except in a hub that works as version 0.2.
        if let Some(Claim(lease_id)) = &conditions.claim {
            let lease = self.lease_of(&self.properties(name).await?).await?;
            lease::check_write(lease.as_ref(), lease_id.as_deref(), stamp.lease_clock)
                .map_err(BlobError::ContainerLease)?;
        }
        let action = BlobAction::Delete(conditions);
        match self.state.apply(BlobCommand { container: container.id, stamp, action }).await? {
            Err(BlobRefusal::Lease(error)) => return Err(BlobError::ContainerLease(error)),
            outcome => outcome?,
        };
        self.unswept.lock().insert(self.state.partition_of(name.as_str()));
        self.deleted.notify_one();
        Ok(())
    }

    /// Waits until a container was deleted, so that [`Containers::sweep`] has work.
    pub async fn wait_for_deletion(&self) {
        self.deleted.notified().await;
    }

    /// Lists the containers whose names begin with `prefix`, sorted by name and starting at `from`. Returns at most
    /// `max` containers with their leases, and the name at which the next page begins.
    pub async fn list(
        &self,
        prefix: &str,
        from: &str,
        max: usize,
    ) -> Result<(Vec<(Option<Lease>, Record)>, Option<String>), BlobError> {
        let mut found = self.list_all().await?;
        found.retain(|(_, one)| one.id.name.as_str() >= from && one.id.name.starts_with(prefix));
        let next = found.get(max).map(|(_, next)| next.id.name.clone());
        found.truncate(max);
        Ok((found, next))
    }

    /// The containers of all partitions with their leases, sorted by name.
    async fn list_all(&self) -> Result<Vec<(Option<Lease>, Record)>, BlobError> {
        let reads =
            self.state.partitions().into_iter().map(|id| self.state.read(id, ListContainers {}));
        let mut all = try_join_all(reads).await?.concat();
        all.sort_unstable_by(|(_, a), (_, b)| a.id.cmp(&b.id));
        Ok(all)
    }

    /// Deletes the blobs of deleted containers, and expired blocks, in the partitions that this node leads. Returns the number of
    /// blobs that had such blocks.
    pub async fn sweep(&self, now: UnixMs) -> Result<usize, BlobError> {
        self.state.store_lease_clock(now).await?;
        let mut partitions = std::mem::take(&mut *self.unswept.lock());
        partitions.extend(self.state.partitions().into_iter().filter(|id| self.state.leads(*id)));
        let mut count = 0;
        for partition in partitions {
            count += self.sweep_partition(partition, now).await?;
        }
        Ok(count)
    }

    async fn sweep_partition(
        &self,
        partition: PartitionId,
        now: UnixMs,
    ) -> Result<usize, BlobError> {
        let stamp = self.uploads.1.stamp(now);
        for container in self.state.read(partition, ListDeletedContainers {}).await? {
            let clear = BlobCommand { container, stamp, action: BlobAction::Clear };
            while self.state.apply(clear.clone()).await?? == BlobOutcome::Remaining {}
        }
        let mut count = 0;
        for (_, record) in self.state.read(partition, ListContainers {}).await? {
            let container = Container { id: record.id, ..self.uploads.1.clone() };
            // Blocks end with their token (device-protocols.md 5.2).
            let expired = container.ask(|container| ListStagings {
                container,
                prefix: String::new(),
                expired: now,
            });
            for name in expired.await?.into_iter().flat_map(|(name, _)| BlobName::new(name)) {
                container.drop_blocks(&name, now, stamp).await?;
                count += 1;
            }
        }
        Ok(count)
    }
}

async fn create(
    state: &dyn ReplicatedState,
    container: ContainerId,
    metadata: BTreeMap<String, String>,
    stamp: Stamp,
) -> Result<Record, BlobError> {
    let action = BlobAction::Create { etag: new_etag(), metadata };
    to_record(state.apply(BlobCommand { container, stamp, action }).await?)
}

fn to_record(outcome: Result<BlobOutcome, BlobRefusal>) -> Result<Record, BlobError> {
    let BlobOutcome::Container(container) = outcome? else {
        return Err(BlobError::ContainerNotFound);
    };
    Ok(container)
}

/// Leases of containers, which protect them from deletion ("Lease Container" on learn.microsoft.com).
///
/// The lease of a container is that of an empty blob in it, so the rules and records of blobs apply. Clients cannot reach
/// this blob: it has no name.
impl Containers {
    /// The lease of a container.
    pub async fn lease_of(&self, container: &Record) -> Result<Option<Lease>, BlobError> {
        Ok(self.find_lease_blob(container).await?.and_then(|blob| blob.lease))
    }

    /// Checks the lease id of a request that reads or changes the properties of a container. Those without an id are always
    /// permitted.
    pub async fn check_lease(&self, container: &Record, id: Option<&str>) -> Result<(), BlobError> {
        let lease = self.lease_of(container).await?;
        let now = self.state.lease_clock();
        lease::check_read(lease.as_ref(), id, now).map_err(BlobError::ContainerLease)
    }

    /// Acquires, renews, changes, releases or breaks the lease of a container. Returns the container and its new lease.
    pub async fn lease(
        &self,
        name: &ContainerName,
        action: Action,
        conditions: Conditions,
        now: UnixMs,
    ) -> Result<(Record, Option<Lease>), BlobError> {
        let _changing = self.changing.lock().await;
        let container = self.properties(name).await?;
        let stamp = self.uploads().stamp(now);
        conditions.check_write(Some(container.current()), stamp.lease_clock)?;
        if self.find_lease_blob(&container).await?.is_none() {
            let empty = NewContent {
                etag: new_etag(),
                headers: Default::default(),
                md5: None,
                content: ContentSource::Inline(Bytes::new()),
                conditions: Conditions::default(),
            };
            self.change_lease_blob(&container, BlobChange::Write(Box::new(empty)), stamp).await??;
        }
        let change = BlobChange::Lease { action, conditions: Conditions::default() };
        match self.change_lease_blob(&container, change, stamp).await?? {
            BlobOutcome::Blob(blob) => Ok((container, blob.lease)),
            _ => Err(BlobRefusal::NotFound.into()),
        }
    }

    async fn find_lease_blob(&self, container: &Record) -> Result<Option<Blob>, BlobError> {
        let read = FindBlob { container: container.id.clone(), name: LEASE_BLOB.into() };
        self.state.read(self.state.partition_of(&container.id.name), read).await
    }

    async fn change_lease_blob(
        &self,
        container: &Record,
        change: BlobChange,
        stamp: Stamp,
    ) -> Result<Result<BlobOutcome, BlobRefusal>, BlobError> {
        let action = BlobAction::Blob { name: LEASE_BLOB.to_owned(), change };
        self.state.apply(BlobCommand { container: container.id.clone(), stamp, action }).await
    }
}
