//! Writes of blobs. Each one is durable when it returns.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_domain::blob::record::METADATA;
use ironhub_domain::blob::{
    Blob, BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, BlockOrigin, Conditions,
    Content, ContentSource, HeaderChange, NewContent, Segment, StagedBlock, Stamp, lease,
};
use ironhub_domain::time::UnixMs;

use super::{Container, new_etag};
use crate::blocks::{BlockId, fit_into_command};
use crate::error::BlobError;
use crate::files::FileWriter;
use crate::name::BlobName;

/// Time from the last byte of a file to the command that adds it to a blob, in milliseconds of the lease clock. The files
/// of an upload that fails in between stay on the disks for this time.
const COMPLETION_MS_MAX: u64 = 60_000;
/// Prefix of the headers that only copies have.
const OF_COPIES: &str = "x-ms-copy-";

/// The properties of a new blob, and the conditions for writing it.
#[derive(Clone, Debug, Default)]
pub struct NewBlob {
    /// See [`Blob::headers`].
    pub headers: BTreeMap<String, String>,
    /// See [`Blob::md5`].
    pub md5: Option<String>,
    /// Conditions for the current blob.
    pub conditions: Conditions,
}

impl Container {
    /// Stores short content as the blob.
    pub async fn put_small(
        &self,
        name: &BlobName,
        content: Bytes,
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Blob, BlobError> {
        let change = to_write(ContentSource::Inline(content.clone()), new.clone());
        match self.change(name, change, stamp).await? {
            Err(BlobRefusal::NoRoom) => {
                self.put_file(name, self.write_small_file(content).await?, new, stamp).await
            }
            outcome => to_blob(outcome),
        }
    }

    /// Stores the result of [`Container::finish_file`] as the blob.
    pub async fn put_file(
        &self,
        name: &BlobName,
        file: Segment,
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Blob, BlobError> {
        to_blob(self.change(name, to_write(ContentSource::Files(vec![file]), new), stamp).await?)
    }

    /// Waits until a quorum has a file for a blob of this container.
    pub(crate) async fn finish_file(&self, writer: FileWriter) -> Result<Segment, BlobError> {
        writer.finish(self.state.partition_of(&self.id.name), self.deadline().await?).await
    }

    /// Stores an uncommitted block.
    pub async fn stage(
        &self,
        name: &BlobName,
        block: StagedBlock,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<(), BlobError> {
        Ok(self.change(name, BlobChange::Stage { block, conditions }, stamp).await?.map(drop)?)
    }

    /// Deletes the uncommitted blocks of a blob that expire at the time `expired` or earlier.
    pub async fn drop_blocks(
        &self,
        name: &BlobName,
        expired: UnixMs,
        stamp: Stamp,
    ) -> Result<(), BlobError> {
        Ok(self.change(name, BlobChange::DropBlocks(expired), stamp).await?.map(drop)?)
    }

    /// Commits the listed blocks as the blob, in this order, and deletes all other uncommitted blocks.
    pub async fn commit(
        &self,
        name: &BlobName,
        list: Vec<(BlockOrigin, BlockId)>,
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Blob, BlobError> {
        if list.is_empty() {
            return self.put_small(name, Bytes::new(), new, stamp).await;
        }
        let list = list.into_iter().map(|(origin, id)| (origin, id.into_bytes())).collect();
        to_blob(self.change(name, to_write(ContentSource::Blocks(list), new), stamp).await?)
    }

    /// Stores a copy of a blob, which may be in another container. The copy has the headers of the source, except for
    /// those that `new` replaces; metadata is replaced as a whole.
    pub async fn copy(
        &self,
        name: &BlobName,
        (source, content): (Blob, Content),
        mut new: NewBlob,
        stamp: Stamp,
    ) -> Result<Blob, BlobError> {
        let has_metadata = new.headers.keys().any(|name| name.starts_with(METADATA));
        let mut headers = source.headers;
        headers.retain(|name, _| {
            !name.starts_with(OF_COPIES) && (!has_metadata || !name.starts_with(METADATA))
        });
        headers.append(&mut new.headers);
        let new = NewBlob { headers, md5: source.md5, conditions: new.conditions };
        if content.segments.is_empty() {
            return self.put_small(name, content.inline, new, stamp).await;
        }
        let partition = self.state.partition_of(&self.id.name);
        let segments = self.files.link(content.segments, partition, self.deadline().await?).await?;
        let change = to_write(ContentSource::Files(fit_into_command(segments)), new);
        to_blob(self.change(name, change, stamp).await?)
    }

    /// Changes the headers of a blob, which gets a new ETag and a new time of the last write.
    pub async fn set_headers(
        &self,
        name: &BlobName,
        headers: HeaderChange,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<Blob, BlobError> {
        let change = BlobChange::Describe { headers, etag: new_etag(), conditions };
        to_blob(self.change(name, change, stamp).await?)
    }

    /// Acquires, renews, changes, releases or breaks the lease of a blob. The ETag and the time of the last write do not
    /// change.
    pub async fn lease(
        &self,
        name: &BlobName,
        action: lease::Action,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<Blob, BlobError> {
        to_blob(self.change(name, BlobChange::Lease { action, conditions }, stamp).await?)
    }

    /// Deletes a blob and its uncommitted blocks.
    pub async fn delete(
        &self,
        name: &BlobName,
        conditions: Conditions,
        stamp: Stamp,
    ) -> Result<(), BlobError> {
        Ok(self.change(name, BlobChange::Delete(conditions), stamp).await?.map(drop)?)
    }

    async fn change(
        &self,
        name: &BlobName,
        change: BlobChange,
        stamp: Stamp,
    ) -> Result<Result<BlobOutcome, BlobRefusal>, BlobError> {
        let files = change.new_files();
        let action = BlobAction::Blob { name: name.as_str().to_owned(), change };
        // After an error the command may still be applied, so its files must stay until their deadline.
        let outcome =
            self.state.apply(BlobCommand { container: self.id.clone(), stamp, action }).await?;
        if outcome.is_err() {
            self.files.discard(&files);
        }
        Ok(outcome)
    }

    /// Writes a file with at most one chunk.
    async fn write_small_file(&self, content: Bytes) -> Result<Segment, BlobError> {
        let mut writer = FileWriter::new(&self.files, 0)?;
        writer.write(content).await?;
        self.finish_file(writer).await
    }

    async fn deadline(&self) -> Result<UnixMs, BlobError> {
        self.state.wait_for_lease_clock().await?;
        Ok(UnixMs(self.state.lease_clock().0.saturating_add(COMPLETION_MS_MAX)))
    }
}

fn to_write(content: ContentSource, NewBlob { headers, md5, conditions }: NewBlob) -> BlobChange {
    BlobChange::Write(Box::new(NewContent { etag: new_etag(), headers, md5, content, conditions }))
}

/// The properties of a blob after a change.
fn to_blob(outcome: Result<BlobOutcome, BlobRefusal>) -> Result<Blob, BlobError> {
    if let BlobOutcome::Blob(blob) = outcome? { Ok(*blob) } else { Err(BlobError::NotFound) }
}
