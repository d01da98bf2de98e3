//! Metrics of the cluster: the replicas on this node, and the nodes of the hub.

use std::collections::BTreeMap;

use ironhub_api::replies::cluster::{ClusterStatus, MoveState, NodeState, NodeStatus};
use ironhub_cluster::partition::GroupStatus;
use ironhub_domain::ids::{NodeId, PartitionId};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use serde::{Deserialize, Serialize};

/// Replicas on this node.
const REPLICAS: &str = "ironhub.partitions.replicas";
/// Replicas on this node that lead their partition.
const LEADING: &str = "ironhub.partitions.leading";
/// Partitions whose leader this node does not know.
const LEADERLESS: &str = "ironhub.partitions.leaderless";
/// Replicas on this node that stopped because of an error, or have damaged data.
const FAILED: &str = "ironhub.partitions.failed";
/// Comparisons in which the replicas of a partition differed.
const DIFFERING: &str = "ironhub.partitions.differing.total";
/// Commands that wait until they are part of a log entry.
const QUEUED: &str = "ironhub.partitions.queued.commands";
/// Committed log entries that this node has not applied yet.
const UNAPPLIED: &str = "ironhub.partitions.unapplied.entries";
/// Nodes of the hub, by state.
const NODES: &str = "ironhub.cluster.nodes";
/// The largest number of nodes of one partition on the same machine.
const SHARING: &str = "ironhub.cluster.nodes.sharing.host";
/// Moves of replicas in the hub, by state.
const MOVES: &str = "ironhub.cluster.moves";
/// 1 if the other nodes have no room for the replicas of a lost node.
const NO_SPARE_ROOM: &str = "ironhub.cluster.spare.room.missing";
/// The size of the replicas on this node.
const BYTES: &str = "ironhub.partitions.bytes";
/// Device partitions of the hub.
const PARTITIONS: &str = "ironhub.cluster.partitions";
/// 1 if the partitions should be doubled.
const DOUBLING_DUE: &str = "ironhub.cluster.doubling.due";
/// Splits that the running doubling has yet to complete.
const SPLITS: &str = "ironhub.cluster.splits.remaining";
/// 1 while a node has a newer program than the hub uses.
const UPGRADE_OPEN: &str = "ironhub.cluster.upgrade.open";

/// The figures that a node gets from the system leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterGauges {
    pub(crate) sharing_host: usize,
    /// In the order of [`MoveState::ALL`].
    pub(crate) moves: [usize; MoveState::ALL.len()],
    pub(crate) lacks_spare_room: bool,
    pub(crate) bytes: u64,
    pub(crate) partitions: usize,
    pub(crate) lacks_partitions: bool,
    pub(crate) splits: u32,
    pub(crate) is_upgrading: bool,
}

pub(super) fn describe() {
    describe_gauge!(UPGRADE_OPEN, Unit::Count, "1 until an upgrade is finalized");
    describe_gauge!(PARTITIONS, Unit::Count, "device partitions of the hub");
    describe_gauge!(DOUBLING_DUE, Unit::Count, "1 if the partitions should be doubled");
    describe_gauge!(SPLITS, Unit::Count, "splits that the running doubling has yet to complete");
    describe_gauge!(MOVES, Unit::Count, "replicas of the hub that have yet to move, by state");
    describe_gauge!(
        NO_SPARE_ROOM,
        Unit::Count,
        "1 if the other nodes have no room for the replicas of a lost node"
    );
    describe_gauge!(BYTES, Unit::Bytes, "estimated size of the replicas and files on this node");
    describe_gauge!(REPLICAS, Unit::Count, "replicas on this node");
    describe_gauge!(LEADING, Unit::Count, "replicas on this node that lead their partition");
    describe_gauge!(LEADERLESS, Unit::Count, "partitions without a leader, as this node knows");
    describe_gauge!(FAILED, Unit::Count, "replicas on this node that stopped with an error");
    describe_counter!(DIFFERING, Unit::Count, "comparisons that found different replicas");
    counter!(DIFFERING).increment(0);
    describe_gauge!(QUEUED, Unit::Count, "commands that wait for the log");
    describe_gauge!(UNAPPLIED, Unit::Count, "committed log entries that are not applied yet");
    describe_gauge!(NODES, Unit::Count, "nodes of the hub, by state");
    describe_gauge!(
        SHARING,
        Unit::Count,
        "largest number of running nodes of one partition on the same host"
    );
}

