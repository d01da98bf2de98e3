//! The knowledge of this node about the whole cluster.
//!
//! The complete status grows with the hub. So only the system leader has it all the time, and other nodes fetch it when somebody asks.
//! They follow a [`Summary`] instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use ironhub_api::replies::cluster::{ClusterStatus, MoveCause, MoveState, NodeState};
use ironhub_domain::blob::file::COPIES;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::{NodeId, PartitionId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{doubling, status, warnings};
use crate::metrics::partitions::{ClusterGauges, count_replicas_sharing_host};

/// Age up to which a status is not fetched again, however many people ask.
const FRESH_TIME: Duration = Duration::from_millis(200);
/// Age up to which a status is better than waiting for a node that hangs.
const USABLE_TIME: Duration = Duration::from_secs(2);

/// The part of the cluster's state that one node needs for its readiness, its metrics and its fetches.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    /// It comes from the system leader, which has answered in the last round.
    pub(crate) has_leader: bool,
    /// The nodes that are not up.
    pub(crate) unusual: BTreeMap<NodeId, NodeState>,
    /// The nodes that at least one other node cannot reach.
    pub(crate) unreachable: BTreeSet<NodeId>,
    pub(crate) leaderless: Vec<PartitionId>,
    /// The partitions whose replicas on the node must catch up before it is ready, in ascending order. Empty if they are not known.
    pub(crate) expected: Vec<PartitionId>,
    /// The replicas that move to the node, and whether each is a repair.
    pub(crate) incoming: Vec<(PartitionId, bool)>,
    /// The node has more cut links than the nodes at their other ends, which therefore keep their leaders.
    pub(crate) is_cut_off: bool,
    /// The room for files of the other nodes that have the most.
    pub(crate) file_rooms: Vec<i64>,
    pub(crate) gauges: ClusterGauges,
}

/// A status of the cluster, with its origin.
#[derive(Clone, Default)]
struct KnownStatus {
    status: Arc<ClusterStatus>,
    time: Option<Instant>,
    /// Set if this node has built the status as the system leader.
    own: Option<Arc<SummarySource>>,
}

struct SummarySource {
    /// The parts that are the same for all nodes.
    shared: Summary,
    /// The room of each node for files, in descending order.
    rooms: Vec<(i64, NodeId)>,
}

#[derive(Default)]
pub(crate) struct Overview {
    known: Mutex<KnownStatus>,
    /// Locked while the status is fetched.
    fetching: tokio::sync::Mutex<()>,
    summary: ArcSwap<Summary>,
    settings: ArcSwap<HubSettings>,
}

impl Overview {
    /// The last status that this node has built or fetched, of any age.
    pub(crate) fn latest(&self) -> Arc<ClusterStatus> {
        self.known.lock().status.clone()
    }

