//! Damaged data stops single replicas, but never prevents the start of a node.

use ironhub_cluster::GroupId;
use ironhub_cluster::testing::digest;
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, await_agreement, await_catch_up, await_failure, cluster,
    followers, place_on_all_nodes, reconcile, short_log, until,
};

/// Proposes in all groups and waits until everything is acknowledged.
fn acknowledge_everywhere(sim: &mut Cluster, count: usize) {
    for _ in 0..count {
        for group in sim.groups() {
            let leader = sim.leader(group).unwrap();
            sim.propose(leader, group);
        }
        until(sim, "everything is answered", |sim| sim.pending_commands() == 0);
    }
}

/// Replaces the failed replicas and compares all states.
fn replace(sim: &mut Cluster) {
    place_on_all_nodes(sim);
    reconcile(sim, 30);
    for group in sim.groups() {
        assert!(sim.is_placed(group), "group {}", group.0);
    }
    acknowledge(sim, 5);
    await_agreement(sim);
}

#[test]
fn damaged_table_stops_only_one_replica() {
    let mut sim = cluster(1, SimOptions { groups: 4, ..SimOptions::default() });
    acknowledge_everywhere(&mut sim, 10);
    let node = followers(&sim)[0];
    sim.crash(node, CrashKind::Kill);
    sim.damage_state(node, GROUP);
    sim.restart(node).unwrap();
    sim.run_for(SECOND).unwrap();
    for group in sim.groups() {
        let status = sim.status(node, group).unwrap();
        assert_eq!(status.failure.is_some(), group == GROUP, "{status:?}");
    }
    let failure = sim.status(node, GROUP).unwrap().failure.unwrap();
    assert!(failure.needs_replacement() && failure.to_string().contains("damaged"), "{failure}");
    replace(&mut sim);
}

#[test]
fn table_that_is_damaged_while_the_node_runs_stops_only_one_replica() {
    let mut sim = cluster(2, SimOptions { groups: 4, ..SimOptions::default() });
    acknowledge_everywhere(&mut sim, 10);
    let node = followers(&sim)[0];
    sim.damage_state(node, GROUP);
    acknowledge_everywhere(&mut sim, 3);
    await_failure(&mut sim, node);
    assert!(sim.status(node, GroupId(0)).unwrap().failure.is_none());
    replace(&mut sim);
}

/// The replica with the damage must keep its vote until the node with a new disk has caught up.
#[test]
fn leader_that_cannot_send_a_snapshot_hands_over_and_is_replaced() {
    let mut sim = cluster(3, SimOptions { groups: 4, ..SimOptions::default() });
    acknowledge_everywhere(&mut sim, 10);
    let damaged = sim.leader(GROUP).unwrap();
    let empty = followers(&sim)[0];
    let replica = sim.status(damaged, GROUP).unwrap().replica;
    sim.damage_events(damaged, GROUP);
    sim.crash(empty, CrashKind::Kill);
    sim.lose_disk(empty);
    sim.restart(empty).unwrap();
    reconcile(&mut sim, 30);
    assert_ne!(sim.leader(GROUP), Some(damaged));
    replace(&mut sim);
    assert_ne!(sim.status(damaged, GROUP).unwrap().replica, replica);
}

#[test]
fn snapshot_replaces_damaged_events_of_its_receiver() {
    let mut sim = cluster(4, short_log());
    acknowledge(&mut sim, 20);
    let node = followers(&sim)[0];
    sim.run_for(10 * SECOND).unwrap();
    sim.crash(node, CrashKind::Kill);
    sim.damage_events(node, GROUP);
    // Stays below the number of events that a cleanup keeps.
    acknowledge(&mut sim, 50);
    sim.run_for(10 * SECOND).unwrap();
    sim.restart(node).unwrap();
    await_catch_up(&mut sim, &[node]);
    assert!(sim.snapshots > 0);
    let [expected, found] = [sim.leader(GROUP).unwrap(), node]
        .map(|node| digest(sim.store(node), &GROUP.0.to_be_bytes()).unwrap());
    assert_eq!(found, expected);
}

/// Flips one bit anywhere in the log. This affects no replica or some replicas, but the node always starts.
#[test]
fn node_starts_with_a_damaged_log() {
    let mut harmless = 0;
    let mut failed = 0;
    for seed in 1..40 {
        let mut sim = cluster(seed, SimOptions { groups: 4, ..SimOptions::default() });
        acknowledge_everywhere(&mut sim, 20);
        let node = followers(&sim)[0];
        sim.crash(node, CrashKind::Kill);
        sim.damage_log(node);
        sim.restart(node).unwrap();
        sim.run_for(SECOND).unwrap();
        let failures = sim
            .groups()
            .filter(|group| sim.status(node, *group).is_none_or(|status| status.failure.is_some()));
        match failures.count() {
            0 => harmless += 1,
            count => failed += count,
        }
        replace(&mut sim);
    }
    assert!(harmless > 0 && failed > 0, "{harmless} {failed}");
}
