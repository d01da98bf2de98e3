//! The replies of `/cluster` (docs/operations/cluster.md), and the rule that says whether a node can stop.

mod problems;

use std::collections::{BTreeMap, BTreeSet};

use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::monitor::Resources;
use ironhub_domain::partition::{DoublingPhase, UnreadPartitions};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use serde::{Deserialize, Serialize};

pub use problems::list_problems;

/// `GET /cluster`. The lists are empty on a node that has not joined a hub yet.
///
/// Programs decide from it whether a node may stop, so even members that can be null are required.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus<N = NodeStatus> {
    pub hub: Readiness,
    /// The programs of the nodes may be newer.
    pub version: ClusterVersion,
    pub nodes: Vec<N>,
    /// The system partition comes first.
    pub partitions: Vec<PartitionStatus>,
    /// The id of the node that answers, if it was removed from its hub.
    #[serde(deserialize_with = "Option::deserialize")]
    pub removed: Option<NodeId>,
    pub moves: Moves,
    #[serde(deserialize_with = "Option::deserialize")]
    pub doubling: Option<DoublingStatus>,
    /// The number of nodes in the join list of a new hub that have yet to join it, up to its third node.
    #[serde(default)]
    pub awaited_nodes: usize,
    /// Weaknesses of a hub that works, each with advice.
    pub warnings: Vec<String>,
}

/// `POST /cluster/finalize`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Finalization {
    pub version: ClusterVersion,
    /// Equals `version` if no upgrade was open.
    pub previous: ClusterVersion,
}

/// A doubling of the partitions that has not ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DoublingStatus {
    /// The number of device partitions afterwards.
    pub to: u32,
    /// The number of partitions that were split, at most half of `to`.
    pub split: u32,
    pub phase: DoublingPhase,
    pub started: UnixMs,
    /// The consumer groups for which it waits.
    pub unread: Vec<UnreadPartitions>,
    /// The present step as a text, with the reason if it makes no progress.
    pub step: String,
}

/// The replicas that have yet to move. Empty while the system partition has no leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Moves {
    /// The operator has cancelled all moves except repairs.
    pub paused: bool,
    /// The time that the moves need at the rate limit, if none of them is blocked.
    pub remaining_seconds: u64,
    pub replicas: Vec<MoveStatus>,
}

/// A move of one replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub partition: PartitionId,
    pub from: NodeId,
    /// `None` if no node can take the replica.
    pub to: Option<NodeId>,
    pub cause: MoveCause,
    pub state: MoveState,
    /// Why it does not run. Empty while it runs.
    pub reason: String,
    /// The estimated size of the replica.
    pub bytes: u64,
    /// The bytes that the receiving node has fetched since its start.
    pub copied_bytes: u64,
}

/// Why a replica moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MoveCause {
    /// Its node is lost.
    Repair,
    /// Its node is leaving.
    Removal,
    /// It shares a zone or a host with another replica.
    Spread,
    /// Its node has more than its share.
    Balance,
}

/// The state of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MoveState {
    Running,
    /// It starts by itself.
    Queued,
    /// It needs a node, disk space, or the operator.
    Blocked,
}

impl MoveState {
    pub const ALL: [Self; 3] = [Self::Running, Self::Queued, Self::Blocked];

    /// The name in JSON and in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Queued => "queued",
            Self::Blocked => "blocked",
        }
    }
}

/// The reply to a removal of nodes, or to its cancellation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Removal {
    /// Those of the nodes in the request that are leaving, or have just been removed.
    pub leaving: Vec<NodeId>,
    /// The removed nodes that may join again, if their processes still run.
    pub returning: Vec<NodeId>,
}

/// `POST /cluster/connections/rebalance`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rebalancing {
    /// The number of connections that each node has begun to close.
    pub closing: BTreeMap<NodeId, usize>,
    /// The time that this takes.
    pub seconds: u64,
}

/// Whether the leader of the system partition accepts clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Readiness {
    #[default]
    Starting,
    Ready,
}

