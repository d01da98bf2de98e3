//! A deterministic simulation of a cluster in one thread. Engines, logs and state machines are real; time, network and
//! disks are simulated from one seed. [`Sim`] checks the invariants after every step. [`chaos`](super::chaos) injects
//! random faults, and scenario tests inject specific ones.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::checkers::Checkers;
use super::network::Network;
use super::placement::Placement;
use super::sim_event::{Request, Scheduled, SimEvent};
use super::sim_node::{CrashKind, SimNode};
use super::workload::Workload;
use crate::log::{LogError, LogStore};
use crate::machine::{GroupId, NodeId, ReplicaId};
use crate::partition::{Defects, EngineConfig, Envelope, MessageKind, WriteRequest};
use crate::storage::StateStore;

/// Longest time between an input and the next poll of the engine, in microseconds.
const POLL_DELAY_MAX: u64 = 200;
/// Time until a node that could not start on a full disk is started again, in microseconds.
const RESTART_DELAY: u64 = 500_000;

/// Size and settings of a simulated cluster.
#[derive(Clone, Debug)]
pub struct SimOptions {
    /// Founders of the groups; nodes 1..=voters.
    pub voters: u64,
    /// Further nodes, without replicas at first.
    pub spares: u64,
    /// Groups 0..groups.
    pub groups: u32,
    /// Deliberate defects.
    pub defects: Defects,
    /// Log bytes after which the state is flushed and the log is compacted.
    pub flush_bytes: u64,
    /// Ticks after which state is flushed.
    pub flush_ticks: u64,
    /// Log bytes kept for followers that lag.
    pub log_bytes_kept: u64,
    /// Bytes of one message of a snapshot. The default is so small that every snapshot needs several messages.
    pub snapshot_bytes: usize,
    /// All nodes are busy, so followers learn of commits only with each tick.
    pub holds_commits: bool,
}

impl Default for SimOptions {
    fn default() -> Self {
        Self {
            voters: 3,
            spares: 0,
            groups: 2,
            defects: Defects::default(),
            flush_bytes: 64 << 10,
            flush_ticks: 80,
            log_bytes_kept: 64 << 10,
            snapshot_bytes: 2 << 10,
            holds_commits: false,
        }
    }
}

/// A command that was not answered yet.
pub(super) struct Pending {
    pub(super) group: GroupId,
    pub(super) node: usize,
    pub(super) generation: u64,
    /// The command was proposed for an earlier term, so it must be refused.
    pub(super) is_outdated: bool,
}

/// A read barrier that was not answered yet.
pub(super) struct PendingBarrier {
    pub(super) group: GroupId,
    pub(super) node: usize,
    /// Number of commands that were acknowledged when it was requested.
    pub(super) acknowledged: usize,
}

/// The cluster.
pub struct Sim<W: Workload> {
    pub(super) options: SimOptions,
    /// The source of all random decisions.
    pub rng: StdRng,
    /// Microseconds since the start.
    pub now: u64,
    /// The links between the nodes.
    pub network: Network,
    /// Chance that a node loses power while it writes a vote or resets a log. It restarts soon.
    pub crash_in_write: f64,
    pub(super) nodes: Vec<SimNode<W::Machine>>,
    pub(super) workload: W,
    events: BTreeMap<(u64, u64), Scheduled>,
    next_event: u64,
    pub(super) placement: Placement,
    pub(super) checkers: Checkers,
    /// Replicas with a history that was given up; see [`Sim::accept_loss`].
    pub(super) outdated: Vec<ReplicaId>,
    pub(super) pending: HashMap<u64, Pending>,
    pub(super) barriers: HashMap<u64, PendingBarrier>,
    pub(super) changes: HashMap<u64, GroupId>,
    pub(super) acknowledged: BTreeMap<GroupId, Vec<u64>>,
    pub(super) next_number: u64,
    /// Hash of all events: equal for equal seeds.
    pub(super) trace: DefaultHasher,
    /// Snapshots that replicas have installed.
    pub snapshots: u64,
    /// Largest message that a node sent, in bytes.
    pub message_bytes_max: usize,
    /// Number of commands that got `StorageFull`.
    pub refused_as_full: usize,
}

