//! The operator of a simulated cluster: assigns replicas to nodes and carries out the actions of [`reconcile`].

use std::collections::{BTreeMap, BTreeSet};

use super::sim::{Sim, node_index};
use super::workload::Workload;
use crate::machine::{GroupId, NodeId, ReplicaId};
use crate::partition::GroupStatus;
use crate::placement::{Action, NodeReplica, ReplicaState, reconcile};

/// Wanted replicas of all groups.
pub(super) struct Placement {
    wanted: BTreeMap<GroupId, BTreeSet<NodeId>>,
    next_serial: u32,
}

impl Placement {
    pub(super) fn new(groups: u32, founders: &[NodeId]) -> Self {
        let nodes: BTreeSet<NodeId> = founders.iter().copied().collect();
        let wanted = (0..groups).map(|group| (GroupId(group), nodes.clone())).collect();
        Self { wanted, next_serial: 1 }
    }
}

impl<W: Workload> Sim<W> {
    /// Sets the nodes that should have a voter of this group.
    pub fn place(&mut self, group: GroupId, nodes: impl IntoIterator<Item = NodeId>) {
        self.placement.wanted.insert(group, nodes.into_iter().collect());
    }

    fn wanted_nodes(&self, group: GroupId) -> BTreeSet<NodeId> {
        self.placement.wanted.get(&group).cloned().unwrap_or_default()
    }

    /// Whether exactly the wanted nodes have replicas, all of them voters with their data.
    pub fn is_placed(&self, group: GroupId) -> bool {
        let Some(GroupStatus { members, .. }) = self.leader_status(group) else { return false };
        let nodes: BTreeSet<NodeId> = members.voters.iter().map(|voter| voter.node()).collect();
        members.outgoing.is_empty()
            && members.learners.is_empty()
            && nodes == self.wanted_nodes(group)
            && members.voters.iter().all(|voter| self.has_replica(*voter, group))
    }

    /// Whether the replicas are placed and have their configuration on disk, so that any majority can continue after a
    /// crash.
    pub fn is_settled(&self, group: GroupId) -> bool {
        self.is_placed(group)
            && self.leader_status(group).is_some_and(|status| status.unsettled.is_empty())
    }

    /// Whether a replica still exists, on a running node or on the disk of a dead one.
    fn has_replica(&self, replica: ReplicaId, group: GroupId) -> bool {
        let node = &self.nodes[node_index(replica.node())];
        match &node.engine {
            Some(engine) => engine
                .status(group)
                .is_some_and(|status| status.replica == Some(replica) && status.failure.is_none()),
            None => node.replica(group) == Some(replica),
        }
    }

    /// Whether the cluster survives the loss of one more disk: every group has a leader and three voters with their
    /// data.
    pub fn may_lose_disk(&self) -> bool {
        self.groups().all(|group| {
            self.leader_status(group).is_some_and(|GroupStatus { members, .. }| {
                members.outgoing.is_empty()
                    && members.voters.len() >= 3
                    && members.voters.iter().all(|voter| self.has_replica(*voter, group))
            })
        })
    }

    /// One step towards the wanted placement of every group.
    pub fn reconcile(&mut self) {
        for group in self.groups() {
            let Some(leader) = self.leader(group).filter(|node| !self.is_paused(*node)) else {
                continue;
            };
            if let Some(status) = self.status(leader, group)
                && status.members.outgoing.is_empty()
            {
                self.reconcile_group(group, leader, &status);
            }
        }
    }

    fn reconcile_group(&mut self, group: GroupId, leader: NodeId, status: &GroupStatus) {
        let wanted: Vec<NodeId> = self.wanted_nodes(group).into_iter().collect();
        let reachable = self.node_ids().filter(|node| self.is_up(*node) && !self.is_paused(*node));
        let reports = reachable.map(|node| {
            let replica = self.status(node, group).as_ref().and_then(ReplicaState::of);
            NodeReplica { node, replica }
        });
        let nodes: Vec<NodeReplica> = reports.collect();
        for action in reconcile(status, &wanted, &[], &nodes) {
            match action {
                Action::Create(node) => {
                    let replica = ReplicaId::new(node, self.placement.next_serial);
                    self.placement.next_serial += 1;
                    self.create(node, group, replica);
                }
                Action::Destroy(replica) => self.destroy(group, replica),
                Action::ChangeMembers(changes) => self.change_membership(leader, group, &changes),
                Action::TransferLeader(to) => self.transfer_leader(leader, group, to),
            }
        }
    }
}
