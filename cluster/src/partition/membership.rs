//! The members of a group, and membership changes by joint consensus.

use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

use super::defect::Defect;
use super::error::ProposeError;
use super::group::{Group, MemberWaiter};
use super::limits::PROMOTION_LAG_MAX;
use crate::machine::{NodeId, ReplicaId, StateMachine};

/// The replicas of one group, as of the newest applied change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Replicas that count for a quorum.
    pub voters: Vec<ReplicaId>,
    /// Replicas that follow without a vote.
    pub learners: Vec<ReplicaId>,
    /// The former voters during a joint configuration, in which decisions also need a majority of them.
    pub outgoing: Vec<ReplicaId>,
}

/// One step of a membership change. Several in one change take effect together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Makes a learner that has caught up a voter.
    AddVoter(ReplicaId),
    /// Adds a replica as a learner; a voter loses its vote.
    AddLearner(ReplicaId),
    /// Removes a replica.
    Remove(ReplicaId),
}

impl Membership {
    pub(crate) fn of(state: &ConfState) -> Self {
        let mut learners = sort_replicas(&state.learners);
        learners.extend(sort_replicas(&state.learners_next));
        Self {
            voters: sort_replicas(&state.voters),
            learners,
            outgoing: sort_replicas(&state.voters_outgoing),
        }
    }

    /// All replicas; one may appear twice during a joint change.
    pub fn replicas(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.voters.iter().chain(&self.learners).chain(&self.outgoing).copied()
    }

    /// Whether `replica` is a member.
    pub fn contains(&self, replica: ReplicaId) -> bool {
        self.replicas().any(|member| member == replica)
    }

    /// The voter on a node.
    pub fn voter_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.voters.iter().copied().find(|voter| voter.node() == node)
    }

    /// Whether `replica` is the only voter and can lead without others.
    pub fn is_alone(&self, replica: ReplicaId) -> bool {
        self.voters == [replica] && self.outgoing.is_empty()
    }

    /// Whether the group has other replicas than `replica`.
    pub fn has_peers(&self, replica: ReplicaId) -> bool {
        self.replicas().any(|other| other != replica)
    }

    /// Voters after `changes`.
    pub(crate) fn voters_after(&self, changes: &[MemberChange]) -> Vec<ReplicaId> {
        let mut voters = self.voters.clone();
        for change in changes {
            match *change {
                MemberChange::AddVoter(replica) => {
                    if !voters.contains(&replica) {
                        voters.push(replica);
                    }
                }
                MemberChange::AddLearner(replica) | MemberChange::Remove(replica) => {
                    voters.retain(|voter| *voter != replica);
                }
            }
        }
        voters
    }
}

fn sort_replicas(ids: &[u64]) -> Vec<ReplicaId> {
    let mut replicas: Vec<ReplicaId> = ids.iter().copied().map(ReplicaId).collect();
    replicas.sort_unstable();
    replicas
}

/// Builds the change that enters a joint configuration. The leader proposes to leave it as soon as it is applied.
fn joint_change(changes: &[MemberChange]) -> ConfChangeV2 {
    let mut joint = ConfChangeV2::default();
    joint.set_transition(ConfChangeTransition::Explicit);
    for change in changes {
        let (kind, replica) = match *change {
            MemberChange::AddVoter(replica) => (ConfChangeType::AddNode, replica),
            MemberChange::AddLearner(replica) => (ConfChangeType::AddLearnerNode, replica),
            MemberChange::Remove(replica) => (ConfChangeType::RemoveNode, replica),
        };
        let mut single = ConfChangeSingle::default();
        single.set_change_type(kind);
        single.node_id = replica.0;
        joint.changes.push(single);
    }
    joint
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Proposes a joint change. The leader cannot remove itself, and a replica must catch up before it votes.
    pub(crate) fn change_membership(
        &mut self,
        changes: &[MemberChange],
        reply: D,
    ) -> Result<(), (D, ProposeError)> {
        if !self.leads() {
            return Err((reply, self.not_leader()));
        }
        let after = self.members.voters_after(changes);
        let busy = self.member_waiter.is_some()
            || self.raft.raft.has_pending_conf()
            || !self.members.outgoing.is_empty()
            || self.raft.raft.lead_transferee.is_some();
        let all_may_vote = after
            .iter()
            .all(|voter| self.members.voters.contains(voter) || self.has_caught_up(*voter));
        if busy || changes.is_empty() || !after.contains(&self.replica) || !all_may_vote {
            return Err((reply, ProposeError::MembershipBusy));
        }
        if self.raft.propose_conf_change(Vec::new(), joint_change(changes)).is_err() {
            return Err((reply, ProposeError::Busy));
        }
        let index = self.raft.raft.raft_log.last_index();
        let term = self.raft.raft.term;
        self.member_waiter = Some(MemberWaiter { index, term, reply });
        Ok(())
    }

    fn has_caught_up(&self, replica: ReplicaId) -> bool {
        self.raft.raft.prs().get(replica.0).is_some_and(|progress| {
            progress.recent_active && self.lag_of(progress) <= PROMOTION_LAG_MAX
        })
    }

    /// The voters that might restart with an older configuration; see [`GroupStatus::unsettled`](super::GroupStatus).
    pub(super) fn unsettled_voters(&self) -> Vec<ReplicaId> {
        if !self.leads() || self.defects().has(Defect::ForgetMembers) {
            return Vec::new();
        }
        self.members.voters.iter().copied().filter(|voter| !self.is_settled(*voter)).collect()
    }

    fn is_settled(&self, voter: ReplicaId) -> bool {
        let commit = if voter == self.replica {
            self.persistence.commit()
        } else {
            self.raft.raft.prs().get(voter.0).map_or(0, |peer| peer.committed_index)
        };
        self.members.outgoing.is_empty() && commit >= self.members_index
    }
}
