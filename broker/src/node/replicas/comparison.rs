//! Compares the replicas of a partition. Replicas that differ from a majority are replaced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ironhub_api::replies::MissingNode;
use ironhub_api::replies::cluster::ReplicaComparison;
use ironhub_cluster::ReplicaId;
use ironhub_cluster::placement::REPLICAS;
use ironhub_domain::ids::{NodeId, PartitionId};

use crate::links::{NodeReplies, ask_all};
use crate::metrics;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::{GetDigest, ReportDamage};

/// Interval between two comparisons, of one partition each. Three nodes with 32 partitions have compared all of them after 33 hours.
const INTERVAL: Duration = Duration::from_secs(3 * 60 * 60);
/// Attempts to find a log index at which all replicas can be compared.
const ATTEMPTS: u32 = 16;
/// The first attempts use an index that exists, because a future one never comes if the writes end.
const PRESENT_ATTEMPTS: u32 = 4;

const REPAIR_HINT: &str = "; the hub replaces the wrong replica if the others are intact, so verify again in some minutes";

/// How fast a node reads its data for a digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Somebody waits for the result.
    #[default]
    Fast,
    /// Leaves most of the disk and the processor to others.
    Slow,
}

/// Compares one partition after the other, as long as the node runs. Only the leader of a partition compares it. Reading all rows also
/// finds damaged files.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    // Not always the same partitions on a node that is often restarted.
    let mut first = rand::random_range(0..=cluster.replicas().device_partitions()) as usize;
    loop {
        // The only node of a hub leads three times as many.
        tokio::time::sleep(if cluster.members().has_one_voter() { INTERVAL / 3 } else { INTERVAL })
            .await;
        let is_led = |id: &PartitionId| {
            cluster.replicas().partition(*id).is_ok_and(|partition| partition.has_lead())
        };
        let all = PartitionId::all(cluster.replicas().device_partitions());
        let Some(partition) = all.clone().skip(first).chain(all).find(is_led) else { continue };
        first = partition.index() + 1;
        match compare(&cluster, partition, Pace::Slow).await.1 {
            Ok(digests) => {
                judge(&cluster, partition, &digests).await;
            }
            Err(reason) => tracing::info!(%partition, reason, "replicas not compared"),
        }
    }
}

/// Compares the replicas of a partition for the operator.
pub(crate) async fn verify(cluster: &Cluster, partition: PartitionId) -> ReplicaComparison {
    let (index, outcome) = compare(cluster, partition, Pace::Fast).await;
    let (digests, reason) = match outcome {
        Ok(digests) if judge(cluster, partition, &digests).await => (digests, String::new()),
        Ok(digests) if find_wrong_nodes(&digests).is_empty() => {
            (digests, "the replicas differ".into())
        }
        Ok(digests) => (digests, format!("the replicas differ{REPAIR_HINT}")),
        Err(reason) if reason.contains("damaged") && !cluster.members().has_one_voter() => {
            (BTreeMap::new(), reason + REPAIR_HINT)
        }
        Err(reason) => (BTreeMap::new(), reason),
    };
    ReplicaComparison { name: partition, index, equal: reason.is_empty(), digests, reason }
}

/// Returns whether all replicas are equal. Otherwise reports them, and has those replaced that differ from a majority.
async fn judge(
    cluster: &Cluster,
    partition: PartitionId,
    digests: &BTreeMap<NodeId, String>,
) -> bool {
    let first = digests.values().next();
    if digests.values().all(|digest| Some(digest) == first) {
        return true;
    }
    metrics::partitions::count_difference();
    let wrong = find_wrong_nodes(digests);
    tracing::error!(%partition, ?digests, ?wrong, "the replicas of this partition differ");
    for node in wrong {
        if let Err(error) = cluster.call(node, ReportDamage { partition }).await {
            tracing::error!(%partition, node = node.0, error, "the wrong replica is not replaced");
        }
    }
    false
}

/// The nodes whose digest differs from that of a majority. Empty if no majority agrees.
fn find_wrong_nodes(digests: &BTreeMap<NodeId, String>) -> Vec<NodeId> {
    let majority = digests.values().find(|digest| {
        digests.values().filter(|other| other == digest).count() * 2 > digests.len()
    });
    let Some(right) = majority else {
        return Vec::new();
    };
    digests.iter().filter(|(_, digest)| *digest != right).map(|(node, _)| *node).collect()
}

/// The digests of all replicas at the same log index, by node.
async fn compare(
    cluster: &Cluster,
    partition: PartitionId,
    pace: Pace,
) -> (u64, Result<BTreeMap<NodeId, String>, String>) {
    let status = match cluster.replicas().partition(partition) {
        Ok(partition) => partition.status(),
        Err(error) => return (0, Err(error.to_string())),
    };
    let members = &status.members;
    if members.voters.is_empty() {
        return (
            0,
            Err(format!("node {} has no working replica of this partition", cluster.node())),
        );
    }
    // Beside three voters, a learner may be the target of a move, or the copy of the system partition on a lost node.
    let is_current = |replica| {
        status
            .lag
            .iter()
            .any(|(id, lag)| *id == replica && lag.is_some_and(|lag| lag < status.applied))
    };
    let is_required = |replica: &ReplicaId| {
        members.voters.len() < REPLICAS || members.voters.contains(replica) || is_current(*replica)
    };
    let nodes: Vec<NodeId> =
        members.replicas().filter(is_required).map(|replica| replica.node()).collect();
    let mut index = status.applied;
    for attempt in 0..ATTEMPTS {
        let ask = |node| cluster.call(node, GetDigest { partition, index, pace });
        let NodeReplies { replies, missing } = ask_all(nodes.clone(), ask).await;
        if let Some(MissingNode { node, reason }) = missing.first() {
            return (index, Err(format!("node {node}: {reason}")));
        }
        let mut digests = BTreeMap::new();
        let mut beyond = 0;
        for (node, outcome) in replies {
            match outcome {
                Ok(digest) => drop(digests.insert(node, digest)),
                Err(applied) => beyond = beyond.max(applied),
            }
        }
        if beyond == 0 {
            return (index, Ok(digests));
        }
        // The partition is being written. All replicas can show their state at an index that is still to come.
        index = beyond + attempt.checked_sub(PRESENT_ATTEMPTS).map_or(0, |doubled| 8 << doubled);
    }
    (index, Err("the partition changes too fast to compare its replicas".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_decides_which_replica_is_wrong() {
        for (digests, expected) in [
            ("aaa", vec![]),
            ("aab", vec![3]),
            ("baa", vec![1]),
            ("abc", vec![]),
            ("ab", vec![]),
            ("abaac", vec![2, 5]),
        ] {
            let digests = (1..).map(NodeId).zip(digests.chars().map(String::from)).collect();
            assert_eq!(
                find_wrong_nodes(&digests),
                Vec::from_iter(expected.into_iter().map(NodeId)),
                "{digests:?}"
            );
        }
    }
}