/// A member of the hub.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: NodeId,
    /// Without a port. Empty if the node is locked out.
    pub address: String,
    pub zone: String,
    /// The machine on which it runs. `None` while it is down.
    #[serde(deserialize_with = "Option::deserialize")]
    pub host: Option<String>,
    pub state: NodeState,
    /// The operator keeps leaders away from it.
    pub draining: bool,
    /// Nodes stop in this order. 0 if it is already stopping.
    #[serde(deserialize_with = "Option::deserialize")]
    pub stop_turn: Option<u32>,
    /// The version of its program. `None` while it is down.
    #[serde(deserialize_with = "Option::deserialize")]
    pub version: Option<String>,
    pub connections: usize,
    /// The number of partitions that it leads.
    pub leaders: usize,
    /// The number of device partitions in which it votes.
    pub replicas: usize,
    /// The estimated size of these replicas, and of its files.
    pub bytes: u64,
    /// The bytes of further replicas that it can take. 0 while it is down.
    pub room_bytes: u64,
    /// The node was down for `cluster.replace_after_seconds`, so the hub rebuilds its data on other nodes.
    pub replaced: bool,
    /// While it is being removed: the step at which this is.
    #[serde(deserialize_with = "Option::deserialize")]
    pub removal: Option<String>,
    /// The nodes that it cannot reach.
    pub unreachable: BTreeSet<NodeId>,
    /// The nodes to which the network loses large packets.
    pub loses_large_packets: BTreeSet<NodeId>,
    /// It has not yet fetched the copies of files that it lacked at its start, or not looked for those of a changed list of nodes.
    pub fetching_files: bool,
    /// Copies of files that it has yet to fetch.
    pub missing_files: u64,
    /// Files of which it has found no intact copy on any node.
    pub lost_files: u64,
}

impl NodeStatus {
    /// `HOST:PORT` of a listener of this node.
    pub fn listener(&self, port: &str) -> String {
        let host = &self.address;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeState {
    Up,
    /// It lacks replicas or files.
    Joining,
    /// It is drained or stopping.
    Draining,
    /// It is being removed.
    Leaving,
    /// It does not answer.
    #[default]
    Down,
}

impl NodeState {
    pub const ALL: [Self; 5] = [Self::Up, Self::Joining, Self::Draining, Self::Leaving, Self::Down];

    /// The name in JSON and in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Leaving => "leaving",
            Self::Down => "down",
        }
    }
}

/// A node as the console shows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeDetails {
    #[serde(flatten)]
    pub status: NodeStatus,
    pub resources: Option<Resources>,
    /// See [`ClusterStatus::find_obstacle`].
    pub obstacle: Option<String>,
}

/// The replicas of a partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub name: PartitionId,
    /// For scripts only: the position in the list of partitions.
    pub id: usize,
    /// For scripts only: the name of a device partition. `None` for the system partition.
    #[serde(deserialize_with = "Option::deserialize")]
    pub event_partition: Option<String>,
    #[serde(deserialize_with = "Option::deserialize")]
    pub leader: Option<NodeId>,
    /// The replicas with a vote.
    pub replicas: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// The nodes that should vote. They differ from `replicas` during a move.
    pub wanted: BTreeSet<NodeId>,
    /// The estimated size of a replica.
    pub bytes: u64,
    /// As its leader has reported.
    pub devices: u64,
    /// The replicas that lag or do not answer.
    pub behind: BTreeSet<NodeId>,
    /// A running node has yet to confirm the last change of the replicas.
    pub changing: bool,
    /// The replicas that have stopped with an error, or are damaged.
    pub failed: BTreeSet<NodeId>,
    /// The replicas that run although a part of their data is damaged.
    #[serde(default)]
    pub damaged: BTreeSet<NodeId>,
    pub term: u64,
    pub applied_index: u64,
}

impl ClusterStatus {
    /// The version of the newest program, if the hub does not work with it yet.
    pub fn find_upgrade(&self) -> Option<ClusterVersion> {
        let programs = self.nodes.iter().filter_map(|node| node.version.as_ref()?.parse().ok());
        programs.max().filter(|newest| *newest > self.version)
    }

    /// Whether the hub is meant to have three nodes, and some data is not on three yet.
    pub fn is_growing(&self) -> bool {
        let lacks_voters = |partition: &PartitionStatus| {
            partition.leader.is_some() && partition.replicas.len() < 3
        };
        self.awaited_nodes > 0 || self.nodes.len() >= 3 && self.partitions.iter().any(lacks_voters)
    }

