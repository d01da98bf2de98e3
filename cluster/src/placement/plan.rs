//! Decides which nodes should have the replicas of each partition: consistent hashing with bounded load.
//!
//! A hash alone gives the fullest node half as much again as the mean, and a bound that is applied from scratch moves twice the
//! share of a new node. So [`plan`] starts from the present placement and changes as little as it can. The rendezvous hash chooses
//! among equal candidates. The rules, by rank:
//!
//! 1. A node gets no replica for which its disk has no room.
//! 2. Each partition has [`REPLICAS`] replicas on active nodes.
//! 3. They are in different zones, and then on different hosts, where possible.
//! 4. The nodes have the same number of replicas, or one more, as far as the rules above permit. But differences
//!    between zones alone move replicas only to a new node: otherwise a node that leaves would often move more than its share.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use super::mix;
use crate::NodeId;

/// The number of voting replicas of a device partition, if the hub has as many nodes.
pub const REPLICAS: usize = 3;
/// Every node depends on the system partition. From this number of nodes on, it has five voters and survives two failures.
const FIVE_VOTERS_FROM: usize = 7;

/// Whether a node should have replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeRole {
    /// It should have its share, also while it restarts.
    #[default]
    Active,
    /// The operator removes it.
    Leaving,
    /// The node was down beyond the time limit. Other nodes take its replicas.
    Lost,
}

/// A member of the hub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedNode {
    /// The node.
    pub id: NodeId,
    /// Nodes without a zone are in the same one.
    pub zone: String,
    /// Nodes without a host are on different ones.
    pub host: String,
    /// Only active nodes get replicas.
    pub role: NodeRole,
    /// It has joined or returned, and the moves have not ended since.
    pub is_new: bool,
    /// Seconds for which it has not answered. `None` while it runs.
    pub down_seconds: Option<u64>,
    /// Bytes of further replicas that it can take.
    pub room: u64,
}

/// A device partition. Its position in a list is its number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedPartition {
    /// The nodes in the stored table, in ascending order. They differ from `voters` during a move.
    pub wanted: Vec<NodeId>,
    /// The nodes whose replicas vote, in ascending order.
    pub voters: Vec<NodeId>,
    /// Its leader, from which a new replica fetches the data.
    pub leader: Option<NodeId>,
    /// The size of a replica.
    pub bytes: u64,
}

/// The pairs of nodes that share a zone, and those that share a host. Lower is better.
pub(super) type Overlap = (usize, usize);

/// The overlap of one node with some others.
pub(super) fn overlap<'a>(
    node: &PlannedNode,
    others: impl Iterator<Item = &'a PlannedNode>,
) -> Overlap {
    others.fold((0, 0), |(zones, hosts), other| {
        (
            zones + usize::from(other.zone == node.zone),
            hosts + usize::from(!node.host.is_empty() && other.host == node.host),
        )
    })
}

/// Returns the nodes that each partition should have in the end, in ascending order. They are fewer than [`REPLICAS`] if no other
/// active node has room. A placement that follows the rules is returned unchanged.
pub fn plan(nodes: &[PlannedNode], partitions: &[PlannedPartition]) -> Vec<Vec<NodeId>> {
    let mut draft = Draft::new(nodes, partitions);
    for partition in 0..partitions.len() {
        draft.fill(partition);
        while draft.spread(partition) {}
    }
    while draft.even_out() {}
    let ids =
        |places: &Vec<usize>| BTreeSet::from_iter(places.iter().map(|node| draft.nodes[*node].id));
    draft.places.iter().map(|places| Vec::from_iter(ids(places))).collect()
}

/// Returns the voters of the system partition, in ascending order. All other nodes are its learners and have its data, so a voter
/// that is down for `patience_seconds` is replaced at no cost.
pub fn plan_system(nodes: &[PlannedNode], wanted: &[NodeId], patience_seconds: u64) -> Vec<NodeId> {
    let active = nodes.iter().filter(|node| node.role == NodeRole::Active).count();
    let count = if active >= FIVE_VOTERS_FROM { 5 } else { REPLICAS };
    let mut voters: Vec<&PlannedNode> = Vec::new();
    while voters.len() < count {
        let best = nodes.iter().filter(|node| !voters.contains(node)).min_by_key(|node| {
            let is_new = !wanted.contains(&node.id);
            let is_absent =
                node.down_seconds.is_some_and(|seconds| is_new || seconds >= patience_seconds);
            (
                is_absent,
                node.role != NodeRole::Active,
                overlap(node, voters.iter().copied()),
                is_new,
                node.id,
            )
        });
        let Some(best) = best else { break };
        voters.push(best);
    }
    Vec::from_iter(BTreeSet::from_iter(voters.iter().map(|node| node.id)))
}

