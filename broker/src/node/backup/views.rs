//! The state of all partitions at the start of a backup, read from this node and from other ones.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use ironhub_api::requests::steps::GetAppliedIndex;
use ironhub_cluster::storage::{Area, Direction, StateView, StorageError, Visit};
use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::node::cluster::Cluster;
use crate::node::peers::calls::{OpenView, ReadView, ViewRows};
use crate::partition::backup;
use crate::partition::reader::hub_error;

/// Time in which a replica must catch up. Otherwise the backup reads the partition from its leader.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);
/// Interval in which a backup tells the other nodes that it still needs their views.
const KEEP_EVERY: Duration = Duration::from_secs(5);
/// Time without a read after which a view ends. It keeps deleted rows on the disk.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Approximate size of a reply.
const REPLY_BYTES: usize = 512 << 10;
/// Attempts to read from a node, a second apart.
const READS_MAX: u32 = 5;

type SharedView = Arc<Mutex<Box<dyn StateView>>>;

/// The views that this node keeps for backups on other nodes, each with the time of its last read.
#[derive(Default)]
pub(in crate::node) struct OpenViews(Arc<Mutex<BTreeMap<u64, (SharedView, Instant)>>>);

impl OpenViews {
    pub(in crate::node) async fn open(
        &self,
        cluster: &Cluster,
        call: OpenView,
    ) -> Result<(), HubError> {
        let view = open_local(cluster, &call.indexes).await?;
        let views = self.0.clone();
        views.lock().insert(call.view, (Arc::new(view.into()), Instant::now()));
        tokio::spawn(async move {
            while views.lock().get(&call.view).is_some_and(|(_, used)| used.elapsed() < IDLE_MAX) {
                sleep(KEEP_EVERY).await;
            }
            views.lock().remove(&call.view);
        });
        Ok(())
    }

