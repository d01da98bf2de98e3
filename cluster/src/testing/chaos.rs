//! Injects faults into a simulated cluster for a while, then expects it to recover.

use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::aftermath;
use super::sim::{Sim, SimOptions, node_index};
use super::sim_node::CrashKind;
use super::workload::Workload;
use crate::machine::{GroupId, NodeId};
use crate::partition::Defects;

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000 * MS;
/// Duration of the faults.
const CHAOS: u64 = 25 * SECOND;
/// Longest recovery after the last fault.
pub(super) const RECOVERY: u64 = 60 * SECOND;
/// Longest time until clients have finished their work when there are no more faults.
const REST: u64 = 10 * SECOND;
/// Time between two steps of the simulated operator.
pub(super) const OPERATOR: u64 = 300 * MS;

/// Statistics of a run, with which a test checks that the run exercised something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Acknowledged commands.
    pub acknowledged: usize,
    /// Snapshots that replicas installed.
    pub snapshots: u64,
    /// Disks that were lost.
    pub lost_disks: u64,
    /// Hash of all events. It is equal for equal seeds.
    pub trace: u64,
}

/// A command that a client prepared in one term of a leader, and proposes later.
struct Decision {
    node: NodeId,
    group: GroupId,
    term: u64,
}

/// The state of a run.
struct Chaos<W: Workload> {
    sim: Sim<W>,
    lost_disks: u64,
    decisions: Vec<Decision>,
}

/// Runs three voters and a spare node with faults and clients for 25 simulated seconds, lets them recover, and checks
/// the final state. An error names the violated invariant and the time.
pub fn run<W: Workload>(seed: u64, defects: Defects, workload: W) -> Result<Report, String> {
    let options = SimOptions {
        spares: 1,
        defects,
        flush_bytes: 8 << 10,
        log_bytes_kept: 4 << 10,
        holds_commits: seed.is_multiple_of(2),
        ..SimOptions::default()
    };
    let sim = Sim::new(seed, options, workload)?;
    let mut chaos = Chaos { sim, lost_disks: 0, decisions: Vec::new() };
    let result = chaos.inject_faults().and_then(|()| chaos.recover());
    let Chaos { sim, lost_disks, .. } = chaos;
    result.map_err(|error| format!("after {} ms: {error}", sim.now / MS))?;
    Ok(Report {
        acknowledged: sim.groups().map(|group| sim.acknowledged_commands(group).len()).sum(),
        snapshots: sim.snapshots,
        lost_disks,
        trace: sim.trace(),
    })
}

impl<W: Workload> Chaos<W> {
    fn inject_faults(&mut self) -> Result<(), String> {
        let mut next_fault = self.sim.now + SECOND;
        let mut next_step = self.sim.now + OPERATOR;
        while self.sim.now < CHAOS {
            let pause = self.sim.rng.random_range(MS..40 * MS);
            self.sim.run_for(pause)?;
            self.work();
            if self.sim.now >= next_step {
                next_step = self.sim.now + OPERATOR;
                self.sim.reconcile();
            }
            if self.sim.now >= next_fault {
                next_fault = self.sim.now + self.sim.rng.random_range(100 * MS..1_500 * MS);
                self.fault();
            }
        }
        Ok(())
    }

    /// Sends requests of clients: mostly to the leader, sometimes to a random node.
    fn work(&mut self) {
        let sim = &mut self.sim;
        let group = GroupId(sim.rng.random_range(0..sim.options.groups));
        let any = any_node(sim);
        let leader = sim.leader(group).filter(|_| sim.rng.random_bool(0.9)).unwrap_or(any);
        for _ in 0..sim.rng.random_range(1..5) {
            sim.propose(leader, group);
        }
        if sim.rng.random_bool(0.15) {
            sim.read_barrier(leader, group);
        }
        // A client prepares a command now and proposes it later, when the term may have ended.
        if sim.rng.random_bool(0.1)
            && let Some(status) = sim.status(leader, group)
            && status.leadership.leading
        {
            let term = status.leadership.term;
            self.decisions.push(Decision { node: leader, group, term });
        }
        if !self.decisions.is_empty() && sim.rng.random_bool(0.05) {
            let place = sim.rng.random_range(0..self.decisions.len());
            let Decision { node, group, term } = self.decisions.swap_remove(place);
            sim.propose_in(node, group, Some(term));
        }
    }

