//! Reads the content of blobs.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::blob::{Content, FileId};

use super::containers::Container;
use super::error::BlobError;
use super::files::{CHUNK_BYTES, FileReader, Files};
use super::transfer_slots::TransferSlot;

/// A running download, which reads the files of a blob one after the other. It can fail if the blob is replaced.
pub(super) struct Download {
    files: Arc<Files>,
    /// The rest of a small blob.
    inline: Bytes,
    /// The files that remain, with their lengths.
    segments: VecDeque<(FileId, u64)>,
    /// The reader of the first one.
    reader: Option<FileReader>,
    /// The position of the next byte in the first file.
    position: u64,
    /// The number of bytes that remain in the files.
    remaining: u64,
    slot: TransferSlot,
}

impl Download {
    /// Reads a range of a blob, which must be within its content.
    pub(super) fn new(
        container: &Container,
        content: &Content,
        range: Range<u64>,
        slot: TransferSlot,
    ) -> Self {
        let mut download = Self {
            files: container.files().clone(),
            inline: Bytes::new(),
            segments: VecDeque::new(),
            reader: None,
            position: range.start,
            remaining: 0,
            slot,
        };
        if content.segments.is_empty() {
            download.inline = content.inline.slice(range.start as usize..range.end as usize);
            return download;
        }
        download.remaining = range.end - range.start;
        let mut end = 0;
        for segment in content.segments.iter().filter(|segment| segment.bytes > 0) {
            let start = end;
            end += segment.bytes;
            if end <= range.start {
                download.position -= segment.bytes;
            } else if start < range.end {
                download.segments.push_back((segment.file, segment.bytes));
            }
        }
        download
    }

    /// Returns the next verified bytes; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        let Some(&(id, bytes)) = self.segments.front().filter(|_| self.remaining > 0) else {
            return Ok(Some(std::mem::take(&mut self.inline)).filter(|rest| !rest.is_empty()));
        };
        let reader = self.reader.get_or_insert_with(|| FileReader::new(&self.files, id, bytes));
        let chunk = match reader.read(self.position / CHUNK_BYTES as u64).await {
            Err(BlobError::Lost) if self.files.find_record(id).await?.is_none() => {
                return Err(BlobError::Unavailable("the blob was replaced or deleted"));
            }
            read => read?,
        };
        let mut piece = chunk.slice((self.position % CHUNK_BYTES as u64) as usize..);
        piece.truncate(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        self.position += piece.len() as u64;
        self.remaining -= piece.len() as u64;
        if self.position == bytes {
            self.segments.pop_front();
            self.reader = None;
            self.position = 0;
        }
        self.slot.progress(piece.len());
        Ok(Some(piece))
    }
}
