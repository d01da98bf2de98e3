//! Actions of tests on a simulated cluster, and their questions.

use std::hash::Hasher;

use rand::Rng;
use rand::seq::IteratorRandom;

use super::sim::{Due, Pending, PendingBarrier, Request, Sim, place};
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

    /// A number that two runs of one seed have in common.
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    /// Starts a dead node; nothing happens if it runs.
    pub fn restart(&mut self, node: NodeId) -> Result<(), String> {
        let place = place(node);
        if self.nodes[place].is_up() { Ok(()) } else { self.start(place) }
    }

    /// Starts a dead node whose companions are lost for good, as an operator does who continues with its data. Ends it when it leads all
    /// groups; from then on it can start as usual.
    pub fn recover(&mut self, node: NodeId) -> Result<(), String> {
        self.nodes[place(node)].config.orphaned = self.groups().collect();
        self.start(place(node))?;
        let leads_all = |sim: &Self| {
            let leads = |group| sim.status(node, group).is_some_and(|it| it.leadership.leading);
            sim.groups().all(leads)
        };
        let is_recovered = self.run_until(10_000_000, leads_all)?;
        self.crash(node, CrashKind::Kill);
        self.nodes[place(node)].config.orphaned.clear();
        if is_recovered { Ok(()) } else { Err("the node does not lead all groups".into()) }
    }

    /// Ends a node; nothing happens if it is dead.
    pub fn crash(&mut self, node: NodeId, kind: CrashKind) {
        let node = &mut self.nodes[place(node)];
        if node.is_up() {
            node.die(kind, &mut self.rng);
            self.checkers.died(node.id);
        }
    }

    /// Ends a node and replaces its disk by an empty one.
    pub fn lose_disk(&mut self, node: NodeId) {
        self.crash(node, CrashKind::PowerCut);
        self.nodes[place(node)].lose_disk(&mut self.rng);
    }

    /// Copies the disk of a node, which may run.
    pub fn copy_disk(&self, node: NodeId) -> DiskCopy {
        self.nodes[place(node)].copy_disk()
    }

    /// Ends a node and sets its disk back to an older copy.
    pub fn set_back(&mut self, node: NodeId, copy: DiskCopy) {
        self.crash(node, CrashKind::PowerCut);
        self.nodes[place(node)].set_back(copy);
    }

    /// Stops the process of a node for a while. It notices nothing; messages and requests wait for it.
    pub fn pause(&mut self, node: NodeId, for_us: u64) {
        let until = self.now + for_us;
        let node = &mut self.nodes[place(node)];
        node.paused_until = node.paused_until.max(until);
    }

    /// Lets the clock of a node jump ahead.
    pub fn skip_time(&mut self, node: NodeId, ticks: u64) {
        self.nodes[place(node)].skipped_ticks = ticks;
    }

    /// Whether a node is paused.
    pub fn is_paused(&self, node: NodeId) -> bool {
        self.nodes[place(node)].paused_until > self.now
    }

    /// Proposes one command at a node. Returns its number; `None` if the node is dead.
    pub fn propose(&mut self, node: NodeId, group: GroupId) -> Option<u64> {
        self.propose_in(node, group, None)
    }

    /// Proposes a command that was decided while the node led in `term`.
    pub fn propose_in(&mut self, node: NodeId, group: GroupId, term: Option<u64>) -> Option<u64> {
        let place = place(node);
        if !self.nodes[place].is_up() {
            return None;
        }
        let number = self.next_number;
        self.next_number += 1;
        let command = self.workload.command(group, number, &mut self.rng);
        let life = self.nodes[place].life;
        self.pending.insert(number, Pending { group, node: place, life, is_outdated: false });
        self.hand_in(place, Request::Propose { group, number, term, command });
        Some(number)
    }

    /// Requests a read barrier at a node, which is checked when it is answered.
    pub fn read_barrier(&mut self, node: NodeId, group: GroupId) {
        let place = place(node);
        if self.nodes[place].is_up() {
            let number = self.next_number;
            self.next_number += 1;
            let acknowledged = self.acknowledged(group).len();
            self.barriers.insert(number, PendingBarrier { group, node: place, acknowledged });
            self.hand_in(place, Request::Barrier { group, number });
        }
    }

    fn hand_in(&mut self, node: usize, request: Request) {
        if self.nodes[node].paused_until > self.now {
            self.plan_request(node, request);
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
                    self.checkers.accepted(group, &command, current);
                }
                engine.propose(group, command, term, number);
            }
            Request::Barrier { group, number } => engine.read_barrier(group, number),
        }
        self.plan_poll(node);
    }

    /// Proposes a membership change at a node.
    pub fn change_membership(&mut self, node: NodeId, group: GroupId, changes: &[MemberChange]) {
        let place = place(node);
        let number = self.next_number;
        if let Some(engine) = self.nodes[place].engine.as_mut() {
            engine.change_membership(group, changes, number);
            self.next_number += 1;
            self.changes.insert(number, group);
            self.plan_poll(place);
        }
    }

    /// Adds an empty replica of a group to a node.
    pub fn create(&mut self, node: NodeId, group: GroupId, replica: ReplicaId) {
        let machine = self.workload.machine(group, self.options.defects);
        if let Some(engine) = self.nodes[place(node)].engine.as_mut() {
            engine.create(group, replica, machine);
            self.plan_poll(place(node));
        }
    }

    /// Deletes a replica of a group.
    pub fn destroy(&mut self, group: GroupId, replica: ReplicaId) {
        let place = place(replica.node());
        if let Some(engine) = self.nodes[place].engine.as_mut() {
            engine.destroy(group, replica);
            self.plan_poll(place);
        }
    }

    /// Asks the leader of a group to hand over.
    pub fn transfer_leader(&mut self, node: NodeId, group: GroupId, to: NodeId) {
        if let Some(engine) = self.nodes[place(node)].engine.as_mut() {
            engine.transfer_leader(group, to);
            self.plan_poll(place(node));
        }
    }

    /// Lets a node hand its leaderships over, or lead again.
    pub fn set_draining(&mut self, node: NodeId, draining: bool) {
        if let Some(engine) = self.nodes[place(node)].engine.as_mut() {
            engine.set_draining(draining);
        }
    }

    /// Delivers a message that no node has sent.
    pub fn inject(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let mut sender = self.sender(place(from));
        sender.node = from;
        let envelope = crate::partition::Envelope { sender, messages: vec![message] };
        self.plan(1, place(to), Due::Deliver { to: place(to), envelope });
    }

    /// Makes the state of a group unreadable on one node.
    pub fn damage_state(&mut self, node: NodeId, group: GroupId) {
        let node = &mut self.nodes[place(node)];
        node.is_damaged = true;
        node.store.damage(&group.0.to_be_bytes());
    }

    /// Makes the events of a group unreadable on one node, and nothing else.
    pub fn damage_events(&mut self, node: NodeId, group: GroupId) {
        let node = &mut self.nodes[place(node)];
        node.is_damaged = true;
        // The number of an event has eight bytes, most of them zero.
        node.store.damage(&[&group.0.to_be_bytes()[..], &[0; 6]].concat());
    }

    /// Changes one bit in the log of a dead node.
    pub fn damage_log(&mut self, node: NodeId) {
        let node = &mut self.nodes[place(node)];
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

    /// Fills a node's disks, or makes room again.
    pub fn set_full(&mut self, node: NodeId, log: bool, state: bool) {
        let node = &self.nodes[place(node)];
        node.disk.set_capacity(log.then(|| node.disk.used()));
        node.store.set_full(state);
    }

    /// Makes a node's state store ask writers to wait, or no longer.
    pub fn set_crowded(&mut self, node: NodeId, crowded: bool) {
        self.nodes[place(node)].store.set_crowded(crowded);
    }

    /// Longest log write of a node, in microseconds.
    pub fn set_write_delay(&mut self, node: NodeId, max: u64) {
        self.nodes[place(node)].write_delay_max = max;
    }

    /// The node that leads a group and has published it; of several the one with the newest term.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.nodes
            .iter()
            .filter_map(|node| Some((node.id, node.engine.as_ref()?.status(group)?.leadership)))
            .filter(|(_, leadership)| leadership.leading)
            .max_by_key(|(_, leadership)| leadership.term)
            .map(|(node, _)| node)
    }

    /// Figures of a group on a running node.
    pub fn status(&self, node: NodeId, group: GroupId) -> Option<GroupStatus> {
        self.nodes[place(node)].engine.as_ref()?.status(group)
    }

    /// Whether a node runs.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.nodes[place(node)].is_up()
    }

    /// The state of a node.
    pub fn store(&self, node: NodeId) -> &dyn StateStore {
        &self.nodes[place(node)].store
    }

    /// Numbers of the acknowledged commands of a group, in the order of acknowledgement.
    pub fn acknowledged(&self, group: GroupId) -> &[u64] {
        self.acknowledged.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Commands without an answer whose node has run since.
    pub fn unanswered(&self) -> usize {
        let alive = |pending: &&Pending| {
            let node = &self.nodes[pending.node];
            node.is_up() && node.life == pending.life
        };
        self.pending.values().filter(alive).count()
    }

    /// Read barriers without an answer whose node runs.
    pub fn open_barriers(&self) -> usize {
        self.barriers.values().filter(|barrier| self.nodes[barrier.node].is_up()).count()
    }

    /// Starts a node again after a while.
    pub fn plan_restart(&mut self, node: NodeId, delay: u64) {
        self.plan(delay, place(node), Due::Restart(place(node)));
    }
}
