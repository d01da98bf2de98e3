//! Moves blobs between the replicated state and files when their size changes.
//!
//! A blob that grows is first stored as files. Then its record is removed, and readers find the files. A blob that
//! shrinks gets a record first, which hides the files until they are deleted. So readers always find a version, and
//! after a crash the last acknowledged one.
//!
//! While a backup runs, a blob that shrinks keeps its hidden files: the backup has read the state without its record, and
//! would find no version at all.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::blob::{Blob, BlobChange, BlobRefusal, Block, Stamp};
use ironhub_domain::time::UnixMs;

use super::{Container, blocking, check_outcome};
use crate::error::BlobError;
use crate::filesystem::FileStore;
use crate::filesystem::manifest::Manifest;
use crate::name::BlobName;

impl Container {
    /// Returns whether the blob has files or uncommitted blocks on this node.
    pub(super) async fn has_files(self: &Arc<Self>, name: &BlobName) -> Result<bool, BlobError> {
        if self.folder.files().is_none() {
            return Ok(false);
        }
        let container = self.clone();
        let name = name.clone();
        blocking(move || match container.folder.files() {
            Some(files) => Ok(files.has_files(&name)?),
            None => Ok(false),
        })
        .await
    }

    /// Writes a new version of a blob as files with `write`, and moves it to the state if it is small. The caller must
    /// not hold the lock of the blob.
    pub(super) async fn write_files(
        self: &Arc<Self>,
        name: &BlobName,
        stamp: Stamp,
        may_be_small: bool,
        write: impl FnOnce(&FileStore) -> Result<Manifest, BlobError> + Send + 'static,
    ) -> Result<Manifest, BlobError> {
        let _exclusive = self.lock(name).write().await;
        // The rules for files compare the new version with files.
        let current = self.state.content(&self.id, name.as_str())?;
        let container = self.clone();
        let blob_name = name.clone();
        let (written, had_files) = blocking(move || {
            let files = container.folder.create()?;
            let had_files = files.has_stored(&blob_name)?;
            if let Some((blob, content)) = &current {
                files.restore(&blob_name, blob, content)?;
            }
            let written = write(files);
            if written.is_err() && current.is_some() && !container.keeps_files(had_files) {
                files.discard(&blob_name)?;
            }
            Ok((written?, had_files))
        })
        .await?;
        if !(may_be_small
            && written.is_small()
            && self.place(name, &written, had_files, stamp).await?)
        {
            // Even if there is no record now: a request that was given up may still create one.
            check_outcome(self.change(name, BlobChange::Remove, stamp).await?)?;
        }
        Ok(written)
    }

    /// Moves a blob to the state if it is small and has files. Returns false if it stays where it is. The caller must
    /// hold the lock of the blob alone.
    pub(super) async fn move_to_state(
        self: &Arc<Self>,
        name: &BlobName,
        stamp: Stamp,
    ) -> Result<bool, BlobError> {
        match self.find_file(name).await? {
            Some(found) if found.is_small() => self.place(name, &found, true, stamp).await,
            _ => Ok(false),
        }
    }

    /// Moves every small blob that has files to the state, until the container has no more room. Older versions of the
    /// hub stored all blobs as files.
    pub async fn move_small_blobs(self: &Arc<Self>, now: UnixMs) -> Result<(), BlobError> {
        let container = self.clone();
        let small = blocking(move || {
            let mut small = Vec::new();
            if let Some(files) = container.folder.files() {
                files.for_each_blob(&mut |blob| {
                    if blob.is_small() {
                        small.extend(BlobName::new(blob.name));
                    }
                })?;
            }
            Ok(small)
        })
        .await?;
        for name in small {
            let _exclusive = self.lock(&name).write().await;
            if self.state.blob(&self.id, name.as_str())?.is_some() {
                if !self.keeps_files(true) {
                    self.discard_files(&name).await?;
                }
                continue;
            }
            // The blob may have been deleted or replaced in the meantime.
            let found = self.find_file(&name).await?.filter(Manifest::is_small);
            if let Some(found) = found
                && !self.place(&name, &found, true, self.stamp(now)).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Stores the current files of a small blob in the state, and deletes them. Returns false if the container has no
    /// room for it.
    async fn place(
        self: &Arc<Self>,
        name: &BlobName,
        found: &Manifest,
        had_files: bool,
        stamp: Stamp,
    ) -> Result<bool, BlobError> {
        let container = self.clone();
        let blob_name = name.clone();
        let blob = found.clone();
        let content = blocking(move || {
            let files = container.folder.files().ok_or(BlobError::NotFound)?;
            Ok(files.read_small(&blob_name, &blob)?)
        })
        .await?;
        let blob = Box::new(to_record(found, &content));
        match self.change(name, BlobChange::Place { blob, content }, stamp).await? {
            Err(BlobRefusal::NoRoom) => return Ok(false),
            outcome => check_outcome(outcome)?,
        }
        if !self.keeps_files(had_files) {
            self.discard_files(name).await?;
        }
        Ok(true)
    }

    /// Whether a backup needs the files of a blob that has got a record. `had_files` refers to the time before this write.
    fn keeps_files(&self, had_files: bool) -> bool {
        had_files && self.state.is_backup_running()
    }

    /// Deletes the files of a blob, but not its uncommitted blocks.
    pub(super) async fn discard_files(self: &Arc<Self>, name: &BlobName) -> Result<(), BlobError> {
        let container = self.clone();
        let name = name.clone();
        blocking(move || match container.folder.files() {
            Some(files) => Ok(files.discard(&name)?),
            None => Ok(()),
        })
        .await
    }
}

/// The record of a blob that has files.
fn to_record(found: &Manifest, content: &Bytes) -> Blob {
    let blocks = found.segments.iter().filter_map(|segment| {
        Some(Block { id: segment.block.clone()?, bytes: u32::try_from(segment.bytes).ok()? })
    });
    Blob {
        etag: found.etag.clone(),
        created: UnixMs(found.created),
        modified: UnixMs(found.modified),
        md5: found.md5.clone(),
        headers: found.headers.clone(),
        lease: found.lease.clone(),
        // The size of small blobs is limited.
        bytes: content.len() as u32,
        content_tag: found.etag.clone(),
        blocks: blocks.collect(),
    }
}
