//! Writes of blobs.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::blob::{
    BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, Conditions, HeaderChange,
    NewContent, Stamp, lease,
};

use super::{Container, blocking, new_etag};
use crate::blocks::{BlockId, Origin};
use crate::error::BlobError;
use crate::filesystem::incoming::Incoming;
use crate::filesystem::manifest::Manifest;
use crate::filesystem::{FileStore, NewBlob, check_source, with_headers_of};
use crate::name::BlobName;

/// Received content.
pub enum Content {
    /// At most [`SMALL_BLOB_BYTES_MAX`](ironhub_domain::blob::record::SMALL_BLOB_BYTES_MAX) bytes.
    Small(Bytes),
    /// A temporary file in the container's folder.
    File(Incoming),
}

impl Container {
    /// Stores `content` as the blob, and deletes the blob's uncommitted blocks. Durable when this returns.
    pub async fn put(
        self: &Arc<Self>,
        name: &BlobName,
        content: Content,
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let mut may_be_small = true;
        if let Content::Small(content) = &content {
            let _shared = self.lock(name).read().await;
            if !self.has_files(name).await? {
                let new = NewContent {
                    etag: new_etag(),
                    headers: new.headers.clone(),
                    md5: new.md5.clone(),
                    content: content.clone(),
                    conditions: new.conditions.clone(),
                };
                match self.change(name, BlobChange::Write(Box::new(new)), stamp).await? {
                    Err(BlobRefusal::NoRoom) => may_be_small = false,
                    outcome => return to_manifest(name, outcome),
                }
            }
        }
        let write = {
            let name = name.clone();
            move |files: &FileStore| {
                let file = match content {
                    Content::File(file) => file,
                    Content::Small(content) => {
                        let mut file = files.receive()?;
                        file.write(&content)?;
                        file
                    }
                };
                files.put(&name, file, new, stamp)
            }
        };
        self.write_files(name, stamp, may_be_small, write).await
    }

    /// Commits the listed blocks as the blob, in this order, and deletes all other uncommitted blocks. Durable when this
    /// returns.
    pub async fn commit(
        self: &Arc<Self>,
        name: &BlobName,
        list: Vec<(Origin, BlockId)>,
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let blob_name = name.clone();
        self.write_files(name, stamp, true, move |files| {
            files.commit(&blob_name, &list, new, stamp)
        })
        .await
    }

    /// Copies a blob to `name`. The source may be in another container, and must meet `source_conditions`. The copy has
    /// the headers of the source, except for those that `new` replaces; metadata is replaced as a whole.
    pub async fn copy(
        self: &Arc<Self>,
        name: &BlobName,
        (source, source_name, source_conditions): (&Arc<Self>, &BlobName, Conditions),
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let blob = source.find_content(source_name).await?.ok_or(BlobError::NotFound)?;
        if let Some(content) = &blob.content {
            check_source(&blob, &source_conditions)?;
            let content = Content::Small(content.clone());
            return self.put(name, content, with_headers_of(&blob, new), stamp).await;
        }
        let source = source.clone();
        let source_name = source_name.clone();
        let blob_name = name.clone();
        self.write_files(name, stamp, true, move |files| {
            let source = source.folder.files().ok_or(BlobError::NotFound)?;
            files.copy(&blob_name, (source, &source_name, &source_conditions), new, stamp)
        })
        .await
    }

    /// Changes the headers of a blob, which gets a new ETag and a new time of the last write.
    pub async fn set_headers(
        self: &Arc<Self>,
        name: &BlobName,
        headers: HeaderChange,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let change = BlobChange::Describe {
            headers: headers.clone(),
            etag: new_etag(),
            conditions: conditions.clone(),
        };
        let blob_name = name.clone();
        self.change_properties(name, change, stamp, move |files: &FileStore| {
            files.set_headers(&blob_name, headers, &conditions, stamp)
        })
        .await
    }

    /// Acquires, renews, changes, releases or breaks the lease of a blob. The ETag and the time of the last write do not
    /// change.
    pub async fn lease(
        self: &Arc<Self>,
        name: &BlobName,
        action: lease::Action,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let change = BlobChange::Lease { action: action.clone(), conditions: conditions.clone() };
        let blob_name = name.clone();
        self.change_properties(name, change, stamp, move |files: &FileStore| {
            files.lease(&blob_name, action, &conditions, stamp)
        })
        .await
    }

    async fn change_properties(
        self: &Arc<Self>,
        name: &BlobName,
        change: BlobChange,
        stamp: Stamp,
        change_file: impl FnOnce(&FileStore) -> Result<Manifest, BlobError> + Send + 'static,
    ) -> Result<Manifest, BlobError> {
        {
            let _shared = self.lock(name).read().await;
            if !self.has_files(name).await? {
                let outcome = self.change(name, change, stamp).await?;
                return to_manifest(name, outcome);
            }
        }
        let _exclusive = self.lock(name).write().await;
        let is_small = self.state.blob(&self.id, name.as_str())?.is_some();
        if is_small || self.move_to_state(name, stamp).await? {
            let outcome = self.change(name, change, stamp).await?;
            return to_manifest(name, outcome);
        }
        let container = self.clone();
        blocking(move || change_file(container.folder.files().ok_or(BlobError::NotFound)?)).await
    }

    /// Deletes a blob and its uncommitted blocks.
    pub async fn delete(
        self: &Arc<Self>,
        name: &BlobName,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<(), BlobError> {
        {
            let _shared = self.lock(name).read().await;
            if !self.has_files(name).await? {
                return super::check_outcome(
                    self.change(name, BlobChange::Delete(conditions), stamp).await?,
                );
            }
        }
        let _exclusive = self.lock(name).write().await;
        let container = self.clone();
        let blob_name = name.clone();
        if self.state.blob(&self.id, name.as_str())?.is_none() {
            return blocking(move || {
                let files = container.folder.files().ok_or(BlobError::NotFound)?;
                files.delete(&blob_name, &conditions, stamp.lease_clock)
            })
            .await;
        }
        // An older version must not appear again, so its files are deleted first.
        self.discard_files(name).await?;
        super::check_outcome(self.change(name, BlobChange::Delete(conditions), stamp).await?)?;
        blocking(move || match container.folder.files() {
            Some(files) => Ok(files.discard_pending(&blob_name)?),
            None => Ok(()),
        })
        .await
    }

    /// Applies a change of a small blob.
    pub(super) async fn change(
        &self,
        name: &BlobName,
        change: BlobChange,
        stamp: Stamp,
    ) -> Result<Result<BlobOutcome, BlobRefusal>, BlobError> {
        let action = BlobAction::Blob { name: name.as_str().to_owned(), change };
        self.state.apply(BlobCommand { container: self.id.clone(), stamp, action }).await
    }
}

/// The properties of a small blob after a change.
fn to_manifest(
    name: &BlobName,
    outcome: Result<BlobOutcome, BlobRefusal>,
) -> Result<Manifest, BlobError> {
    match outcome? {
        BlobOutcome::Blob(blob) => Ok(Manifest::of_small(name, *blob)),
        BlobOutcome::Container(_) | BlobOutcome::Deleted | BlobOutcome::Remaining => {
            Err(BlobError::NotFound)
        }
    }
}
