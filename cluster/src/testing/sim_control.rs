//! The methods with which tests control and inspect a simulated cluster.

use std::hash::Hasher;

use rand::Rng;
use rand::seq::IteratorRandom;

use super::sim::{Pending, PendingBarrier, Sim, node_index};
use super::sim_event::{Request, SimEvent};
use super::sim_node::{CrashKind, DiskCopy};
use super::workload::Workload;
use crate::log::Disk;
use crate::machine::{GroupId, NodeId, ReplicaId};
use crate::partition::{GroupStatus, MemberChange, PeerMessage};
use crate::storage::StateStore;

impl<W: Workload> Sim<W> {
    /// All groups.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<W> {
        (0..self.options.groups).map(GroupId)
    }

    /// All nodes.
    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<W> {
        (1..=self.options.voters + self.options.spares).map(NodeId)
    }

    /// The clients.
    pub fn workload_mut(&mut self) -> &mut W {
        &mut self.workload
    }

    /// Hash of all events so far. It is equal for two runs with the same seed.
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    /// Starts a dead node; nothing happens if it runs.
    pub fn restart(&mut self, node: NodeId) -> Result<(), String> {
        let index = node_index(node);
        if self.nodes[index].is_up() { Ok(()) } else { self.start(index) }
    }

    /// Recovers the groups from a stopped node whose peers are permanently lost, as an operator would. Stops the node
    /// again when it leads all groups; from then on it can start normally.
    pub fn recover(&mut self, node: NodeId) -> Result<(), String> {
        self.nodes[node_index(node)].config.orphaned = self.groups().collect();
        self.start(node_index(node))?;
        let is_recovered = self.run_until(10_000_000, |sim| {
            sim.groups().all(|group| {
                sim.status(node, group).is_some_and(|status| status.leadership.leading)
            })
        })?;
        self.nodes[node_index(node)].store().flush().map_err(|error| error.to_string())?;
        self.crash(node, CrashKind::Kill);
        self.nodes[node_index(node)].config.orphaned.clear();
        if is_recovered { Ok(()) } else { Err("the node does not lead all groups".into()) }
    }

    /// Crashes a node, if it runs.
    pub fn crash(&mut self, node: NodeId, kind: CrashKind) {
        let node = &mut self.nodes[node_index(node)];
        if node.is_up() {
            node.crash(kind, &mut self.rng);
            self.checkers.on_crash(node.id);
        }
    }

    /// Crashes a node and replaces its disk with an empty one.
    pub fn lose_disk(&mut self, node: NodeId) {
        self.crash(node, CrashKind::PowerCut);
        self.nodes[node_index(node)].lose_disk(&mut self.rng);
    }

    /// Copies the disk of a node, which may run.
    pub fn copy_disk(&self, node: NodeId) -> DiskCopy {
        self.nodes[node_index(node)].copy_disk()
    }

    /// Crashes a node and rolls its disk back to an older copy.
    pub fn roll_back(&mut self, node: NodeId, copy: DiskCopy) {
        self.crash(node, CrashKind::PowerCut);
        self.nodes[node_index(node)].roll_back(copy);
    }

    /// Forgets all earlier writes, because no protocol can keep them after the fault of a test. `witness` is a stopped node whose
    /// first replicas still have them. These replicas may fail, and are not checked.
    pub fn accept_loss(&mut self, witness: NodeId, workload: W) {
        self.checkers = Default::default();
        self.acknowledged.clear();
        self.workload = workload;
        self.outdated.push(ReplicaId::first(witness));
        self.nodes[node_index(witness)].is_damaged = true;
    }

    /// Suspends the process of a node. Messages and requests wait until it resumes.
    pub fn pause(&mut self, node: NodeId, for_us: u64) {
        let until = self.now + for_us;
        let node = &mut self.nodes[node_index(node)];
        node.paused_until = node.paused_until.max(until);
    }

    /// Separates a node from all others.
    pub fn isolate(&mut self, node: NodeId) {
        for other in self.node_ids().filter(|other| *other != node) {
            self.network.separate(node, other);
        }
    }

    /// Lets the clock of a node jump ahead.
    pub fn skip_time(&mut self, node: NodeId, ticks: u64) {
        self.nodes[node_index(node)].skipped_ticks = ticks;
    }

    /// Whether a node is paused.
    pub fn is_paused(&self, node: NodeId) -> bool {
        self.nodes[node_index(node)].paused_until > self.now
    }

    /// Proposes one command at a node. Returns its number; `None` if the node is dead.
    pub fn propose(&mut self, node: NodeId, group: GroupId) -> Option<u64> {
        self.propose_in(node, group, None)
    }

    /// Proposes one command at the leader of a group, if there is one.
    pub fn propose_at_leader(&mut self, group: GroupId) {
        if let Some(leader) = self.leader(group) {
            self.propose(leader, group);
        }
    }

    /// Proposes a command that is valid only while the node leads in `term`.
    pub fn propose_in(&mut self, node: NodeId, group: GroupId, term: Option<u64>) -> Option<u64> {
        let index = node_index(node);
        if !self.nodes[index].is_up() {
            return None;
        }
        let number = self.next_number;
        self.next_number += 1;
        let command = self.workload.command(group, number, &mut self.rng);
        let generation = self.nodes[index].generation;
        self.pending.insert(number, Pending { group, node: index, generation, is_outdated: false });
        self.submit(index, Request::Propose { group, number, term, command });
        Some(number)
    }

    /// Requests a read barrier at a node, which is checked when it is answered.
    pub fn read_barrier(&mut self, node: NodeId, group: GroupId) {
        let index = node_index(node);
        if self.nodes[index].is_up() {
            let number = self.next_number;
            self.next_number += 1;
            let acknowledged = self.acknowledged_commands(group).len();
            self.barriers.insert(number, PendingBarrier { group, node: index, acknowledged });
            self.submit(index, Request::Barrier { group, number });
        }
    }

    fn submit(&mut self, node: usize, request: Request) {
        if self.nodes[node].paused_until > self.now {
            self.schedule_request(node, request);
        } else {
            self.request(node, request);
        }
    }

    pub(super) fn request(&mut self, node: usize, request: Request) {
        let Some(engine) = self.nodes[node].engine.as_mut() else { return };
        match request {
            Request::Propose { group, number, term, command } => {
                let current = engine.status(group).map_or(0, |status| status.leadership.term);
                if let Some(pending) = self.pending.get_mut(&number) {
                    pending.is_outdated = term.is_some_and(|term| term != current);
                }
                if engine.leads(group) {
                    self.checkers.on_accepted(group, &command, current);
                }
                engine.propose(group, command, term, number);
            }
            Request::Barrier { group, number } => engine.read_barrier(group, number),
        }
        self.schedule_poll(node);
    }

    /// Proposes a membership change at a node.
    pub fn change_membership(&mut self, node: NodeId, group: GroupId, changes: &[MemberChange]) {
        let index = node_index(node);
        let number = self.next_number;
        if let Some(engine) = self.nodes[index].engine.as_mut() {
            engine.change_membership(group, changes, number);
            self.next_number += 1;
            self.changes.insert(number, group);
            self.schedule_poll(index);
        }
    }

    /// Adds an empty replica of a group to a node.
    pub fn create(&mut self, node: NodeId, group: GroupId, replica: ReplicaId) {
        let machine = self.workload.machine(group, self.options.defects);
        if let Some(engine) = self.nodes[node_index(node)].engine.as_mut() {
            engine.create(group, replica, machine);
            self.schedule_poll(node_index(node));
        }
    }

    /// Deletes a replica of a group.
    pub fn destroy(&mut self, group: GroupId, replica: ReplicaId) {
        let index = node_index(replica.node());
        if let Some(engine) = self.nodes[index].engine.as_mut() {
            engine.destroy(group, replica);
            self.schedule_poll(index);
        }
    }

    /// Asks the leader of a group on `node` to transfer the leadership.
    pub fn transfer_leader(&mut self, node: NodeId, group: GroupId, to: NodeId) {
        if let Some(engine) = self.nodes[node_index(node)].engine.as_mut() {
            engine.transfer_leader(group, to);
            self.schedule_poll(node_index(node));
        }
    }

    /// Sets whether a node is draining.
    pub fn set_draining(&mut self, node: NodeId, draining: bool) {
        if let Some(engine) = self.nodes[node_index(node)].engine.as_mut() {
            engine.set_draining(draining);
        }
    }

    /// Delivers a forged message.
    pub fn inject(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let mut sender = self.sender(node_index(from));
        sender.node = from;
        let envelope = crate::partition::Envelope { sender, messages: vec![message] };
        self.schedule(1, node_index(to), SimEvent::Deliver(envelope));
    }

    /// Makes the records of a group unreadable on one node.
    pub fn damage_state(&mut self, node: NodeId, group: GroupId) {
        let node = &mut self.nodes[node_index(node)];
        node.is_damaged = true;
        // Rows in memory cannot be damaged.
        node.checkpoint();
        node.records.damage(&group.0.to_be_bytes());
    }

    /// Changes the last bit of each segment file of a group on one node.
    pub fn damage_events(&mut self, node: NodeId, group: GroupId) {
        let node = &mut self.nodes[node_index(node)];
        node.is_damaged = true;
        node.checkpoint();
        let names = node.events.list().unwrap_or_default();
        for name in names.iter().filter(|name| name.starts_with(&format!("{group}-"))) {
            let mut bytes = node.events.contents(name).unwrap_or_default();
            bytes.last_mut().into_iter().for_each(|last| *last ^= 1);
            node.events.set_contents(name, bytes);
        }
    }

    /// Changes one bit in the log of a dead node.
    pub fn damage_log(&mut self, node: NodeId) {
        let node = &mut self.nodes[node_index(node)];
        node.is_damaged = true;
        let names = node.disk.list().unwrap_or_default();
        let Some(name) = names.into_iter().choose(&mut self.rng) else { return };
        let mut bytes = node.disk.contents(&name).unwrap_or_default();
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        if end > 0 {
            let byte = self.rng.random_range(0..end);
            let bit = self.rng.random_range(0..8);
            bytes[byte] ^= 1 << bit;
            node.disk.set_contents(&name, bytes);
        }
    }

    /// Sets whether the disks of a node's log and state are full.
    pub fn set_full(&mut self, node: NodeId, log: bool, state: bool) {
        let node = &self.nodes[node_index(node)];
        node.disk.set_capacity(log.then(|| node.disk.used()));
        node.events.set_capacity(None);
        node.records.set_full(state);
        node.checkpoint();
    }

    /// Leaves a node this many further bytes for segment files, until the next call of [`set_full`](Self::set_full).
    pub fn limit_events(&mut self, node: NodeId, bytes: u64) {
        let events = &self.nodes[node_index(node)].events;
        events.set_capacity(Some(events.used() + bytes));
    }

    /// Tells a running node whether its disk space is low.
    pub fn set_space_low(&mut self, node: NodeId, is_low: bool) {
        if let Some(engine) = self.nodes[node_index(node)].engine.as_mut() {
            engine.set_space_low(is_low);
        }
    }

    /// Bytes of a node's log on its disk.
    pub fn log_bytes(&self, node: NodeId) -> u64 {
        self.nodes[node_index(node)].disk.used()
    }

    /// Switches the backpressure of a node's state store on or off.
    pub fn set_backpressure(&mut self, node: NodeId, is_on: bool) {
        self.nodes[node_index(node)].records.set_backpressure(is_on);
    }

    /// Sets the longest duration of a node's log writes, in microseconds.
    pub fn set_write_delay(&mut self, node: NodeId, max: u64) {
        self.nodes[node_index(node)].write_delay_max = max;
    }

    /// The node that reports that it leads a group. If several do, the one with the newest term.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.nodes
            .iter()
            .filter_map(|node| Some((node.id, node.engine.as_ref()?.status(group)?.leadership)))
            .filter(|(_, leadership)| leadership.leading)
            .max_by_key(|(_, leadership)| leadership.term)
            .map(|(node, _)| node)
    }

    /// Whether every group has a leader.
    pub fn has_leaders(&self) -> bool {
        self.groups().all(|group| self.leader(group).is_some())
    }

    /// The status of a group on its leader.
    pub fn leader_status(&self, group: GroupId) -> Option<GroupStatus> {
        self.status(self.leader(group)?, group)
    }

    /// The status of a group on a running node.
    pub fn status(&self, node: NodeId, group: GroupId) -> Option<GroupStatus> {
        self.nodes[node_index(node)].engine.as_ref()?.status(group)
    }

    /// Whether a node runs.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.nodes[node_index(node)].is_up()
    }

    /// The state of a running node.
    pub fn store(&self, node: NodeId) -> &dyn StateStore {
        self.nodes[node_index(node)].store()
    }

    /// Numbers of the acknowledged commands of a group, in the order of acknowledgement.
    pub fn acknowledged_commands(&self, group: GroupId) -> &[u64] {
        self.acknowledged.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Number of commands without a result, not counting those whose node has crashed since.
    pub fn pending_commands(&self) -> usize {
        let pending =
            self.pending.values().map(|pending| (&self.nodes[pending.node], pending.generation));
        pending.filter(|(node, generation)| node.is_up() && node.generation == *generation).count()
    }

    /// Read barriers without an answer whose node runs.
    pub fn open_barriers(&self) -> usize {
        self.barriers.values().filter(|barrier| self.nodes[barrier.node].is_up()).count()
    }

    /// Schedules a restart of a node after `delay` microseconds.
    pub fn schedule_restart(&mut self, node: NodeId, delay: u64) {
        self.schedule(delay, node_index(node), SimEvent::Restart);
    }
}
