//! A hub with one partition, without delays and without retained messages.

use std::collections::BTreeMap;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::PartitionLayout;
use ironhub_domain::topics::*;

use crate::disk::Disk;
use crate::values::{conditions, login, message, number_of, publish, subscribe};

const PARTITION: PartitionId = PartitionId::Device(0);

/// Clients are identified by their position in `connections`.
pub struct SingleShard {
    pub shard: TopicShard,
    pub conditions: Conditions,
    pub connections: Vec<ConnectionState>,
    pub drops: BTreeMap<DropReason, u64>,
    pub retained_reads: usize,
    /// Envelopes then stay in the outbox.
    pub is_cut_off: bool,
    pub disk: Disk,
    routes: RouteTable,
}

impl SingleShard {
    /// Client 0 is the publisher.
    pub fn new() -> Self {
        let disk = Disk::default();
        let mut hub = Self {
            shard: disk.load(PARTITION, PartitionLayout::new(1), conditions(0)),
            conditions: conditions(0),
            connections: Vec::new(),
            drops: BTreeMap::new(),
            retained_reads: 0,
            is_cut_off: false,
            disk,
            routes: RouteTable::default(),
        };
        hub.connect(login("z", "publisher"));
        hub
    }

    pub fn connect(&mut self, login: Login) -> usize {
        self.connections.push(ConnectionState::new(login));
        self.run();
        self.connections.len() - 1
    }

    pub fn add_subscriber(&mut self, login: Login, filter: &str) -> usize {
        let client = self.connect(login);
        assert_eq!(self.subscribe(client, filter), FilterOutcome::Done);
        client
    }

    pub fn disconnect(&mut self, client: usize) {
        self.connections[client].close(Goodbye::default());
        self.run();
    }

    /// Returns `None` if the operation has to wait.
    pub fn execute(&mut self, client: usize, operation: Operation) -> Option<Completion> {
        self.connections[client].submit(operation);
        self.run();
        self.connections[client].take_completion()
    }

    pub fn subscribe(&mut self, client: usize, filter: &str) -> FilterOutcome {
        self.execute(client, subscribe(filter, Qos::AtLeastOnce)).expect("a SUBACK").filters[0]
    }

    /// Returns whether the message is acknowledged.
    pub fn publish(&mut self, topic: &str, number: usize, padding: usize) -> bool {
        self.execute(0, publish(message(topic, number, padding).into(), 0)).is_some()
    }

    /// Acknowledges all messages of a client, and returns their numbers.
    pub fn receive(&mut self, client: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        while let Some(next) = self.connections[client].waiting().front().cloned() {
            numbers.push(number_of(&next.message.payload));
            self.connections[client].advance(true);
            self.connections[client].acknowledge(next.packet_id, next.qos);
            if self.connections[client].waiting().is_empty() {
                self.run();
            }
        }
        numbers
    }

    /// Replaces the shard. Its connections are lost.
    pub fn reload(&mut self) {
        self.connections.iter_mut().for_each(|state| state.end(EndReason::Lost));
        let conditions = Conditions { patience_ms: 0, ..self.conditions.clone() };
        self.shard = self.disk.load(PARTITION, PartitionLayout::new(1), conditions);
        self.run();
    }

    pub fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.conditions.now.0 += 1000;
            self.run();
        }
    }

    fn run(&mut self) {
        while self.step() {}
    }

    /// Returns whether there may be more work.
    pub fn step(&mut self) -> bool {
        let (shard, now) = (&mut self.shard, self.conditions.now);
        let inputs = self
            .connections
            .iter_mut()
            .zip(0..)
            .filter_map(|(state, id)| Some((ConnectionId(id), state.take_input()?)));
        shard.receive(ChannelId(0), inputs.collect());
        if let Some(change) = shard.routes().begin_change(now, true) {
            self.routes.apply(&RouteChange { partition: PARTITION, ..change });
            shard.routes().end_change();
        }
        if let Some(queries) = shard.begin_retained_read() {
            self.retained_reads += queries.len();
            shard.end_retained_read(vec![RetainedPage::default(); queries.len()]);
        }
        if !self.is_cut_off {
            distribute(shard, &self.routes);
        }
        let commit = shard.work(self.conditions.clone()).expect("all bodies are stored");
        assert!(
            commit.forwards.iter().all(|(_, postponed)| postponed.is_empty()),
            "a publisher is delayed"
        );
        self.disk.store(&commit);
        shard.outbox().note_stored();
        for (_, ConnectionId(id), output) in commit.outputs {
            self.connections[id as usize].receive(output);
        }
        for (reason, count) in commit.drops {
            *self.drops.entry(reason).or_default() += count;
        }
        let wants_slice = self.conditions.has_slice && shard.wants_slice();
        !commit.rows.is_empty() || wants_slice || shard.due().is_some_and(|due| due <= now)
    }
}

fn distribute(shard: &mut TopicShard, routes: &RouteTable) {
    if let Some((last, _)) = shard.outbox().begin_preparing() {
        shard.outbox().end_preparing(last);
    }
    for forward in shard.outbox().begin_forwards(routes, &PartitionLayout::new(1), 1, usize::MAX) {
        shard.accept(forward);
        let round = shard.outbox().round();
        shard.outbox().end_forward(PARTITION, round, Some(Vec::new()));
    }
}
