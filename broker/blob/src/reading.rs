//! Reads the content of blobs.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};

use super::containers::Container;
use super::filesystem::manifest::{Manifest, Segment};
use super::filesystem::segment_name;
use super::name::BlobName;
use super::service::CHUNK_BYTES;
use super::transfer_slots::TransferSlot;

/// A running download, which reads the files of a blob one after the other. It fails if the blob is replaced. The
/// content of a small blob is in memory.
pub(super) struct Download {
    container: Arc<Container>,
    name: BlobName,
    segments: Vec<CompactSegment>,
    content: Option<Bytes>,
    /// The range that remains to be sent, in bytes from the start of the blob.
    range: Range<u64>,
    /// The index of the segment that contains `range.start`, and the position of that segment in the blob.
    at: (usize, u64),
    file: Option<File>,
    slot: TransferSlot,
}

/// A segment in compact form, because a blob has up to 50,000.
struct CompactSegment {
    /// The file name, which is a number in hexadecimal digits.
    file: u128,
    bytes: u64,
}

impl From<Segment> for CompactSegment {
    fn from(segment: Segment) -> Self {
        // No file has the number 0, so an invalid name becomes a file that does not exist.
        let file = u128::from_str_radix(&segment.file, 16).unwrap_or_default();
        Self { file, bytes: segment.bytes }
    }
}

impl Download {
    /// Reads a range of a blob, which must have its content or all its segments. `slot` is the slot of the
    /// transfer.
    pub(super) fn new(
        container: Arc<Container>,
        name: BlobName,
        blob: Manifest,
        range: Range<u64>,
        slot: TransferSlot,
    ) -> Self {
        let segments = blob.segments.into_iter().map(CompactSegment::from).collect();
        let content = blob.content;
        Self { container, name, segments, content, range, at: (0, 0), file: None, slot }
    }

    /// Like [`Download::next`], on a thread for blocking work.
    pub(super) async fn next_off_thread(self) -> io::Result<(Option<Bytes>, Self)> {
        if self.content.is_some() {
            return self.next();
        }
        tokio::task::spawn_blocking(move || self.next()).await.map_err(io::Error::other)?
    }

    /// Returns the next bytes; `None` at the end.
    fn next(mut self) -> io::Result<(Option<Bytes>, Self)> {
        if self.range.is_empty() {
            return Ok((None, self));
        }
        if let Some(content) = &self.content {
            // Small blobs are shorter than `u32::MAX`.
            let piece = content.slice(self.range.start as usize..self.range.end as usize);
            self.range.start = self.range.end;
            return Ok((Some(piece), self));
        }
        let (mut index, mut begin) = self.at;
        let segment = loop {
            let segment = self.segments.get(index).ok_or(io::ErrorKind::UnexpectedEof)?;
            if self.range.start < begin + segment.bytes {
                break segment;
            }
            begin += segment.bytes;
            index += 1;
            self.file = None;
        };
        self.at = (index, begin);
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let files = self.container.folder().files().ok_or(io::ErrorKind::NotFound)?;
                let mut file = files.open_segment(&self.name, &segment_name(segment.file))?;
                file.seek(SeekFrom::Start(self.range.start - begin))?;
                self.file.insert(file)
            }
        };
        let left = (begin + segment.bytes).min(self.range.end) - self.range.start;
        let mut chunk = vec![0; CHUNK_BYTES.min(usize::try_from(left).unwrap_or(CHUNK_BYTES))];
        file.read_exact(&mut chunk)?;
        self.range.start += chunk.len() as u64;
        self.slot.progress(chunk.len());
        Ok((Some(chunk.into()), self))
    }

    /// Computes the MD5 of the whole range, and then starts again at its beginning.
    pub(super) fn md5(mut self) -> io::Result<(Self, String)> {
        let range = self.range.clone();
        let mut md5 = Md5::new();
        loop {
            let (read, again) = self.next()?;
            self = again;
            match read {
                Some(bytes) => md5.update(&bytes),
                None => break,
            }
        }
        (self.range, self.at, self.file) = (range, (0, 0), None);
        let md5 = STANDARD.encode(md5.finalize());
        Ok((self, md5))
    }
}
