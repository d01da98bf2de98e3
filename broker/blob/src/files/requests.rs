//! The requests for the copies on a node. The node that makes a request is often the same one.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::{choice, wire};
use ironhub_domain::blob::{FileChange, FileId};
use ironhub_domain::ids::NodeId;

use super::Files;

/// A request for the copies on one node.
#[derive(Clone, Debug)]
pub(super) enum FileRequest {
    /// Appends to a new copy. `transfer` is a random number, and `remaining` the number of bytes that are expected from
    /// `offset` on. With `id`, the copy is complete, and durable when the reply arrives.
    Write { transfer: u64, offset: u64, parts: Vec<Bytes>, remaining: u64, id: Option<FileId> },
    /// Deletes an incomplete copy.
    Cancel(u64),
    /// Reads a chunk of a file whose content has this number of `bytes`.
    Read { id: FileId, bytes: u64, index: u64 },
    /// Gives copies a second name, durably.
    Link(Vec<(FileId, FileId)>),
    /// Deletes the copies of files that never get a record.
    Discard(Vec<FileId>),
    /// Tells a node about files that belong on it, because it may have no replica of their partition.
    Follow(Vec<FileChange>),
    /// Tells a node that it has missed such changes.
    Scan,
    /// Asks whether the node has a complete copy, without reading it.
    Find { id: FileId, bytes: u64 },
}

/// The reply to a [`FileRequest`].
#[derive(Clone, Debug)]
pub(super) enum FileReply {
    Done,
    /// A verified chunk.
    Chunk(Bytes),
    /// The new names that exist now.
    Linked(Vec<FileId>),
    /// The node has no copy, or this chunk is damaged.
    NoCopy,
    /// The node has no room.
    Full,
    /// The disk or the connection has failed.
    Failed(String),
}

choice!(FileRequest {
    1 Write { 1 transfer, 2 offset, 3 parts, 4 remaining, 5 id },
    2 Cancel(transfer),
    3 Read { 1 id, 2 bytes, 3 index },
    4 Link(pairs),
    5 Discard(ids),
    6 Follow(changes),
    7 Scan,
    8 Find { 1 id, 2 bytes }
});
choice!(FileReply { 1 Done, 2 Chunk(chunk), 3 Linked(ids), 4 NoCopy, 5 Full, 6 Failed(reason) });

/// Adds the requests and replies to the description of all formats.
pub fn describe_requests(schema: &mut wire::Schema) {
    schema.add_root::<FileRequest>("between nodes");
    schema.add_root::<FileReply>("between nodes");
    schema.add_root::<super::Verification>("between nodes");
}

impl Files {
    /// Answers the [call](super::FileHost::call) of another node.
    pub async fn answer(self: &Arc<Self>, request: Bytes) -> Result<Bytes, String> {
        let request = wire::decode(request).map_err(|error| error.to_string())?;
        Ok(wire::encode(&self.request(self.node, request).await).into())
    }

    pub(super) async fn request(self: &Arc<Self>, node: NodeId, request: FileRequest) -> FileReply {
        let reply = if node == self.node {
            let permit = self.requests.clone().acquire_owned().await;
            let done = self.blocking(move |files| {
                let _permit = permit;
                Ok(files.carry_out(request))
            });
            done.await.map_err(|error| error.to_string())
        } else {
            let reply = self.host.call(node, wire::encode(&request).into()).await;
            reply.and_then(|reply| wire::decode(reply).map_err(|error| error.to_string()))
        };
        reply.unwrap_or_else(FileReply::Failed)
    }

    /// Sends a request whose reply does not matter: the node cleans up by itself later if it fails.
    pub(super) fn notify(self: &Arc<Self>, node: NodeId, request: FileRequest) {
        let files = self.clone();
        tokio::spawn(async move { files.request(node, request).await });
    }

    fn carry_out(&self, request: FileRequest) -> FileReply {
        self.try_carry_out(request).unwrap_or_else(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => FileReply::Full,
            _ => {
                tracing::warn!(%error, "failed to change the copy of a file");
                FileReply::Failed(error.to_string())
            }
        })
    }

    fn try_carry_out(&self, request: FileRequest) -> io::Result<FileReply> {
        let disk = &self.disk;
        match request {
            FileRequest::Write { transfer, offset, parts, remaining, id } => {
                let file = disk.append(transfer, offset, &parts, remaining)?;
                id.map_or(Ok(()), |id| disk.complete(transfer, &file, id))?;
            }
            FileRequest::Cancel(transfer) => disk.cancel(transfer)?,
            FileRequest::Read { id, bytes, index } => {
                return Ok(
                    match disk.open_copy(id, bytes).and_then(|copy| copy.read_chunk(index)) {
                        Ok(chunk) => FileReply::Chunk(chunk),
                        Err(error) => self.note_unreadable(id, &error),
                    },
                );
            }
            FileRequest::Find { id, bytes } => {
                return Ok(disk
                    .open_copy(id, bytes)
                    .map_or(FileReply::NoCopy, |_| FileReply::Done));
            }
            FileRequest::Link(pairs) => {
                let linked = pairs.into_iter().filter(|(from, to)| disk.link(*from, *to).is_ok());
                let linked: Vec<FileId> = linked.map(|(_, to)| to).collect();
                let shards: BTreeSet<u8> = linked.iter().map(|id| id.shard()).collect();
                shards.into_iter().try_for_each(|shard| disk.sync_shard(shard))?;
                return Ok(FileReply::Linked(linked));
            }
            FileRequest::Follow(changes) => {
                changes.into_iter().for_each(|change| self.upkeep.lock().follow(change))
            }
            FileRequest::Scan => self.upkeep.lock().request_scan(),
            // Not at once, because the copy on this node may still be arriving.
            FileRequest::Discard(ids) => {
                ids.into_iter().for_each(|id| self.upkeep.lock().release(id))
            }
        }
        Ok(FileReply::Done)
    }
}
