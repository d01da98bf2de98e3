//! Decides which node should lead which partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{GroupId, NodeId};

/// Each move pauses the devices of its partition for a moment. To even out the load, a node therefore gains or loses at most its
/// share of the leaders divided by this number in one plan.
const BALANCING_STEPS: usize = 4;
/// The lowest value of that limit, for hubs with few partitions.
const BALANCING_MOVES_MIN: usize = 4;

/// The condition that a node reports. Nodes that do not answer have no condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// The node.
    pub node: NodeId,
    /// It serves clients, is not draining, and its disk is good.
    pub can_lead: bool,
    /// It has been able to lead for a while. A node that comes and goes would otherwise pause devices each time.
    pub is_steady: bool,
    /// Nodes to which its connection has just opened or broken.
    pub unsteady: Vec<NodeId>,
    /// Nodes that it has not reached for a while.
    pub unreachable: Vec<NodeId>,
}

/// A partition that has a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lead {
    /// The partition.
    pub group: GroupId,
    /// Its leader.
    pub leader: NodeId,
    /// Other nodes whose replicas vote and have nearly all entries.
    pub successors: Vec<NodeId>,
    /// The leader that an operator has chosen. The partition goes there and stays, unless that node must not lead.
    pub pin: Option<NodeId>,
}

/// Why a leader moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveReason {
    /// Its node cannot lead.
    Unfit,
    /// Its node and another running node cannot reach each other.
    Unreachable,
    /// An operator has chosen another node.
    Operator,
    /// Its node leads more partitions than another one.
    Balance,
}

/// A transfer of a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub group: GroupId,
    /// Its leader.
    pub from: NodeId,
    /// Its next leader.
    pub to: NodeId,
    /// Why it moves.
    pub reason: MoveReason,
}

/// Returns the next transfers. Repeated calls end with no leader on a node that must not lead, as far as there are
/// successors, and with numbers of leaders that differ by at most one.
pub fn balance(nodes: &[NodeCondition], leads: &[Lead]) -> Vec<Move> {
    let by_id = nodes.iter().map(|condition| (condition.node, condition)).collect();
    let mut plan =
        Plan { nodes: by_id, cuts: count_cuts(nodes), loads: BTreeMap::new(), moves: Vec::new() };
    for lead in leads {
        *plan.loads.entry(lead.leader).or_default() += weight(lead);
    }
    for lead in leads {
        let Some(leader) = plan.condition(lead.leader) else { continue };
        if let Some(reason) = plan.find_obstacle(leader)
            && let Some(to) = plan.choose_successor(lead, |_| true)
        {
            plan.add(lead, to, reason);
        } else if let Some(to) =
            plan.choose_successor(lead, |node| node.is_steady && lead.pin == Some(node.node))
        {
            plan.add(lead, to, MoveReason::Operator);
        }
    }
    if plan.moves.is_empty() {
        plan.add_balancing_moves(leads);
    }
    plan.moves
}

/// Group 0 has no devices. With half the weight, the numbers are even with it and without it.
fn weight(lead: &Lead) -> usize {
    if lead.group == GroupId(0) { 1 } else { 2 }
}

/// For each running node that some nodes cannot reach, their number.
fn count_cuts(nodes: &[NodeCondition]) -> BTreeMap<NodeId, usize> {
    let mut cuts = BTreeMap::new();
    nodes
        .iter()
        .flat_map(|node| &node.unreachable)
        .for_each(|other| *cuts.entry(*other).or_default() += 1);
    cuts.retain(|other, _| {
        nodes.iter().any(|node| {
            node.node != *other
                && !node.unreachable.contains(other)
                && !node.unsteady.contains(other)
        })
    });
    cuts
}

struct Plan<'a> {
    nodes: BTreeMap<NodeId, &'a NodeCondition>,
    /// See [`count_cuts`].
    cuts: BTreeMap<NodeId, usize>,
    /// The weights of the leaders of each node, after the moves.
    loads: BTreeMap<NodeId, usize>,
    moves: Vec<Move>,
}

