//! Changes the headers or the lease of a blob, but not its content.

use ironhub_domain::blob::lease::{self, Action};
use ironhub_domain::blob::{Conditions, HeaderChange, Stamp};

use super::FileStore;
use super::manifest::Manifest;
use crate::containers::new_etag;
use crate::error::BlobError;
use crate::name::BlobName;

impl FileStore {
    /// Changes the headers of a blob. On disk when this returns. The blob gets a new ETag and a new time of the last
    /// write.
    pub fn set_headers(
        &self,
        name: &BlobName,
        change: HeaderChange,
        conditions: &Conditions,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        self.update_manifest(name, conditions, stamp, |blob| {
            change.apply(&mut blob.headers, &mut blob.md5);
            blob.lease = lease::after_write(blob.lease.as_ref(), stamp.lease_clock);
            blob.etag = new_etag();
            blob.modified = stamp.now.0;
            Ok(())
        })
    }

    /// Acquires, renews, changes, releases or breaks the lease of a blob. On disk when this returns. The ETag and the
    /// time of the last write do not change.
    pub fn lease(
        &self,
        name: &BlobName,
        action: Action,
        conditions: &Conditions,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        self.update_manifest(name, conditions, stamp, |blob| {
            blob.lease = lease::act(blob.lease.take(), action, stamp.lease_clock)?;
            Ok(())
        })
    }

    fn update_manifest(
        &self,
        name: &BlobName,
        conditions: &Conditions,
        stamp: Stamp,
        update: impl FnOnce(&mut Manifest) -> Result<(), BlobError>,
    ) -> Result<Manifest, BlobError> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let dir = self.blob_dir(&digest);
        let mut blob = Manifest::read_properties(&dir)?.ok_or(BlobError::NotFound)?;
        conditions.check_write(Some(blob.current()), stamp.lease_clock)?;
        update(&mut blob)?;
        blob.write(&dir)?;
        Ok(blob)
    }
}
