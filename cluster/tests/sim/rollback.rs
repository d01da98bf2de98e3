//! Disks that are rolled back to an older copy.

use ironhub_cluster::ReplicaId;
use ironhub_cluster::partition::ReplicaError;
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;
use ironhub_cluster::testing::workload::EventLogWorkload;
use rand::Rng;

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, await_agreement, await_failure, cluster, followers,
    leader, reconcile, until,
};

/// Lets the leaders replace the replicas.
fn heal(sim: &mut Cluster, seed: u64) {
    let is_whole = |sim: &Cluster| sim.groups().all(|group| sim.is_settled(group));
    let end = sim.now + 60 * SECOND;
    while !sim.run_until(SECOND / 3, is_whole).unwrap() {
        sim.reconcile();
        assert!(sim.now < end, "seed {seed}: the replicas are never replaced");
    }
    acknowledge(sim, 3);
    await_agreement(sim);
}

/// Only the leader and the node with the old disk had confirmed the last writes, and the leader returns late.
#[test]
fn node_with_an_old_disk_does_not_vote_for_a_leader_that_lacks_writes() {
    for seed in 1..20 {
        let mut sim = cluster(seed, SimOptions::default());
        acknowledge(&mut sim, 5);
        let away = leader(&sim);
        let [old, lagging] = followers(&sim)[..] else { unreachable!("three nodes") };
        let copy = sim.copy_disk(old);
        acknowledge(&mut sim, 1);
        // Long enough for a flush.
        sim.run_for(10 * SECOND).unwrap();
        sim.isolate(lagging);
        acknowledge(&mut sim, 5);
        sim.crash(away, CrashKind::PowerCut);
        sim.roll_back(old, copy);
        if seed % 2 == 0 {
            sim.crash(lagging, CrashKind::PowerCut);
            sim.restart(lagging).unwrap();
        }
        sim.network.heal();
        sim.restart(old).unwrap();
        for _ in 0..60 {
            reconcile(&mut sim, 1);
            assert_eq!(sim.leader(GROUP), None, "seed {seed}");
        }
        sim.restart(away).unwrap();
        heal(&mut sim, seed);
    }
}

/// On an idle hub, no append shows the leader that entries are missing.
#[test]
fn idle_hub_replaces_the_replicas_of_a_node_with_an_old_disk() {
    for seed in 1..20 {
        let mut sim = cluster(seed, SimOptions::default());
        acknowledge(&mut sim, 5);
        let old = if seed % 2 == 0 { leader(&sim) } else { followers(&sim)[0] };
        let before = sim.status(old, GROUP).unwrap().replica;
        let copy = sim.copy_disk(old);
        acknowledge(&mut sim, 5);
        sim.roll_back(old, copy);
        sim.run_for(5 * SECOND).unwrap();
        sim.restart(old).unwrap();
        sim.run_for(3 * SECOND).unwrap();
        heal(&mut sim, seed);
        assert_ne!(sim.status(old, GROUP).unwrap().replica, before, "seed {seed}");
    }
}

/// Only the leader and the node with the old disk had confirmed the last write. The leader notices the old disk and
/// dies.
#[test]
fn node_with_an_old_disk_remembers_it_after_a_restart() {
    for seed in 1..20 {
        let mut sim = cluster(seed, SimOptions::default());
        acknowledge(&mut sim, 5);
        let away = leader(&sim);
        let [old, lagging] = followers(&sim)[..] else { unreachable!("three nodes") };
        sim.isolate(lagging);
        acknowledge(&mut sim, 5);
        let copy = sim.copy_disk(old);
        acknowledge(&mut sim, 1);
        sim.roll_back(old, copy);
        sim.restart(old).unwrap();
        await_failure(&mut sim, old);
        sim.run_for(SECOND).unwrap();
        sim.crash(away, CrashKind::PowerCut);
        sim.crash(old, CrashKind::PowerCut);
        sim.network.heal();
        sim.restart(old).unwrap();
        for _ in 0..60 {
            reconcile(&mut sim, 1);
            assert_eq!(sim.leader(GROUP), None, "seed {seed}");
        }
        sim.restart(away).unwrap();
        heal(&mut sim, seed);
    }
}

