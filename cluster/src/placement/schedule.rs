//! Decides which of the moves of a [plan](super::plan()) run now.
//!
//! A move is a difference between the wanted nodes of a partition and its voters, and has no other state. It therefore continues
//! under any new leader, and is cancelled by making the voters the wanted nodes again.

use std::collections::BTreeMap;

use super::plan::{NodeRole, PlannedNode, PlannedPartition, REPLICAS, overlap};
use crate::NodeId;

/// The capacity of a node for incoming moves. A large replica takes all slots, and a small replica takes one.
const SLOTS: usize = 8;
/// A replica is small if it moves within a fraction of a second.
const SMALL_BYTES_MAX: u64 = 8 << 20;
/// A move is cancelled if the node that receives it is down for this time, so that it does not keep other moves waiting.
const TARGET_DOWN_SECONDS_MAX: u64 = 60;

/// Why a replica moves, the most urgent cause first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

/// Why a move does not make progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// See the message.
    #[error("no other node has room for it; add a node or disk space")]
    NoTarget,
    /// See the message.
    #[error("the partition has no leader")]
    NoLeader,
    /// The replica that moves is the leader, and must hand over first. Only the status sets this: it does not stop a move.
    #[error(
        "no other replica can take the lead; their nodes are drained or behind, or have slow or full disks"
    )]
    NoSuccessor,
    /// The node is needed for the move, or the hub should not rebalance without it.
    #[error("node {0} is down")]
    NodeDown(NodeId),
    /// See the message.
    #[error("moves are paused; run `ironhub cluster resume-moves`")]
    Paused,
    /// See the message.
    #[error("more nodes may be about to join")]
    Settling,
    /// See the message.
    #[error("other moves come first")]
    Queued,
}

/// A running or waiting move of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaMove {
    /// The number of the device partition.
    pub partition: usize,
    /// The node that gives up its replica.
    pub from: NodeId,
    /// The node that gets one, if there is any that can.
    pub to: Option<NodeId>,
    /// Why it moves.
    pub cause: MoveCause,
    /// The wanted nodes include the move.
    pub is_started: bool,
    /// `None` while it runs.
    pub obstacle: Option<Obstacle>,
}

/// The conditions of the whole hub under which moves wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holds {
    /// The operator has cancelled all moves except repairs.
    pub is_paused: bool,
    /// A node has joined a moment ago.
    pub is_settling: bool,
}

/// Starts and cancels moves by changing the wanted nodes of the partitions, so that they approach their `targets`. Returns all
/// moves that remain to be done.
///
/// A partition moves one replica at a time. A node receives one large replica at a time, and sends two. Repairs do not wait for
/// other moves.
pub fn schedule(
    nodes: &[PlannedNode],
    partitions: &mut [PlannedPartition],
    targets: &[Vec<NodeId>],
    holds: Holds,
) -> Vec<ReplicaMove> {
    let mut scheduler = Scheduler {
        nodes: nodes.iter().map(|node| (node.id, node)).collect(),
        holds,
        incoming: BTreeMap::new(),
        outgoing: BTreeMap::new(),
    };
    let mut moves = Vec::new();
    for (number, (partition, target)) in partitions.iter_mut().zip(targets).enumerate() {
        if partition.voters.len() >= REPLICAS {
            moves.extend(scheduler.list_moves(number, partition, target));
        } else if partition.leader.is_some() {
            // The hub grows from one node, and its data is at risk until this ends.
            partition.wanted.clone_from(target);
        }
    }
    moves.sort_by_key(|planned| {
        (planned.cause != MoveCause::Repair, !planned.is_started, planned.cause)
    });
    for planned in &mut moves {
        scheduler.try_start(planned, &mut partitions[planned.partition]);
    }
    moves
}

struct Scheduler<'a> {
    nodes: BTreeMap<NodeId, &'a PlannedNode>,
    holds: Holds,
    /// The slots of each node that running moves use.
    incoming: BTreeMap<NodeId, usize>,
    outgoing: BTreeMap<NodeId, usize>,
}

