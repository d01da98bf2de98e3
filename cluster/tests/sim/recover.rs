//! Recovery of a hub from the only replica that is left.

use ironhub_cluster::NodeId;
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;

use crate::scenario::{
    Cluster, SECOND, acknowledge, await_agreement, await_failure, cluster, place_on_all_nodes,
    reconcile, until,
};

/// Gives all groups replicas on all nodes.
fn place_everywhere(sim: &mut Cluster) {
    place_on_all_nodes(sim);
    for _ in 0..200 {
        if sim.groups().all(|group| sim.is_placed(group)) {
            return;
        }
        reconcile(sim, 1);
    }
    panic!("the replicas are never placed");
}

#[test]
fn last_replica_continues_alone_and_gets_new_peers() {
    for seed in 1..20 {
        // The log of the survivor still has the membership changes with which the groups grew.
        let options = SimOptions { voters: 1, spares: 2, groups: 3, ..SimOptions::default() };
        let mut sim = cluster(seed, options);
        place_everywhere(&mut sim);
        acknowledge(&mut sim, 10);
        let all: Vec<NodeId> = sim.node_ids().collect();
        await_agreement(&mut sim);
        let survivor = all[seed as usize % 3];
        sim.crash(survivor, CrashKind::PowerCut);
        for node in all.iter().filter(|node| **node != survivor) {
            sim.lose_disk(*node);
        }

        sim.restart(survivor).unwrap();
        sim.run_for(10 * SECOND).unwrap();
        assert!(
            sim.groups().all(|group| sim.leader(group).is_none()),
            "it must not continue by itself"
        );
        sim.crash(survivor, CrashKind::Kill);
        sim.recover(survivor).unwrap();

        sim.restart(survivor).unwrap();
        until(&mut sim, "the survivor leads", Cluster::has_leaders);
        acknowledge(&mut sim, 3);
        for node in &all {
            sim.restart(*node).unwrap();
        }
        place_everywhere(&mut sim);
        await_agreement(&mut sim);
        sim.crash(survivor, CrashKind::PowerCut);
        until(&mut sim, "the new replicas continue without the survivor", Cluster::has_leaders);
        acknowledge(&mut sim, 3);
    }
}

/// The node noticed that its disk was rolled back, and then the other nodes were lost.
#[test]
fn old_copy_of_a_disk_continues_if_it_is_the_last_one() {
    let mut sim = cluster(1, SimOptions { groups: 2, ..SimOptions::default() });
    acknowledge(&mut sim, 5);
    let all: Vec<NodeId> = sim.node_ids().collect();
    await_agreement(&mut sim);
    let follows = |node: &&NodeId| sim.groups().all(|group| sim.leader(group) != Some(**node));
    let survivor = *all.iter().find(follows).unwrap();
    let copy = sim.copy_disk(survivor);
    // The log is written meanwhile, but only with the commit index, so no command is lost.
    sim.run_for(10 * SECOND).unwrap();
    sim.roll_back(survivor, copy);
    sim.restart(survivor).unwrap();
    await_failure(&mut sim, survivor);
    sim.run_for(SECOND).unwrap();
    sim.crash(survivor, CrashKind::Kill);
    for node in all.iter().filter(|node| **node != survivor) {
        sim.lose_disk(*node);
    }
    sim.recover(survivor).unwrap();
    sim.restart(survivor).unwrap();
    until(&mut sim, "the survivor leads", Cluster::has_leaders);
    acknowledge(&mut sim, 3);
}

#[test]
fn returning_replica_does_not_learn_the_term_of_a_recovery() {
    let mut sim = cluster(1, SimOptions::default());
    acknowledge(&mut sim, 5);
    await_agreement(&mut sim);
    let all: Vec<NodeId> = sim.node_ids().collect();
    // A replay would store other members at old indexes, which the simulator takes for a divergence.
    sim.store(all[0]).flush().unwrap();
    all.iter().for_each(|node| sim.crash(*node, CrashKind::Kill));
    sim.recover(all[0]).unwrap();
    all[..2].iter().for_each(|node| sim.restart(*node).unwrap());
    sim.run_for(10 * SECOND).unwrap();
    for group in sim.groups() {
        let term = |node| sim.status(node, group).unwrap().leadership.term;
        assert!(term(all[1]) < term(all[0]));
    }
}
