//! Drives a shard for one term, as `broker/src/leader/topics` does. It has no periodic tick, which would hide a lost wakeup.

use std::collections::BTreeMap;

use ironhub_domain::partition::PartitionLayout;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::*;

use super::history::Violation;
use super::hub::{Answer, Call, Caller, Request};
use super::system::System;
use super::world::{Defect, Pipe, World};
use crate::disk::Disk;
use crate::values::{conditions, number_of};

#[derive(Default)]
pub struct Channel {
    pub inputs: Pipe<(ConnectionId, Input)>,
    pub outputs: Pipe<Output>,
}

struct Forwarder {
    caller: Caller,
    round: u32,
    /// Of the groups that its members join.
    routes: Vec<RouteKey>,
}

pub struct Leader {
    pub id: Caller,
    pub disk: Disk,
    pub shard: TopicShard,
    pub channels: BTreeMap<ChannelId, Channel>,
    /// For the network.
    pub calls: Vec<(Caller, Call)>,
    /// With the time at which it is durable.
    storing: Option<(u64, Commit)>,
    forwarders: Vec<Forwarder>,
    /// With their answers. They wait only for routes.
    stored_forwarders: Vec<(Forwarder, Vec<Serial>)>,
    layout: PartitionLayout,
    table: RouteTable,
    known_changes: usize,
    revision: Option<u64>,
    has_started: bool,
    is_woken: bool,
}

impl Leader {
    pub fn load(id: Caller, disk: Disk, system: &System, world: &World) -> Self {
        Self {
            shard: disk.load(id.partition, system.layout.clone(), conditions(world.now)),
            id,
            disk,
            channels: BTreeMap::new(),
            calls: Vec::new(),
            storing: None,
            forwarders: Vec::new(),
            stored_forwarders: Vec::new(),
            layout: system.layout.clone(),
            table: RouteTable::default(),
            known_changes: 0,
            revision: None,
            has_started: false,
            is_woken: true,
        }
    }

    /// Begins the next term. The running commit may have been stored.
    pub fn crash(&mut self, system: &System, world: &mut World) -> Result<(), Violation> {
        if let Some((_, mut commit)) = self.storing.take().filter(|_| world.one_in(2)) {
            self.store(&mut commit, world)?;
        }
        let id = Caller { term: self.id.term + 1, ..self.id };
        let next = Self::load(id, std::mem::take(&mut self.disk), system, world);
        let former = std::mem::replace(self, next);
        self.calls = former.calls;
        let stored = former.stored_forwarders.into_iter().map(|(forwarder, _)| forwarder);
        former
            .forwarders
            .into_iter()
            .chain(stored)
            .for_each(|forwarder| self.reply(forwarder, None));
        if world.has(Defect::RoutesOfOlderTerm) {
            (self.table, self.known_changes) = (former.table, system.changes.len());
        }
        Ok(())
    }

    pub fn is_idle(&self) -> bool {
        let figures = self.shard.figures();
        !self.is_woken
            && self.storing.is_none()
            && figures.queued_messages + figures.undistributed_messages == 0
    }

    pub fn close_channel(&mut self, id: ChannelId) {
        if self.channels.remove(&id).is_some() {
            self.shard.close_channel(id);
        }
    }

