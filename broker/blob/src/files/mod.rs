//! The files of large blobs and of blocks, on all nodes of a hub (docs/features/storage.md).
//!
//! The content of a file does not pass through Raft. The node that receives it streams it to the nodes of the file
//! (`writer.rs`), and proposes the command that adds it to a blob when a quorum has it on disk. From then on, each node
//! compares its disk with the records on the leaders: it deletes copies without a record (`upkeep.rs`), and fetches those
//! that are missing or damaged (`repair.rs`). Readers verify each chunk, and use another copy if necessary (`reader.rs`).
//!
//! [`Files`] runs on every node, whether it leads or not. Read next: `disk.rs`, `requests.rs`.

mod disk;
pub mod metrics;
mod reader;
mod repair;
mod requests;
mod scan;
#[cfg(test)]
mod tests;
mod upkeep;
mod writer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_api::requests::reads::{FileRecords, FileShards};
use ironhub_domain::blob::file::{COPIES, FileLayout};
use ironhub_domain::blob::{FileChange, FileId, FileRecord};
use ironhub_domain::ids::{NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Sleep;

use crate::error::BlobError;
use disk::Disk;
pub use disk::{CHUNK_BYTES, restore_file};
pub use reader::FileExport;
pub(crate) use reader::FileReader;
pub use repair::Verification;
pub use requests::describe_requests;
pub use upkeep::FilesReport;
use upkeep::Upkeep;
pub(crate) use writer::FileWriter;

/// The folder of all files, in the data directory.
const BLOBS_DIR: &str = "blobs";
/// Most requests that use the disk at the same time. A disk that hangs blocks only this number of threads.
const REQUESTS_MAX: usize = 32;
/// Most chunks that are read for clients at the same time. The threads that send them also answer devices, and an
/// acknowledgement waits for at most this number of chunks, however many downloads run.
const READS_MAX: usize = 4;
/// Most uploads that were acknowledged while a node is still receiving its copy. It fetches further ones later.
const UNFINISHED_MAX: usize = 64;
/// Even if only half of the keys have a quorum, these attempts fail once in four billion uploads.
const KEY_ATTEMPTS_MAX: usize = 32;

/// Returns the free disk space in bytes.
pub type FreeSpace = Box<dyn Fn() -> io::Result<u64> + Send + Sync>;

/// The node on which [`Files`] runs: its connections to the other nodes, and to the leaders of the partitions.
pub trait FileHost: Send + Sync + 'static {
    /// Calls [`Files::answer`] on another node. The time for it is limited.
    fn call(&self, node: NodeId, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Whether this node has a connection to another one.
    fn is_connected(&self, node: NodeId) -> bool;

    /// The partitions and [shards](FileId::shard) that have records of files.
    fn find_shards(&self) -> BoxFuture<'_, Result<FileShards, BlobError>>;

    /// The files of a shard that have a record, with their lengths. The list may be a second or two old.
    fn list_files(
        &self,
        partition: PartitionId,
        shard: u8,
    ) -> BoxFuture<'_, Result<Vec<(FileId, u64)>, BlobError>>;

    /// The records of files of one partition, with all acknowledged changes.
    fn read_records(
        &self,
        partition: PartitionId,
        ids: Vec<FileId>,
    ) -> BoxFuture<'_, Result<FileRecords, BlobError>>;

    /// The changes that the replicas on this node have applied since the last call. `None` if they are not all known.
    fn take_changes(&self) -> Option<Vec<FileChange>>;
}

/// The copies of files on this node, and the access to those on other nodes.
pub struct Files {
    /// The id of this node.
    node: NodeId,
    host: Arc<dyn FileHost>,
    layout: ArcSwap<FileLayout>,
    /// See [`Files::set_rooms`].
    rooms: Mutex<Vec<i64>>,
    /// See [`Files::limit_fetches`].
    fetch_rate: AtomicU64,
    disk: Disk,
    upkeep: Mutex<Upkeep>,
    requests: Arc<Semaphore>,
    reads: Semaphore,
    unfinished: Arc<Semaphore>,
}

impl Files {
    /// Opens the files of the node with the id `node`. They leave `reserve` bytes of its disk free. Blocks.
    pub fn open(
        data_dir: &Path,
        (free, reserve): (FreeSpace, u64),
        node: NodeId,
        layout: FileLayout,
        host: Arc<dyn FileHost>,
    ) -> io::Result<Arc<Self>> {
        let dir = data_dir.join(BLOBS_DIR);
        Ok(Arc::new(Self {
            node,
            host,
            layout: ArcSwap::from_pointee(layout),
            rooms: Mutex::new(vec![i64::MAX; COPIES]),
            fetch_rate: u64::MAX.into(),
            disk: Disk::open(&dir, free, reserve)?,
            upkeep: Mutex::default(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            reads: Semaphore::new(READS_MAX),
            unfinished: Arc::new(Semaphore::new(UNFINISHED_MAX)),
        }))
    }

    /// Keeps the copies of this node complete and intact, until dropped. `wait` pauses between two rounds for at most the given
    /// time, so that the rounds can share their wakeups with other tasks.
    pub async fn run(self: Arc<Self>, wait: fn(Duration) -> Sleep) {
        tokio::join!(
            self.follow_records(wait),
            self.keep_scanning(wait),
            self.fetch_copies(wait),
            self.scrub()
        );
    }

    /// Waits until an fsync fails, and returns the error. The node must then stop.
    pub async fn wait_for_failure(&self) -> String {
        self.disk.wait_for_failure().await
    }

    /// Follows a change of the hub's nodes.
    pub fn set_layout(&self, layout: FileLayout) {
        if **self.layout.load() != layout {
            self.layout.store(Arc::new(layout));
            self.upkeep.lock().request_scan();
        }
    }

    /// The bytes that this node may still store. Negative if its disk has less free space than the reserve.
    pub fn room(&self) -> i64 {
        self.disk.room()
    }

    /// Limits the bytes per second with which this node fetches copies, in a hub in which they can move.
    pub fn limit_fetches(&self, bytes_per_second: u64) {
        self.fetch_rate.store(bytes_per_second.max(1), Ordering::Relaxed);
    }

    /// Remembers the [`Files::room`] of the other nodes that have the most, in descending order.
    pub fn set_rooms(&self, rooms: Vec<i64>) {
        *self.rooms.lock() = rooms;
    }

    /// Keeps the copies that the newest running backup, which has this id, and all earlier ones may need, for this time.
    pub fn keep_for_backup(&self, backup: u64, time: Duration) {
        self.upkeep.lock().keep_for_backup(backup, time);
    }

    fn count_nodes(&self) -> usize {
        self.layout.load().nodes.len()
    }

    pub(crate) fn has_other_nodes(&self) -> bool {
        self.count_nodes() > 1
    }

    /// Checks whether a quorum of nodes can store this many more bytes.
    pub(crate) fn check_room(&self, bytes: u64) -> Result<(), BlobError> {
        if self.find_quorum_room().is_some_and(|room| room >= bytes) {
            Ok(())
        } else {
            Err(BlobError::Full)
        }
    }

    /// The bytes that a quorum of nodes can still store, or `None` if it is too full. Nodes that have not reported count as empty.
    pub(crate) fn find_quorum_room(&self) -> Option<u64> {
        let mut rooms = vec![self.room()];
        rooms.extend(self.rooms.lock().iter().take(self.count_nodes() - 1));
        rooms.sort_unstable_by(|one, other| other.cmp(one));
        u64::try_from(*rooms.get(self.layout.load().quorum() - 1)?).ok()
    }

    /// Creates a file without a name on this node, for a request body of at most `bytes`. It may use a part of the reserve,
    /// so that a node without room for copies still accepts uploads. Blocks.
    pub(crate) fn create_temporary(&self, bytes: u64) -> io::Result<std::fs::File> {
        self.disk.create_temporary(bytes)
    }

    /// The record of a file, if a blob still uses it.
    pub(crate) async fn find_record(&self, id: FileId) -> Result<Option<FileRecord>, BlobError> {
        let mut found = self.host.read_records(id.partition(), vec![id]).await?;
        Ok(found.records.pop().map(|(_, record)| record))
    }

    /// Prolongs the pause between two scans in a large hub, so that the work of a leader does not grow with the number of nodes.
    fn scale_pause(&self, pause: Duration) -> Duration {
        pause * self.count_nodes().max(COPIES) as u32 / COPIES as u32
    }

    /// The nodes that store the files with this [content key](FileId::content_key), and the number of them that a write needs.
    fn place(&self, content_key: u64) -> (Vec<NodeId>, usize) {
        let mut nodes = self.rank(content_key);
        let needed = self.layout.load().quorum();
        nodes.truncate(COPIES);
        (nodes, needed)
    }

    /// A random content key for a new file. If possible, a quorum of its nodes runs, so that uploads continue while several are down.
    fn choose_key(&self) -> u64 {
        let has_quorum = |key: &u64| {
            let (nodes, needed) = self.place(*key);
            nodes
                .into_iter()
                .filter(|node| *node == self.node || self.host.is_connected(*node))
                .count()
                >= needed
        };
        std::iter::repeat_with(rand::random)
            .take(KEY_ATTEMPTS_MAX)
            .find(has_quorum)
            .unwrap_or_else(rand::random)
    }

    /// All nodes, beginning with those that store the files with this content key.
    fn rank(&self, content_key: u64) -> Vec<NodeId> {
        self.layout.load().rank(content_key)
    }

    fn belongs_here(&self, id: FileId) -> bool {
        self.count_nodes() <= COPIES || self.place(id.content_key()).0.contains(&self.node)
    }

    /// Runs `work` on a thread for blocking work.
    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let files = self.clone();
        crate::blocking(move || work(&files)).await
    }
}
