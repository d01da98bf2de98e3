//! Replicas that need a snapshot, because the entries that they lack are compacted.

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, await_agreement, cluster, followers, leader, short_log,
    until,
};
use ironhub_cluster::NodeId;
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;
use rand::Rng;

/// Crashes a follower, and writes until the leader has compacted its log beyond the last entry of that follower. Returns
/// the follower and the index of this entry.
fn leave_follower_behind(sim: &mut Cluster) -> (NodeId, u64) {
    let away = followers(sim)[0];
    let reached = sim.status(away, GROUP).unwrap().last_index;
    sim.crash(away, CrashKind::PowerCut);
    for _ in 0..40 {
        acknowledge(sim, 20);
        let leader = leader(sim);
        assert_ne!(leader, away);
        if sim.status(leader, GROUP).unwrap().first_index > reached + 1 {
            return (away, reached);
        }
    }
    panic!("the log was not compacted");
}

#[test]
fn follower_behind_the_log_gets_a_snapshot() {
    let mut sim = cluster(1, short_log());
    let (away, _) = leave_follower_behind(&mut sim);
    sim.restart(away).unwrap();
    await_agreement(&mut sim);
    assert!(sim.snapshots > 0);
}

#[test]
fn follower_that_was_away_for_a_short_time_needs_no_snapshot() {
    let options =
        SimOptions { flush_bytes: 1 << 10, log_bytes_kept: 256 << 10, ..SimOptions::default() };
    let mut sim = cluster(1, options);
    let away = followers(&sim)[0];
    sim.crash(away, CrashKind::PowerCut);
    acknowledge(&mut sim, 200);
    sim.restart(away).unwrap();
    await_agreement(&mut sim);
    assert_eq!(sim.snapshots, 0);
}

/// Regression test: a snapshot was a single message with the whole state.
#[test]
fn state_of_many_messages_arrives_although_both_sides_restart() {
    let mut sim = cluster(3, short_log());
    sim.workload_mut().payload_bytes = 100_000;
    let (away, _) = leave_follower_behind(&mut sim);
    sim.message_bytes_max = 0;
    for _ in 0..6 {
        sim.restart(away).unwrap();
        sim.run_for(SECOND).unwrap();
        let crashed = if sim.snapshots == 0 { away } else { leader(&sim) };
        sim.crash(crashed, CrashKind::PowerCut);
        sim.run_for(SECOND).unwrap();
        sim.restart(crashed).unwrap();
        until(&mut sim, "a leader", |sim| sim.leader(GROUP).is_some());
    }
    sim.restart(away).unwrap();
    await_agreement(&mut sim);
    assert!(sim.snapshots > 0);
    assert!(sim.message_bytes_max < 2 << 20, "{} bytes", sim.message_bytes_max);
}

#[test]
fn snapshot_interrupted_by_a_power_cut_is_installed_whole_or_not_at_all() {
    for seed in 1..15 {
        let mut sim = cluster(seed, short_log());
        let (away, reached) = leave_follower_behind(&mut sim);
        sim.set_write_delay(away, 300_000);
        for _ in 0..5 {
            sim.restart(away).unwrap();
            until(&mut sim, "its state is replaced", |sim| {
                sim.status(away, GROUP)
                    .is_some_and(|status| status.fetching || status.applied > reached)
            });
            let more = sim.rng.random_range(0..SECOND / 5);
            sim.run_for(more).unwrap();
            sim.crash(away, CrashKind::PowerCut);
        }
        sim.restart(away).unwrap();
        await_agreement(&mut sim);
    }
}

#[test]
fn lost_messages_of_a_snapshot_are_sent_again() {
    let mut sim = cluster(2, short_log());
    let (away, _) = leave_follower_behind(&mut sim);
    sim.network.loss = 0.5;
    sim.restart(away).unwrap();
    sim.run_for(10 * SECOND).unwrap();
    sim.network.loss = 0.0;
    await_agreement(&mut sim);
}