/// A placement in progress. Nodes and partitions are positions in its lists.
struct Draft<'a> {
    /// The active nodes.
    nodes: Vec<&'a PlannedNode>,
    partitions: &'a [PlannedPartition],
    /// The overlap of each pair of nodes, because comparing names would take most of the time.
    overlaps: Vec<Vec<Overlap>>,
    /// Some zone has several nodes.
    has_shared_zones: bool,
    /// The nodes of each partition.
    places: Vec<Vec<usize>>,
    /// The partitions of each node.
    held: Vec<BTreeSet<usize>>,
    /// The bytes of the replicas that each node would have to fetch. The space that it would free does not count before it is free.
    incoming: Vec<u64>,
}

/// The last move of a chain of moves that ends at some node.
#[derive(Clone, Copy)]
struct Link {
    /// The replicas that the chain moves in addition to those that move anyway.
    cost: usize,
    length: usize,
    /// The node that has one replica fewer afterwards.
    origin: usize,
    /// The partition and the node that gives it up. `None` at the start of the chain.
    from: Option<(usize, usize)>,
    /// The rendezvous weight of the move.
    weight: u64,
}

impl<'a> Draft<'a> {
    fn new(nodes: &'a [PlannedNode], partitions: &'a [PlannedPartition]) -> Self {
        let nodes = Vec::from_iter(nodes.iter().filter(|node| node.role == NodeRole::Active));
        let row = |node: &&PlannedNode| {
            nodes.iter().map(|other| overlap(node, [*other].into_iter())).collect()
        };
        let zones = BTreeSet::from_iter(nodes.iter().map(|node| &node.zone)).len();
        let mut draft = Self {
            overlaps: nodes.iter().map(row).collect(),
            has_shared_zones: zones < nodes.len(),
            places: vec![Vec::new(); partitions.len()],
            held: vec![BTreeSet::new(); nodes.len()],
            incoming: vec![0; nodes.len()],
            nodes,
            partitions,
        };
        for (at, partition) in partitions.iter().enumerate() {
            for node in 0..draft.nodes.len() {
                if partition.wanted.contains(&draft.nodes[node].id) && draft.can_take(at, node) {
                    draft.add(at, node);
                }
            }
        }
        draft
    }

    fn has_data(&self, partition: usize, node: usize) -> bool {
        self.partitions[partition].voters.contains(&self.nodes[node].id)
    }

    fn bytes_to_fetch(&self, partition: usize, node: usize) -> u64 {
        if self.has_data(partition, node) { 0 } else { self.partitions[partition].bytes }
    }

    fn can_take(&self, partition: usize, node: usize) -> bool {
        let room = self.nodes[node].room.saturating_sub(self.incoming[node]);
        !self.places[partition].contains(&node) && self.bytes_to_fetch(partition, node) <= room
    }

    fn add(&mut self, partition: usize, node: usize) {
        self.places[partition].push(node);
        self.held[node].insert(partition);
        self.incoming[node] += self.bytes_to_fetch(partition, node);
    }

    fn replace(&mut self, partition: usize, from: usize, to: usize) {
        self.places[partition].retain(|node| *node != from);
        self.held[from].remove(&partition);
        self.incoming[from] -= self.bytes_to_fetch(partition, from);
        self.add(partition, to);
    }

    fn load(&self, node: usize) -> usize {
        self.held[node].len()
    }

    fn weight(&self, partition: usize, node: usize) -> u64 {
        mix(self.nodes[node].id.0 << 32 | partition as u64)
    }

    /// The overlap of a node with the replicas of a partition, except the one on `without`.
    fn overlap(&self, partition: usize, node: usize, without: usize) -> Overlap {
        let others = self.places[partition].iter().filter(|other| **other != without);
        others
            .map(|other| self.overlaps[node][*other])
            .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// The best further node for a partition, if it gives up the replica on `without`.
    fn choose(&self, partition: usize, without: Option<usize>) -> Option<usize> {
        (0..self.nodes.len()).filter(|node| self.can_take(partition, *node)).min_by_key(|&node| {
            let overlap = self.overlap(partition, node, without.unwrap_or(node));
            (
                overlap,
                !self.has_data(partition, node),
                self.load(node),
                Reverse(self.weight(partition, node)),
            )
        })
    }

    fn fill(&mut self, partition: usize) {
        while self.places[partition].len() < REPLICAS
            && let Some(node) = self.choose(partition, None)
        {
            self.add(partition, node);
        }
    }

    /// Moves one replica to another zone or host, if that lowers the overlap of the partition.
    fn spread(&mut self, partition: usize) -> bool {
        let moves = self.places[partition].iter().filter_map(|&from| {
            let before =
                Some(self.overlap(partition, from, from)).filter(|overlap| *overlap != (0, 0))?;
            let to = self.choose(partition, Some(from))?;
            (self.overlap(partition, to, from) < before).then_some((
                before,
                self.load(from),
                from,
                to,
            ))
        });
        let Some((_, _, from, to)) = moves.max() else { return false };
        self.replace(partition, from, to);
        true
    }

    /// Takes one replica from a node and gives one to a node that has at least two fewer. Returns false if that is not possible.
    fn even_out(&mut self) -> bool {
        let all = Vec::from_iter(0..self.nodes.len());
        let firsts = all.iter().filter(|node| self.zone_of(**node).next() == Some(**node));
        // The cheapest chain from all nodes may hide one from the same zone.
        let zones = firsts.map(|first| Vec::from_iter(self.zone_of(*first)));
        let found =
            [all.clone()].into_iter().chain(zones).find_map(|nodes| self.find_best_chain(&nodes));
        let Some((links, mut to)) = found else { return false };
        while let Some((partition, from)) = links[to].and_then(|link| link.from) {
            self.replace(partition, from, to);
            to = from;
        }
        true
    }

    fn zone_of(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |other| self.overlaps[node][*other].0 > 0)
    }

