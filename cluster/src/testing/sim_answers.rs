//! Executes the outputs of simulated engines, and checks them.

use std::hash::Hash;

use rand::Rng;

use super::sim::{Pending, Sim, node_index};
use super::sim_event::SimEvent;
use super::sim_node::SimNode;
use super::workload::Workload;
use crate::log::LogWrite;
use crate::machine::{GroupId, NodeId, StateMachine};
use crate::partition::limits::{LEASE_TICKS, MESSAGE_BYTES_MAX};
use crate::partition::{
    Envelope, FetchResult, MessageKind, Output, PeerMessage, ProposeError, Sender,
};
use crate::storage::StateStore;

type OutputOf<W> = Output<<<W as Workload>::Machine as StateMachine>::Outcome, u64, u64>;

/// Whether a write creates or resets a log, or has only a hard state. Power cuts during such writes find the most bugs.
fn is_crash_sensitive(write: &LogWrite) -> bool {
    write.groups.iter().any(|(_, group)| {
        group.reset_to.is_some()
            || group.replica.is_some()
            || group.hard_state.is_some() && group.entries.is_empty()
    })
}

impl<W: Workload> Sim<W> {
    pub(super) fn execute(&mut self, node: usize, out: OutputOf<W>) -> Result<(), String> {
        let id = self.nodes[node].id;
        if let Some((group, error)) = out.failed.first()
            && !self.nodes[node].is_damaged
        {
            return Err(format!("group {} on node {} has failed: {error}", group.0, id.0));
        }
        if let Some(request) = out.write {
            let delay = self.rng.random_range(50..=self.nodes[node].write_delay_max);
            if self.crash_in_write > 0.0
                && is_crash_sensitive(&request.write)
                && self.rng.random_bool(self.crash_in_write)
            {
                let crash = self.rng.random_range(0..delay + 2_000);
                self.schedule(crash, node, SimEvent::PowerCut);
            }
            self.nodes[node].writing = Some(request.clone());
            self.schedule(delay, node, SimEvent::Written(request));
        }
        self.send(node, out.messages)?;
        if out.flush {
            let delay = self.rng.random_range(100..50_000.max(self.nodes[node].write_delay_max));
            // A flush covers at least the earlier writes, and may cover later ones.
            let is_early = self.rng.random_bool(0.5);
            let early = is_early.then(|| self.nodes[node].store().flush());
            self.schedule(delay, node, SimEvent::Flushed(early));
        }
        if !out.compact.is_empty() {
            let delay = self.rng.random_range(100..50_000);
            self.schedule(delay, node, SimEvent::Compact(out.compact));
        }
        if let Some(snapshots) = self.nodes[node].snapshots.as_mut()
            && !(out.fetch.is_empty() && out.delete.is_empty())
        {
            out.fetch.into_iter().for_each(|request| snapshots.fetch(request));
            out.delete.into_iter().for_each(|group| snapshots.delete(group));
            self.schedule_snapshots(node);
        }
        for (number, result) in out.completions {
            self.on_completed(number, result)?;
        }
        for (number, result) in out.done {
            if self.changes.remove(&number).is_some() || result.is_err() {
                self.barriers.remove(&number);
                continue;
            }
            let Some(barrier) = self.barriers.remove(&number) else {
                return Err(format!("barrier {number} answered twice"));
            };
            self.check_acknowledged(barrier.node, barrier.group, barrier.acknowledged)?;
        }
        for (group, leadership) in out.leadership {
            if leadership.leading {
                // A leader has everything that was ever acknowledged.
                let count = self.acknowledged_commands(group).len();
                self.check_acknowledged(node, group, count)?;
            }
        }
        Ok(())
    }

    fn on_completed(
        &mut self,
        number: u64,
        result: Result<<W::Machine as StateMachine>::Outcome, ProposeError>,
    ) -> Result<(), String> {
        let Some(Pending { group, is_outdated, .. }) = self.pending.remove(&number) else {
            return Err(format!("command {number} answered twice"));
        };
        self.refused_as_full += usize::from(matches!(result, Err(ProposeError::StorageFull)));
        match result {
            Ok(_) if is_outdated => {
                return Err(format!("command {number} of a former leadership took effect"));
            }
            Ok(outcome) => {
                (3, number, self.now).hash(&mut self.trace);
                self.workload.on_acknowledged(group, number, outcome)?;
                self.acknowledged.entry(group).or_default().push(number);
            }
            Err(ProposeError::OutcomeUnknown | ProposeError::Stopped) => {}
            Err(
                ProposeError::Busy
                | ProposeError::NotLeader { .. }
                | ProposeError::StorageFull
                | ProposeError::TooLarge { .. }
                | ProposeError::Dropped
                | ProposeError::UnknownGroup
                | ProposeError::MembershipBusy,
            ) => self.workload.on_refused(group, number),
        }
        Ok(())
    }

