//! Runs the engine and its worker threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};
use std::sync::mpsc::sync_channel;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{bounded, unbounded};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::config::EngineConfig;
use super::driver::{Driver, Event};
use super::engine::Engine;
use super::error::{NodeError, ProposeError, panic_message};
use super::handle::{EventSender, Inbox, PartitionHandle, Views, WAKES_NEVER, uptime};
use super::limits::{INBOX_INPUTS_MAX, SYNC_INTERVAL};
use super::pacing::Pacing;
use super::poll_schedule::PollSchedule;
use super::replicas::NewReplica;
use super::snapshot::{IncomingMoves, SnapshotConfig, Snapshots};
use super::transport::{Envelope, MessageKind, Transport};
use super::wakeup::Wakeup;
use super::workers::{SnapshotMessage, flush_state, run_snapshots, write_log};
use crate::log::LogStore;
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::StateStore;

/// Jobs that wait for the flush thread: one flush and one round of compaction, and one of each in progress.
const FLUSH_JOBS_MAX: usize = 4;
/// Messages that wait for the snapshot thread. Further ones are dropped. Each fetch has only one request in flight.
const SNAPSHOT_MESSAGES_MAX: usize = 64;

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Settings of its engine.
    pub engine: EngineConfig,
    /// Shortest time between the starts of two log writes, while several clients write. Zero also turns off the budget of
    /// batches ([`BATCH_INTERVAL`](super::limits::BATCH_INTERVAL)).
    pub sync_interval: Duration,
}

impl NodeConfig {
    /// A hub on one node, which is the only voter of every group.
    pub fn single(node: NodeId) -> Self {
        Self::new(node, Some(vec![node]))
    }

    /// A node that bootstraps its groups together with the other `founders`, or joins later (`None`).
    pub fn new(node: NodeId, founders: Option<Vec<NodeId>>) -> Self {
        Self { engine: EngineConfig::new(node, founders), sync_interval: SYNC_INTERVAL }
    }
}

type Failure = watch::Sender<Option<Arc<NodeError>>>;

/// A running node.
///
/// Its threads end with [`stop`](Self::stop), or when the node is dropped. After a fatal error,
/// [`wait_for_failure`](Self::wait_for_failure) returns the reason, and the process must exit: a log whose write failed
/// cannot be trusted until it is recovered.
pub struct Node<M: StateMachine> {
    inbox: Arc<Inbox<M>>,

    threads: Mutex<Vec<JoinHandle<()>>>,
    failure: Failure,
    moves: IncomingMoves,
}

