//! Acknowledged commands survive failures.

use std::collections::BTreeSet;

use crate::scenario::{
    GROUP, SECOND, acknowledge, await_agreement, cluster, followers, leader, until,
};
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;

#[test]
fn all_replicas_reach_the_same_state() {
    let mut sim = cluster(1, SimOptions::default());
    acknowledge(&mut sim, 20);
    await_agreement(&mut sim);
}

#[test]
fn nothing_acknowledged_is_lost_when_all_nodes_lose_power() {
    for seed in 1..10 {
        let mut sim = cluster(seed, SimOptions::default());
        acknowledge(&mut sim, 10);
        for node in sim.node_ids() {
            sim.crash(node, CrashKind::PowerCut);
        }
        for node in sim.node_ids() {
            sim.restart(node).unwrap();
        }
        // The simulator checks that the next leader has all acknowledged commands.
        until(&mut sim, "a leader", |sim| sim.leader(GROUP).is_some());
        acknowledge(&mut sim, 1);
        await_agreement(&mut sim);
    }
}

#[test]
fn minority_commits_nothing() {
    let mut sim = cluster(2, SimOptions::default());
    for node in followers(&sim) {
        sim.crash(node, CrashKind::Kill);
    }
    let last = leader(&sim);
    let before = sim.acknowledged_commands(GROUP).len();
    sim.propose(last, GROUP);
    sim.run_for(30 * SECOND).unwrap();
    assert_eq!(sim.acknowledged_commands(GROUP).len(), before);
    assert_eq!(sim.pending_commands(), 0, "the proposer is told that the outcome is unknown");
}

#[test]
fn commands_that_wait_for_the_disk_share_one_entry() {
    let mut sim = cluster(3, SimOptions { voters: 1, ..SimOptions::default() });
    let node = leader(&sim);
    sim.set_write_delay(node, 50_000);
    let before = sim.status(node, GROUP).unwrap().last_index;
    for _ in 0..100 {
        sim.propose(node, GROUP);
        sim.run_for(500).unwrap();
    }
    until(&mut sim, "all acknowledged", |sim| sim.acknowledged_commands(GROUP).len() == 100);
    let entries = sim.status(node, GROUP).unwrap().last_index - before;
    assert!(entries < 20, "{entries} entries for 100 commands");
}

#[test]
fn followers_of_a_busy_node_apply_in_few_rounds() {
    let [usual, held] = [false, true].map(|holds_commits| {
        let mut sim = cluster(3, SimOptions { holds_commits, ..SimOptions::default() });
        let follower = followers(&sim)[0];
        let mut applied = BTreeSet::new();
        for _ in 0..200 {
            acknowledge(&mut sim, 1);
            applied.insert(sim.status(follower, GROUP).unwrap().applied);
        }
        await_agreement(&mut sim);
        applied.len()
    });
    assert!(2 * held < usual, "{held} rounds, and {usual} without holding");
}

#[test]
fn full_disk_refuses_new_commands_and_loses_none() {
    let mut sim = cluster(4, SimOptions { voters: 1, ..SimOptions::default() });
    let node = leader(&sim);
    acknowledge(&mut sim, 5);
    sim.set_full(node, true, true);
    // More than the open segment has room for.
    for _ in 0..400 {
        sim.propose(node, GROUP);
        sim.run_for(5_000).unwrap();
    }
    let during = sim.acknowledged_commands(GROUP).len();
    assert!(during < 405, "nothing was refused");
    // No proposer waits for free disk space, even if its command is committed.
    assert_eq!(sim.pending_commands(), 0);
    sim.set_full(node, false, false);
    until(&mut sim, "everything is answered", |sim| sim.pending_commands() == 0);
    // The next ticks retry the failed state writes.
    sim.run_for(1_000_000).unwrap();
    acknowledge(&mut sim, 5);
    sim.crash(node, CrashKind::PowerCut);
    sim.restart(node).unwrap();
    until(&mut sim, "it leads again", |sim| sim.leader(GROUP).is_some());
}

#[test]
fn read_barrier_sees_all_earlier_acknowledged_commands() {
    let mut sim = cluster(5, SimOptions::default());
    for _ in 0..20 {
        acknowledge(&mut sim, 1);
        let node = leader(&sim);
        // The simulator checks the state when the barrier completes.
        sim.read_barrier(node, GROUP);
        until(&mut sim, "the barrier is passed", |sim| sim.open_barriers() == 0);
    }
}

#[test]
fn leader_stays_while_its_store_applies_backpressure() {
    let mut sim = cluster(6, SimOptions::default());
    let node = leader(&sim);
    let term = sim.status(node, GROUP).unwrap().leadership.term;
    sim.set_backpressure(node, true);
    for _ in 0..20 {
        sim.propose(node, GROUP);
    }
    sim.run_for(5_000_000).unwrap();
    assert_eq!(
        sim.acknowledged_commands(GROUP).len(),
        0,
        "applied although the store asked to wait"
    );
    sim.set_backpressure(node, false);
    until(&mut sim, "everything is answered", |sim| sim.pending_commands() == 0);
    assert_eq!(sim.acknowledged_commands(GROUP).len(), 20);
    assert_eq!(sim.status(node, GROUP).unwrap().leadership.term, term);
}