impl Scheduler<'_> {
    /// A node that is no member was removed by force.
    fn role(&self, node: NodeId) -> NodeRole {
        self.nodes.get(&node).map_or(NodeRole::Lost, |node| node.role)
    }

    fn down_seconds(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node).map_or(Some(u64::MAX), |node| node.down_seconds)
    }

    /// The moves of a partition, in their order. Cancels the running move unless it is the first of them.
    fn list_moves(
        &self,
        number: usize,
        partition: &mut PlannedPartition,
        target: &[NodeId],
    ) -> Vec<ReplicaMove> {
        let mut moves: Vec<ReplicaMove> = Vec::new();
        let mut places = partition.voters.clone();
        loop {
            let mut tos = Vec::from_iter(
                target.iter().filter(|node| !places.contains(node)).copied().map(Some),
            );
            tos.resize(tos.len().max(1), None);
            let froms = places.iter().filter(|node| !target.contains(node));
            let pairs = froms.flat_map(|from| tos.iter().map(|to| (*from, *to)));
            let candidates = pairs.map(|(from, to)| {
                let (cause, is_worse) = self.judge(&places, from, to);
                let is_started = moves.is_empty()
                    && to.is_some_and(|to| partition.wanted.contains(&to))
                    && self.may_continue(cause, to);
                ((cause != MoveCause::Repair, !is_started, is_worse, cause), from, to)
            });
            let Some(((_, is_new, _, cause), from, to)) = candidates.min() else { break };
            let obstacle = (!moves.is_empty()).then_some(Obstacle::Queued);
            moves.push(ReplicaMove {
                partition: number,
                from,
                to,
                cause,
                is_started: !is_new,
                obstacle,
            });
            places = replace(&places, from, to);
        }
        // Only a leader knows the voters for certain.
        if partition.leader.is_some() && !moves.first().is_some_and(|first| first.is_started) {
            partition.wanted.clone_from(&partition.voters);
        }
        moves
    }

    /// The cause of a move, and whether it puts more replicas into one zone or onto one host.
    fn judge(&self, places: &[NodeId], from: NodeId, to: Option<NodeId>) -> (MoveCause, bool) {
        let others = || {
            places
                .iter()
                .filter(|node| **node != from)
                .filter_map(|node| self.nodes.get(node).copied())
        };
        let [before, after] = [Some(from), to].map(|node| {
            node.and_then(|node| self.nodes.get(&node))
                .map_or((0, 0), |node| overlap(node, others()))
        });
        let cause = match self.role(from) {
            NodeRole::Lost => MoveCause::Repair,
            NodeRole::Leaving => MoveCause::Removal,
            NodeRole::Active if after < before => MoveCause::Spread,
            NodeRole::Active => MoveCause::Balance,
        };
        (cause, after > before)
    }

    fn may_continue(&self, cause: MoveCause, to: Option<NodeId>) -> bool {
        (cause == MoveCause::Repair || !self.holds.is_paused)
            && to.is_some_and(|to| self.down_seconds(to) < Some(TARGET_DOWN_SECONDS_MAX))
    }

    fn try_start(&mut self, planned: &mut ReplicaMove, partition: &mut PlannedPartition) {
        planned.obstacle = self.find_obstacle(planned, partition).or(planned.obstacle);
        let (None, Some(to), Some(source)) = (planned.obstacle, planned.to, partition.leader)
        else {
            return;
        };
        let slots = if partition.bytes <= SMALL_BYTES_MAX { 1 } else { SLOTS };
        let incoming = self.incoming.entry(to).or_default();
        let outgoing = self.outgoing.entry(source).or_default();
        if !planned.is_started && (*incoming + slots > SLOTS || *outgoing + slots > 2 * SLOTS) {
            planned.obstacle = Some(Obstacle::Queued);
            return;
        }
        *incoming += slots;
        *outgoing += slots;
        planned.is_started = true;
        partition.wanted = replace(&partition.voters, planned.from, planned.to);
    }

    fn find_obstacle(
        &self,
        planned: &ReplicaMove,
        partition: &PlannedPartition,
    ) -> Option<Obstacle> {
        let Some(to) = planned.to else { return Some(Obstacle::NoTarget) };
        let is_down = |node: &NodeId| self.down_seconds(*node).is_some();
        if partition.leader.is_none() {
            return Some(Obstacle::NoLeader);
        } else if is_down(&to) {
            return Some(Obstacle::NodeDown(to));
        }
        let mut staying = partition.voters.iter().copied().filter(|node| *node != planned.from);
        let mut active =
            self.nodes.keys().copied().filter(|node| self.role(*node) == NodeRole::Active);
        match planned.cause {
            _ if planned.is_started => None,
            MoveCause::Repair => None,
            _ if self.holds.is_paused => Some(Obstacle::Paused),
            MoveCause::Removal => staying
                .find(|node| self.role(*node) == NodeRole::Active && is_down(node))
                .map(Obstacle::NodeDown),
            _ if self.holds.is_settling => Some(Obstacle::Settling),
            MoveCause::Spread | MoveCause::Balance => active.find(is_down).map(Obstacle::NodeDown),
        }
    }
}

/// The nodes after a move, in ascending order.
fn replace(nodes: &[NodeId], from: NodeId, to: Option<NodeId>) -> Vec<NodeId> {
    let mut nodes = Vec::from_iter(nodes.iter().copied().filter(|node| *node != from).chain(to));
    nodes.sort_unstable();
    nodes
}

/// Returns a node that has been down for `patience_seconds`, and whose replicas should be rebuilt on the others. There is none
/// while a third of the nodes is down: that is rather a failure of a zone or of the network, and the rest may lack the capacity.
pub fn find_lost(nodes: &[PlannedNode], patience_seconds: u64) -> Option<NodeId> {
    let active = nodes.iter().filter(|node| node.role == NodeRole::Active);
    let down = active.clone().filter(|node| node.down_seconds.is_some()).count();
    let is_rare = 3 * down < active.count();
    let mut absent = nodes.iter().filter(|node| node.down_seconds >= Some(patience_seconds));
    absent.find(|node| is_rare && node.role != NodeRole::Lost).map(|node| node.id)
}
