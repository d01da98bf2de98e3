//! The partitions, and the network between them. Calls overtake each other, and outlive the term of their caller.

use std::collections::BTreeMap;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::KeyHash;
use ironhub_domain::topics::*;

use super::history::Violation;
use super::leader::Leader;
use super::system::System;
use super::world::World;
use crate::disk::Disk;

#[derive(Clone, Copy, PartialEq)]
pub struct Caller {
    pub partition: PartitionId,
    pub term: u64,
}

pub enum Call {
    Request(Request),
    Answer(Answer),
}

pub enum Request {
    /// With the last envelope that is then prepared.
    Retain(Vec<(Serial, Retained)>, Option<Serial>),
    Forward(Forward),
    Hurry(PartitionId),
    /// With the last envelope of the parent when the first request arrived.
    Flush(PartitionId, Option<Serial>),
    ReadRoutes,
    ChangeRoutes(RouteChange),
    ReadRetained(Vec<RetainedQuery>),
}

pub enum Answer {
    Prepared(Serial),
    Forwarded { destination: PartitionId, round: u32, postponed: Option<Vec<Serial>> },
    ParentFlushed(Serial, Vec<Lane>),
    StoredRoutes(u64, Vec<RouteKey>),
    RoutesChanged { revision: Option<u64>, changes: usize },
    Retained(Vec<RetainedPage>),
}

pub struct Hub {
    pub system: System,
    leaders: BTreeMap<PartitionId, Leader>,
    /// With the time of arrival.
    calls: Vec<(u64, Caller, Call)>,
}

impl Hub {
    pub fn new(world: &mut World) -> Self {
        let count = 1 + world.below(3) as u32;
        let mut hub =
            Self { system: System::new(count), leaders: BTreeMap::new(), calls: Vec::new() };
        PartitionId::devices(count).for_each(|id| hub.add(id, Disk::default(), world));
        hub
    }

    fn add(&mut self, partition: PartitionId, disk: Disk, world: &World) {
        let leader = Leader::load(Caller { partition, term: 0 }, disk, &self.system, world);
        self.leaders.insert(partition, leader);
    }

    fn leader(&mut self, id: PartitionId) -> &mut Leader {
        self.leaders.get_mut(&id).expect("an active partition")
    }

    pub fn leader_of(&mut self, place: KeyHash) -> &mut Leader {
        self.leader(self.system.layout.partition_of(place))
    }

    pub fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.leaders.values().all(Leader::is_idle)
    }

    pub fn has_connections(&self) -> bool {
        self.leaders
            .values()
            .any(|leader| !leader.channels.is_empty() || leader.shard.figures().connections > 0)
    }

    pub fn is_empty(&self) -> bool {
        self.system.routes.values().all(|(_, keys)| keys.is_empty())
            && self.leaders.values().all(|leader| {
                leader.disk.is_empty() && leader.shard.figures() == ShardFigures::default()
            })
    }

    pub fn tick(&mut self, world: &mut World) -> Result<(), Violation> {
        if self.system.layout.active < self.system.layout.total() && world.fails_one_in(300) {
            self.split(world)?;
        }
        for (_, caller, call) in
            Vec::from_iter(self.calls.extract_if(.., |(due, ..)| *due <= world.now))
        {
            match call {
                Call::Request(request) => {
                    let next = self.execute(caller, request, world);
                    self.calls.extend(next.map(|call| (world.draw_arrival(), caller, call)));
                }
                Call::Answer(answer) => {
                    if let Some(leader) =
                        self.leaders.values_mut().find(|leader| leader.id == caller)
                    {
                        leader.take_answer(answer, &mut self.system, world);
                    }
                }
            }
        }
        for leader in self.leaders.values_mut() {
            if world.fails_one_in(150) {
                leader.crash(&self.system, world)?;
            }
            leader.tick(&self.system, world)?;
            self.calls.extend(
                leader.calls.drain(..).map(|(caller, call)| (world.draw_arrival(), caller, call)),
            );
        }
        Ok(())
    }

    fn split(&mut self, world: &mut World) -> Result<(), Violation> {
        let layout = &mut self.system.layout;
        let [parent, child] =
            [layout.active - layout.first, layout.active].map(PartitionId::Device);
        layout.active += 1;
        let parent = self.leaders.get_mut(&parent).expect("an active partition");
        parent.crash(&self.system, world)?;
        let disk = parent.disk.copy();
        self.add(child, disk, world);
        Ok(())
    }

    fn execute(&mut self, caller: Caller, request: Request, world: &mut World) -> Option<Call> {
        Some(Call::Answer(match request {
            Request::Retain(messages, last) => {
                self.system.retain(caller.partition, messages, world);
                Answer::Prepared(last?)
            }
            Request::Forward(forward) => {
                self.leader(forward.destination).accept(caller, forward);
                return None;
            }
            Request::Hurry(destination) => {
                self.leader(destination).shard.hurry(caller.partition);
                return None;
            }
            Request::Flush(id, last) => {
                let outbox = self.leader(id).shard.outbox();
                let last = last.unwrap_or(outbox.last_written());
                match outbox
                    .is_deleted(last)
                    .then(Vec::new)
                    .or_else(|| outbox.find_slow_lanes(last))
                {
                    Some(lanes) => Answer::ParentFlushed(last, lanes),
                    None => return Some(Call::Request(Request::Flush(id, Some(last)))),
                }
            }
            Request::ReadRoutes => {
                let (revision, keys) = self.system.routes.entry(caller.partition).or_default();
                Answer::StoredRoutes(*revision, keys.iter().copied().collect())
            }
            Request::ChangeRoutes(change) => Answer::RoutesChanged {
                revision: self.system.change_routes(change).filter(|_| !world.fails_one_in(10)),
                changes: self.system.changes.len(),
            },
            Request::ReadRetained(mut queries) => {
                if world.fails_one_in(5) {
                    queries.truncate(world.below(2) as usize);
                }
                Answer::Retained(queries.iter().map(|query| self.system.read(query)).collect())
            }
        }))
    }
}
