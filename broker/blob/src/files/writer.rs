//! Creates files: streams new content to their nodes, or gives existing copies a second name.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ironhub_domain::blob::file::COPIES;
use ironhub_domain::blob::{FileId, Segment};
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::time::UnixMs;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::disk::{Trailer, count_chunks};
use super::requests::{FileReply, FileRequest};
use super::{FileReader, Files};
use crate::error::BlobError;

/// Chunks that wait for one node. As many are on their way to it, so an upload needs about 1 MiB at most.
const QUEUE_CHUNKS: usize = 4;
/// An upload waits this long for a node that it does not need. If it gives up, the node fetches its copy later.
const PATIENCE: Duration = Duration::from_secs(2);
/// It also waits for this multiple of the time that it has needed otherwise, so that a node that is only somewhat slower
/// than the others does not have to receive the file twice.
const PATIENCE_FACTOR: u32 = 3;
/// Most files in one request for links.
const LINKS_MAX: usize = 5000;

const NO_QUORUM: BlobError = BlobError::Unavailable("too few nodes can store the content");

/// The next bytes of a copy. The last part has the id of the file.
type Part = (Bytes, Option<FileId>);

/// A file that is being written. If it is dropped before its end, nothing stays on disk.
pub(crate) struct FileWriter {
    files: Arc<Files>,
    content_key: u64,
    trailer: Option<Trailer>,
    bytes: u64,
    /// The queues of the nodes that have received all parts so far.
    queues: Vec<mpsc::Sender<Part>>,
    /// One task for each node, which ends with the last reply of this node.
    copies: JoinSet<FileReply>,
    nodes: usize,
    needed: usize,
    started: Instant,
    /// Time in which only nodes beyond the quorum delayed the upload.
    waited: Duration,
}

impl FileWriter {
    /// Starts a file with at least `announced` bytes.
    pub(crate) fn new(files: &Arc<Files>, announced: u64) -> Result<Self, BlobError> {
        let content_key = files.choose_key();
        let (nodes, needed) = files.place(content_key);
        let mut copies = JoinSet::new();
        let mut queues = Vec::new();
        for node in &nodes {
            let (queue, parts) = mpsc::channel(QUEUE_CHUNKS);
            copies.spawn(send_copy(files.clone(), *node, parts, announced));
            queues.push(queue);
        }
        Ok(Self {
            files: files.clone(),
            content_key,
            trailer: Some(Trailer::new(content_key)),
            bytes: 0,
            queues,
            copies,
            nodes: nodes.len(),
            needed,
            started: Instant::now(),
            waited: Duration::ZERO,
        })
    }

    /// Appends a chunk. Only the last one may be shorter than [`CHUNK_BYTES`](super::CHUNK_BYTES).
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), BlobError> {
        if chunk.is_empty() {
            return Ok(());
        }
        self.trailer.iter_mut().for_each(|trailer| trailer.add(&chunk));
        self.bytes += chunk.len() as u64;
        self.send((chunk, None)).await
    }

    /// Waits until a quorum has the file on disk. A command must add it to a blob in `partition` before the `deadline`.
    pub(crate) async fn finish(
        mut self,
        partition: PartitionId,
        deadline: UnixMs,
    ) -> Result<Segment, BlobError> {
        let file = FileId::new(self.content_key, partition, deadline, rand::random());
        let trailer = self.trailer.take().map(Trailer::finish).unwrap_or_default();
        self.send((trailer, Some(file))).await?;
        self.wait_for_quorum().await?;
        let mut copies = std::mem::take(&mut self.copies);
        // Without a permit, the remaining tasks end here.
        if let Ok(permit) = self.files.unfinished.clone().try_acquire_owned() {
            tokio::spawn(async move {
                while copies.join_next().await.is_some() {}
                drop(permit);
            });
        }
        Ok(Segment { file, bytes: self.bytes, block: Bytes::new(), is_superseded: false })
    }

    /// Queues a part for all nodes, and gives up those that have failed or are too slow.
    async fn send(&mut self, part: Part) -> Result<(), BlobError> {
        let sends = std::mem::take(&mut self.queues).into_iter().map(|queue| {
            let part = part.clone();
            async move { queue.send(part).await.ok().map(|()| queue) }
        });
        let mut sends: FuturesUnordered<_> = sends.collect();
        while self.queues.len() < self.needed {
            let Some(queue) = sends.next().await else {
                self.queues.clear();
                return self.wait_for_quorum().await.and(Err(NO_QUORUM));
            };
            self.queues.extend(queue);
        }
        let waiting = Instant::now();
        let working = self.started.elapsed().saturating_sub(self.waited);
        let patience = (PATIENCE + working * PATIENCE_FACTOR).saturating_sub(self.waited);
        while let Ok(Some(queue)) =
            timeout(patience.saturating_sub(waiting.elapsed()), sends.next()).await
        {
            self.queues.extend(queue);
        }
        self.waited += waiting.elapsed();
        Ok(())
    }

    async fn wait_for_quorum(&mut self) -> Result<(), BlobError> {
        let mut stored = 0;
        let mut full = 0;
        while let Some(reply) = self.copies.join_next().await {
            stored += usize::from(matches!(reply, Ok(FileReply::Done)));
            full += usize::from(matches!(reply, Ok(FileReply::Full)));
            if stored == self.needed {
                return Ok(());
            }
        }
        Err(if self.nodes - full < self.needed { BlobError::Full } else { NO_QUORUM })
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        // The tasks cancel their transfers when the queues are closed.
        self.copies.detach_all();
    }
}