impl<W: Workload> Sim<W> {
    /// A cluster whose nodes have just started.
    pub fn new(seed: u64, options: SimOptions, workload: W) -> Result<Self, String> {
        let mut rng = StdRng::seed_from_u64(seed);
        let founders: Vec<NodeId> = (1..=options.voters).map(NodeId).collect();
        let nodes = (1..=options.voters + options.spares)
            .map(|id| {
                let founders = (id <= options.voters).then(|| founders.clone());
                let mut config = EngineConfig::new(NodeId(id), founders);
                config.flush_bytes = options.flush_bytes;
                config.flush_ticks = options.flush_ticks;
                config.log_bytes_kept = options.log_bytes_kept;
                config.defects = options.defects;
                SimNode::new(config, options.snapshot_bytes, &mut rng)
            })
            .collect::<Vec<_>>();
        let placement = Placement::new(options.groups, &founders);
        let mut sim = Self {
            options,
            rng,
            now: 0,
            network: Network::default(),
            crash_in_write: 0.0,
            nodes,
            workload,
            events: BTreeMap::new(),
            // Lower numbers are for requests to paused nodes, which come first when the node resumes.
            next_event: 1 << 32,
            placement,
            checkers: Checkers::default(),
            outdated: Vec::new(),
            pending: HashMap::new(),
            barriers: HashMap::new(),
            changes: HashMap::new(),
            acknowledged: BTreeMap::new(),
            next_number: 1,
            trace: DefaultHasher::default(),
            snapshots: 0,
            message_bytes_max: 0,
            refused_as_full: 0,
        };
        for node in 0..sim.nodes.len() {
            sim.start(node)?;
        }
        Ok(sim)
    }

    /// Advances time until `done`, for at most `for_us` microseconds. Returns `Ok(false)` on timeout.
    pub fn run_until(
        &mut self,
        for_us: u64,
        mut done: impl FnMut(&Self) -> bool,
    ) -> Result<bool, String> {
        let end = self.now + for_us;
        while !done(self) {
            if self.events.first_key_value().is_none_or(|((at, _), _)| *at > end) {
                self.now = end;
                return Ok(done(self));
            }
            self.step()?;
        }
        Ok(true)
    }

    /// Advances time by `us` microseconds.
    pub fn run_for(&mut self, us: u64) -> Result<(), String> {
        self.run_until(us, |_| false).map(|_| ())
    }

    pub(super) fn schedule(&mut self, delay: u64, node: usize, event: SimEvent) {
        let generation = self.nodes[node].generation;
        self.events
            .insert((self.now + delay, self.next_event), Scheduled { node, generation, event });
        self.next_event += 1;
    }

    /// Schedules a request for the moment at which a paused node resumes.
    pub(super) fn schedule_request(&mut self, node: usize, request: Request) {
        let SimNode { generation, paused_until, .. } = self.nodes[node];
        let event = SimEvent::Request(request);
        self.events.insert((paused_until, self.next_number), Scheduled { node, generation, event });
    }

    pub(super) fn schedule_poll(&mut self, node: usize) {
        if !self.nodes[node].is_poll_scheduled {
            self.nodes[node].is_poll_scheduled = true;
            let delay = self.rng.random_range(0..POLL_DELAY_MAX);
            self.schedule(delay, node, SimEvent::Poll);
        }
    }

    pub(super) fn schedule_snapshots(&mut self, node: usize) {
        if !self.nodes[node].are_snapshots_scheduled {
            self.nodes[node].are_snapshots_scheduled = true;
            let delay = self.rng.random_range(0..20 * POLL_DELAY_MAX);
            self.schedule(delay, node, SimEvent::PollSnapshots);
        }
    }

