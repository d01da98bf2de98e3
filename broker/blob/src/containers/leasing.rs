//! Leases of containers, which protect them from deletion ("Lease Container" on learn.microsoft.com).
//!
//! The lease of a container is that of an empty blob in it, so the rules and records of blobs apply. Clients cannot reach
//! this blob: it has no name.

use bytes::Bytes;
use ironhub_domain::blob::lease::{self, Action, Lease};
use ironhub_domain::blob::{
    BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, Conditions, Container as Record,
    ContentSource, NewContent, Stamp,
};
use ironhub_domain::time::UnixMs;

use super::{ContainerName, Containers, new_etag};
use crate::error::BlobError;

/// The name of the blob that has the lease of its container.
pub(super) const LEASE_BLOB: &str = "";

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
