//! Moves the replicas of one group to the wanted nodes, one safe step at a time.
//!
//! The leader of a group calls [`reconcile`] every second or so and carries out the returned actions. Failed or lost
//! actions need no retry: the next call returns them again. The function does no I/O, and the simulator uses it too.
//!
//! Rules:
//!
//! * A hub of one or two nodes has one voter, because a group with two voters stops when either of them fails. The
//!   second node is a learner. With a third node, one joint change adds both as voters.
//! * A voter is never removed without a replacement that has caught up, unless more voters remain than wanted.
//! * A node that is down keeps its replica. It loses it only when it returns without the data.

use crate::machine::{NodeId, ReplicaId};
use crate::partition::limits::PROMOTION_LAG_MAX;
use crate::partition::{GroupStatus, MemberChange};

/// The replica of the group on a node that is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeReplica {
    /// The node.
    pub node: NodeId,
    /// Its replica. `None` if the node has none.
    pub replica: Option<ReplicaState>,
}

/// A replica, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// Id of the replica.
    pub id: ReplicaId,
    /// It has neither log nor state yet. A replica with data that is not a member was removed, and is never added
    /// again.
    pub is_empty: bool,
    /// Its data is damaged, and it has stopped. `false` for a replica that only waits for an upgrade of its node.
    pub is_damaged: bool,
    /// A part of its state is damaged, but it still runs and votes.
    pub is_partly_damaged: bool,
}

impl ReplicaState {
    /// The state of the local replica. `None` if the node has none.
    pub fn of(status: &GroupStatus) -> Option<Self> {
        let is_empty = status.applied == 0 && status.last_index == 0 && status.failure.is_none();
        let is_damaged = status.failure.as_ref().is_some_and(|failure| failure.needs_replacement());
        let is_partly_damaged = status.damaged;
        status.replica.map(|id| Self { id, is_empty, is_damaged, is_partly_damaged })
    }
}

/// One step towards the wanted placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Create an empty replica on this node. The caller assigns a serial number that was never used for this group on
    /// this node.
    Create(NodeId),
    /// Delete a replica with its data. A node that has another replica by now ignores this.
    Destroy(ReplicaId),
    /// Change the members of the group in one joint change.
    ChangeMembers(Vec<MemberChange>),
    /// Transfer the leadership to this node, because the leader's replica has to move.
    TransferLeader(NodeId),
}

/// Returns the next steps for one group. Returns nothing if `status` is not from the leader, or while a change is in
/// progress.
///
/// `wanted` has the nodes that should hold a replica, whether they are up or not: at most three, or five for groups
/// with five voters. The nodes in `standby` should have a replica without a vote. `nodes` has only nodes that are up and have reported their replica.
pub fn reconcile(
    status: &GroupStatus,
    wanted: &[NodeId],
    standby: &[NodeId],
    nodes: &[NodeReplica],
) -> Vec<Action> {
    let members = &status.members;
    let Some(leader) = status.replica else { return Vec::new() };
    // Before former replicas are deleted, every majority must include a voter that has the last change on disk.
    let is_settled = 2 * status.unsettled.len() < members.voters.len();
    if !status.leadership.leading || !members.outgoing.is_empty() || !is_settled {
        return Vec::new();
    }
    let group = Group { status, wanted, standby, nodes };
    let mut actions = Vec::new();
    let mut changes = group.voter_changes(leader);
    for learner in &members.learners {
        if !group.should_keep(*learner) && !group.is_standby(*learner) {
            changes.push(MemberChange::Remove(*learner));
        }
    }
    for NodeReplica { node, replica } in nodes {
        let is_wanted = wanted.contains(node) || standby.contains(node);
        match replica {
            None if is_wanted => actions.push(Action::Create(*node)),
            None => {}
            Some(replica) if members.contains(replica.id) && !replica.is_damaged => {
                let can_go = replica.is_partly_damaged && group.can_spare(replica.id);
                actions.extend(can_go.then_some(Action::Destroy(replica.id)));
            }
            Some(replica) if replica.is_empty && is_wanted => {
                changes.push(MemberChange::AddLearner(replica.id));
            }
            Some(replica) => actions.push(Action::Destroy(replica.id)),
        }
    }
    if !changes.is_empty() {
        actions.push(Action::ChangeMembers(changes));
    } else if !wanted.contains(&leader.node())
        && let Some(successor) = members.voters.iter().find(|voter| group.has_caught_up(**voter))
    {
        actions.push(Action::TransferLeader(successor.node()));
    }
    actions
}

