//! With `leaders_together`, one node must lead all groups, because the hub cannot run otherwise.

use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;
use ironhub_cluster::{GroupId, NodeId};

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, cluster, followers, leader, place, until,
};

const FIRST: GroupId = GroupId(0);

/// The node that leads all groups.
fn common_leader(sim: &Cluster) -> Option<NodeId> {
    sim.leader(FIRST).filter(|first| sim.groups().all(|group| sim.leader(group) == Some(*first)))
}

fn cluster_with_common_leader(seed: u64) -> Cluster {
    let options = SimOptions { groups: 8, leaders_together: true, ..SimOptions::default() };
    let mut sim = cluster(seed, options);
    until(&mut sim, "one node leads all", |sim| common_leader(sim).is_some());
    sim
}

/// Lets the operator work until all groups have replicas on all nodes.
fn place_everywhere(sim: &mut Cluster) {
    let all: Vec<NodeId> = sim.node_ids().collect();
    sim.groups().for_each(|group| sim.place(group, all.clone()));
    place(sim, &all);
    for _ in 0..30 {
        sim.reconcile();
        sim.run_for(SECOND / 3).unwrap();
    }
    assert!(sim.groups().all(|group| sim.is_placed(group)));
}

#[test]
fn all_groups_move_to_the_leader_of_the_first_group() {
    for seed in 1..10 {
        let mut sim = cluster_with_common_leader(seed);
        let old = leader(&sim);
        sim.crash(old, CrashKind::PowerCut);
        let died = sim.now;
        until(&mut sim, "another one leads all", |sim| common_leader(sim).is_some());
        assert!(sim.now - died < 2 * SECOND, "seed {seed}: {} us", sim.now - died);
        acknowledge(&mut sim, 3);
    }
}

#[test]
fn node_that_is_about_to_stop_hands_all_groups_to_one_successor() {
    for seed in 1..20 {
        let mut sim = cluster_with_common_leader(seed);
        let old = leader(&sim);
        sim.set_draining(old, true);
        let start = sim.now;
        until(&mut sim, "another one leads all", |sim| {
            common_leader(sim).is_some_and(|new| new != old)
        });
        assert!(sim.now - start < SECOND / 2, "seed {seed}: {} us", sim.now - start);
    }
}

/// In a hub that grows from one node, the first group has three voters long before the others.
#[test]
fn first_group_returns_to_the_only_node_with_a_vote_in_all_groups() {
    for seed in 1..20 {
        let options = SimOptions {
            voters: 1,
            spares: 2,
            groups: 4,
            leaders_together: true,
            ..SimOptions::default()
        };
        let mut sim = cluster(seed, options);
        let founder = NodeId(1);
        let all = sim.node_ids().collect::<Vec<_>>();
        sim.place(FIRST, all);
        while !sim.is_placed(FIRST) {
            sim.reconcile();
            sim.run_for(SECOND / 3).unwrap();
        }
        sim.crash(founder, CrashKind::PowerCut);
        until(&mut sim, "another node leads the first group", |sim| sim.leader(FIRST).is_some());
        sim.restart(founder).unwrap();
        // Sending all events to new replicas can make the disk of the founder slow.
        sim.set_draining(founder, seed % 2 == 0);
        until(&mut sim, "one node leads all", |sim| common_leader(sim).is_some());
        assert_eq!(common_leader(&sim), Some(founder));
        sim.run_for(10 * SECOND).unwrap();
        assert_eq!(common_leader(&sim), Some(founder), "seed {seed}: it did not stay");
        place_everywhere(&mut sim);
        until(&mut sim, "one node leads all", |sim| common_leader(sim).is_some());
    }
}

#[test]
fn node_with_a_damaged_replica_hands_all_groups_over() {
    for (seed, group) in (1..20).map(|seed| (seed, GroupId(seed as u32 % 3))) {
        let mut sim = cluster_with_common_leader(seed);
        acknowledge(&mut sim, 3);
        let old = leader(&sim);
        sim.damage_state(old, group);
        sim.propose(old, group);
        until(&mut sim, "the damage is noticed", |sim| {
            sim.status(old, group).is_some_and(|status| status.failure.is_some())
        });
        until(&mut sim, "another one leads all", |sim| {
            common_leader(sim).is_some_and(|new| new != old)
        });
        acknowledge(&mut sim, 3);
        place_everywhere(&mut sim);
        until(&mut sim, "one node leads all", |sim| common_leader(sim).is_some());
    }
}

#[test]
fn one_node_keeps_all_groups_if_all_nodes_are_draining() {
    for seed in 1..20 {
        let mut sim = cluster_with_common_leader(seed);
        let old = leader(&sim);
        let other = followers(&sim)[0];
        sim.transfer_leader(old, GROUP, other);
        until(&mut sim, "the leaders are apart", |sim| sim.leader(GROUP) == Some(other));
        sim.node_ids().for_each(|node| sim.set_draining(node, true));
        until(&mut sim, "one node leads all", |sim| common_leader(sim).is_some());
        sim.run_for(5 * SECOND).unwrap();
        let terms = |sim: &Cluster| {
            let node = common_leader(sim).expect("one node leads all");
            let term = |group| sim.status(node, group).map(|status| status.leadership.term);
            sim.groups().map(term).collect::<Vec<_>>()
        };
        let before = terms(&sim);
        sim.run_for(60 * SECOND).unwrap();
        assert_eq!(terms(&sim), before, "seed {seed}: leaders moved");
    }
}

#[test]
fn all_groups_leave_a_slow_disk() {
    for seed in 1..10 {
        let mut sim = cluster_with_common_leader(seed);
        let old = leader(&sim);
        sim.set_write_delay(old, 800_000);
        let began = sim.now;
        while common_leader(&sim).is_none_or(|leader| leader == old) {
            let leader = sim.leader(GROUP).unwrap_or(old);
            sim.propose(leader, GROUP);
            sim.run_for(10_000).unwrap();
            assert!(sim.now - began < 20 * SECOND, "seed {seed}: the leaders have not moved");
        }
        until(&mut sim, "everything is answered", |sim| sim.pending_commands() == 0);
        acknowledge(&mut sim, 5);
    }
}
