//! Faults that follow a random run. Each is injected at a moment when the cluster must survive it.

use rand::Rng;
use rand::seq::IteratorRandom;

use super::chaos::{MS, OPERATOR, RECOVERY, SECOND, statuses, wait_until_serving};
use super::sim::Sim;
use super::sim_node::CrashKind;
use super::workload::Workload;
use crate::machine::NodeId;

/// Waits until the replicas of all groups are on the wanted nodes and have their configuration on disk.
fn settle<W: Workload>(sim: &mut Sim<W>) -> Result<(), String> {
    let end = sim.now + RECOVERY;
    while !sim.run_until(OPERATOR, |sim| sim.groups().all(|group| sim.is_settled(group)))? {
        sim.reconcile();
        if sim.now > end {
            let all: String = sim.groups().map(|group| statuses(sim, group)).collect();
            return Err(format!("a change of replicas never ends{all}"));
        }
    }
    Ok(())
}

/// All nodes lose power as soon as a lost disk is replaced, and another node returns late.
pub(super) fn crash_after_a_change<W: Workload>(sim: &mut Sim<W>) -> Result<(), String> {
    let all: Vec<NodeId> = sim.node_ids().collect();
    let nodes = all.iter().copied().choose_multiple(&mut sim.rng, 3);
    for group in sim.groups() {
        sim.place(group, nodes.clone());
    }
    settle(sim)?;
    let replaced = nodes[0];
    let away = nodes[1];
    sim.lose_disk(replaced);
    sim.restart(replaced)?;
    sim.run_until(OPERATOR, Sim::has_leaders)?;
    settle(sim)?;
    all.iter().for_each(|node| sim.crash(*node, CrashKind::PowerCut));
    for node in all.into_iter().filter(|node| *node != away) {
        sim.restart(node)?;
    }
    sim.groups().try_for_each(|group| wait_until_serving(sim, group))?;
    sim.restart(away)
}

/// All nodes lose power while one has missed the newest writes, and the disk of another one is rolled back. These two
/// restart first.
pub(super) fn roll_back<W: Workload>(sim: &mut Sim<W>) -> Result<(), String> {
    settle(sim)?;
    let nodes = sim.node_ids().collect::<Vec<_>>().into_iter().choose_multiple(&mut sim.rng, 2);
    let node = nodes[0];
    let late = nodes[1];
    let copy = sim.copy_disk(node);
    // Writes until the other nodes have flushed a log position of `node` that is newer than the copy.
    for round in 0..44 {
        if round == 40 {
            sim.isolate(late);
        }
        for group in sim.groups() {
            sim.propose_at_leader(group);
        }
        sim.run_for(SECOND / 4)?;
    }
    for node in sim.node_ids() {
        sim.crash(node, CrashKind::PowerCut);
    }
    sim.network.heal();
    sim.roll_back(node, copy);
    for other in sim.node_ids() {
        let earliest = if nodes.contains(&other) { MS } else { 5 * SECOND };
        let delay = sim.rng.random_range(earliest..earliest + SECOND);
        sim.schedule_restart(other, delay);
    }
    sim.groups().try_for_each(|group| wait_until_serving(sim, group))?;
    settle(sim)
}