impl<M: StateMachine> Node<M> {
    /// Recovers the groups and starts the threads. Groups whose only voter is on this node elect it immediately. A
    /// replica that cannot be recovered does not affect the others: see
    /// [`GroupStatus::failure`](super::GroupStatus::failure).
    ///
    /// # Errors
    /// When the state store cannot be written or a thread cannot be started.
    pub fn start(
        mut config: NodeConfig,
        log: Arc<dyn LogStore>,
        state: Arc<dyn StateStore>,
        machines: Vec<(GroupId, M)>,
        transport: impl Transport,
    ) -> Result<Self, NodeError> {
        crate::metrics::describe();
        let views = Arc::new(Views::default());
        let defects = config.engine.defects;
        config.engine.run = rand::random();
        let version = config.engine.commands_version.clone();
        let engine = Engine::open(config.engine, Arc::clone(&log), Arc::clone(&state), machines)?;
        let mut snapshot_config = SnapshotConfig::new(rand::random());
        snapshot_config.defects = defects;
        let snapshots = Snapshots::new(Arc::clone(&state), snapshot_config);
        let (proposals_in, proposals) = bounded(INBOX_INPUTS_MAX);
        let (channel, events) = sync_channel(INBOX_INPUTS_MAX);
        let wakeup = Wakeup::new().map_err(|error| NodeError::Config(error.to_string()))?;
        let events_in = EventSender { channel, wakeup: Arc::new(wakeup) };
        let (messages_in, messages) = bounded(SNAPSHOT_MESSAGES_MAX);
        let (writer, requests) = sync_channel(1);
        let (flush_jobs, work) = bounded(FLUSH_JOBS_MAX);
        // Bounded in practice: each group has at most one fetch and one deletion.
        let (commands_in, commands) = unbounded();
        let inbox = Arc::new(Inbox {
            proposals: proposals_in,
            views: Arc::clone(&views),
            wakes_from: AtomicU8::new(WAKES_NEVER),
            is_urgent: AtomicBool::new(false),
            poll_schedule: PollSchedule::default(),
            version,
            first_arrival: Mutex::default(),
            events: events_in.clone(),
            snapshots: messages_in,
            bytes: AtomicUsize::new(0),
            ticked_at: AtomicU64::new(uptime().as_millis() as u64),
        });
        let mut driver = Driver {
            engine,
            proposals,
            events,
            inbox: Arc::clone(&inbox),
            writer,
            pacing: Pacing::new(config.sync_interval, Instant::now()),
            has_peers: false,
            stopping: None,
            flush_jobs,
            snapshots: commands_in,
            transport,
            views,
            state: Arc::clone(&state),
        };
        // Publishes before the threads start. A replica without a status would seem lost, and the leader would replace
        // it.
        driver.publish_statuses();
        let failure: Failure = watch::Sender::new(None);
        let running = Self { inbox, threads: Mutex::default(), failure, moves: snapshots.moves() };
        let writer_log = Arc::clone(&log);
        let writer_state = Arc::clone(&state);
        let writer_events = events_in.clone();
        running.spawn("log-writer", move || {
            write_log(requests, writer_log, writer_state, writer_events)
        })?;
        let snapshot_events = events_in.clone();
        running.spawn("snapshots", move || {
            run_snapshots(snapshots, commands, messages, snapshot_events)
        })?;
        running.spawn("state-flush", move || flush_state(work, log, state, events_in))?;
        running.spawn("partition-engine", move || driver.run())?;
        Ok(running)
    }

    /// A handle to one partition. If this node has no replica of it, every request is answered with `UnknownGroup`.
    pub fn partition(&self, group: GroupId) -> PartitionHandle<M> {
        PartitionHandle { group, inbox: Arc::clone(&self.inbox), view: self.inbox.views.of(group) }
    }

    /// Adds an empty replica of a group; see [`Engine::create`].
    ///
    /// # Errors
    /// `Busy` if the inbox of the engine is full, `Stopped` if the node does not run.
    pub fn create(
        &self,
        group: GroupId,
        replica: ReplicaId,
        machine: M,
    ) -> Result<(), ProposeError> {
        let new = NewReplica { id: replica, machine, first_term: None };
        self.inbox.events.try_send(Event::Create(group, Box::new(new)))
    }

