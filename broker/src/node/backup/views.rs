//! The state of all partitions at the start of a backup, read from this node and from other ones.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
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
    view.scan(area, &call.from, &call.to, &mut |key, value| {
        bytes += key.len() + value.len();
        if bytes > REPLY_BYTES && !reply.rows.is_empty() {
            reply.next = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        reply.rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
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
    /// Identifies the views on the other nodes.
    id: u64,
    local: Box<dyn StateView>,
    /// The partitions that are not read from this node.
    remote: BTreeMap<PartitionId, NodeId>,
    keeper: JoinHandle<()>,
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
        let keeper = runtime.spawn(keep_open(cluster.clone(), nodes, id));
        Ok(Self { cluster: cluster.clone(), runtime, id, local, remote, keeper, is_flushed: true })
    }

    fn read_remote(&self, node: NodeId, call: &ReadView) -> Result<ViewRows, StorageError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.runtime.block_on(self.cluster.call(node, call.clone())) {
                Err(_) if attempts < READS_MAX => std::thread::sleep(Duration::from_secs(1)),
                reply => {
                    return reply.map_err(|why| StorageError::Engine {
                        message: format!("node {node}: {why}"),
                        full: false,
                    });
                }
            }
        }
    }
}

async fn keep_open(cluster: Arc<Cluster>, nodes: Vec<NodeId>, view: u64) {
    loop {
        sleep(KEEP_EVERY).await;
        // The next read of the backup reports a failure.
        join_all(
            nodes.iter().map(|node| cluster.call(*node, ReadView { view, ..ReadView::default() })),
        )
        .await;
    }
}

impl Drop for HubView {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl StateView for HubView {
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
        let Some(node) = backup::partition_of(keys.start).and_then(|id| self.remote.get(&id))
        else {
            return self.local.scan_in(direction, area, keys, visit);
        };
        if !matches!(direction, Direction::Forward) {
            return Err(StorageError::Engine {
                message: "a backup reads only forward".into(),
                full: false,
            });
        }
        let [from, to] = [keys.start, keys.end].map(Bytes::copy_from_slice);
        let mut call = ReadView { view: self.id, of_events: area == Area::Events, from, to };
        loop {
            let ViewRows { rows, next } = self.read_remote(*node, &call)?;
            let flow = rows.iter().try_for_each(|(key, value)| visit(key, value));
            let Some(next) = next.filter(|_| flow.is_continue()) else { return Ok(()) };
            call.from = next;
        }
    }
}