    /// The status that this node has built in its last round as the system leader.
    pub(crate) fn of_leader(&self) -> Result<Arc<ClusterStatus>, &'static str> {
        let known = self.known.lock();
        known.own.as_ref().map(|_| known.status.clone()).ok_or("this node does not lead")
    }

    /// A recent status. `fetch` runs for one caller at a time.
    pub(crate) async fn current(
        &self,
        fetch: impl Future<Output = Option<ClusterStatus>>,
    ) -> Arc<ClusterStatus> {
        let is_younger = |age| self.known.lock().time.is_some_and(|time| time.elapsed() < age);
        let refresh = async {
            let _fetching = self.fetching.lock().await;
            if self.of_leader().is_err()
                && !is_younger(FRESH_TIME)
                && let Some(status) = fetch.await
            {
                self.set_fetched(status);
            }
        };
        let patience = if is_younger(USABLE_TIME) { FRESH_TIME } else { Duration::MAX };
        let _ = tokio::time::timeout(patience, refresh).await;
        self.latest()
    }

    pub(crate) fn set_fetched(&self, status: ClusterStatus) {
        let mut known = self.known.lock();
        if known.own.is_none() {
            *known =
                KnownStatus { status: Arc::new(status), time: Some(Instant::now()), own: None };
        }
    }

    /// Stores the result of a round of the system leader.
    pub(crate) fn publish(&self, status: ClusterStatus, mut file_rooms: Vec<(i64, NodeId)>) {
        file_rooms.sort_unstable_by(|one, other| other.cmp(one));
        let own = Some(Arc::new(SummarySource { shared: summarize(&status), rooms: file_rooms }));
        *self.known.lock() =
            KnownStatus { status: Arc::new(status), time: Some(Instant::now()), own };
    }

    /// Notes that this node is not the system leader.
    pub(crate) fn resign(&self) {
        self.known.lock().own = None;
    }

    /// The summary for a node, if this one is the system leader.
    pub(crate) fn summarize_for(&self, node: NodeId) -> Option<Summary> {
        let KnownStatus { status: hub, own, .. } = self.known.lock().clone();
        let SummarySource { shared, rooms } = &*own?;
        let cuts = list_cuts(&hub, node)?;
        // Nobody can wait for a partition that has lost its majority.
        let expected = hub.partitions.iter().filter(|partition| {
            status::is_expected(partition, node) && !hub.is_lost(partition.name)
        });
        let incoming = hub.moves.replicas.iter().filter(|planned| planned.to == Some(node));
        Some(Summary {
            expected: expected.map(|partition| partition.name).collect(),
            incoming: incoming
                .map(|planned| (planned.partition, planned.cause == MoveCause::Repair))
                .collect(),
            // Its clients do not need nodes that lead nothing, such as new ones.
            is_cut_off: cuts.len() > 1
                && cuts.iter().any(|other| hub.is_leader(*other))
                && cuts
                    .iter()
                    .flat_map(|other| list_cuts(&hub, *other))
                    .any(|theirs| theirs.len() < cuts.len()),
            file_rooms: rooms
                .iter()
                .filter(|(_, other)| *other != node)
                .take(COPIES)
                .map(|(room, _)| *room)
                .collect(),
            gauges: ClusterGauges { bytes: hub.node(node)?.bytes, ..shared.gauges },
            ..shared.clone()
        })
    }

    pub(crate) fn summary(&self) -> Arc<Summary> {
        self.summary.load_full()
    }

    pub(crate) fn set_summary(&self, summary: Summary) {
        self.summary.store(Arc::new(summary));
    }

    /// The settings that this node has applied, also while its hub does not run.
    pub(crate) fn settings(&self) -> Arc<HubSettings> {
        self.settings.load_full()
    }

    pub(crate) fn set_settings(&self, settings: HubSettings) {
        self.settings.store(Arc::new(settings));
    }
}

/// The running nodes that a node cannot reach. `None` if it is no member.
fn list_cuts(hub: &ClusterStatus, node: NodeId) -> Option<Vec<NodeId>> {
    let is_running =
        |other: &NodeId| hub.node(*other).is_some_and(|other| other.state != NodeState::Down);
    Some(hub.node(node)?.unreachable.iter().copied().filter(is_running).collect())
}

fn summarize(hub: &ClusterStatus) -> Summary {
    let unusual = hub.nodes.iter().filter(|node| node.state != NodeState::Up);
    let leaderless = hub.partitions.iter().filter(|partition| partition.leader.is_none());
    Summary {
        has_leader: true,
        unusual: unusual.map(|node| (node.id, node.state)).collect(),
        unreachable: hub.nodes.iter().flat_map(|node| &node.unreachable).copied().collect(),
        leaderless: leaderless.map(|partition| partition.name).collect(),
        gauges: ClusterGauges {
            sharing_host: count_replicas_sharing_host(hub),
            moves: MoveState::ALL.map(|state| {
                hub.moves.replicas.iter().filter(|planned| planned.state == state).count()
            }),
            lacks_spare_room: !warnings::has_spare_room(hub),
            bytes: 0,
            is_upgrading: hub.find_upgrade().is_some(),
            partitions: hub.partitions.len().saturating_sub(1),
            lacks_partitions: doubling::find_advice(hub).is_some(),
            splits: hub
                .doubling
                .as_ref()
                .map_or(0, |doubling| (doubling.to / 2 - doubling.split).max(1)),
        },
        ..Summary::default()
    }
}
