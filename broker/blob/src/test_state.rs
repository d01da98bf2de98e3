//! A hub for tests: a replicated state in memory, and nodes with their own folders.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::{Bound, ControlFlow};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use ironhub_api::requests::reads::{FileRecords, FileShards};
use ironhub_domain::blob::file::FileLayout;
use ironhub_domain::blob::memory::MemoryBlobs;
use ironhub_domain::blob::{
    Blob, BlobCommand, BlobOutcome, BlobRecords, BlobRefusal, Container, ContainerId, Content,
    FileChange, FileId, StagedBlock, Staging, Stamp, apply,
};
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::BlobError;
use crate::files::{FileHost, Files};
use crate::http::handle;
use crate::reads;
use crate::service::BlobService;
use crate::state::{PartitionRecords, ReplicatedState, Visit};

pub(crate) const NOW: UnixMs = UnixMs(1_767_323_045_678);
/// A whole second, because tokens expire at whole seconds.
pub(crate) const UNTIL: UnixMs = UnixMs(1_767_326_646_000);
/// The free disk space that files must leave, in bytes.
pub(crate) const RESERVE: u64 = 4 << 20;
pub(crate) const ROOMY: u64 = 1 << 40;

/// The storage of a hub with one node.
pub(crate) struct Endpoint {
    pub(crate) service: Arc<BlobService>,
    pub(crate) node: TestNode,
}

impl Endpoint {
    pub(crate) fn new() -> Self {
        let node = TestNode::start(&TestState::new(), 1, 1);
        Self { service: node.lead(), node }
    }
}

/// Serves the HTTP API on a connection, in a task of its own. The client checks the result.
pub(crate) fn serve(
    service: Arc<BlobService>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) {
    let answer = service_fn(move |request: Request<Incoming>| {
        let service = service.clone();
        async move { Ok::<_, Infallible>(handle(request, &service, NOW).await) }
    });
    tokio::spawn(Builder::new().half_close(true).serve_connection(TokioIo::new(stream), answer));
}

/// A node. Its folder is deleted on drop.
pub(crate) struct TestNode {
    pub(crate) dir: PathBuf,
    pub(crate) files: Arc<Files>,
    /// The simulated free disk space, in bytes.
    pub(crate) free: Arc<AtomicU64>,
    pub(crate) state: Arc<TestState>,
}

impl TestNode {
    /// Starts the node `id` of a hub with the nodes `1..=count`.
    pub(crate) fn start(state: &Arc<TestState>, id: u64, count: u64) -> Self {
        let dir = std::env::temp_dir().join(format!("ironhub-blob-{:016x}", rand::random::<u64>()));
        std::fs::create_dir_all(&dir).unwrap();
        let free = Arc::new(AtomicU64::new(ROOMY));
        let seen = free.clone();
        let room = (Box::new(move || Ok(seen.load(Ordering::Relaxed))) as _, RESERVE);
        let nodes = FileLayout::of((1..=count).map(NodeId));
        let host = Arc::new(TestHost { state: state.clone(), seen: Mutex::default() });
        let files = Files::open(&dir, room, NodeId(id), nodes, host).unwrap();
        state.links.lock().insert(id, Link::Up(files.clone()));
        Self { dir, files, free, state: state.clone() }
    }

    /// Starts the storage, as if this node had become the leader.
    pub(crate) fn lead(&self) -> Arc<BlobService> {
        let now = self.state.lease_clock();
        let service = BlobService::open(&self.dir, self.state.clone(), self.files.clone(), now);
        // The state in memory answers immediately.
        service.now_or_never().unwrap().unwrap()
    }

    /// All files in the folder of blobs.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        fn list(dir: PathBuf) -> Vec<PathBuf> {
            // Another thread may be deleting files and folders at the same time.
            let entries = std::fs::read_dir(dir).into_iter().flatten().filter_map(Result::ok);
            let paths = entries.map(|entry| entry.path());
            paths.flat_map(|path| if path.is_dir() { list(path) } else { vec![path] }).collect()
        }
        list(self.dir.join("blobs"))
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// The connection to a node.
#[derive(Clone)]
pub(crate) enum Link {
    Up(Arc<Files>),
    Down,
    /// Calls never return.
    Hanging,
}

struct TestHost {
    state: Arc<TestState>,
    /// The files at the last [`FileHost::take_changes`].
    seen: Mutex<Option<BTreeSet<FileId>>>,
}

impl FileHost for TestHost {
    fn call(&self, node: NodeId, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        self.state.sent_bytes.fetch_add(request.len() as u64, Ordering::Relaxed);
        match self.state.links.lock().get(&node.0).cloned() {
            Some(Link::Up(files)) => async move { files.answer(request).await }.boxed(),
            Some(Link::Hanging) => std::future::pending().boxed(),
            Some(Link::Down) | None => ready(Err("not connected".into())).boxed(),
        }
    }

    fn is_connected(&self, node: NodeId) -> bool {
        matches!(self.state.links.lock().get(&node.0), Some(Link::Up(_) | Link::Hanging))
    }

