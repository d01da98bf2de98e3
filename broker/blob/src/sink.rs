//! Receives content: short content in memory, longer content as a file on a quorum of nodes.

use bytes::Bytes;
use ironhub_domain::blob::record::SMALL_BLOB_BYTES_MAX;
use ironhub_domain::blob::{Blob, Conditions, Segment, StagedBlock};
use ironhub_domain::time::UnixMs;

use super::blocking;
use super::blocks::BlockId;
use super::checksum::{Checksums, ExpectedChecksums, Sums};
use super::containers::Container;
use super::containers::writing::NewBlob;
use super::error::BlobError;
use super::files::{CHUNK_BYTES, FileWriter};
use super::name::BlobName;
use super::quota::Charge;
use super::transfer_slots::TransferSlot;

/// Content that is being received. If it is dropped before its end, nothing stays on disk.
pub(super) struct Sink {
    container: Container,
    announced: u64,
    /// Bytes that were not written yet.
    buffer: Vec<u8>,
    /// `None` while another thread uses it. If the write is cancelled at that time, it stays `None`.
    sums: Option<Box<Checksums>>,
    /// `None` before the first chunk is complete.
    writer: Option<FileWriter>,
    /// Bytes counted against the quota of a device.
    charge: Option<Charge>,
    slot: TransferSlot,
}

impl Sink {
    /// Starts receiving at least `announced` bytes for a blob in `container`.
    pub(super) fn begin(
        container: &Container,
        slot: TransferSlot,
        charge: Option<Charge>,
        expected: ExpectedChecksums,
        announced: u64,
    ) -> Result<Self, BlobError> {
        container.files().check_room(announced)?;
        let sums = Some(Box::new(Checksums::new(expected)));
        Ok(Self {
            container: container.clone(),
            announced,
            buffer: Vec::new(),
            sums,
            writer: None,
            charge,
            slot,
        })
    }

    /// Appends data.
    pub(super) async fn write(&mut self, mut data: &[u8]) -> Result<(), BlobError> {
        self.slot.progress(data.len());
        if let Some(charge) = &mut self.charge {
            charge.add(data.len() as u64, &self.slot).await?;
        }
        while !data.is_empty() {
            let (part, rest) = data.split_at(data.len().min(CHUNK_BYTES - self.buffer.len()));
            if self.writer.is_some() {
                self.buffer.reserve_exact(CHUNK_BYTES - self.buffer.len());
            }
            self.buffer.extend_from_slice(part);
            data = rest;
            if self.buffer.len() == CHUNK_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Stores the content as the blob. `now` is the time of its last byte.
    pub(super) async fn store(
        mut self,
        name: &BlobName,
        mut new: NewBlob,
        now: UnixMs,
    ) -> Result<(Blob, Sums), BlobError> {
        let stamp = self.container.stamp(now);
        self.charge.iter_mut().for_each(Charge::keep);
        if self.writer.is_some() || self.buffer.len() > SMALL_BLOB_BYTES_MAX {
            let (file, sums) = self.finish().await?;
            new.md5 = Some(sums.md5.clone());
            return Ok((self.container.put_file(name, file, new, stamp).await?, sums));
        }
        self.container.files().check_room(self.buffer.len() as u64)?;
        let mut sums = self.sums.ok_or(BlobError::Incomplete)?;
        sums.update(&self.buffer);
        let sums = sums.finish()?;
        new.md5 = Some(sums.md5.clone());
        Ok((self.container.put_small(name, self.buffer.into(), new, stamp).await?, sums))
    }

    /// Stores the content as an uncommitted block, until it `expires`.
    pub(super) async fn stage(
        mut self,
        name: &BlobName,
        (id, expires): (BlockId, UnixMs),
        conditions: Conditions,
        now: UnixMs,
    ) -> Result<Sums, BlobError> {
        self.charge.iter_mut().for_each(Charge::keep);
        let (file, sums) = self.finish().await?;
        let block = StagedBlock { segment: Segment { block: id.into_bytes(), ..file }, expires };
        self.container.stage(name, block, conditions, self.container.stamp(now)).await?;
        Ok(sums)
    }

    /// Returns the content as a file, and its checksums, if the announced ones match.
    async fn finish(&mut self) -> Result<(Segment, Sums), BlobError> {
        self.flush().await?;
        let sums = self.sums.take().ok_or(BlobError::Incomplete)?.finish()?;
        let writer = self.writer.take().ok_or(BlobError::Incomplete)?;
        Ok((self.container.finish_file(writer).await?, sums))
    }

    /// Writes the buffer to the file. The first call creates the file.
    async fn flush(&mut self) -> Result<(), BlobError> {
        let chunk = Bytes::from(std::mem::take(&mut self.buffer));
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self.writer.insert(FileWriter::new(self.container.files(), self.announced)?),
        };
        let mut sums = self.sums.take().ok_or(BlobError::Incomplete)?;
        writer.write(chunk.clone()).await?;
        // MD5 is slow enough to delay the devices of this thread.
        let hashed = blocking(move || {
            sums.update(&chunk);
            Ok(sums)
        });
        self.sums = Some(hashed.await?);
        Ok(())
    }
}