impl Plan<'_> {
    fn condition(&self, node: NodeId) -> Option<&NodeCondition> {
        self.nodes.get(&node).copied()
    }

    fn load(&self, node: NodeId) -> usize {
        self.loads.get(&node).copied().unwrap_or(0)
    }

    /// Why a node must not lead. Both ends of a cut link stop leading, unless one of them has more cut links than the other.
    fn find_obstacle(&self, node: &NodeCondition) -> Option<MoveReason> {
        let mut cuts = node.unreachable.iter().filter_map(|other| self.cuts.get(other));
        let own = cuts.clone().count();
        if !node.can_lead {
            Some(MoveReason::Unfit)
        } else if cuts.any(|of_other| *of_other <= own) {
            Some(MoveReason::Unreachable)
        } else {
            None
        }
    }

    /// The successor with the lowest load that may lead and meets the condition.
    fn choose_successor(
        &self,
        lead: &Lead,
        is_wanted: impl Fn(&NodeCondition) -> bool,
    ) -> Option<NodeId> {
        let successors = lead.successors.iter().filter_map(|node| self.condition(*node));
        let fit = successors
            .filter(|condition| self.find_obstacle(condition).is_none() && is_wanted(condition));
        fit.map(|condition| condition.node).min_by_key(|node| (self.load(*node), *node))
    }

    /// Evens out the load until the best move would exceed the limit of one of its nodes. A worse move might have to be undone.
    /// Group 0 stays, because its move restarts jobs.
    fn add_balancing_moves(&mut self, leads: &[Lead]) {
        let share = leads.len() / self.nodes.len().max(1);
        let limit = (share / BALANCING_STEPS).max(BALANCING_MOVES_MIN);
        let movable = leads.iter().filter(|lead| {
            lead.group != GroupId(0)
                && lead.pin != Some(lead.leader)
                && self.condition(lead.leader).is_some()
        });
        let mut movable: Vec<&Lead> = movable.collect();
        while let Some((lead, to)) = self.find_balancing_move(&movable)
            && self.count_moves(lead.leader) < limit
            && self.count_moves(to) < limit
        {
            self.add(lead, to, MoveReason::Balance);
            movable.retain(|other| other.group != lead.group);
        }
        if self.moves.is_empty() {
            let loads = BTreeSet::from_iter(self.loads.values().copied());
            let chain = loads.into_iter().rev().find_map(|load| self.find_chain(load, &movable));
            chain
                .into_iter()
                .flatten()
                .for_each(|(lead, to)| self.add(lead, to, MoveReason::Balance));
        }
    }

    /// The shortest chain of moves from a node with this load to one with clearly less. In a large hub, these two often share no
    /// partition.
    fn find_chain<'l>(&self, load: usize, movable: &[&'l Lead]) -> Option<Vec<(&'l Lead, NodeId)>> {
        let mut queue =
            VecDeque::from_iter(self.nodes.keys().copied().filter(|node| self.load(*node) == load));
        // The leadership that each node gets.
        let mut gains: BTreeMap<NodeId, Option<&Lead>> =
            queue.iter().map(|node| (*node, None)).collect();
        while let Some(from) = queue.pop_front() {
            for &lead in movable.iter().filter(|lead| lead.leader == from) {
                while let Some(to) = self.choose_successor(lead, |node| {
                    node.is_steady && !gains.contains_key(&node.node)
                }) {
                    if self.load(to) + weight(lead) < load {
                        let back =
                            |(lead, _): &(&Lead, NodeId)| Some((gains[&lead.leader]?, lead.leader));
                        return Some(std::iter::successors(Some((lead, to)), back).collect());
                    }
                    gains.insert(to, Some(lead));
                    queue.push_back(to);
                }
            }
        }
        None
    }

    /// The number of leaders that a node gains or loses.
    fn count_moves(&self, node: NodeId) -> usize {
        self.moves.iter().filter(|planned| planned.from == node || planned.to == node).count()
    }

    /// The move that reduces the largest difference.
    fn find_balancing_move<'l>(&self, movable: &[&'l Lead]) -> Option<(&'l Lead, NodeId)> {
        let moves = movable.iter().copied().filter_map(|lead| {
            let to = self.choose_successor(lead, |node| node.is_steady)?;
            let difference = self.load(lead.leader).saturating_sub(self.load(to));
            (difference > weight(lead)).then_some((difference, lead, to))
        });
        moves.max_by_key(|(difference, ..)| *difference).map(|(_, lead, to)| (lead, to))
    }

    fn add(&mut self, lead: &Lead, to: NodeId, reason: MoveReason) {
        *self.loads.entry(lead.leader).or_default() -= weight(lead);
        *self.loads.entry(to).or_default() += weight(lead);
        self.moves.push(Move { group: lead.group, from: lead.leader, to, reason });
    }
}

#[cfg(test)]
mod tests;
