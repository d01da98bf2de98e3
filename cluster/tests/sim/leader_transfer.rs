//! Leadership transfers away from nodes that should not lead.

use ironhub_cluster::NodeId;
use ironhub_cluster::testing::sim::SimOptions;

use crate::scenario::{Cluster, GROUP, SECOND, acknowledge, cluster, followers, leader, until};

fn leads_nothing(sim: &Cluster, node: NodeId) -> bool {
    sim.groups().all(|group| sim.leader(group).is_some_and(|leader| leader != node))
}

fn eight_groups(seed: u64) -> Cluster {
    cluster(seed, SimOptions { groups: 8, ..SimOptions::default() })
}

#[test]
fn node_that_is_about_to_stop_hands_all_groups_over_within_a_second() {
    for seed in 1..20 {
        let mut sim = eight_groups(seed);
        acknowledge(&mut sim, 3);
        let node = leader(&sim);
        sim.set_draining(node, true);
        let start = sim.now;
        until(&mut sim, "others lead", |sim| leads_nothing(sim, node));
        assert!(sim.now - start < SECOND, "seed {seed}: {} us", sim.now - start);
        sim.run_for(5 * SECOND).unwrap();
        assert!(leads_nothing(&sim, node), "leaderships came back");
    }
}

/// Regression test: only the voter with the lowest node id was asked, and only once.
#[test]
fn successor_is_a_node_that_has_the_log() {
    for seed in 1..20 {
        let mut sim = eight_groups(seed);
        let node = leader(&sim);
        let lagging = followers(&sim)[0];
        sim.isolate(lagging);
        acknowledge(&mut sim, 100);
        sim.set_draining(node, true);
        let start = sim.now;
        until(&mut sim, "another leads", |sim| sim.leader(GROUP).is_some_and(|new| new != node));
        assert_ne!(leader(&sim), lagging);
        assert!(sim.now - start < 2 * SECOND, "seed {seed}: {} us", sim.now - start);
    }
}

/// Proposes more than the open log segment has room for.
fn fill_segment(sim: &mut Cluster, node: NodeId) {
    for _ in 0..300 {
        let leader = sim.leader(GROUP).unwrap_or(node);
        sim.propose(leader, GROUP);
        sim.run_for(5_000).unwrap();
    }
}

#[test]
fn leader_with_a_full_disk_transfers_leadership_and_the_group_serves_again() {
    for seed in 1..40 {
        let mut sim = eight_groups(seed);
        acknowledge(&mut sim, 3);
        let node = leader(&sim);
        sim.set_full(node, true, true);
        fill_segment(&mut sim, node);
        until(&mut sim, "others lead", |sim| leads_nothing(sim, node));
        until(&mut sim, "everything is answered", |sim| sim.pending_commands() == 0);
        acknowledge(&mut sim, 5);
        assert_eq!(sim.refused_as_full, 0, "seed {seed}: the other nodes have room");
    }
}

#[test]
fn commands_wait_for_a_successor_only_if_another_disk_has_room() {
    for seed in 1..20 {
        for are_all_full in [false, true] {
            let mut sim = eight_groups(seed);
            acknowledge(&mut sim, 3);
            let node = leader(&sim);
            for full in sim.node_ids().filter(|other| are_all_full || *other == node) {
                sim.set_full(full, true, are_all_full);
            }
            // A successor whose disk is full, too, cannot apply its first entry, and so does not count as the leader.
            sim.node_ids().for_each(|node| fill_segment(&mut sim, node));
            until(&mut sim, "everything is answered", |sim| sim.pending_commands() == 0);
            assert_eq!(sim.refused_as_full > 0, are_all_full, "seed {seed}");
        }
    }
}

#[test]
fn leader_with_a_slow_disk_transfers_leadership() {
    for seed in 1..20 {
        let mut sim = eight_groups(seed);
        acknowledge(&mut sim, 3);
        let node = leader(&sim);
        sim.set_write_delay(node, 800_000);
        let began = sim.now;
        while !leads_nothing(&sim, node) {
            let leader = sim.leader(GROUP).unwrap_or(node);
            sim.propose(leader, GROUP);
            sim.run_for(10_000).unwrap();
            assert!(sim.now - began < 20 * SECOND, "seed {seed}: it still leads");
        }
        until(&mut sim, "everything is answered", |sim| sim.pending_commands() == 0);
        acknowledge(&mut sim, 5);
    }
}

#[test]
fn leader_stays_if_all_disks_are_slow() {
    let mut changes = Vec::new();
    for seed in 1..5 {
        let mut sim = cluster(seed, SimOptions::default());
        let nodes: Vec<NodeId> = sim.node_ids().collect();
        nodes.iter().for_each(|node| sim.set_write_delay(*node, 800_000));
        let mut leaders = Vec::new();
        for _ in 0..6_000 {
            if let Some(leader) = sim.leader(GROUP) {
                sim.propose(leader, GROUP);
                leaders.push(leader);
                leaders.dedup();
            }
            sim.run_for(50_000).unwrap();
        }
        changes.push(leaders.len() - 1);
    }
    // Each node may lead once before it notices its slow disk, and slow disks cause occasional elections.
    assert!(changes.iter().sum::<usize>() <= 3 * changes.len(), "{changes:?}");
}
