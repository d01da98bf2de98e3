//! Leadership transfers: away from a node that should not lead, or to a chosen node.

use super::engine::Engine;
use super::group::Group;
use super::limits::LEASE_TICKS;
use super::peers::Peers;
use super::transport::NodeReport;
use crate::machine::{NodeId, ReplicaId, StateMachine};

/// Entries by which a successor may lag. It receives them during the transfer, while no command is proposed.
const LAG_MAX: u64 = 64;

/// Ticks for which commands wait for the successor of a leader with a full disk. Enough to try two nodes.
const HANDOVER_TICKS_MAX: usize = 2 * LEASE_TICKS;

/// The search for a successor.
#[derive(Debug, Default)]
pub(super) struct LeaderTransfer {
    tried: Vec<ReplicaId>,
    /// Another voter is not reluctant to lead.
    has_candidate: bool,
    /// For how long this replica has led although it cannot commit.
    stuck_ticks: usize,
}

/// Why a node transfers its leaderships.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransferReason {
    /// The disk is full or does not respond, or entries do not reach the followers. Only a node that is not reluctant may
    /// take over.
    pub(crate) cannot_commit: bool,
    /// The disk is slow. Only a node that has not been reluctant for a while may take over.
    pub(crate) has_slow_disk: bool,
    /// The node is about to stop. Only a node that is not reluctant may take over.
    pub(crate) is_draining: bool,
}

impl TransferReason {
    pub(crate) fn any(self) -> bool {
        self.cannot_commit || self.has_slow_disk || self.is_draining
    }

    /// The report that this node sends to its peers.
    pub(super) fn report(self, leaders: u32) -> NodeReport {
        NodeReport { reluctant: self.any(), leaders }
    }

    /// Whether the node with this report may take over. A reluctant node would ignore the transfer, and the group would
    /// accept no commands until the transfer times out.
    fn permits(self, successor: NodeReport, is_stable: bool) -> bool {
        if self.cannot_commit || self.is_draining { !successor.reluctant } else { is_stable }
    }
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    pub(super) fn transfer_reason(&self) -> TransferReason {
        TransferReason {
            cannot_commit: self.is_storage_full()
                || self.disk_speed.is_hanging()
                || self.stagnation_pause > 0
                || self.groups().any(|group| group.stalled.is_some()),
            has_slow_disk: self.disk_speed.is_slow() && !self.is_bridge,
            is_draining: self.is_draining,
        }
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Whether a full disk is a reason to refuse commands. While another node may take over, they wait as in any transfer,
    /// and then go to that node. `StorageFull` would reach the client, and end its connection over MQTT.
    pub(super) fn refuses_when_full(&self) -> bool {
        let LeaderTransfer { has_candidate, stuck_ticks, .. } = self.leader_transfer;
        !has_candidate || stuck_ticks > HANDOVER_TICKS_MAX
    }

    /// Starts a leadership transfer to the voter on a node. Returns `false` if this replica does not lead, or that node
    /// has no other voter.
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

    /// Called with each tick. Transfers the leadership to a suitable voter if this node should not lead.
    /// Tries one successor after the other; Raft aborts each attempt after a lease.
    pub(crate) fn transfer_if_needed(&mut self, reason: TransferReason, peers: &Peers) {
        let is_stuck = self.leads() && reason.cannot_commit;
        let mut others = self.members.voters.iter().filter(|voter| **voter != self.replica);
        let transfer = &mut self.leader_transfer;
        transfer.has_candidate = others.any(|voter| !peers.report(voter.node()).reluctant);
        transfer.stuck_ticks = if is_stuck { transfer.stuck_ticks + 1 } else { 0 };
        let should_move = reason.any() || self.is_damaged;
        if !self.leads() || !should_move {
            self.leader_transfer.tried.clear();
            return;
        }
        let raft = &self.raft.raft;
        if raft.lead_transferee.is_some() || !self.members.has_peers(self.replica) {
            return;
        }
        let mut successors: Vec<_> = self
            .members
            .voters
            .iter()
            .filter(|voter| **voter != self.replica && !self.leader_transfer.tried.contains(voter))
            .filter_map(|voter| {
                let progress = raft.prs().get(voter.0).filter(|peer| peer.recent_active)?;
                let lag = self.lag_of(progress);
                let report = peers.report(voter.node());
                let is_fit = reason.permits(report, peers.is_stable(voter.node()));
                // Prefers nodes that are not reluctant, then the smallest lag, then the fewest led groups.
                is_fit.then_some((report.reluctant, lag / LAG_MAX, report.leaders, *voter))
            })
            .collect();
        successors.sort_unstable();
        match successors.first() {
            Some((.., successor)) => {
                let to = successor.node().0;
                tracing::debug!(partition = %self.id, to, why = ?reason, "handing the leadership over");
                self.leader_transfer.tried.push(*successor);
                self.raft.transfer_leader(successor.0);
            }
            None => self.leader_transfer.tried.clear(),
        }
    }
}
