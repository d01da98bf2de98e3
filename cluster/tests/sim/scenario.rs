//! Helpers of the scenario tests: a cluster without faults, and common operations on it.

use ironhub_cluster::testing::sim::{Sim, SimOptions};
use ironhub_cluster::testing::workload::EventLogWorkload;
use ironhub_cluster::{GroupId, NodeId};

pub type Cluster = Sim<EventLogWorkload>;

pub const GROUP: GroupId = GroupId(1);
pub const SECOND: u64 = 1_000_000;
/// Timeout of all waits.
pub const LONG: u64 = 60 * SECOND;

/// A cluster whose groups have leaders.
pub fn cluster(seed: u64, options: SimOptions) -> Cluster {
    let mut sim = Sim::new(seed, options, EventLogWorkload::default()).unwrap();
    until(&mut sim, "every group has a leader", Cluster::has_leaders);
    sim
}

/// Advances time until a condition holds.
pub fn until(sim: &mut Cluster, condition: &str, holds: impl FnMut(&Cluster) -> bool) {
    assert!(sim.run_until(LONG, holds).unwrap(), "timed out waiting until: {condition}");
}

pub fn leader(sim: &Cluster) -> NodeId {
    sim.leader(GROUP).expect("a leader")
}

pub fn followers(sim: &Cluster) -> Vec<NodeId> {
    let leader = leader(sim);
    sim.node_ids().filter(|node| *node != leader).collect()
}

/// Waits until the replica of the group on this node has stopped.
pub fn await_failure(sim: &mut Cluster, node: NodeId) {
    until(sim, "the replica fails", |sim| {
        sim.status(node, GROUP).is_some_and(|status| status.failure.is_some())
    });
}

/// Lets the operator take this many steps.
pub fn reconcile(sim: &mut Cluster, steps: usize) {
    for _ in 0..steps {
        sim.reconcile();
        sim.run_for(SECOND / 3).unwrap();
    }
}

/// Proposes at the leader and waits for every acknowledgement.
pub fn acknowledge(sim: &mut Cluster, count: usize) {
    let wanted = sim.acknowledged_commands(GROUP).len() + count;
    for _ in 0..count {
        let leader = leader(sim);
        sim.propose(leader, GROUP).expect("the leader runs");
        let before = sim.acknowledged_commands(GROUP).len();
        until(sim, "acknowledged", |sim| sim.acknowledged_commands(GROUP).len() > before);
    }
    assert_eq!(sim.acknowledged_commands(GROUP).len(), wanted);
}

/// Waits until these nodes have applied everything that the leader has. The simulator compares their states.
pub fn await_catch_up(sim: &mut Cluster, nodes: &[NodeId]) {
    until(sim, "all replicas have caught up", |sim| {
        let Some(leader) = sim.leader_status(GROUP) else {
            return false;
        };
        leader.applied == leader.last_index
            && nodes.iter().all(|node| {
                sim.status(*node, GROUP)
                    .is_some_and(|status| !status.fetching && status.applied == leader.applied)
            })
    });
}

/// Like [`await_catch_up`], for all nodes.
pub fn await_agreement(sim: &mut Cluster) {
    let all: Vec<_> = sim.node_ids().collect();
    await_catch_up(sim, &all);
}

/// Lets the operator work until the replicas of the group are where they should be.
pub fn place(sim: &mut Cluster, nodes: &[NodeId]) {
    sim.place(GROUP, nodes.iter().copied());
    for _ in 0..200 {
        sim.reconcile();
        if sim.run_until(SECOND / 3, |sim| sim.is_settled(GROUP)).unwrap() {
            return;
        }
    }
    panic!("the replicas are never placed");
}

/// Asks for replicas of all groups on all nodes, and waits for those of [`GROUP`].
pub fn place_on_all_nodes(sim: &mut Cluster) {
    let all: Vec<_> = sim.node_ids().collect();
    for group in sim.groups() {
        sim.place(group, all.clone());
    }
    place(sim, &all);
}

/// A log so short that a follower soon needs a snapshot.
pub fn short_log() -> SimOptions {
    SimOptions { flush_bytes: 1 << 10, log_bytes_kept: 1 << 10, ..SimOptions::default() }
}
