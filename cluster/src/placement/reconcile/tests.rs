use std::sync::Arc;

use super::*;
use crate::partition::{Leadership, Membership};

/// For a group without nodes on standby.
fn reconcile(status: &GroupStatus, wanted: &[NodeId], nodes: &[NodeReplica]) -> Vec<Action> {
    super::reconcile(status, wanted, &[], nodes)
}

fn id(node: u64, serial: u32) -> ReplicaId {
    ReplicaId::new(NodeId(node), serial)
}

/// The status of a leader on node 1 whose other replicas have caught up.
fn leader(voters: &[ReplicaId], learners: &[ReplicaId]) -> GroupStatus {
    let members =
        Membership { voters: voters.to_vec(), learners: learners.to_vec(), outgoing: vec![] };
    let lag = members.replicas().skip(1).map(|replica| (replica, Some(0))).collect();
    GroupStatus {
        replica: Some(voters[0]),
        leadership: Leadership { leading: true, ..Leadership::default() },
        members: Arc::new(members),
        lag,
        ..GroupStatus::default()
    }
}

fn has(id: ReplicaId) -> NodeReplica {
    let replica = ReplicaState { id, is_empty: false, is_damaged: false, is_partly_damaged: false };
    NodeReplica { node: id.node(), replica: Some(replica) }
}

fn new(id: ReplicaId) -> NodeReplica {
    let replica = ReplicaState { id, is_empty: true, is_damaged: false, is_partly_damaged: false };
    NodeReplica { node: id.node(), replica: Some(replica) }
}

fn nothing(node: u64) -> NodeReplica {
    NodeReplica { node: NodeId(node), replica: None }
}

