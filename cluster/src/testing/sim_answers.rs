//! Carries out the outputs of simulated engines, and checks them.

use std::hash::Hash;

use rand::Rng;

use super::sim::{Due, Pending, Sim, place};
use super::workload::Workload;
use crate::log::LogWrite;
use crate::machine::{GroupId, NodeId, StateMachine};
use crate::partition::limits::{LEASE_TICKS, MESSAGE_BYTES_MAX};
use crate::partition::{Envelope, FetchResult, Output, PeerMessage, ProposeError, Sender};
use crate::storage::StateStore;

type OutputOf<W> = Output<<<W as Workload>::Machine as StateMachine>::Outcome, u64, u64>;

/// Whether a power cut during this write is especially interesting.
fn is_delicate(write: &LogWrite) -> bool {
    write.groups.iter().any(|(_, group)| {
        group.reset_to.is_some()
            || group.replica.is_some()
            || group.hard_state.is_some() && group.entries.is_empty()
    })
}

impl<W: Workload> Sim<W> {
    pub(super) fn carry_out(&mut self, node: usize, out: OutputOf<W>) -> Result<(), String> {
        let id = self.nodes[node].id;
        if let Some((group, error)) = out.failed.first()
            && !self.nodes[node].is_damaged
        {
            return Err(format!("group {} on node {} has failed: {error}", group.0, id.0));
        }
        if let Some(request) = out.write {
            let delay = self.rng.random_range(50..=self.nodes[node].write_delay_max);
            if self.crash_in_write > 0.0
                && is_delicate(&request.write)
                && self.rng.random_bool(self.crash_in_write)
            {
                let crash = self.rng.random_range(0..delay + 2_000);
                self.plan(crash, node, Due::PowerCut(node));
            }
            self.nodes[node].writing = Some(request.clone());
            self.plan(delay, node, Due::Written(node, request));
        }
        self.send(node, out.messages)?;
        if out.flush {
            let delay = self.rng.random_range(100..50_000.max(self.nodes[node].write_delay_max));
            // It covers at least what was written before it.
            let is_early = self.rng.random_bool(0.5);
            let early = is_early.then(|| self.nodes[node].store.flush());
            self.plan(delay, node, Due::Flushed(node, early));
        }
        if !out.compact.is_empty() {
            let delay = self.rng.random_range(100..50_000);
            self.plan(delay, node, Due::Compact(node, out.compact));
        }
        if let Some(snapshots) = self.nodes[node].snapshots.as_mut()
            && !(out.fetch.is_empty() && out.delete.is_empty())
        {
            out.fetch.into_iter().for_each(|request| snapshots.fetch(request));
            out.delete.into_iter().for_each(|group| snapshots.delete(group));
            self.plan_snapshots(node);
        }
        for (number, result) in out.completions {
            self.completed(number, result)?;
        }
        for (number, result) in out.done {
            if self.changes.remove(&number).is_some() || result.is_err() {
                self.barriers.remove(&number);
                continue;
            }
            let Some(barrier) = self.barriers.remove(&number) else {
                return Err(format!("barrier {number} answered twice"));
            };
            self.check_holds(barrier.node, barrier.group, barrier.acknowledged)?;
        }
        for (group, leadership) in out.leadership {
            if leadership.leading {
                // A leader has everything that was ever acknowledged.
                let count = self.acknowledged(group).len();
                self.check_holds(node, group, count)?;
            }
        }
        Ok(())
    }

    fn completed(
        &mut self,
        number: u64,
        result: Result<<W::Machine as StateMachine>::Outcome, ProposeError>,
    ) -> Result<(), String> {
        let Some(Pending { group, is_outdated, .. }) = self.pending.remove(&number) else {
            return Err(format!("command {number} answered twice"));
        };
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
            if !self.network.has_room(id, to, bytes) {
                self.plan(1, node, Due::Unreachable { node, peer: to });
                continue;
            }
            for delay in self.network.deliveries(id, to, bytes, &mut self.rng) {
                let envelope = Envelope { sender, messages: vec![message.clone()] };
                self.plan(delay, place(to), Due::Deliver { to: place(to), envelope });
            }
        }
        Ok(())
    }

    pub(super) fn sender(&self, node: usize) -> Sender {
        let (node, config) = (&self.nodes[node], &self.nodes[node].config);
        let other = || Sender {
            hub: config.hub,
            node: config.node,
            incarnation: config.incarnation,
            report: Default::default(),
            log: Default::default(),
        };
        node.engine.as_ref().map_or_else(other, |engine| engine.sender())
    }

    /// Lets the snapshots of a node work.
    pub(super) fn poll_snapshots(&mut self, node: usize) -> Result<(), String> {
        let state = &mut self.nodes[node];
        let (Some(engine), Some(snapshots)) = (state.engine.as_mut(), state.snapshots.as_mut())
        else {
            return Ok(());
        };
        let (out, _) = snapshots.poll();
        for (group, replica, result) in out.fetched {
            self.snapshots += u64::from(matches!(result, FetchResult::Complete));
            engine.fetched(group, replica, result);
        }
        out.deleted.into_iter().for_each(|group| engine.deleted(group));
        out.serving.into_iter().for_each(|(group, index)| engine.serving(group, index));
        self.plan_poll(node);
        self.send(node, out.messages)
    }

    /// The state of a node must have the first `count` acknowledged commands of a group.
    pub(super) fn check_holds(
        &mut self,
        node: usize,
        group: GroupId,
        count: usize,
    ) -> Result<(), String> {
        let acknowledged = self.acknowledged.get(&group).map_or(&[][..], Vec::as_slice);
        let node = &self.nodes[node];
        self.workload
            .check(group, &node.store, &acknowledged[..count])
            .map_err(|error| format!("group {} on node {}: {error}", group.0, node.id.0))
    }

    /// Checks a node after each of its turns.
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
            let leadership = status.leadership;
            if engine.leads(group) {
                self.checkers.leads(group, leadership.term, replica)?;
            }
            if leadership.leading && is_awake {
                self.checkers.acts(group, leadership.term, id, now)?;
            }
            if status.fetching || !self.checkers.applied(replica, group, status.applied)? {
                continue;
            }
            let digest = match super::digest(&self.nodes[node].store, &group.0.to_be_bytes()) {
                Ok(digest) => digest,
                // The engine notices it too, sooner or later.
                Err(_) if self.nodes[node].is_damaged => continue,
                Err(error) => return Err(error.to_string()),
            };
            self.checkers.digest(id, group, status.applied, digest)?;
            (4, node, group, status.applied, digest).hash(&mut self.trace);
            if status.applied.is_multiple_of(16) {
                self.check_holds(node, group, 0)?;
            }
        }
        Ok(())
    }
}