    pub fn tick(&mut self, system: &System, world: &mut World) -> Result<(), Violation> {
        for (id, channel) in &mut self.channels {
            self.shard.receive(*id, std::iter::from_fn(|| channel.inputs.receive(world)).collect());
        }
        if world.one_in(40) {
            self.learn(system, system.changes.len());
        }
        if let Some((_, mut commit)) = self.storing.take_if(|(due, _)| *due <= world.now) {
            self.store(&mut commit, world)?;
            self.shard.outbox().note_stored();
            self.send(commit.outputs, world);
            for (source, postponed) in commit.forwards {
                let oldest =
                    self.forwarders.extract_if(.., |it| it.caller.partition == source).next();
                self.stored_forwarders.push((oldest.expect("a call for each forward"), postponed));
            }
            self.is_woken = true;
        }
        // Like a backup.
        if world.one_in(20) {
            let outbox = self.shard.outbox();
            let mut lanes = outbox.find_slow_lanes(outbox.last_written()).unwrap_or_default();
            lanes.retain(|_| world.fails_one_in(4));
            let round = outbox.round();
            outbox.pause(lanes);
            self.is_woken |= outbox.round() != round;
        }
        let now = RunningMs(world.now);
        let has_slice = world.one_in(4);
        self.is_woken |= has_slice && self.shard.wants_slice();
        if !std::mem::take(&mut self.is_woken) && self.shard.due().is_none_or(|due| due > now) {
            return Ok(());
        }
        self.distribute(world);
        if self.storing.is_none() {
            self.start_subscriptions(now, true);
            // Without a budget, the shard postpones all but one message of each lane.
            let lane_cost_max = if world.one_in(2) { 0 } else { usize::MAX };
            let mut commit = self
                .shard
                .work(Conditions { lane_cost_max, has_slice, ..conditions(now.0) })
                .map_err(|error| format!("{error:?}"))?;
            self.start_subscriptions(now, false);
            if commit.rows.is_empty() || world.has(Defect::OutputsBeforeCommit) {
                self.send(std::mem::take(&mut commit.outputs), world);
            }
            self.storing = (!commit.rows.is_empty()).then(|| (world.draw_arrival(), commit));
        }
        Ok(())
    }

    fn store(&mut self, commit: &mut Commit, world: &mut World) -> Result<(), Violation> {
        if let Some(defect) = world.defect {
            damage(commit, defect);
        }
        self.disk.store(commit);
        commit.events.iter().try_for_each(|(_, event)| world.history.note_stored(number_of(event)))
    }

    fn send(&mut self, outputs: Vec<(ChannelId, ConnectionId, Output)>, world: &mut World) {
        for (id, _, output) in outputs {
            if let Some(channel) = self.channels.get_mut(&id) {
                channel.outputs.send(output, world);
            }
        }
    }

    fn request(&mut self, request: Request) {
        self.calls.push((self.id, Call::Request(request)));
    }

    fn distribute(&mut self, world: &mut World) {
        if let Some((last, messages)) = self.shard.outbox().begin_preparing() {
            let is_early = world.has(Defect::MatchBeforeRetaining);
            self.calls.extend(is_early.then_some((self.id, Call::Answer(Answer::Prepared(last)))));
            self.request(Request::Retain(messages, (!is_early).then_some(last)));
        }
        // With these sizes, all envelopes are large, or calls have only a few of each lane.
        let bytes_max = [0, 2000, usize::MAX, usize::MAX][world.below(4) as usize];
        for forward in
            self.shard.outbox().begin_forwards(&self.table, &self.layout, self.id.term, bytes_max)
        {
            self.request(Request::Forward(forward));
        }
        for destination in self.shard.outbox().take_urgent() {
            self.request(Request::Hurry(destination));
        }
        let routes = self.shard.routes();
        let is_routed =
            |(it, _): &mut (Forwarder, _)| it.routes.iter().all(|key| routes.is_active(*key));
        for (forwarder, postponed) in
            Vec::from_iter(self.stored_forwarders.extract_if(.., is_routed))
        {
            self.reply(forwarder, Some(postponed));
        }
    }

    fn start_subscriptions(&mut self, now: RunningMs, is_durable: bool) {
        if self.shard.is_used() && !std::mem::replace(&mut self.has_started, true) {
            self.request(Request::ReadRoutes);
            if let Some(parent) = self.shard.awaited_parent() {
                self.request(Request::Flush(parent, None));
            }
        }
        if let Some(revision) = self.revision
            && let Some(change) = self.shard.routes().begin_change(now, is_durable)
        {
            self.revision = None;
            self.request(Request::ChangeRoutes(RouteChange {
                partition: self.id.partition,
                revision,
                ..change
            }));
        }
        if let Some(queries) = self.shard.begin_retained_read() {
            self.request(Request::ReadRetained(queries));
        }
    }

