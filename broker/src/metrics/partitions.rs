//! Metrics of the cluster: the replicas on this node, and the nodes of the hub.

use ironhub_api::replies::cluster::{ClusterStatus, NodeState, NodeStatus};
use ironhub_cluster::partition::GroupStatus;
use ironhub_domain::ids::PartitionId;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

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
/// The largest number of nodes on the same machine.
const SHARING: &str = "ironhub.cluster.nodes.sharing.host";

pub(super) fn describe() {
    describe_gauge!(REPLICAS, Unit::Count, "replicas on this node");
    describe_gauge!(LEADING, Unit::Count, "replicas on this node that lead their partition");
    describe_gauge!(LEADERLESS, Unit::Count, "partitions without a leader, as this node knows");
    describe_gauge!(FAILED, Unit::Count, "replicas on this node that stopped with an error");
    describe_counter!(DIFFERING, Unit::Count, "comparisons that found different replicas");
    counter!(DIFFERING).increment(0);
    describe_gauge!(QUEUED, Unit::Count, "commands that wait for the log");
    describe_gauge!(UNAPPLIED, Unit::Count, "committed log entries that are not applied yet");
    describe_gauge!(NODES, Unit::Count, "nodes of the hub, by state");
    describe_gauge!(SHARING, Unit::Count, "largest number of running nodes on the same host");
}

/// The replicas of a partition differ.
pub(crate) fn count_difference() {
    counter!(DIFFERING).increment(1);
}

/// Updates the metrics from the status of all replicas on this node, and the status of the cluster.
pub(crate) fn sample(replicas: &[(PartitionId, GroupStatus)], cluster: &ClusterStatus) {
    let mut count = 0;
    let mut leading = 0;
    let mut leaderless = 0;
    let mut failed = 0;
    let mut queued = 0;
    let mut unapplied = 0;
    for (_, status) in replicas {
        count += 1;
        leading += u32::from(status.leadership.leading);
        leaderless += u32::from(status.leadership.leader.is_none());
        failed += u32::from(status.failure.is_some() || status.damaged);
        queued += status.queued;
        unapplied += status.committed.saturating_sub(status.applied);
    }
    gauge!(REPLICAS).set(f64::from(count));
    gauge!(LEADING).set(f64::from(leading));
    gauge!(LEADERLESS).set(f64::from(leaderless));
    gauge!(FAILED).set(f64::from(failed));
    gauge!(QUEUED).set(queued as f64);
    gauge!(UNAPPLIED).set(unapplied as f64);
    for state in NodeState::ALL {
        gauge!(NODES, "state" => state.label()).set(cluster.nodes_in(state).len() as f64);
    }
    gauge!(SHARING).set(nodes_sharing_host(&cluster.nodes) as f64);
}

/// The largest number of nodes on the same machine, as far as the operator named the machines.
fn nodes_sharing_host(nodes: &[NodeStatus]) -> usize {
    let hosts = nodes.iter().filter_map(|node| node.host.as_ref()).filter(|host| !host.is_empty());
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
            assert_eq!(nodes_sharing_host(&nodes), expected, "{hosts:?}");
        }
    }
}