    fn fault(&mut self) {
        let sim = &mut self.sim;
        let node = any_node(sim);
        let group = GroupId(sim.rng.random_range(0..sim.options.groups));
        let leader = sim.leader(group).unwrap_or(node);
        let others: Vec<NodeId> = sim.node_ids().collect();
        let kind = if sim.rng.random_bool(0.6) { CrashKind::PowerCut } else { CrashKind::Kill };
        match sim.rng.random_range(0..25) {
            0..3 => {
                sim.crash(node, kind);
                let delay = sim.rng.random_range(MS..4 * SECOND);
                sim.schedule_restart(node, delay);
            }
            3 => {
                // All nodes lose power at once.
                for node in others {
                    sim.crash(node, CrashKind::PowerCut);
                    let delay = sim.rng.random_range(MS..SECOND);
                    sim.schedule_restart(node, delay);
                }
            }
            4 => sim.isolate(leader),
            5 => sim.isolate(node),
            6 => {
                for other in others.into_iter().filter(|other| *other != node) {
                    sim.network.cut(node, other);
                }
            }
            7..10 => {
                sim.network.heal();
                sim.crash_in_write = 0.0;
            }
            10 => {
                sim.network.loss = sim.rng.random_range(0.0..0.15);
                sim.network.duplication = sim.rng.random_range(0.0..0.1);
                sim.network.late = sim.rng.random_range(0.0..0.1);
            }
            11 => {
                let capacity = sim.rng.random_range(2_000..40_000);
                sim.network.capacity = sim.rng.random_bool(0.6).then_some(capacity);
            }
            12 => sim.transfer_leader(leader, group, node),
            13 | 14 => {
                let nodes = others.into_iter().choose_multiple(&mut sim.rng, 3);
                sim.place(group, nodes);
            }
            15 => {
                let log = sim.rng.random_bool(0.7);
                let state = sim.rng.random_bool(0.5);
                sim.set_full(node, log, state);
                if sim.rng.random_bool(0.5) {
                    let bytes = sim.rng.random_range(0..4_000);
                    sim.limit_events(node, bytes);
                }
            }
            16 => others.iter().for_each(|node| sim.set_full(*node, false, false)),
            17 => {
                let slow = if sim.rng.random_bool(0.5) { 400 * MS } else { 2 * MS };
                sim.set_write_delay(node, slow);
            }
            18 | 19 => {
                let paused = if sim.rng.random_bool(0.7) { leader } else { node };
                let duration = sim.rng.random_range(200 * MS..6 * SECOND);
                sim.pause(paused, duration);
            }
            20 => self.split_votes(),
            21 => {
                let ticks = sim.rng.random_range(2..5_000_000);
                sim.skip_time(node, ticks);
            }
            22 => {
                let draining = sim.rng.random_bool(0.5);
                sim.set_draining(node, draining);
            }
            _ => self.lose_disk(node),
        }
    }

    /// Partitions the nodes so that they reach only one node in the center, which loses power while it votes.
    fn split_votes(&mut self) {
        let sim = &mut self.sim;
        let nodes: Vec<NodeId> = sim.node_ids().collect();
        let center = nodes.choose(&mut sim.rng).copied().unwrap_or(NodeId(1));
        for one in nodes.iter().filter(|node| **node != center) {
            for other in nodes.iter().filter(|node| **node != center && *node > one) {
                sim.network.separate(*one, *other);
            }
        }
        sim.crash(center, CrashKind::PowerCut);
        sim.schedule_restart(center, 10 * MS);
        sim.crash_in_write = 0.5;
    }

    fn lose_disk(&mut self, node: NodeId) {
        let sim = &mut self.sim;
        if sim.may_lose_disk() {
            sim.lose_disk(node);
            let delay = sim.rng.random_range(MS..2 * SECOND);
            sim.schedule_restart(node, delay);
            self.lost_disks += 1;
        }
    }

