//! Decides whether the node is ready, for the admin listener.

pub(super) mod control;
pub(super) mod diagnostics;
mod doubling;
pub(super) mod monitor;
pub(super) mod moves;
pub(super) mod overview;
mod resize;
pub(super) mod status;
mod warnings;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ironhub_api::replies::cluster::ClusterStatus;
use ironhub_domain::ids::NodeId;
use ironhub_domain::ids::PartitionId;

use super::cluster::Cluster;

/// Time after the end of its lease for which a node stays ready, so that an election does not take all nodes out of service.
const ELECTION_TIME: Duration = Duration::from_secs(1);
/// The same while the node hears other leaders. If its link to the system leader is cut, that leader moves within this time.
const REPAIR_TIME: Duration = Duration::from_secs(4);

/// The answers of the admin listener, which works before the node belongs to a hub.
#[derive(Default)]
pub(crate) struct Admin {
    pub(super) cluster: OnceLock<Arc<Cluster>>,
    /// The id of the node, if it has started after its removal.
    removed: Option<NodeId>,
    has_caught_up: AtomicBool,
    /// Set by [`announce`](super::tasks::announce).
    pub(super) may_be_ready: Arc<AtomicBool>,
}

impl Admin {
    pub(super) fn new(removed: Option<NodeId>) -> Self {
        Self { removed, ..Self::default() }
    }

    /// The reasons for which the node is not ready.
    pub(super) fn not_ready(&self) -> Vec<String> {
        let Some(cluster) = self.cluster.get() else {
            let reason = if self.removed.is_some() {
                "the node was removed from its hub"
            } else {
                "the node has not joined its hub yet"
            };
            return vec![reason.into()];
        };
        let mut partitions = cluster.replicas().statuses();
        let summary = cluster.overview().summary();
        partitions.retain(|(partition, _)| {
            summary.expected.is_empty() || summary.expected.binary_search(partition).is_ok()
        });
        // Once is enough: a single replica that lags or moves must not take the node out of service.
        if !self.has_caught_up.load(Ordering::Relaxed)
            && partitions.iter().all(|(_, status)| status::has_caught_up(status))
        {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        let is_served = cluster.hub().figures.ready.load(Ordering::Relaxed);
        let knows_leader = partitions.iter().any(|(_, status)| status.leadership.leader.is_some());
        let patience = if knows_leader { REPAIR_TIME } else { ELECTION_TIME };
        let mut reasons = status::not_ready(
            &partitions,
            self.has_caught_up.load(Ordering::Relaxed),
            self.may_be_ready.load(Ordering::Relaxed) && is_served,
            cluster.is_stopping(),
            is_served && cluster.hub().condition.lease.overdue() < patience,
        );
        reasons.extend(
            summary.is_cut_off.then(|| "the node cannot reach several other running nodes".into()),
        );
        reasons
            .extend(cluster.neighbors().peers().ok().and_then(|peers| peers.find_hub_conflict()));
        reasons
    }

    /// Whether the node knows other nodes of its hub.
    pub(super) fn has_peers(&self) -> bool {
        self.cluster.get().is_some_and(|cluster| cluster.members().has_others())
    }

    /// The state of the cluster.
    pub(super) async fn status(self: Arc<Self>) -> ClusterStatus {
        match self.cluster.get() {
            Some(cluster) => cluster.confirmed_status().await,
            None => ClusterStatus { removed: self.removed, ..ClusterStatus::default() },
        }
    }

    pub(super) fn list_leaderless(&self) -> Vec<PartitionId> {
        self.cluster.get().map(|cluster| cluster.list_leaderless()).unwrap_or_default()
    }
}
