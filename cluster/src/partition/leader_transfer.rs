//! Leadership transfers: away from a node that should not lead, or to the node that leads all groups.
//!
//! If one node should lead all groups, only group 0 looks for a better leader. The other groups move to the leader of group 0, even if
//! its disk is bad, because the hub does not run while different nodes lead.

use super::engine::Engine;
use super::group::Group;
use super::peers::Peers;
use super::transport::NodeReport;
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};

/// Entries that a successor may lag. It gets them before it takes over, while no command is accepted.
const LAG_MAX: u64 = 64;

/// Replicas that were asked to lead and did not, or not yet.
#[derive(Debug, Default)]
pub(super) struct LeaderTransfer {
    asked: Vec<ReplicaId>,
}

/// Why a node transfers its leaderships.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransferReason {
    /// The disk is full or does not respond. Only a node in better condition may take over.
    pub(crate) has_unusable_disk: bool,
    /// The disk is slow. Only a node that was in better condition for a while may take over.
    pub(crate) has_slow_disk: bool,
    /// The node is about to stop. Only a node without such a reason may take over.
    pub(crate) is_draining: bool,
    /// One node should lead all groups, but this one has no working vote in some group, or damaged state. Any node that has all
    /// votes is better, even with a bad disk.
    pub(crate) is_incomplete: bool,
}

impl TransferReason {
    pub(crate) fn any(self) -> bool {
        self.has_unusable_disk || self.has_slow_disk || self.is_draining || self.is_incomplete
    }

    /// The condition of this node, for its peers.
    pub(super) fn report(self, leaders: u32) -> NodeReport {
        NodeReport { reluctant: self.any(), incomplete: self.is_incomplete, leaders }
    }

    /// Whether a node in this condition is a better leader. A reluctant one would refuse and block the group meanwhile.
    fn permits(self, successor: NodeReport, is_calm: bool) -> bool {
        !successor.incomplete
            && (self.is_incomplete
                || if self.has_unusable_disk || self.is_draining {
                    !successor.reluctant
                } else {
                    is_calm
                })
    }
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// The node that should lead all groups, if one should: the leader of group 0, or the node that is about to take over from it.
    /// This node while group 0 has no leader, so that the other groups wait. `None` also if this node has no replica of group 0.
    pub(super) fn common_leader(&self) -> Option<NodeId> {
        let together = self.shared.config.leaders_together;
        let first = self.group(GroupId(0)).filter(|_| together)?;
        let successor = first.raft.raft.lead_transferee.map(|id| ReplicaId(id).node());
        // A reluctant node takes the other groups only when it leads group 0.
        successor
            .filter(|node| !self.peers.report(*node).reluctant)
            .or_else(|| first.leader())
            .or(Some(first.node()))
    }

    pub(super) fn transfer_reason(&self) -> TransferReason {
        TransferReason {
            has_unusable_disk: self.is_storage_full()
                || self.disk_speed.is_hanging()
                || self.groups().any(|group| group.stalled.is_some()),
            has_slow_disk: self.disk_speed.is_slow(),
            is_draining: self.is_draining,
            is_incomplete: self.shared.config.leaders_together && !self.has_all_votes(),
        }
    }

    fn has_all_votes(&self) -> bool {
        let has_vote = |group: &Group<M, P, D>| {
            group.fetching.is_none()
                && !group.is_damaged
                && group.members.voters.contains(&group.replica)
        };
        (0..self.slots.len()).all(|slot| self.at(slot).is_some_and(has_vote))
    }

    /// Whether this node ignores a request to lead a group.
    pub(super) fn refuses_lead(&self, group: GroupId, sender: NodeReport) -> bool {
        self.report.reluctant
            && match group {
                GroupId(0) => self.report.incomplete || !sender.incomplete,
                _ => self.common_leader() != Some(self.shared.config.node),
            }
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Asks the voter on a node to lead. Returns `false` if that node has no other voter.
    pub(crate) fn transfer_leader(&mut self, to: NodeId) -> bool {
        let target = self.members.voter_on(to).filter(|target| *target != self.replica);
        if let Some(target) = target
            && self.leads()
        {
            self.raft.transfer_leader(target.0);
            return true;
        }
        false
    }

    /// Called with each tick: moves the leadership to `preferred`, or away if there is no such node and this one should not lead.
    /// Asks one successor after the other until one takes over. Raft gives up on each after a lease.
    pub(crate) fn transfer_if_needed(
        &mut self,
        why: TransferReason,
        preferred: Option<NodeId>,
        peers: &Peers,
    ) {
        let should_move =
            preferred.map_or(why.any() || self.is_damaged, |node| node != self.node());
        if !self.leads() || !should_move {
            self.leader_transfer.asked.clear();
            return;
        }
        let raft = &self.raft.raft;
        if raft.lead_transferee.is_some() || !self.members.has_peers(self.replica) {
            return;
        }
        let last = raft.raft_log.last_index();
        let mut successors: Vec<_> = self
            .members
            .voters
            .iter()
            .filter(|voter| **voter != self.replica && !self.leader_transfer.asked.contains(voter))
            .filter_map(|voter| {
                let progress = raft.prs().get(voter.0).filter(|peer| peer.recent_active)?;
                let lag = last.saturating_sub(progress.matched);
                let report = peers.report(voter.node());
                let is_fit = match preferred {
                    Some(node) => {
                        let is_ready = lag <= LAG_MAX && !report.incomplete;
                        node == voter.node() && (is_ready || why.any())
                    }
                    None => why.permits(report, peers.is_calm(voter.node())),
                };
                // The most advanced ones first; among equals the one with the fewest groups to lead.
                is_fit.then_some((report.reluctant, lag / LAG_MAX, report.leaders, *voter))
            })
            .collect();
        successors.sort_unstable();
        match successors.first() {
            Some((.., successor)) => {
                let group = self.id.0;
                let to = successor.node().0;
                tracing::debug!(group, to, ?why, ?preferred, "handing the leadership over");
                self.leader_transfer.asked.push(*successor);
                self.raft.transfer_leader(successor.0);
            }
            None => self.leader_transfer.asked.clear(),
        }
    }
}