    pub fn is_ready(&self) -> bool {
        self.hub == Readiness::Ready
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// All nodes except this one.
    pub fn others(&self, id: NodeId) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.iter().filter(move |node| node.id != id)
    }

    pub fn nodes_in(&self, state: NodeState) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.state == state).map(|node| node.id).collect()
    }

    pub fn leader_of(&self, partition: PartitionId) -> Option<NodeId> {
        // A complete list has the partition at its index. Callers ask for all partitions in turn.
        let expected = self.partitions.get(partition.index());
        expected.into_iter().chain(&self.partitions).find(|status| status.name == partition)?.leader
    }

    /// Whether a node leads any partition.
    pub fn is_leader(&self, node: NodeId) -> bool {
        self.partitions.iter().any(|partition| partition.leader == Some(node))
    }

    /// Whether the hub works without a device partition, because that has no leader.
    pub fn is_lost(&self, partition: PartitionId) -> bool {
        self.is_ready() && partition != PartitionId::System && self.leader_of(partition).is_none()
    }

    /// Why the hub would stop with this node. `None` if the node can stop.
    pub fn find_obstacle(&self, node: NodeId) -> Option<String> {
        let Some(own) = self.node(node) else { return Some(format!("the hub has no node {node}")) };
        // A hub of one node always stops with it, so there is nothing to wait for.
        if self.nodes.len() == 1 {
            return None;
        }
        let staying = self.others(node).filter(|other| match (other.state, own.stop_turn) {
            (NodeState::Up | NodeState::Joining, _) => true,
            (NodeState::Leaving, _) if !other.draining && other.stop_turn.is_none() => true,
            // A node that was only drained keeps running.
            (NodeState::Draining | NodeState::Leaving, Some(own)) => {
                other.stop_turn.is_none_or(|turn| turn > own)
            }
            (NodeState::Draining | NodeState::Leaving, None) | (NodeState::Down, _) => false,
        });
        let staying: BTreeSet<NodeId> = staying.map(|other| other.id).collect();
        if self.others(node).any(|other| !other.unreachable.is_disjoint(&staying)) {
            return Some("the other nodes cannot reach each other".into());
        }
        let needing = self.partitions.iter().filter(|partition| {
            partition.replicas.is_empty()
                || partition.replicas.contains(&node)
                || partition.wanted.contains(&node)
        });
        for PartitionStatus { name, replicas, behind, .. } in needing {
            let current = replicas.difference(behind).filter(|voter| **voter != node);
            let (left, leaving): (Vec<NodeId>, Vec<NodeId>) =
                current.partition(|voter| staying.contains(voter));
            let (left, all) = (left.len(), replicas.len());
            let needed = all / 2 + 1;
            if left < needed {
                let drained = self
                    .nodes_in(NodeState::Draining)
                    .into_iter()
                    .find(|other| leaving.contains(other));
                return Some(match drained.filter(|_| left + 1 == needed) {
                    Some(other) => format!("node {other} is drained; undrain or restart it first"),
                    None => format!(
                        "partition {name} would have {left} of {all} replicas, and needs {needed}"
                    ),
                });
            }
        }
        // Any two nodes share some files with this one, unless they are in its zone and the hub has three.
        let has_zones = BTreeSet::from_iter(self.nodes.iter().map(|node| &node.zone)).len() >= 3;
        let sharing = self
            .others(node)
            .filter(|other| !other.replaced && (!has_zones || other.zone != own.zone));
        let lacking = sharing.filter(|other| {
            other.fetching_files || other.missing_files > 0 || !staying.contains(&other.id)
        });
        (lacking.count() >= 2.min(self.nodes.len() - 1))
            .then(|| format!("node {node} may have the only copies of some files"))
    }

    /// The connections above the mean, for each serving node that has clearly more than its share. The tolerance is a tenth, because
    /// clients return to a random node. In a large hub, one empty node hardly raises the share of the others. So there is no
    /// tolerance while a node has less than three quarters of the mean.
    pub fn find_surplus(&self) -> BTreeMap<NodeId, usize> {
        let serving = self
            .nodes
            .iter()
            .filter(|node| matches!(node.state, NodeState::Up | NodeState::Joining));
        let mean = serving
            .clone()
            .map(|node| node.connections)
            .sum::<usize>()
            .div_ceil(serving.clone().count().max(1));
        let has_idle = serving.clone().any(|node| node.connections + 1 < mean * 3 / 4);
        let tolerance = if has_idle { 0 } else { mean / 10 + 1 };
        let full = serving.filter(|node| node.connections > mean + tolerance);
        full.map(|node| (node.id, node.connections - mean)).collect()
    }

    /// Adds the obstacle and the resources of each node.
    pub fn with_details(
        self,
        resources: impl Fn(NodeId) -> Option<Resources>,
    ) -> ClusterStatus<NodeDetails> {
        let nodes = self.nodes.iter().map(|node| NodeDetails {
            status: node.clone(),
            resources: resources(node.id),
            obstacle: self.find_obstacle(node.id),
        });
        ClusterStatus {
            nodes: nodes.collect(),
            hub: self.hub,
            version: self.version,
            partitions: self.partitions,
            removed: self.removed,
            awaited_nodes: self.awaited_nodes,
            moves: self.moves,
            doubling: self.doubling,
            warnings: self.warnings,
        }
    }
}

