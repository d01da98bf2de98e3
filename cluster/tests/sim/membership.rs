//! Replicas that are added and removed.

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, await_catch_up, cluster, followers, leader, place, until,
};
use ironhub_cluster::partition::MemberChange;
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;
use ironhub_cluster::{NodeId, ReplicaId};

const NEW: NodeId = NodeId(4);

fn with_spare(seed: u64) -> Cluster {
    cluster(seed, SimOptions { spares: 1, ..SimOptions::default() })
}

fn change(sim: &mut Cluster, changes: &[MemberChange]) {
    let leader = leader(sim);
    sim.change_membership(leader, GROUP, changes);
}

fn voters(sim: &Cluster) -> Vec<ReplicaId> {
    sim.leader_status(GROUP)
        .filter(|status| status.members.outgoing.is_empty())
        .map_or(Vec::new(), |status| status.members.voters.clone())
}

fn await_learner(sim: &mut Cluster, replica: ReplicaId) {
    until(sim, "the leader knows that the learner has caught up", |sim| {
        sim.leader_status(GROUP).is_some_and(|status| status.lag.contains(&(replica, Some(0))))
    });
}

#[test]
fn new_replica_catches_up_and_then_votes() {
    let mut sim = with_spare(1);
    acknowledge(&mut sim, 10);
    let replica = ReplicaId::new(NEW, 1);
    sim.create(NEW, GROUP, replica);
    sim.run_for(SECOND).unwrap();
    // Without data it may not vote.
    change(&mut sim, &[MemberChange::AddVoter(replica)]);
    sim.run_for(SECOND).unwrap();
    assert_eq!(voters(&sim).len(), 3);
    change(&mut sim, &[MemberChange::AddLearner(replica)]);
    await_learner(&mut sim, replica);
    change(&mut sim, &[MemberChange::AddVoter(replica)]);
    until(&mut sim, "four voters", |sim| voters(sim).len() == 4);
    acknowledge(&mut sim, 3);
    await_catch_up(&mut sim, &[NEW]);
}

/// Regression test: behind a short log, a replica without any data counted as close to the leader.
#[test]
fn replica_gets_no_vote_while_it_fetches_its_snapshot() {
    let mut sim = with_spare(1);
    sim.workload_mut().payload_bytes = 100_000;
    acknowledge(&mut sim, 40);
    let replica = ReplicaId::new(NEW, 1);
    sim.create(NEW, GROUP, replica);
    change(&mut sim, &[MemberChange::AddLearner(replica)]);
    until(&mut sim, "the fetch begins", |sim| {
        sim.status(NEW, GROUP).is_some_and(|status| status.fetching)
    });
    sim.isolate(NEW);
    change(&mut sim, &[MemberChange::AddVoter(replica)]);
    sim.run_for(SECOND).unwrap();
    assert_eq!(voters(&sim).len(), 3);
}

#[test]
fn replica_moves_to_another_node_and_its_data_is_deleted() {
    let mut sim = with_spare(2);
    acknowledge(&mut sim, 5);
    let gone = followers(&sim).into_iter().find(|node| *node != NEW).unwrap();
    let stay: Vec<NodeId> = sim.node_ids().filter(|node| *node != gone).collect();
    place(&mut sim, &stay);
    assert!(sim.status(gone, GROUP).is_some());
    sim.reconcile();
    until(&mut sim, "the old replica is removed", |sim| sim.status(gone, GROUP).is_none());
    sim.run_for(SECOND).unwrap();
    let left = ironhub_cluster::testing::digest(sim.store(gone), &GROUP.0.to_be_bytes()).unwrap();
    let empty = ironhub_cluster::testing::MemoryStore::new();
    assert_eq!(left, ironhub_cluster::testing::digest(&empty, &[]).unwrap());
    // A restart does not bring it back, although the node was a founder.
    sim.crash(gone, CrashKind::PowerCut);
    sim.restart(gone).unwrap();
    sim.run_for(5 * SECOND).unwrap();
    assert!(sim.status(gone, GROUP).is_none());
    acknowledge(&mut sim, 5);
    await_catch_up(&mut sim, &stay);
}

#[test]
fn joint_change_survives_the_death_of_its_leader() {
    for seed in 10..25 {
        let mut sim = with_spare(seed);
        acknowledge(&mut sim, 2);
        let replica = ReplicaId::new(NEW, 1);
        sim.create(NEW, GROUP, replica);
        sim.run_for(SECOND / 10).unwrap();
        change(&mut sim, &[MemberChange::AddLearner(replica)]);
        await_learner(&mut sim, replica);
        let old = leader(&sim);
        let gone = *voters(&sim).iter().find(|voter| voter.node() != old).unwrap();
        change(&mut sim, &[MemberChange::AddVoter(replica), MemberChange::Remove(gone)]);
        let wait = (seed - 10) * 1_000;
        sim.run_for(wait).unwrap();
        sim.crash(old, CrashKind::PowerCut);
        sim.run_for(2 * SECOND).unwrap();
        sim.restart(old).unwrap();
        // The change is either complete or has no effect: there is a leader and no joint configuration.
        until(&mut sim, "the group has three voters again", |sim| voters(sim).len() == 3);
        acknowledge(&mut sim, 3);
    }
}

/// State is flushed much later, and no command follows the change.
#[test]
fn any_majority_continues_after_a_change_of_replicas() {
    for seed in 1..40 {
        let options = SimOptions {
            voters: 1,
            spares: 3,
            flush_bytes: u64::MAX,
            flush_ticks: u64::MAX,
            ..SimOptions::default()
        };
        let mut sim = cluster(seed, options);
        acknowledge(&mut sim, 3);
        let mut nodes: Vec<NodeId> = (1..=3).map(NodeId).collect();
        for round in 0..4 {
            for group in sim.groups() {
                sim.place(group, nodes.clone());
            }
            while !sim.groups().all(|group| sim.is_settled(group)) {
                sim.reconcile();
                let settled = |sim: &Cluster| sim.groups().all(|group| sim.is_settled(group));
                sim.run_until(SECOND / 3, settled).unwrap();
                assert!(sim.now < 300 * SECOND, "seed {seed}: never settled");
            }
            for node in sim.node_ids() {
                sim.crash(node, CrashKind::PowerCut);
            }
            let away = nodes[(seed as usize + round) % 3];
            let others: Vec<NodeId> = sim.node_ids().filter(|node| *node != away).collect();
            others.iter().for_each(|node| sim.restart(*node).unwrap());
            let condition = format!("seed {seed}: a leader without node {}", away.0);
            until(&mut sim, &condition, Cluster::has_leaders);
            acknowledge(&mut sim, 3);
            // The next change replaces the node that is away.
            sim.restart(away).unwrap();
            nodes = others;
        }
    }
}

#[test]
fn leader_cannot_remove_itself() {
    let mut sim = with_spare(3);
    let itself = leader(&sim);
    change(&mut sim, &[MemberChange::Remove(ReplicaId::first(itself))]);
    sim.run_for(SECOND).unwrap();
    assert_eq!(voters(&sim).len(), 3);
    assert_eq!(leader(&sim), itself);
}