    /// Ends all faults. Then every group must elect a leader, answer all commands, and bring its replicas to the same
    /// state.
    fn recover(&mut self) -> Result<(), String> {
        let sim = &mut self.sim;
        sim.network.end_faults();
        sim.crash_in_write = 0.0;
        for node in sim.node_ids() {
            sim.set_full(node, false, false);
            sim.set_write_delay(node, 2 * MS);
            sim.restart(node)?;
            sim.set_draining(node, false);
        }
        for group in sim.groups() {
            wait_until_serving(sim, group)?;
        }
        if !sim.run_until(RECOVERY, |sim| sim.pending_commands() == 0)? {
            let all: String = sim.groups().map(|group| statuses(sim, group)).collect();
            return Err(format!("{} commands are never answered{all}", sim.pending_commands()));
        }
        for group in sim.groups() {
            finish_clients(sim, group)?;
        }
        for group in sim.groups() {
            wait_until_replicated(sim, group)?;
        }
        for group in sim.groups() {
            let status = sim.leader_status(group).ok_or("a leader was lost")?;
            let count = sim.acknowledged_commands(group).len();
            for member in status.members.replicas() {
                sim.check_acknowledged(node_index(member.node()), group, count)?;
            }
        }
        aftermath::crash_after_a_change(sim)?;
        aftermath::roll_back(sim)
    }
}

fn any_node<W: Workload>(sim: &mut Sim<W>) -> NodeId {
    NodeId(sim.rng.random_range(1..=sim.options.voters + sim.options.spares))
}

/// Waits until the clients of a group have finished their work.
fn finish_clients<W: Workload>(sim: &mut Sim<W>, group: GroupId) -> Result<(), String> {
    let end = sim.now + REST;
    while sim.workload.is_at_work(group) {
        if sim.now > end {
            return Err(format!("the clients of group {} never come to rest", group.0));
        }
        sim.propose_at_leader(group);
        sim.run_until(SECOND, |sim| sim.pending_commands() == 0)?;
        // Time must pass in any case.
        sim.run_for(MS)?;
    }
    Ok(())
}

/// Waits until the group has a leader that acknowledges a command.
pub(super) fn wait_until_serving<W: Workload>(
    sim: &mut Sim<W>,
    group: GroupId,
) -> Result<(), String> {
    let end = sim.now + RECOVERY;
    while sim.now < end {
        if !sim.run_until(RECOVERY, |sim| sim.leader(group).is_some())? {
            break;
        }
        let Some(leader) = sim.leader(group) else { continue };
        let before = sim.acknowledged_commands(group).len();
        sim.propose(leader, group);
        if sim.run_until(2 * SECOND, |sim| sim.acknowledged_commands(group).len() > before)? {
            return Ok(());
        }
    }
    let all = statuses(sim, group);
    Err(format!("group {} serves nobody after all faults have ended{all}", group.0))
}

/// Waits until the operator has placed the replicas, and all of them have applied everything.
fn wait_until_replicated<W: Workload>(sim: &mut Sim<W>, group: GroupId) -> Result<(), String> {
    let end = sim.now + RECOVERY;
    while sim.now < end {
        if sim.run_until(OPERATOR, |sim| sim.is_placed(group) && is_caught_up(sim, group))? {
            return Ok(());
        }
        sim.reconcile();
    }
    Err(format!("replicas of group {} never agree{}", group.0, statuses(sim, group)))
}

/// Whether all members of a group have applied everything.
fn is_caught_up<W: Workload>(sim: &Sim<W>, group: GroupId) -> bool {
    let Some(status) = sim.leader_status(group) else { return false };
    status.applied == status.last_index
        && status.members.replicas().all(|member| {
            sim.status(member.node(), group).is_some_and(|other| {
                !other.fetching
                    && other.applied == status.applied
                    && other.last_index == status.last_index
            })
        })
}

/// Describes the group's status on each node, one per line.
pub(super) fn statuses<W: Workload>(sim: &Sim<W>, group: GroupId) -> String {
    let lines = sim.node_ids().map(|node| match sim.status(node, group) {
        Some(status) => format!("\n  node {} group {}: {status:?}", node.0, group.0),
        None => format!("\n  node {} group {}: no replica", node.0, group.0),
    });
    lines.collect()
}