fn wanted(nodes: &[u64]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

fn change(changes: &[MemberChange]) -> Vec<Action> {
    vec![Action::ChangeMembers(changes.to_vec())]
}

use MemberChange::{AddLearner, AddVoter, Remove};

#[test]
fn second_node_stays_a_learner() {
    let first = id(1, 0);
    let second = id(2, 1);
    let hub = wanted(&[1, 2]);
    let alone = leader(&[first], &[]);
    assert_eq!(reconcile(&alone, &hub, &[has(first)]), []);
    assert_eq!(reconcile(&alone, &hub, &[has(first), nothing(2)]), [Action::Create(NodeId(2))]);
    assert_eq!(reconcile(&alone, &hub, &[has(first), new(second)]), change(&[AddLearner(second)]));
    let followed = leader(&[first], &[second]);
    assert_eq!(reconcile(&followed, &hub, &[has(first), has(second)]), []);
}

#[test]
fn one_voter_becomes_three_in_one_change() {
    let first = id(1, 0);
    let second = id(2, 1);
    let third = id(3, 2);
    let hub = wanted(&[1, 2, 3]);
    let up = [has(first), has(second), has(third)];
    let mut status = leader(&[first], &[second, third]);
    status.lag[1].1 = Some(PROMOTION_LAG_MAX + 1);
    assert_eq!(reconcile(&status, &hub, &up), [], "two voters are worse than one");
    status.lag[1].1 = None;
    assert_eq!(reconcile(&status, &hub, &up), [], "the third node does not answer");
    status.lag[1].1 = Some(PROMOTION_LAG_MAX);
    assert_eq!(reconcile(&status, &hub, &up), change(&[AddVoter(second), AddVoter(third)]));
}

#[test]
fn partly_damaged_replica_is_replaced_if_the_others_are_complete() {
    let voters = [id(1, 0), id(2, 0), id(3, 0)];
    let hub = wanted(&[1, 2, 3]);
    let mut up = voters.map(has);
    let damage = |node: &mut NodeReplica| node.replica.as_mut().unwrap().is_partly_damaged = true;
    damage(&mut up[1]);
    let mut status = leader(&voters, &[]);
    assert_eq!(reconcile(&status, &hub, &up), [Action::Destroy(voters[1])]);
    assert_eq!(reconcile(&leader(&voters[..2], &[]), &hub[..2], &up[..2]), [], "two nodes");
    for lag in [None, Some(PROMOTION_LAG_MAX + 1)] {
        status.lag[1].1 = lag;
        assert_eq!(reconcile(&status, &hub, &up), [], "the third node has not caught up");
    }
    status.lag[1].1 = Some(0);
    assert_eq!(reconcile(&status, &hub, &up[..2]), [], "the third node has just stopped");
    assert_eq!(reconcile(&status, &hub, &up[1..]), [], "the leader has not reported");
    damage(&mut up[0]);
    assert_eq!(reconcile(&status, &hub, &up), [], "the leader is damaged, too");
}

#[test]
fn node_that_is_down_keeps_its_replica() {
    let voters = [id(1, 0), id(2, 0), id(3, 0)];
    let mut status = leader(&voters, &[]);
    status.lag[1].1 = None;
    assert_eq!(reconcile(&status, &wanted(&[1, 2, 3]), &[has(voters[0]), has(voters[1])]), []);
}

#[test]
fn replica_on_a_new_disk_replaces_the_lost_one_when_it_has_caught_up() {
    let first = id(1, 0);
    let second = id(2, 0);
    let lost = id(3, 0);
    let again = id(3, 7);
    let hub = wanted(&[1, 2, 3]);
    let status = leader(&[first, second, lost], &[]);
    let up = [has(first), has(second), nothing(3)];
    assert_eq!(reconcile(&status, &hub, &up), [Action::Create(NodeId(3))]);
    let up = [has(first), has(second), new(again)];
    assert_eq!(reconcile(&status, &hub, &up), change(&[AddLearner(again)]));
    let mut status = leader(&[first, second, lost], &[again]);
    status.lag[2].1 = Some(PROMOTION_LAG_MAX + 1);
    let up = [has(first), has(second), has(again)];
    assert_eq!(reconcile(&status, &hub, &up), []);
    status.lag[2].1 = Some(3);
    assert_eq!(reconcile(&status, &hub, &up), change(&[AddVoter(again), Remove(lost)]));
}

#[test]
fn damaged_replica_is_destroyed_and_one_that_needs_an_upgrade_is_not() {
    let voters = [id(1, 0), id(2, 0), id(3, 0)];
    let status = leader(&voters, &[]);
    let hub = wanted(&[1, 2, 3]);
    let mut up = voters.map(has);
    assert_eq!(reconcile(&status, &hub, &up), []);
    up[1].replica.as_mut().unwrap().is_damaged = true;
    assert_eq!(reconcile(&status, &hub, &up), [Action::Destroy(voters[1])]);
}

#[test]
fn replica_moves_and_the_former_one_is_destroyed() {
    let voters = [id(1, 0), id(2, 0), id(3, 0)];
    let new = id(4, 1);
    let hub = wanted(&[1, 2, 4]);
    let up = [has(voters[0]), has(voters[1]), has(voters[2]), has(new)];
    let moving = leader(&voters, &[new]);
    assert_eq!(reconcile(&moving, &hub, &up), change(&[AddVoter(new), Remove(voters[2])]));
    let moved = leader(&[voters[0], voters[1], new], &[]);
    assert_eq!(reconcile(&moved, &hub, &up), [Action::Destroy(voters[2])]);
}

#[test]
fn leader_hands_over_before_its_replica_moves() {
    let voters = [id(1, 0), id(2, 0), id(3, 0)];
    let new = id(4, 1);
    let up = [has(voters[0]), has(voters[1]), has(voters[2]), has(new)];
    let mut status = leader(&voters, &[new]);
    status.lag[0].1 = None;
    let successor = Action::TransferLeader(NodeId(3));
    assert_eq!(reconcile(&status, &wanted(&[2, 3, 4]), &up), [successor]);
}

#[test]
fn former_member_with_data_is_not_added_again() {
    let first = id(1, 0);
    let former = id(2, 1);
    let status = leader(&[first], &[]);
    let up = [has(first), has(former)];
    assert_eq!(reconcile(&status, &wanted(&[1, 2]), &up), [Action::Destroy(former)]);
}

#[test]
fn follower_and_joint_state_change_nothing() {
    let first = id(1, 0);
    let second = id(2, 0);
    let hub = wanted(&[1]);
    let up = [has(first), has(second)];
    let mut status = leader(&[first], &[second]);
    Arc::make_mut(&mut status.members).outgoing = vec![first, second];
    assert_eq!(reconcile(&status, &hub, &up), []);
    let mut status = leader(&[first], &[second]);
    status.leadership.leading = false;
    assert_eq!(reconcile(&status, &hub, &up), []);
}

#[test]
fn a_node_on_standby_keeps_its_replica_without_a_vote() {
    use MemberChange::{AddLearner, AddVoter};
    let all = [1, 2, 3, 4].map(|node| id(node, 0));
    let (status, up) = (leader(&all[..3], &all[3..]), all.map(has));
    assert_eq!(super::reconcile(&status, &wanted(&[1, 2, 3]), &wanted(&[4]), &up), []);
    assert_eq!(
        super::reconcile(&status, &wanted(&[1, 2, 4]), &wanted(&[3]), &up),
        change(&[AddVoter(all[3]), AddLearner(all[2])])
    );
}