    pub(in crate::node) async fn read(&self, call: ReadView) -> Result<ViewRows, String> {
        let view = self.0.lock().get_mut(&call.view).map(|(view, used)| {
            *used = Instant::now();
            view.clone()
        });
        let view = view.ok_or("the node has restarted, or was cut off")?;
        if call.from >= call.to {
            return Ok(ViewRows::default());
        }
        let read = tokio::task::spawn_blocking(move || read_rows(&**view.lock(), &call));
        read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

fn read_rows(view: &dyn StateView, call: &ReadView) -> Result<ViewRows, StorageError> {
    let area = if call.of_events { Area::Events } else { Area::Records };
    let mut reply = ViewRows::default();
    let mut bytes = 0;
    let scanned = view.scan(area, &call.from, &call.to, &mut |key, value| {
        bytes += key.len() + value.len();
        if bytes > REPLY_BYTES && !reply.rows.is_empty() {
            reply.next = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        reply.rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    });
    match scanned {
        Err(StorageError::Damaged(reason)) if call.accepts_damage => reply.damage = Some(reason),
        other => other?,
    }
    Ok(reply)
}

/// A view of this node in which the replicas of these partitions are complete, and have applied these log indexes.
async fn open_local(
    cluster: &Cluster,
    indexes: &[(PartitionId, u64)],
) -> Result<Box<dyn StateView>, HubError> {
    let leader = cluster.hub().link_entry.leader()?;
    let check = |patience| {
        try_join_all(Vec::from_iter(
            indexes.iter().map(|(id, index)| leader.wait_until_applied(*id, *index, patience)),
        ))
    };
    check(CATCH_UP_TIME).await?;
    let view = cluster.replicas().store().view().map_err(hub_error)?;
    // A replica may have been removed in between.
    check(Duration::ZERO).await?;
    Ok(view)
}

/// All partitions, with every write that was acknowledged before it was opened. Reads block, and only go forward.
pub(super) struct HubView {
    cluster: Arc<Cluster>,
    runtime: Handle,
    local: Box<dyn StateView>,
    /// The partitions that are not read from this node.
    remote: BTreeMap<PartitionId, NodeId>,
    others: BTreeMap<NodeId, RemoteView>,
    /// No message of free topics was on its way between two partitions.
    pub(super) is_flushed: bool,
}

impl HubView {
    pub(super) async fn open(cluster: &Arc<Cluster>, runtime: Handle) -> Result<Self, HubError> {
        let leader = &cluster.hub().link_entry.leader()?;
        // The views are of different moments, so a message on its way between two partitions could be in neither.
        let (mut view, is_flushed) =
            leader.with_topics_flushed(Self::open_views(cluster, runtime)).await?;
        view.is_flushed = is_flushed;
        Ok(view)
    }

    /// Prefers the replicas of this node, so that the backup depends on as few nodes as possible.
    async fn open_views(cluster: &Arc<Cluster>, runtime: Handle) -> Result<Self, HubError> {
        let leader = &cluster.hub().link_entry.leader()?;
        let sources = leader.device_partitions().map(|partition| async move {
            let (node, index) = leader.call(GetAppliedIndex { partition }).await?;
            let status = cluster.replicas().partition(partition)?.status();
            let is_here = status.leadership.is_complete
                && !status.damaged
                && leader.wait_until_applied(partition, index, CATCH_UP_TIME).await.is_ok();
            Ok::<_, HubError>((if is_here { cluster.node() } else { node }, partition, index))
        });
        let mut by_node: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        let mut remote = BTreeMap::new();
        for (node, partition, index) in try_join_all(sources).await? {
            by_node.entry(node).or_default().push((partition, index));
            remote.extend((node != cluster.node()).then_some((partition, node)));
        }
        let own = by_node.remove(&cluster.node()).unwrap_or_default();
        let id = rand::random();
        let nodes = Vec::from_iter(by_node.keys().copied());
        let others = by_node.into_iter().map(|(node, indexes)| async move {
            let partition = indexes[0].0;
            cluster
                .call(node, OpenView { view: id, indexes })
                .await
                .map_err(|_| HubError::NoLeader { partition })
        });
        try_join_all(others).await?;
        let local = open_local(cluster, &own).await?;
        let others =
            nodes.into_iter().map(|node| (node, RemoteView::new(cluster, &runtime, node, id)));
        let others = others.collect();
        Ok(Self { cluster: cluster.clone(), runtime, local, remote, others, is_flushed: true })
    }

    fn find_view(&self, key: &[u8]) -> &dyn StateView {
        let node = backup::partition_of(key).and_then(|partition| self.remote.get(&partition));
        match node.and_then(|node| self.others.get(node)) {
            Some(view) => view,
            None => &*self.local,
        }
    }

    /// Opens views of all replicas of a partition that can be reached. They are newer than this view. Blocks.
    pub(super) fn open_replicas(&self, partition: PartitionId) -> Vec<RemoteView> {
        let (cluster, id) = (&self.cluster, rand::random());
        let opened = self.runtime.block_on(async {
            let leader = cluster.hub().link_entry.leader()?;
            let (_, index) = leader.call(GetAppliedIndex { partition }).await?;
            cluster.call_all(OpenView { view: id, indexes: vec![(partition, index)] }).await
        });
        let nodes = opened.into_iter().flat_map(|opened| opened.replies.into_keys());
        nodes.map(|node| RemoteView::new(cluster, &self.runtime, node, id)).collect()
    }
}

impl StateView for HubView {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.find_view(key).get(area, key)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.find_view(keys.start).scan_in(direction, area, keys, visit)
    }
}

/// A view that a node keeps open until this is dropped. Reads block, and only go forward.
pub(super) struct RemoteView {
    cluster: Arc<Cluster>,
    runtime: Handle,
    node: NodeId,
    id: u64,
    keeper: JoinHandle<()>,
}

impl RemoteView {
    fn new(cluster: &Arc<Cluster>, runtime: &Handle, node: NodeId, id: u64) -> Self {
        let keeper = runtime.spawn(keep_open(cluster.clone(), node, id));
        Self { cluster: cluster.clone(), runtime: runtime.clone(), node, id, keeper }
    }

    fn read(&self, call: &ReadView) -> Result<ViewRows, StorageError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.runtime.block_on(self.cluster.call(self.node, call.clone())) {
                Err(_) if attempts < READS_MAX => std::thread::sleep(Duration::from_secs(1)),
                reply => {
                    return reply.map_err(|why| StorageError::Engine {
                        message: format!("node {}: {why}", self.node),
                        full: false,
                    });
                }
            }
        }
    }
}

async fn keep_open(cluster: Arc<Cluster>, node: NodeId, view: u64) {
    loop {
        sleep(KEEP_EVERY).await;
        // The next read of the backup reports a failure.
        drop(cluster.call(node, ReadView { view, ..ReadView::default() }).await);
    }
}

impl Drop for RemoteView {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl StateView for RemoteView {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut found = None;
        self.scan(area, key, &[key, &[0]].concat(), &mut |_, value| {
            found = Some(value.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if !matches!(direction, Direction::Forward) {
            return Err(StorageError::Engine {
                message: "a backup reads only forward".into(),
                full: false,
            });
        }
        let [from, to] = [keys.start, keys.end].map(Bytes::copy_from_slice);
        let of_events = area == Area::Events;
        let mut call = ReadView { view: self.id, of_events, from, to, accepts_damage: true };
        loop {
            let ViewRows { rows, next, damage } = self.read(&call)?;
            if rows.iter().try_for_each(|(key, value)| visit(key, value)).is_break() {
                return Ok(());
            } else if let Some(reason) = damage {
                return Err(StorageError::Damaged(format!("node {}: {reason}", self.node)));
            }
            let Some(next) = next else { return Ok(()) };
            call.from = next;
        }
    }
}
