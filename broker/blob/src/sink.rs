//! Receives content: short content in memory, longer content in a temporary file.

use std::sync::Arc;

use ironhub_domain::blob::Stamp;
use ironhub_domain::blob::record::SMALL_BLOB_BYTES_MAX;

use super::checksum::{Checksums, ExpectedChecksums};
use super::containers::Container;
use super::containers::writing::Content;
use super::error::BlobError;
use super::filesystem::NewBlob;
use super::filesystem::incoming::Incoming;
use super::filesystem::manifest::Manifest;
use super::name::BlobName;
use super::quota::Charge;
use super::service::{BlobService, CHUNK_BYTES};
use super::transfer_slots::TransferSlot;

/// Content that is being received. If it is dropped before its end, nothing stays on disk.
pub(super) struct Sink {
    service: Arc<BlobService>,
    /// `None` while another thread uses it. If the write is cancelled at that time, it stays `None`.
    parts: Option<Box<Parts>>,
    /// Bytes counted against the quota of a device.
    charge: Option<Charge>,
    slot: TransferSlot,
}

/// The temporary file, its checksums, and bytes that were not written yet. Short content needs no file.
struct Parts {
    container: Arc<Container>,
    file: Option<Incoming>,
    sums: Checksums,
    buffer: Vec<u8>,
}

impl Parts {
    /// Writes the buffer to the file if the disk has enough free space. The first call creates the file.
    fn flush(mut self: Box<Self>, service: &BlobService) -> Result<Box<Self>, BlobError> {
        service.check_room(self.buffer.len() as u64)?;
        self.sums.update(&self.buffer);
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(self.container.folder().create()?.receive()?),
        };
        file.write(&self.buffer)?;
        self.buffer.clear();
        Ok(self)
    }
}

impl Sink {
    /// Starts receiving at least `announced` bytes for a blob in `container`. `slot` is the slot of the transfer.
    pub(super) fn begin(
        service: &Arc<BlobService>,
        container: &Arc<Container>,
        slot: TransferSlot,
        expected: ExpectedChecksums,
        announced: u64,
    ) -> Result<Self, BlobError> {
        let charge = slot.device().map(|device| service.quota.begin(device, announced));
        let charge = charge.transpose()?;
        service.check_room(announced)?;
        let parts = Box::new(Parts {
            container: container.clone(),
            file: None,
            sums: Checksums::new(expected),
            buffer: Vec::new(),
        });
        Ok(Self { service: service.clone(), parts: Some(parts), charge, slot })
    }

    /// Appends data. Buffers at most [`CHUNK_BYTES`].
    pub(super) async fn write(&mut self, mut data: &[u8]) -> Result<(), BlobError> {
        self.slot.progress(data.len());
        if let Some(charge) = &mut self.charge {
            charge.add(data.len() as u64)?;
        }
        while !data.is_empty() {
            let parts = self.parts.as_mut().ok_or(BlobError::Incomplete)?;
            let (part, rest) = data.split_at(data.len().min(CHUNK_BYTES - parts.buffer.len()));
            parts.buffer.extend_from_slice(part);
            data = rest;
            if parts.buffer.len() == CHUNK_BYTES {
                let full = self.parts.take().ok_or(BlobError::Incomplete)?;
                let flushed = self.service.blocking(move |service| full.flush(service)).await?;
                self.parts = Some(flushed);
            }
        }
        Ok(())
    }

    /// Returns the content as a file, and its MD5, if the announced checksums match.
    pub(super) async fn finish(mut self) -> Result<(Incoming, String), BlobError> {
        let parts = self.parts.take().ok_or(BlobError::Incomplete)?;
        let finished = self
            .service
            .blocking(move |service| {
                let Parts { file, sums, .. } = *parts.flush(service)?;
                Ok((file.ok_or(BlobError::Incomplete)?, sums.finish()?))
            })
            .await?;
        if let Some(charge) = self.charge.take() {
            charge.keep();
        }
        Ok(finished)
    }

    /// Finishes, and stores the content as the blob.
    pub(super) async fn store(
        mut self,
        name: &BlobName,
        mut new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let parts = self.parts.as_ref().ok_or(BlobError::Incomplete)?;
        let container = parts.container.clone();
        let is_small = parts.file.is_none() && parts.buffer.len() <= SMALL_BLOB_BYTES_MAX;
        let (content, md5) = match self.parts.take_if(|_| is_small) {
            Some(parts) => {
                let Parts { mut sums, buffer, .. } = *parts;
                self.service.check_room(buffer.len() as u64)?;
                sums.update(&buffer);
                let md5 = sums.finish()?;
                if let Some(charge) = self.charge.take() {
                    charge.keep();
                }
                (Content::Small(buffer.into()), md5)
            }
            None => {
                let (file, md5) = self.finish().await?;
                (Content::File(file), md5)
            }
        };
        new.md5 = Some(md5);
        container.put(name, content, new, stamp).await
    }
}