/// The replicas of a partition differ.
pub(crate) fn count_difference() {
    counter!(DIFFERING).increment(1);
}

/// Updates the metrics from the status of all replicas on this node.
pub(crate) fn sample(replicas: &[(PartitionId, GroupStatus)]) {
    let mut count = 0;
    let mut leading = 0;
    let mut failed = 0;
    let mut queued = 0;
    let mut unapplied = 0;
    for (_, status) in replicas {
        count += u32::from(status.replica.is_some());
        leading += u32::from(status.leadership.leading);
        failed += u32::from(status.failure.is_some() || status.damaged);
        queued += status.queued;
        unapplied += status.committed.saturating_sub(status.applied);
    }
    gauge!(REPLICAS).set(f64::from(count));
    gauge!(LEADING).set(f64::from(leading));
    gauge!(FAILED).set(f64::from(failed));
    gauge!(QUEUED).set(queued as f64);
    gauge!(UNAPPLIED).set(unapplied as f64);
}

/// Updates the metrics about the whole cluster.
pub(crate) fn sample_cluster(
    nodes: &BTreeMap<NodeId, NodeState>,
    leaderless: usize,
    gauges: ClusterGauges,
) {
    for state in NodeState::ALL {
        gauge!(NODES, "state" => state.label())
            .set(nodes.values().filter(|known| **known == state).count() as f64);
    }
    for (state, count) in MoveState::ALL.into_iter().zip(gauges.moves) {
        gauge!(MOVES, "state" => state.label()).set(count as f64);
    }
    gauge!(LEADERLESS).set(leaderless as f64);
    gauge!(SHARING).set(gauges.sharing_host as f64);
    gauge!(NO_SPARE_ROOM).set(f64::from(gauges.lacks_spare_room));
    gauge!(BYTES).set(gauges.bytes as f64);
    gauge!(PARTITIONS).set(gauges.partitions as f64);
    gauge!(DOUBLING_DUE).set(f64::from(gauges.lacks_partitions));
    gauge!(SPLITS).set(gauges.splits);
    gauge!(UPGRADE_OPEN).set(f64::from(gauges.is_upgrading));
}

/// The largest number of replicas of a device partition on the same machine. Nodes without a common partition may share one.
pub(crate) fn count_replicas_sharing_host(hub: &ClusterStatus) -> usize {
    let partitions = hub.partitions.iter().skip(1);
    partitions
        .map(|partition| {
            nodes_sharing_host(partition.wanted.iter().filter_map(|node| hub.node(*node)))
        })
        .max()
        .unwrap_or(0)
}

/// The largest number of nodes on the same machine, as far as the operator named the machines.
fn nodes_sharing_host<'a>(nodes: impl Iterator<Item = &'a NodeStatus> + Clone) -> usize {
    let hosts = nodes.filter_map(|node| node.host.as_ref()).filter(|host| !host.is_empty());
    hosts
        .clone()
        .map(|host| hosts.clone().filter(|other| *other == host).count())
        .max()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn nodes_on_the_same_host_are_counted() {
        for (hosts, expected) in [
            ([Some("a"), Some("b"), Some("c")], 1),
            ([Some("a"), Some("b"), Some("a")], 2),
            ([Some("a"), Some("a"), Some("a")], 3),
            ([Some("a"), Some("a"), None], 2),
            ([Some(""), Some(""), Some("")], 0),
        ] {
            let nodes = hosts
                .map(|host| NodeStatus { host: host.map(String::from), ..NodeStatus::default() });
            assert_eq!(nodes_sharing_host(nodes.iter()), expected, "{hosts:?}");
        }
    }
}
