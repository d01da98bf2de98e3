//! The size of the log on disk.

use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, await_agreement, await_catch_up, cluster, followers,
    leader, until,
};

/// Size of a segment in the simulator.
const SEGMENT: u64 = 16 << 10;
const KEPT: u64 = 8 * SEGMENT;

fn cluster_with_large_commands(options: SimOptions) -> Cluster {
    let mut sim = cluster(1, SimOptions { log_bytes_kept: KEPT, ..options });
    sim.workload_mut().payload_bytes = 1000;
    sim
}

#[test]
fn log_is_bounded_although_nodes_restart_before_they_have_written_the_kept_bytes() {
    let frequent_flushes = SimOptions { flush_bytes: SEGMENT, ..SimOptions::default() };
    let no_flushes = SimOptions { flush_bytes: KEPT, flush_ticks: 10_000, ..SimOptions::default() };
    for options in [frequent_flushes, no_flushes] {
        let mut sim = cluster_with_large_commands(options);
        for _ in 0..25 {
            acknowledge(&mut sim, 30);
            for node in sim.node_ids() {
                sim.crash(node, CrashKind::Kill);
                sim.restart(node).unwrap();
                await_agreement(&mut sim);
            }
        }
        sim.run_for(SECOND).unwrap();
        for node in sim.node_ids() {
            let bytes = sim.log_bytes(node);
            assert!((KEPT..=KEPT + 3 * SEGMENT).contains(&bytes), "{bytes} bytes");
        }
    }
}

#[test]
fn entries_for_an_absent_follower_are_deleted_when_space_is_low() {
    for is_full in [false, true] {
        let mut sim = cluster_with_large_commands(SimOptions::default());
        let away = followers(&sim)[0];
        sim.crash(away, CrashKind::PowerCut);
        acknowledge(&mut sim, 300);
        sim.run_for(10 * SECOND).unwrap();
        let lead = leader(&sim);
        assert!(sim.log_bytes(lead) >= KEPT);
        // No write follows, because the hub refuses messages.
        sim.set_full(lead, is_full, is_full);
        sim.set_space_low(lead, true);
        until(&mut sim, "the log has shrunk", |sim| sim.log_bytes(lead) <= 2 * SEGMENT);
        sim.set_full(lead, false, false);
        sim.restart(away).unwrap();
        until(&mut sim, "a leader", |sim| sim.leader(GROUP).is_some());
        await_catch_up(&mut sim, &[away]);
    }
}
