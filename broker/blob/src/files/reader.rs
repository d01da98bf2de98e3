//! Reads a file from the intact parts of its copies.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::blob::FileId;
use ironhub_domain::blob::file::COPIES;
use ironhub_domain::ids::NodeId;

use super::Files;
use super::disk::{OpenCopy, Trailer, count_chunks};
use super::requests::{FileReply, FileRequest};
use crate::error::BlobError;

/// Reads the chunks of one file.
pub(crate) struct FileReader {
    files: Arc<Files>,
    id: FileId,
    bytes: u64,
    copy: Option<Arc<OpenCopy>>,
    /// All nodes, beginning with the one that had the previous chunk. Those that should not have a copy are asked last:
    /// they keep it for a while after the nodes of the hub have changed.
    sources: Vec<NodeId>,
}

impl FileReader {
    /// Reads a file whose content has this length.
    pub(crate) fn new(files: &Arc<Files>, id: FileId, bytes: u64) -> Self {
        let mut sources = files.rank(id.content_key());
        let owners = COPIES.min(sources.len());
        sources[..owners].sort_by_key(|node| *node != files.node);
        Self { files: files.clone(), id, bytes, copy: None, sources }
    }

    /// Returns a verified chunk. [`BlobError::Lost`] if all nodes answer that they do not have it.
    pub(crate) async fn read(&mut self, index: u64) -> Result<Bytes, BlobError> {
        let mut error = BlobError::Lost;
        for attempt in 0..self.sources.len() {
            let node = self.sources[attempt];
            let reply = if node == self.files.node {
                self.read_here(index).await?
            } else {
                let request = FileRequest::Read { id: self.id, bytes: self.bytes, index };
                self.files.request(node, request).await
            };
            match reply {
                FileReply::Chunk(chunk) => {
                    self.sources[..=attempt].rotate_right(1);
                    return Ok(chunk);
                }
                FileReply::NoCopy => {}
                _ if self.files.layout.load().node(node).is_some_and(|node| node.is_lost) => {}
                _ => error = BlobError::Unavailable("no node with the content can be reached"),
            }
        }
        Err(error)
    }

    async fn read_here(&mut self, index: u64) -> Result<FileReply, BlobError> {
        let Self { id, bytes, .. } = *self;
        let files = self.files.clone();
        let copy = self.copy.take();
        // A task of its own always returns its permit, even if the client stops reading.
        let read = tokio::spawn(async move {
            let _permit = files.reads.acquire().await;
            let read = files.blocking(move |files| {
                let copy = copy.map_or_else(|| files.disk.open_copy(id, bytes).map(Arc::new), Ok);
                Ok(match copy.and_then(|copy| Ok((copy.read_chunk(index)?, copy))) {
                    Ok((chunk, copy)) => (FileReply::Chunk(chunk), Some(copy)),
                    Err(error) => (files.note_unreadable(id, &error), None),
                })
            });
            read.await
        });
        let (reply, copy) = read.await.map_err(io::Error::other)??;
        self.copy = copy;
        Ok(reply)
    }
}

/// The bytes of an intact copy: the chunks, and then their checksums.
pub struct FileExport {
    reader: FileReader,
    index: u64,
    /// `None` after the last part.
    trailer: Option<Trailer>,
}

impl FileExport {
    /// Reads a file whose content has this length.
    pub fn new(files: &Arc<Files>, id: FileId, bytes: u64) -> Self {
        let trailer = Some(Trailer::new(id.content_key()));
        Self { reader: FileReader::new(files, id, bytes), index: 0, trailer }
    }

    /// Returns the next part; `None` at the end. After an error, the next call tries the same part again.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        if self.index == count_chunks(self.reader.bytes) {
            return Ok(self.trailer.take().map(Trailer::finish));
        }
        let chunk = self.reader.read(self.index).await?;
        self.index += 1;
        self.trailer.iter_mut().for_each(|trailer| trailer.add(&chunk));
        Ok(Some(chunk))
    }
}