/// The new replicas must run after a restart, and the old ones must not.
#[test]
fn nodes_restart_while_the_replicas_of_an_old_disk_are_replaced() {
    for seed in 1..20 {
        let mut sim = cluster(seed, SimOptions { groups: 6, ..SimOptions::default() });
        acknowledge(&mut sim, 5);
        let old = followers(&sim)[0];
        let copy = sim.copy_disk(old);
        acknowledge(&mut sim, 3);
        sim.roll_back(old, copy);
        sim.restart(old).unwrap();
        await_failure(&mut sim, old);
        sim.run_for(SECOND).unwrap();
        for round in 0..6 {
            let restarted = if round % 2 == 0 { old } else { leader(&sim) };
            sim.crash(restarted, CrashKind::PowerCut);
            sim.restart(restarted).unwrap();
            for group in sim.groups() {
                let Some(status) = sim.status(old, group) else { continue };
                let is_old = status.replica == Some(ReplicaId::first(old));
                assert_eq!(status.failure.is_some(), is_old, "seed {seed}: {status:?}");
            }
            until(&mut sim, "a leader", |sim| sim.leader(GROUP).is_some());
            sim.reconcile();
            let pause = sim.rng.random_range(0..SECOND);
            sim.run_for(pause).unwrap();
        }
        heal(&mut sim, seed);
    }
}

/// An old disk and a node that lags continue without the writes of a third node, which returns later.
#[test]
fn replica_with_writes_that_the_majority_has_lost_stops_and_is_replaced() {
    // Elections in the lost history make its terms equal to those of the new one, or higher.
    let cases = [0, 1, 4].into_iter().flat_map(|elections| {
        [(12, 0), (12, 3), (3, 12)].map(|(lost, later)| (elections, lost, later))
    });
    for (seed, (elections, lost, later)) in (1..).zip(cases.cycle().take(72)) {
        let (remembers, all_restart) = (seed % 2 == 0, seed % 4 >= 2);
        let flush_ticks = if remembers { 80 } else { 1_000_000 };
        let mut sim = cluster(seed, SimOptions { flush_ticks, ..SimOptions::default() });
        acknowledge(&mut sim, 5);
        await_agreement(&mut sim);
        let witness = leader(&sim);
        let [old, lagging] = followers(&sim)[..] else { unreachable!("three nodes") };
        sim.crash(lagging, CrashKind::Kill);
        let copy = sim.copy_disk(old);
        for _ in 0..elections {
            let from = leader(&sim);
            let to = if from == old { witness } else { old };
            sim.transfer_leader(from, GROUP, to);
            until(&mut sim, "the leader moves", |sim| sim.leader(GROUP) == Some(to));
        }
        acknowledge(&mut sim, lost);
        sim.run_for(10 * SECOND).unwrap();
        sim.crash(witness, CrashKind::PowerCut);
        sim.roll_back(old, copy);
        sim.run_for(SECOND).unwrap();
        sim.accept_loss(witness, EventLogWorkload::default());

        [old, lagging].into_iter().for_each(|node| sim.restart(node).unwrap());
        until(&mut sim, "two nodes continue", Cluster::has_leaders);
        acknowledge(&mut sim, later);
        sim.run_for(6 * SECOND).unwrap();
        // A witness that remembers would stop the old disk again.
        if all_restart && !remembers && later > 0 {
            for node in [old, lagging] {
                sim.crash(node, CrashKind::Kill);
                sim.restart(node).unwrap();
            }
        }
        sim.restart(witness).unwrap();
        sim.run_for(10 * SECOND).unwrap();
        let failure = sim.status(witness, GROUP).unwrap().failure;
        if !matches!(failure.as_deref(), Some(ReplicaError::Diverged { .. })) {
            // Without new writes, the group can still return to the longer history.
            let applied = |node| sim.status(node, GROUP).unwrap().applied;
            assert!(later == 0 && failure.is_none(), "seed {seed}: {failure:?}");
            assert_eq!(applied(witness), applied(lagging), "seed {seed}");
        }
        heal(&mut sim, seed);
    }
}