    pub(super) fn start(&mut self, node: usize) -> Result<(), String> {
        let groups = self.groups();
        let defects = self.options.defects;
        let seed = self.rng.random();
        if !self.nodes[node].start(groups, |group| self.workload.machine(group, defects), seed)? {
            // An operator tries again.
            self.schedule(RESTART_DELAY, node, SimEvent::Restart);
            return Ok(());
        }
        self.nodes[node].ticked_at = self.now;
        let first = self.rng.random_range(1..self.nodes[node].tick);
        self.schedule(first, node, SimEvent::Tick);
        self.schedule_poll(node);
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        let Some(((at, order), Scheduled { node, generation, event })) = self.events.pop_first()
        else {
            return Ok(());
        };
        self.now = at;
        let paused_until = self.nodes[node].paused_until;
        if paused_until > at && !matches!(event, SimEvent::Restart) {
            // Postpones the event until the node resumes. New numbers keep the order of the postponed events.
            let order = if order < 1 << 32 { order } else { self.next_event };
            self.next_event += 1;
            self.events.insert((paused_until, order), Scheduled { node, generation, event });
            return Ok(());
        }
        let is_alive = self.nodes[node].generation == generation && self.nodes[node].is_up();
        match event {
            SimEvent::Deliver(envelope) => self.deliver(node, envelope),
            SimEvent::Restart => self.restart(NodeId(node as u64 + 1))?,
            // The event was scheduled before a crash of the node.
            _ if !is_alive => {}
            SimEvent::Request(request) => self.request(node, request),
            SimEvent::Tick => self.tick(node),
            SimEvent::Poll => {
                (1, node, at).hash(&mut self.trace);
                self.nodes[node].is_poll_scheduled = false;
                self.poll(node)?;
            }
            SimEvent::PollSnapshots => {
                self.nodes[node].are_snapshots_scheduled = false;
                self.poll_snapshots(node)?;
            }
            SimEvent::PowerCut => {
                let id = self.nodes[node].id;
                self.crash(id, CrashKind::PowerCut);
                let longest = if self.rng.random_bool(0.3) { 2_000_000 } else { 20_000 };
                let delay = self.rng.random_range(0..longest);
                self.schedule_restart(id, delay);
            }
            SimEvent::Unreachable(peer) => {
                if let Some(engine) = self.nodes[node].engine.as_mut() {
                    engine.on_unreachable(peer);
                }
            }
            SimEvent::Written(request) => self.finish_write(node, request)?,
            SimEvent::Flushed(early) => {
                let node_state = &mut self.nodes[node];
                let result = early.unwrap_or_else(|| node_state.store().flush());
                if let Some(engine) = node_state.engine.as_mut() {
                    engine.on_flushed(result);
                }
                self.schedule_poll(node);
            }
            SimEvent::Compact(groups) => {
                if let Some(log) = &self.nodes[node].log {
                    for (group, index) in groups {
                        // The replica may have been removed meanwhile.
                        let _ = log.compact(group, index);
                    }
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, to: usize, envelope: Envelope) {
        let from = envelope.sender.node;
        self.network.on_arrived(from, self.nodes[to].id, envelope.payload_bytes());
        for message in &envelope.messages {
            (2, to, from, message.group, &message.payload, self.now).hash(&mut self.trace);
        }
        let node = &mut self.nodes[to];
        let (Some(engine), Some(snapshots)) = (node.engine.as_mut(), node.snapshots.as_mut())
        else {
            return;
        };
        if envelope.messages.iter().any(|message| message.kind == MessageKind::Snapshot) {
            for message in envelope.messages {
                snapshots.receive(from, message.group, message.payload);
            }
            self.schedule_snapshots(to);
        } else {
            engine.receive(envelope);
            self.schedule_poll(to);
        }
    }

    fn tick(&mut self, node: usize) {
        let now = self.now;
        let state = &mut self.nodes[node];
        let skipped = std::mem::take(&mut state.skipped_ticks);
        let passed = (now - state.ticked_at) / state.tick + skipped;
        state.ticked_at = now;
        if let (Some(engine), Some(snapshots)) = (state.engine.as_mut(), state.snapshots.as_mut()) {
            engine.tick(passed.max(1) as u32);
            snapshots.tick();
            state.store().maintain();
        }
        self.schedule(self.nodes[node].tick, node, SimEvent::Tick);
        self.schedule_poll(node);
        self.schedule_snapshots(node);
    }

    fn finish_write(&mut self, node: usize, request: WriteRequest) -> Result<(), String> {
        let state = &mut self.nodes[node];
        let is_refused = request.flush_state_first && state.store().flush().is_err();
        let (Some(engine), Some(log)) = (state.engine.as_mut(), &state.log) else { return Ok(()) };
        state.writing = None;
        if is_refused {
            engine.on_write_refused(request.token);
            return Ok(());
        }
        match log.write(&request.write) {
            Ok(()) => {
                self.checkers.check_log_write(&request.write, state.id)?;
                engine.on_persisted(request.token);
                self.schedule_poll(node);
            }
            Err(LogError::Full { .. }) => engine.on_write_refused(request.token),
            Err(error) => return Err(format!("node {}: {error}", state.id.0)),
        }
        Ok(())
    }

    /// Polls the engine of a node until it has no more work.
    fn poll(&mut self, node: usize) -> Result<(), String> {
        loop {
            let id = self.nodes[node].id;
            // The thread of the store runs at any time.
            if self.rng.random_bool(0.2) {
                self.nodes[node].store().maintain();
            }
            let Some(engine) = self.nodes[node].engine.as_mut() else { return Ok(()) };
            engine.hold_commits(self.options.holds_commits);
            let out = engine.poll().map_err(|error| format!("node {}: {error}", id.0))?;
            let more = out.more;
            self.execute(node, out)?;
            if !more {
                return self.check_node(node);
            }
        }
    }
}

/// Index of a node in the list of nodes.
pub(super) fn node_index(node: NodeId) -> usize {
    node.0 as usize - 1
}