    fn send(&mut self, node: usize, messages: Vec<(NodeId, PeerMessage)>) -> Result<(), String> {
        let id = self.nodes[node].id;
        let sender = self.sender(node);
        for (to, message) in messages {
            let bytes = message.payload.len();
            self.message_bytes_max = self.message_bytes_max.max(bytes);
            if bytes > MESSAGE_BYTES_MAX {
                return Err(format!("node {} sends a message of {bytes} bytes", id.0));
            }
            let is_blocked = self.network.loses_appends == Some(id)
                || self.network.starved_group == Some(message.group);
            if is_blocked && message.kind == MessageKind::Append {
                continue;
            }
            if !self.network.has_room(id, to, bytes) {
                self.schedule(1, node, SimEvent::Unreachable(to));
                continue;
            }
            for delay in self.network.deliveries(id, to, bytes, &mut self.rng) {
                let envelope = Envelope { sender, messages: vec![message.clone()] };
                self.schedule(delay, node_index(to), SimEvent::Deliver(envelope));
            }
        }
        Ok(())
    }

    pub(super) fn sender(&self, node: usize) -> Sender {
        let SimNode { engine, config, .. } = &self.nodes[node];
        match engine {
            Some(engine) => engine.sender(),
            None => Sender {
                hub: config.hub,
                node: config.node,
                incarnation: config.incarnation,
                report: Default::default(),
                log: Default::default(),
                may_wait: false,
            },
        }
    }

    /// Polls the snapshots of a node, and executes their output.
    pub(super) fn poll_snapshots(&mut self, node: usize) -> Result<(), String> {
        let state = &mut self.nodes[node];
        let (Some(engine), Some(snapshots)) = (state.engine.as_mut(), state.snapshots.as_mut())
        else {
            return Ok(());
        };
        let (out, _) = snapshots.poll();
        for (group, replica, result) in out.fetched {
            self.snapshots += u64::from(matches!(result, FetchResult::Complete));
            engine.on_fetched(group, replica, result);
        }
        out.deleted.into_iter().for_each(|group| engine.on_deleted(group));
        out.serving.into_iter().for_each(|(group, index)| engine.on_serving(group, index));
        self.schedule_poll(node);
        self.send(node, out.messages)
    }

    /// Checks that the state of a node contains the first `count` acknowledged commands of a group.
    pub(super) fn check_acknowledged(
        &mut self,
        node: usize,
        group: GroupId,
        count: usize,
    ) -> Result<(), String> {
        let acknowledged = self.acknowledged.get(&group).map_or(&[][..], Vec::as_slice);
        let node = &self.nodes[node];
        self.workload
            .check(group, node.store(), &acknowledged[..count])
            .map_err(|error| format!("group {} on node {}: {error}", group.0, node.id.0))
    }

    /// Checks the invariants of a node after its engine was polled.
    pub(super) fn check_node(&mut self, node: usize) -> Result<(), String> {
        let id = self.nodes[node].id;
        let now = self.now;
        let since_tick = now - self.nodes[node].ticked_at;
        let is_awake = since_tick < LEASE_TICKS as u64 * self.nodes[node].tick;
        for group in self.groups() {
            let Some(engine) = &self.nodes[node].engine else { return Ok(()) };
            let Some(status) = engine.status(group) else { continue };
            let Some(replica) = status.replica.filter(|_| status.failure.is_none()) else {
                continue;
            };
            if self.outdated.contains(&replica) {
                continue;
            }
            let leadership = status.leadership;
            if engine.leads(group) {
                self.checkers.check_leader(group, leadership.term, replica)?;
            }
            if leadership.leading && is_awake {
                self.checkers.check_acting_leader(group, leadership.term, id, now)?;
            }
            if status.fetching || !self.checkers.check_applied(replica, group, status.applied)? {
                continue;
            }
            let digest = match super::digest(self.nodes[node].store(), &group.0.to_be_bytes()) {
                Ok(digest) => digest,
                // A test has damaged this store on purpose, so there is no state to compare.
                Err(_) if self.nodes[node].is_damaged => continue,
                Err(error) => return Err(error.to_string()),
            };
            self.checkers.check_digest(id, group, status.applied, digest)?;
            (4, node, group, status.applied, digest).hash(&mut self.trace);
            if status.applied.is_multiple_of(16) {
                self.check_acknowledged(node, group, 0)?;
            }
        }
        Ok(())
    }
}
