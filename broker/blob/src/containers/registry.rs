//! All containers of the hub.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::blob::lease::{self, Action, Lease};
use ironhub_domain::blob::{
    BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, Claim, Conditions,
    Container as Record, ContainerId, ContentSource, NewContent, Stamp,
};
use ironhub_domain::time::UnixMs;
use tokio::sync::{Mutex, Notify, Semaphore};

use super::{Container, ContainerName, new_etag};
use crate::blocking;
use crate::error::BlobError;
use crate::files::Files;
use crate::name::BlobName;
use crate::service::LISTS_MAX;
use crate::state::ReplicatedState;

/// Most blobs of a container whose expired blocks one sweep deletes. The next sweeps delete the rest.
const SWEPT_BLOBS_MAX: usize = 10_000;
/// Most containers of a hub, including the container of uploads.
pub const CONTAINERS_MAX: usize = 1000;
/// The name of the blob that has the lease of its container.
pub(super) const LEASE_BLOB: &str = "";

/// All containers of a hub.
pub struct Containers {
    pub(super) state: Arc<dyn ReplicatedState>,
    uploads: (ContainerName, Container),
    /// Held while this node creates, leases or deletes a container, so that their number stays within the limit, and so that no
    /// leased container is deleted.
    pub(super) changing: Mutex<()>,
    deleted: Notify,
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
        let found = match state.container(&id.name) {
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
        })
    }

    /// The container of uploads.
    pub fn uploads(&self) -> &Container {
        &self.uploads.1
    }

    /// The name of the container of uploads.
    pub fn uploads_name(&self) -> &ContainerName {
        &self.uploads.0
    }

    /// Waits until this node can read every acknowledged change of a container and its blobs.
    pub async fn catch_up(&self, name: &ContainerName) -> Result<(), BlobError> {
        self.state.catch_up(name.as_str()).await
    }

    /// Like [`Containers::catch_up`], for the list of containers.
    pub async fn catch_up_all(&self) -> Result<(), BlobError> {
        self.state.catch_up_all().await
    }

    /// Like [`Containers::catch_up`], for the credentials of the device that has uploaded a blob.
    pub async fn catch_up_device(&self, name: &BlobName) -> Result<(), BlobError> {
        self.state.catch_up(name.device()).await
    }

    /// Finds a container by its name, with all acknowledged changes.
    pub async fn get_current(&self, name: &ContainerName) -> Result<Container, BlobError> {
        self.catch_up(name).await?;
        self.get(name)
    }

    /// The properties of a container.
    pub fn properties(&self, name: &ContainerName) -> Result<Record, BlobError> {
        self.state.container(name.as_str())?.ok_or(BlobError::ContainerNotFound)
    }

    /// Finds a container by its name.
    pub fn get(&self, name: &ContainerName) -> Result<Container, BlobError> {
        if *name == self.uploads.0 {
            return Ok(self.uploads.1.clone());
        }
        Ok(Container { id: self.properties(name)?.id, ..self.uploads.1.clone() })
    }

    /// Creates a container. Durable when this returns.
    pub async fn create(
        &self,
        name: &ContainerName,
        metadata: BTreeMap<String, String>,
        now: UnixMs,
    ) -> Result<Record, BlobError> {
        let _changing = self.changing.lock().await;
        self.catch_up_all().await?;
        let existing = self.state.containers()?;
        if existing.iter().any(|existing| existing.id.name == name.as_str()) {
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
        let container = self.properties(name)?.id;
        let stamp = self.uploads.1.stamp(now);
        to_record(self.state.apply(BlobCommand { container, stamp, action }).await?)
    }

    /// Deletes a container with all its blobs. When this returns, nobody can access them any more.
    pub async fn delete(
        &self,
        name: &ContainerName,
        mut conditions: Conditions,
        now: UnixMs,
    ) -> Result<(), BlobError> {
        if *name == self.uploads.0 {
            return Err(BlobError::ContainerOfHub);
        }
        let _changing = self.changing.lock().await;
        let container = self.get_current(name).await?;
        let stamp = container.stamp(now);
        if let Some(Claim(lease_id)) = conditions.claim.take() {
            let lease = self.lease_of(&self.properties(name)?)?;
            lease::check_write(lease.as_ref(), lease_id.as_deref(), stamp.lease_clock)
                .map_err(BlobError::ContainerLease)?;
        }
        let action = BlobAction::Delete(conditions);
        self.state.apply(BlobCommand { container: container.id, stamp, action }).await??;
        // If this fails, a later sweep deletes the blobs.
        let _ = self.catch_up(name).await;
        self.deleted.notify_one();
        Ok(())
    }

    /// Waits until a container was deleted, so that [`Containers::sweep`] has work.
    pub async fn wait_for_deletion(&self) {
        self.deleted.notified().await;
    }

    /// Lists the containers whose names begin with `prefix`, sorted by name and starting at `from`. Returns at most
    /// `max` containers, and the name at which the next page begins.
    pub fn list(
        &self,
        prefix: &str,
        from: &str,
        max: usize,
    ) -> Result<(Vec<Record>, Option<String>), BlobError> {
        let mut found = self.state.containers()?;
        found.retain(|one| one.id.name.as_str() >= from && one.id.name.starts_with(prefix));
        let next = found.get(max).map(|next| next.id.name.clone());
        found.truncate(max);
        Ok((found, next))
    }

    /// Deletes the blobs of deleted containers, and expired blocks. Returns the number of blobs that had such blocks.
    pub async fn sweep(&self, now: UnixMs) -> Result<usize, BlobError> {
        self.state.store_lease_clock(now).await?;
        let stamp = self.uploads.1.stamp(now);
        for container in self.state.deleted_containers()? {
            let clear = BlobCommand { container, stamp, action: BlobAction::Clear };
            while self.state.apply(clear.clone()).await?? == BlobOutcome::Remaining {}
        }
        let mut count = 0;
        for record in self.state.containers()? {
            let container = Container { id: record.id, ..self.uploads.1.clone() };
            let searched = container.clone();
            for name in blocking(move || find_expired_blocks(&searched, now)).await? {
                container.drop_blocks(&name, now, stamp).await?;
                count += 1;
            }
        }
        Ok(count)
    }
}

/// Returns blobs with uncommitted blocks whose token has expired (device-protocols.md 5.2).
fn find_expired_blocks(container: &Container, now: UnixMs) -> Result<Vec<BlobName>, BlobError> {
    let mut names = Vec::new();
    container.visit_stagings("", &mut |name, staging| {
        if staging.expires <= now {
            names.extend(BlobName::new(name.to_owned()));
        }
        if names.len() < SWEPT_BLOBS_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(names)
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
    pub fn lease_of(&self, container: &Record) -> Result<Option<Lease>, BlobError> {
        Ok(self.state.blob(&container.id, LEASE_BLOB)?.and_then(|blob| blob.lease))
    }

    /// Checks the lease id of a request that reads or changes the properties of a container. Those without an id are always
    /// permitted.
    pub fn check_lease(&self, container: &Record, id: Option<&str>) -> Result<(), BlobError> {
        let lease = self.lease_of(container)?;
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
        let container = self.properties(name)?;
        let stamp = self.uploads().stamp(now);
        conditions.check_write(Some(container.current()), stamp.lease_clock)?;
        if self.state.blob(&container.id, LEASE_BLOB)?.is_none() {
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