    fn find_shards(&self) -> BoxFuture<'_, Result<FileShards, BlobError>> {
        let used: BTreeSet<_> =
            self.state.records.lock().files.keys().map(|id| (id.partition(), id.shard())).collect();
        ready(Ok(FileShards { used: Vec::from_iter(used), unknown: Vec::new() })).boxed()
    }

    fn list_files(
        &self,
        _: PartitionId,
        shard: u8,
    ) -> BoxFuture<'_, Result<Vec<(FileId, u64)>, BlobError>> {
        let records = self.state.records.lock();
        let files = records.files.iter().filter(|(id, _)| id.shard() == shard);
        ready(Ok(files.map(|(id, file)| (*id, file.bytes)).collect())).boxed()
    }

    fn read_records(
        &self,
        _: PartitionId,
        ids: Vec<FileId>,
    ) -> BoxFuture<'_, Result<FileRecords, BlobError>> {
        let all = self.state.records.lock();
        let records =
            ids.into_iter().filter_map(|id| Some((id, all.files.get(&id)?.clone()))).collect();
        ready(Ok(FileRecords { lease_clock: Some(all.clock), records })).boxed()
    }

    fn take_changes(&self) -> Option<Vec<FileChange>> {
        let current: BTreeSet<FileId> = self.state.records.lock().files.keys().copied().collect();
        let seen = self.seen.lock().replace(current.clone())?;
        let added = current.difference(&seen).copied().map(FileChange::Added);
        Some(added.chain(seen.difference(&current).copied().map(FileChange::Released)).collect())
    }
}

/// The state of a partition that every command reaches at once.
#[derive(Default)]
pub(crate) struct TestState {
    pub(crate) records: Arc<Mutex<MemoryBlobs>>,
    /// The lease clock, in milliseconds.
    pub(crate) clock: AtomicU64,
    /// The time to which the lease clock jumps when the node learns it. `u64::MAX` if it does not.
    pub(crate) clock_of_hub: AtomicU64,
    /// The number of applied commands.
    pub(crate) commands: AtomicU64,
    pub(crate) links: Mutex<BTreeMap<u64, Link>>,
    /// The size of all calls between nodes.
    pub(crate) sent_bytes: AtomicU64,
}

impl TestState {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { clock: AtomicU64::new(NOW.0), ..Self::default() })
    }
}

impl ReplicatedState for TestState {
    fn apply(
        &self,
        command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>> {
        self.commands.fetch_add(1, Ordering::Relaxed);
        let Ok(outcome) = apply(command, &mut *self.records.lock());
        ready(Ok(outcome)).boxed()
    }

    fn send_read(&self, _: PartitionId, read: Bytes) -> BoxFuture<'_, Result<Bytes, BlobError>> {
        reads::answer(Arc::new(TestRecords { records: self.records.clone() }), read).boxed()
    }

    fn partitions(&self) -> Vec<PartitionId> {
        vec![PartitionId::Device(0)]
    }

    fn leads(&self, _: PartitionId) -> bool {
        true
    }

    fn wait_for_lease_clock(&self) -> BoxFuture<'_, Result<(), BlobError>> {
        let time = self.clock_of_hub.load(Ordering::Relaxed);
        if time == u64::MAX {
            return ready(Err(BlobError::Unavailable("this node is starting"))).boxed();
        }
        self.clock.fetch_max(time, Ordering::Relaxed);
        ready(Ok(())).boxed()
    }

    fn store_lease_clock(&self, now: UnixMs) -> BoxFuture<'_, Result<(), BlobError>> {
        let stamp = Stamp { now, lease_clock: self.lease_clock() };
        self.apply(BlobCommand::store_clock(stamp)).map(|result| result.map(drop)).boxed()
    }

    fn partition_of(&self, _: &str) -> PartitionId {
        PartitionId::Device(0)
    }

    fn lease_clock(&self) -> UnixMs {
        UnixMs(self.clock.load(Ordering::Relaxed))
    }
}

struct TestRecords {
    records: Arc<Mutex<MemoryBlobs>>,
}

impl PartitionRecords for TestRecords {
    fn container(&self, name: &str) -> Result<Option<Container>, BlobError> {
        Ok(self.records.lock().containers.get(name).cloned())
    }

    fn containers(&self) -> Result<Vec<Container>, BlobError> {
        Ok(self.records.lock().containers.values().cloned().collect())
    }

    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError> {
        Ok(self.records.lock().deleted.iter().cloned().collect())
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError> {
        Ok(self.content(container, name)?.map(|(blob, _)| blob))
    }

    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Content)>, BlobError> {
        Ok(self.records.lock().blobs.get(&(container.clone(), name.to_owned())).cloned())
    }

    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Blob>,
    ) -> Result<(), BlobError> {
        visit_names(&self.records.lock().blobs, container, from, &mut |name, (blob, _)| {
            visit(name, blob)
        })
    }

    fn visit_stagings(
        &self,
        container: &ContainerId,
        from: &str,
        visit: Visit<'_, Staging>,
    ) -> Result<(), BlobError> {
        visit_names(&self.records.lock().stagings, container, from, visit)
    }

    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, BlobError> {
        Ok(self.records.lock().block(container, name, id).unwrap())
    }

    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, BlobError> {
        Ok(self.records.lock().blocks(container, name).unwrap())
    }
}

fn visit_names<R: Clone>(
    records: &BTreeMap<(ContainerId, String), R>,
    container: &ContainerId,
    from: &str,
    visit: Visit<'_, R>,
) -> Result<(), BlobError> {
    let from = Bound::Included((container.clone(), from.to_owned()));
    for ((id, name), record) in records.range((from, Bound::Unbounded)) {
        if id != container || visit(name, record.clone()) == ControlFlow::Break(()) {
            break;
        }
    }
    Ok(())
}