struct Group<'a> {
    status: &'a GroupStatus,
    wanted: &'a [NodeId],
    standby: &'a [NodeId],
    nodes: &'a [NodeReplica],
}

impl Group<'_> {
    /// Whether the data of a member is gone. Unknown while its node is down.
    fn is_lost(&self, member: ReplicaId) -> bool {
        self.nodes.iter().any(|node| {
            node.node == member.node()
                && node.replica.is_none_or(|replica| replica.id != member || replica.is_damaged)
        })
    }

    /// Whether a member should stay in the group.
    fn should_keep(&self, member: ReplicaId) -> bool {
        self.wanted.contains(&member.node()) && !self.is_lost(member)
    }

    fn is_standby(&self, member: ReplicaId) -> bool {
        self.standby.contains(&member.node()) && !self.is_lost(member)
    }

    /// The change that takes the vote from a member.
    fn retire(&self, voter: ReplicaId) -> MemberChange {
        if self.is_standby(voter) {
            MemberChange::AddLearner(voter)
        } else {
            MemberChange::Remove(voter)
        }
    }

    /// Whether a member should stay in the group and has caught up.
    fn has_caught_up(&self, member: ReplicaId) -> bool {
        let lag = self.status.lag.iter().find(|(replica, _)| *replica == member);
        let lag = lag.and_then(|(_, lag)| *lag);
        self.should_keep(member) && lag.is_some_and(|lag| lag <= PROMOTION_LAG_MAX)
    }

    /// Whether the group keeps a majority without this member, and two complete copies of its data.
    fn can_spare(&self, member: ReplicaId) -> bool {
        let others = self.status.members.voters.iter().filter(|voter| **voter != member);
        self.status.replica != Some(member)
            && others.clone().count() >= 2
            && others.copied().all(|voter| self.is_intact(voter))
    }

    /// Whether a voter reports that it has no damage, and leads or has caught up. The lag alone does not show this: it
    /// is still known for a moment after a node has stopped.
    fn is_intact(&self, voter: ReplicaId) -> bool {
        let mut replicas = self.nodes.iter().filter_map(|node| node.replica);
        replicas.any(|replica| replica.id == voter && !replica.is_partly_damaged)
            && (self.status.replica == Some(voter) || self.has_caught_up(voter))
    }

    /// Replaces voters that are lost or unwanted, and adds missing ones.
    fn voter_changes(&self, leader: ReplicaId) -> Vec<MemberChange> {
        let members = &self.status.members;
        let mut count = members.voters.len();
        // A group with fewer wanted nodes than voters keeps its voters: removing one would leave two.
        let target = if self.wanted.len() < 3 { count } else { self.wanted.len() };
        let mut ready =
            members.learners.iter().copied().filter(|learner| self.has_caught_up(*learner));
        let mut surplus: Vec<ReplicaId> = members
            .voters
            .iter()
            .copied()
            .filter(|voter| *voter != leader && !self.should_keep(*voter))
            .collect();
        surplus.sort_by_key(|voter| {
            (!self.is_lost(*voter), self.nodes.iter().any(|node| node.node == voter.node()))
        });
        // Otherwise the smaller group might not survive another failure.
        let has_all_wanted = members.voters.iter().all(|voter| {
            *voter == leader || !self.should_keep(*voter) || self.has_caught_up(*voter)
        });
        let mut changes = Vec::new();
        for voter in surplus {
            if let Some(learner) = ready.next() {
                changes.push(MemberChange::AddVoter(learner));
                changes.push(self.retire(voter));
            } else if count > target && has_all_wanted {
                changes.push(self.retire(voter));
                count -= 1;
            }
        }
        let missing = target.saturating_sub(count);
        let added: Vec<MemberChange> = ready.take(missing).map(MemberChange::AddVoter).collect();
        if added.len() == missing {
            changes.extend(added);
        }
        changes
    }
}

#[cfg(test)]
mod tests;