/// Sends the parts of a file to one node.
async fn send_copy(
    files: Arc<Files>,
    node: NodeId,
    mut queue: mpsc::Receiver<Part>,
    announced: u64,
) -> FileReply {
    let transfer = rand::random();
    let mut offset = 0;
    let mut batch = Vec::new();
    let mut reply = FileReply::Failed("cancelled".into());
    while queue.recv_many(&mut batch, QUEUE_CHUNKS).await > 0 {
        let id = batch.last().and_then(|(_, id)| *id);
        let parts: Vec<Bytes> = batch.drain(..).map(|(part, _)| part).collect();
        let length: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let remaining = announced.saturating_sub(offset);
        match files
            .request(node, FileRequest::Write { transfer, offset, parts, remaining, id })
            .await
        {
            // It may delete its data before another node has fetched this file.
            FileReply::Done
                if files.layout.load().node(node).is_none_or(|node| node.is_retired) =>
            {
                break;
            }
            FileReply::Done if id.is_some() => return FileReply::Done,
            FileReply::Done => offset += length,
            refusal => {
                tracing::debug!(
                    node = node.0,
                    ?refusal,
                    "a node does not store its copy of a file"
                );
                reply = refusal;
                break;
            }
        }
    }
    files.notify(node, FileRequest::Cancel(transfer));
    reply
}

impl Files {
    /// Creates new files with the content of `segments`, which share their disk space. See [`FileWriter::finish`].
    pub(crate) async fn link(
        self: &Arc<Self>,
        mut segments: Vec<Segment>,
        partition: PartitionId,
        deadline: UnixMs,
    ) -> Result<Vec<Segment>, BlobError> {
        let mut names = BTreeMap::new();
        for Segment { file, .. } in &segments {
            names.insert(
                *file,
                FileId::new(file.content_key(), partition, deadline, rand::random()),
            );
        }
        for pairs in Vec::from_iter(names.clone()).chunks(LINKS_MAX) {
            for from in self.link_batch(pairs).await {
                names.remove(&from);
            }
        }
        for segment in &mut segments {
            segment.file = match names.entry(segment.file) {
                Entry::Occupied(name) => *name.get(),
                // Its new nodes have not fetched it yet.
                Entry::Vacant(name) if self.count_nodes() > COPIES => {
                    *name.insert(self.copy(segment, partition, deadline).await?)
                }
                Entry::Vacant(_) => return Err(NO_QUORUM),
            };
        }
        Ok(segments)
    }

    async fn copy(
        self: &Arc<Self>,
        source: &Segment,
        partition: PartitionId,
        deadline: UnixMs,
    ) -> Result<FileId, BlobError> {
        let mut reader = FileReader::new(self, source.file, source.bytes);
        let mut writer = FileWriter::new(self, source.bytes)?;
        for index in 0..count_chunks(source.bytes) {
            writer.write(reader.read(index).await?).await?;
        }
        Ok(writer.finish(partition, deadline).await?.file)
    }

    /// Returns the old names of the files for which no quorum has the new one.
    async fn link_batch(self: &Arc<Self>, pairs: &[(FileId, FileId)]) -> Vec<FileId> {
        let mut needed = HashMap::new();
        let mut by_node: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (from, to) in pairs {
            let (nodes, quorum) = self.place(to.content_key());
            needed.insert(*to, quorum);
            nodes.into_iter().for_each(|node| by_node.entry(node).or_default().push((*from, *to)));
        }
        let requests =
            by_node.into_iter().map(|(node, pairs)| self.request(node, FileRequest::Link(pairs)));
        for reply in join_all(requests).await {
            let FileReply::Linked(linked) = reply else { continue };
            for id in linked {
                needed.entry(id).and_modify(|count| *count = count.saturating_sub(1));
            }
        }
        pairs.iter().filter(|(_, to)| needed[to] > 0).map(|(from, _)| *from).collect()
    }

    /// Deletes the copies of files whose command was refused, without waiting for their deadline.
    pub(crate) fn discard(self: &Arc<Self>, ids: &[FileId]) {
        for node in BTreeSet::from_iter(ids.iter().flat_map(|id| self.place(id.content_key()).0)) {
            self.notify(node, FileRequest::Discard(ids.to_vec()));
        }
    }
}