/// `POST /cluster/partitions/{id}/verify`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicaComparison {
    pub name: PartitionId,
    /// The log index at which the replicas were compared.
    pub index: u64,
    pub equal: bool,
    /// By node. Empty if the replicas could not be compared.
    pub digests: BTreeMap<NodeId, String>,
    /// Empty if they are equal.
    pub reason: String,
}

/// `POST /cluster/files/{part}/verify`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FileVerification {
    pub part: u64,
    /// The number of all parts.
    pub parts: u64,
    pub nodes: Vec<VerifiedFiles>,
}

/// The copies of files that one node has read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct VerifiedFiles {
    pub id: NodeId,
    pub checked: u64,
    /// They were missing or damaged, and are intact now.
    pub repaired: u64,
    pub failed: u64,
    /// Why the node has not answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The result of `ironhub cluster recover`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recovery {
    pub node: NodeId,
    /// The nodes that can return only with an empty data directory.
    pub lost_nodes: Vec<NodeId>,
    /// False if nothing was changed.
    pub recovered: bool,
    pub partitions: Vec<PartitionCopy>,
    /// Why the recovery is refused: one text for each partition of which a running node has a better copy.
    pub objections: Vec<String>,
    /// The nodes that could not be asked for their copies.
    pub missing_nodes: Vec<super::MissingNode>,
}

/// The copy of a partition on a stopped node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionCopy {
    pub name: PartitionId,
    /// The index of the last log entry.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    pub last_event: Option<UnixMs>,
    /// The nodes that should have a copy, as far as this node knows. If it is not among them, theirs are probably newer.
    pub nodes: Vec<NodeId>,
    /// Why the partition cannot continue with this copy.
    pub failure: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_a_surplus_if_one_is_far_above_or_below_the_mean() {
        for (last, surplus) in [(1000, 0), (1100, 0), (1200, 190), (800, 0), (0, 19 * 50)] {
            let nodes = (1..=20).map(|id| NodeStatus {
                id: NodeId(id),
                state: NodeState::Up,
                connections: if id == 20 { last } else { 1000 },
                ..NodeStatus::default()
            });
            let hub = ClusterStatus { nodes: nodes.collect(), ..ClusterStatus::default() };
            assert_eq!(hub.find_surplus().values().sum::<usize>(), surplus, "{last}");
        }
    }

    #[test]
    fn a_status_with_a_renamed_member_is_refused() {
        let status = ClusterStatus {
            nodes: vec![NodeStatus::default()],
            partitions: vec![PartitionStatus::default()],
            ..ClusterStatus::default()
        };
        let text = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<ClusterStatus>(&text).unwrap(), status);
        for (end_of_name, _) in text.match_indices("\":") {
            let mut renamed = text.clone();
            renamed.insert(end_of_name, '2');
            // In a rolling upgrade, the status can come from version 0.2, which lacks these.
            let is_optional = ["\"awaited_nodes", "\"damaged"]
                .iter()
                .any(|name| text[..end_of_name].ends_with(name));
            let parsed = serde_json::from_str::<ClusterStatus>(&renamed);
            assert_eq!(parsed.is_ok(), is_optional, "{renamed}");
        }
    }
}