    /// Creates a group without data, whose only voter is this replica. It leads in a term above `first_term`.
    ///
    /// If an earlier attempt may have left replicas on other nodes, raise `first_term` by
    /// [`ORPHAN_TERM_GAP`](super::ORPHAN_TERM_GAP), and do not use leaders of lower terms.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn bootstrap(
        &self,
        group: GroupId,
        replica: ReplicaId,
        machine: M,
        first_term: u64,
    ) -> Result<(), ProposeError> {
        let new = NewReplica { id: replica, machine, first_term: Some(first_term) };
        self.inbox.events.try_send(Event::Create(group, Box::new(new)))
    }

    /// Deletes a replica with its data; see [`Engine::destroy`].
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn destroy(&self, group: GroupId, replica: ReplicaId) -> Result<(), ProposeError> {
        self.inbox.events.try_send(Event::Destroy(group, replica))
    }

    /// Queues messages of another node that have arrived on another thread than that of the engine. The transport must
    /// have authenticated them. If the inbox is full, they are dropped, and their sender repeats them.
    pub fn receive(&self, mut envelope: Envelope) {
        let node = envelope.sender.node;
        let mut dropped = 0;
        for message in
            envelope.messages.extract_if(.., |message| message.kind == MessageKind::Snapshot)
        {
            let message =
                SnapshotMessage { from: node, group: message.group, payload: message.payload };
            dropped += usize::from(self.inbox.snapshots.try_send(message).is_err());
        }
        let count = envelope.messages.len();
        if count > 0 && self.inbox.events.try_send(Event::Messages(envelope)).is_err() {
            dropped += count;
        }
        if dropped > 0 {
            crate::metrics::count_dropped_messages(dropped);
        }
    }

    /// Reports that the connection to a node broke. The groups that it leads start their elections sooner.
    pub fn on_disconnected(&self, node: NodeId) {
        let _ = self.inbox.events.try_send(Event::Disconnected(node));
    }

    /// Limits and measures the fetches of planned moves.
    pub fn moves(&self) -> &IncomingMoves {
        &self.moves
    }

    /// Sets whether the disk is nearly full; see [`Engine::set_storage_full`].
    pub fn set_storage_full(&self, full: bool) {
        // If the engine thread has ended, nothing accepts proposals anyway.
        self.inbox.events.send(Event::StorageFull(full));
    }

    /// Sets whether disk space is low; see [`Engine::set_space_low`].
    pub fn set_space_low(&self, is_low: bool) {
        // If the engine thread has ended, the log does not grow any more.
        self.inbox.events.send(Event::SpaceLow(is_low));
    }

    /// Sets whether the node is draining; see [`Engine::set_draining`].
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn set_draining(&self, draining: bool) -> Result<(), ProposeError> {
        self.inbox.events.try_send(Event::Draining(draining))
    }

    /// Sets whether the node is the only one that reaches all others; see [`Engine::set_bridge`].
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn set_bridge(&self, is_bridge: bool) -> Result<(), ProposeError> {
        self.inbox.events.try_send(Event::Bridge(is_bridge))
    }

    /// Waits until a fatal error stops the node, and returns the error.
    pub async fn wait_for_failure(&self) -> Arc<NodeError> {
        let mut failure = self.failure.subscribe();
        loop {
            if let Some(error) = &*failure.borrow_and_update() {
                return Arc::clone(error);
            }
            if failure.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// The fatal error that stopped the node, if any.
    pub fn failure(&self) -> Option<Arc<NodeError>> {
        self.failure.borrow().clone()
    }

    /// Transfers the leaderships, completes the proposals that can be completed, flushes the state and ends the
    /// threads. Blocks for at most a few seconds. Further calls do nothing.
    pub fn stop(&self) {
        let mut threads = self.threads.lock();
        if !threads.is_empty() {
            // Fails if the engine thread has ended already.
            self.inbox.events.send(Event::Stop);
        }
        // Joins the engine thread first: when it ends, it closes the channels that the other threads read.
        for thread in threads.drain(..).rev() {
            // Panics were caught and reported by `wait_for_failure`.
            drop(thread.join());
        }
    }

    fn spawn(
        &self,
        name: &'static str,
        work: impl FnOnce() -> Result<(), NodeError> + Send + 'static,
    ) -> Result<(), NodeError> {
        let failure = self.failure.clone();
        let thread = Builder::new()
            .name(name.into())
            .spawn(move || run_thread(name, work, &failure))
            .map_err(|error| NodeError::Thread { thread: name, message: error.to_string() })?;
        self.threads.lock().push(thread);
        Ok(())
    }
}

/// Runs the work of a thread, and publishes its error or panic as the failure of the node.
fn run_thread(name: &'static str, work: impl FnOnce() -> Result<(), NodeError>, failure: &Failure) {
    let error = match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error,
        Err(panic) => {
            let message = format!("panicked: {}", panic_message(&*panic));
            NodeError::Thread { thread: name, message }
        }
    };
    tracing::error!(%error, "the node must stop");
    // Keeps the first failure, because later ones follow from it.
    failure.send_if_modified(|first| {
        let is_first = first.is_none();
        if is_first {
            *first = Some(Arc::new(error));
        }
        is_first
    });
}

impl<M: StateMachine> Drop for Node<M> {
    fn drop(&mut self) {
        self.stop();
    }
}