    pub fn accept(&mut self, caller: Caller, forward: Forward) {
        let routes = forward.envelopes.iter().filter_map(|envelope| match &envelope.content {
            EnvelopeContent::Join { filter, .. } => {
                Some(RouteKey::of_filter(name::strip_share(filter)))
            }
            _ => None,
        });
        let forwarder = Forwarder { caller, round: forward.round, routes: routes.collect() };
        if forward.splits != self.layout.count_splits(self.id.partition)
            || self.shard.has_forward_from(forward.source)
        {
            self.shard.hurry(forward.source);
            return self.reply(forwarder, None);
        }
        self.forwarders.push(forwarder);
        self.shard.accept(forward);
    }

    fn reply(
        &mut self,
        Forwarder { caller, round, .. }: Forwarder,
        postponed: Option<Vec<Serial>>,
    ) {
        let destination = self.id.partition;
        self.calls
            .push((caller, Call::Answer(Answer::Forwarded { destination, round, postponed })));
    }

    /// Learns the layout, and this number of changes of routes.
    fn learn(&mut self, system: &System, changes: usize) {
        system.changes[..changes]
            .iter()
            .skip(self.known_changes)
            .for_each(|change| self.table.apply(change));
        (self.layout.active, self.known_changes) =
            (system.layout.active, self.known_changes.max(changes));
    }

    pub fn take_answer(&mut self, answer: Answer, system: &mut System, world: &mut World) {
        self.is_woken = true;
        match answer {
            Answer::ParentFlushed(last, slow_lanes) => {
                if !world.has(Defect::RoutesOlderThanInParent) {
                    self.learn(system, system.spread);
                }
                self.shard.note_parent_flushed(slow_lanes);
                if let Some(parent) = self.shard.awaited_parent() {
                    self.request(Request::Flush(parent, Some(last)));
                }
            }
            Answer::Prepared(last) => {
                self.learn(system, system.spread);
                self.shard.outbox().end_preparing(last);
            }
            Answer::Forwarded { destination, round, postponed } => {
                let answer = postponed
                    .filter(|_| !world.fails_one_in(20))
                    .or_else(|| world.has(Defect::ForwardNotRepeated).then(Vec::new));
                self.shard.outbox().end_forward(destination, round, answer);
            }
            Answer::StoredRoutes(revision, keys) => {
                self.revision = Some(revision);
                self.shard.routes().reset(keys);
            }
            Answer::RoutesChanged { revision: None, .. } => self.request(Request::ReadRoutes),
            Answer::RoutesChanged { revision, changes } => {
                if !world.has(Defect::SubackBeforeRoutesSpread) {
                    system.spread = system.spread.max(changes);
                }
                self.revision = revision;
                self.shard.routes().end_change();
            }
            Answer::Retained(pages) => self.shard.end_retained_read(pages),
        }
    }
}

fn damage(commit: &mut Commit, defect: Defect) {
    commit.bodies.retain(|_, body| match body {
        Some(_) => defect != Defect::BodyDeletedEarly,
        None => defect != Defect::BodyNeverDeleted,
    });
    for row in commit.rows.values_mut() {
        match (defect, &mut *row) {
            (Defect::WillNotStored, Some(TopicRow::Will { .. })) => *row = None,
            (Defect::PositionsNotStored, Some(TopicRow::Counters(counters))) => {
                counters.positions.clear()
            }
            (Defect::PacketIdsNotStored, Some(TopicRow::Session { record, .. })) => {
                record.unreleased.clear()
            }
            _ => {}
        }
    }
}