    /// The chains from the fullest of these nodes that can give up a replica, and the end of the best one.
    fn find_best_chain(&self, nodes: &[usize]) -> Option<(Vec<Option<Link>>, usize)> {
        let loads = BTreeSet::from_iter(nodes.iter().map(|node| self.load(*node)));
        loads.range(loads.first()? + 2..).rev().find_map(|&load| {
            let links = self.find_chains(
                nodes.iter().copied().filter(|node| self.load(*node) == load).collect(),
            );
            let ends = links.iter().enumerate().filter_map(|(node, link)| {
                let link = link.filter(|link| self.is_worthwhile(*link, node))?;
                Some((link.cost, self.load(node), Reverse(link.weight), node))
            });
            let (.., end) = ends.min()?;
            Some((links, end))
        })
    }

    /// Whether rule 4 asks for the chain that ends at this node.
    fn is_worthwhile(&self, Link { origin, cost, .. }: Link, end: usize) -> bool {
        let is_permitted = self.nodes[end].is_new
            || self.overlaps[origin][end].0 > 0
            || !self.has_shared_zones
            || cost == 0 && !self.nodes[origin].is_new;
        is_permitted && self.load(origin) >= self.load(end) + 2
    }

    /// For each node, the cheapest chain of moves that begins at one in `queue`. The nodes within a chain keep their load.
    /// Chains are necessary if a full node shares all its partitions with an empty one, or to correct an earlier choice.
    fn find_chains(&self, mut queue: VecDeque<usize>) -> Vec<Option<Link>> {
        let mut links = vec![None; self.nodes.len()];
        for &origin in &queue {
            links[origin] = Some(Link { cost: 0, length: 0, origin, from: None, weight: 0 });
        }
        let mut is_final = vec![false; links.len()];
        while let Some(from) = queue.pop_front() {
            let Some(before) =
                links[from].filter(|_| !std::mem::replace(&mut is_final[from], true))
            else {
                continue;
            };
            if self.is_worthwhile(before, from) {
                break;
            }
            let is_open =
                |to: &usize| !is_final[*to] && links[*to].is_none_or(|link| link.length > 0);
            let open = Vec::from_iter((0..links.len()).filter(is_open));
            // Two moves of one partition could together break a rule that each one keeps.
            let chain =
                Vec::from_iter(std::iter::successors(before.from, |(_, node)| links[*node]?.from));
            for &partition in
                self.held[from].iter().filter(|held| chain.iter().all(|(used, _)| used != *held))
            {
                let overlap = self.overlap(partition, from, from);
                // A running move may have taken minutes, so it can be undone but gets no other target.
                let is_fetching = !self.has_data(partition, from)
                    && self.partitions[partition].wanted.contains(&self.nodes[from].id);
                for &to in &open {
                    if self.overlap(partition, to, from) > overlap
                        || !self.can_take(partition, to)
                        || is_fetching && (before.length > 0 || !self.has_data(partition, to))
                    {
                        continue;
                    }
                    let is_free = !self.has_data(partition, from) || self.has_data(partition, to);
                    let weight = mix(self.weight(partition, to) ^ self.nodes[from].id.0);
                    let link = Link {
                        cost: before.cost + usize::from(!is_free),
                        length: before.length + 1,
                        origin: before.origin,
                        from: Some((partition, from)),
                        weight,
                    };
                    let rank = |link: Link| (link.cost, link.length, Reverse(link.weight));
                    if links[to].is_none_or(|known| rank(link) < rank(known)) {
                        links[to] = Some(link);
                        if is_free { queue.push_front(to) } else { queue.push_back(to) }
                    }
                }
            }
        }
        links
    }
}
