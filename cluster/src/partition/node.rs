//! The replicas of one process, running.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::thread::{Builder, JoinHandle};

use crossbeam_channel::{bounded, unbounded};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::config::EngineConfig;
use super::driver::{Driver, Event};
use super::engine::Engine;
use super::error::{NodeError, ProposeError, panic_message};
use super::handle::{Inbox, PartitionHandle, Views, uptime};
use super::limits::{INBOX_INPUTS_MAX, PEER_INBOX_BYTES_MAX};
use super::snapshot::{SnapshotConfig, Snapshots};
use super::transport::{Envelope, MessageKind, Transport};
use super::workers::{SnapshotMessage, flush_state, run_snapshots, write_log};
use crate::log::LogStore;
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::StateStore;

/// Work that waits for the flush thread: one flush and one round of compaction, and one of each in progress.
const BACKGROUND_MAX: usize = 4;
/// Messages that wait for the snapshot thread. Each receiver has one request under way; further messages are dropped.
const SNAPSHOT_MESSAGES_MAX: usize = 64;

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Settings of its engine.
    pub engine: EngineConfig,
}

impl NodeConfig {
    /// A hub on one node, which is the only voter of every group.
    pub fn single(node: NodeId) -> Self {
        Self::new(node, Some(vec![node]))
    }

    /// A node that founds its groups together with the others in the list, or joins later (`None`).
    pub fn new(node: NodeId, founders: Option<Vec<NodeId>>) -> Self {
        Self { engine: EngineConfig::new(node, founders) }
    }
}

type Failure = watch::Sender<Option<Arc<NodeError>>>;

/// A running node.
///
/// Its threads end with [`stop`](Self::stop), at the latest when the node is dropped. If the node has to stop by itself,
/// [`wait_for_failure`](Self::wait_for_failure) returns the reason, and the process must end: a log that failed cannot be trusted
/// before it is read again.
pub struct Node<M: StateMachine> {
    inbox: Arc<Inbox<M>>,
    views: Arc<Views>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    failure: Failure,
}

impl<M: StateMachine> Node<M> {
    /// Recovers the groups and starts the threads. Groups whose only voter is on this node are led before this returns
    /// their first answer. A replica that cannot continue fails alone: see [`GroupStatus::failure`](super::GroupStatus::failure).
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
        let engine = Engine::open(config.engine, Arc::clone(&log), Arc::clone(&state), machines)?;
        let mut snapshot_config = SnapshotConfig::new(rand::random());
        snapshot_config.defects = defects;
        let snapshots = Snapshots::new(Arc::clone(&state), snapshot_config);
        let (proposals_in, proposals) = bounded(INBOX_INPUTS_MAX);
        let (events_in, events) = bounded(INBOX_INPUTS_MAX);
        let (messages_in, messages) = bounded(SNAPSHOT_MESSAGES_MAX);
        let (writer, requests) = bounded(1);
        let (background, work) = bounded(BACKGROUND_MAX);
        // At most one fetch and one deletion of each group.
        let (orders_in, orders) = unbounded();
        let inbox = Arc::new(Inbox {
            proposals: proposals_in,
            events: events_in.clone(),
            snapshots: messages_in,
            bytes: AtomicUsize::new(0),
            peer_bytes: Mutex::default(),
            ticked_at: AtomicU64::new(uptime().as_millis() as u64),
        });
        let driver = Driver {
            engine,
            proposals,
            events,
            inbox: Arc::clone(&inbox),
            writer,
            background,
            snapshots: orders_in,
            transport,
            views: Arc::clone(&views),
            state: Arc::clone(&state),
        };
        // A replica must never seem to be missing: others would replace it.
        driver.publish_statuses();
        let failure: Failure = watch::Sender::new(None);
        let running = Self { inbox, views, threads: Mutex::default(), failure };
        let writer_log = Arc::clone(&log);
        let writer_state = Arc::clone(&state);
        let writer_events = events_in.clone();
        running.spawn("log-writer", move || {
            write_log(requests, writer_log, writer_state, writer_events)
        })?;
        let snapshot_events = events_in.clone();
        running.spawn("snapshots", move || {
            run_snapshots(snapshots, orders, messages, snapshot_events)
        })?;
        running.spawn("state-flush", move || flush_state(work, log, state, events_in))?;
        running.spawn("partition-engine", move || driver.run())?;
        Ok(running)
    }

    /// A handle to one partition. If this node has no replica of it, every request is answered with `UnknownGroup`.
    pub fn partition(&self, group: GroupId) -> PartitionHandle<M> {
        PartitionHandle { group, inbox: Arc::clone(&self.inbox), view: self.views.of(group) }
    }

    /// Adds an empty replica of a group; see [`Engine::create`].
    ///
    /// # Errors
    /// `Busy` when too much waits for the engine, `Stopped` when the node does not run.
    pub fn create(
        &self,
        group: GroupId,
        replica: ReplicaId,
        machine: M,
    ) -> Result<(), ProposeError> {
        self.inbox.send(Event::Create(group, replica, Box::new(machine)))
    }

    /// Deletes a replica with its data; see [`Engine::destroy`].
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn destroy(&self, group: GroupId, replica: ReplicaId) -> Result<(), ProposeError> {
        self.inbox.send(Event::Destroy(group, replica))
    }

    /// Messages of another node, which the transport must have authenticated. If too much of this node waits already, log entries
    /// are dropped; Raft sends them again. Returns the number of dropped messages.
    pub fn receive(&self, mut envelope: Envelope) -> usize {
        let node = envelope.sender.node;
        let mut dropped = 0;
        for message in
            envelope.messages.extract_if(.., |message| message.kind == MessageKind::Snapshot)
        {
            let message =
                SnapshotMessage { from: node, group: message.group, payload: message.payload };
            dropped += usize::from(self.inbox.snapshots.try_send(message).is_err());
        }
        let bytes = {
            let mut waiting = self.inbox.peer_bytes.lock();
            let waiting = waiting.entry(node).or_default();
            if *waiting + envelope.payload_bytes() > PEER_INBOX_BYTES_MAX {
                let before = envelope.messages.len();
                envelope.messages.retain(|message| message.kind == MessageKind::Control);
                dropped += before - envelope.messages.len();
            }
            let bytes = envelope.payload_bytes();
            *waiting += bytes;
            bytes
        };
        let count = envelope.messages.len();
        if count > 0 && self.inbox.events.try_send(Event::Messages(envelope, bytes)).is_err() {
            dropped += count;
            if let Some(waiting) = self.inbox.peer_bytes.lock().get_mut(&node) {
                *waiting -= bytes;
            }
        }
        if dropped > 0 {
            crate::metrics::messages_dropped(dropped);
        }
        dropped
    }

    /// The transport dropped messages to a node, because its queue is full or there is no connection.
    pub fn unreachable(&self, node: NodeId) {
        // If too much waits, Raft notices by itself, only later.
        let _ = self.inbox.send(Event::Unreachable(node));
    }

    /// The connection to a node broke. Its groups elect new leaders sooner than after silence.
    pub fn disconnected(&self, node: NodeId) {
        let _ = self.inbox.send(Event::Disconnected(node));
    }

    /// Refuses proposals with `StorageFull` from now on, except those that free space, or accepts them again. Called by a guard that
    /// watches the disk.
    pub fn set_storage_full(&self, full: bool) {
        // If the engine thread has ended, nothing accepts proposals anyway.
        drop(self.inbox.events.send(Event::StorageFull(full)));
    }

    /// Hands all leaderships over and takes no new ones, or ends that.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn set_draining(&self, draining: bool) -> Result<(), ProposeError> {
        self.inbox.send(Event::Draining(draining))
    }

    /// Waits until the node has to stop by itself, and returns the reason. Pending for ever otherwise.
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

    /// Why the node had to stop by itself, if it had to.
    pub fn failure(&self) -> Option<Arc<NodeError>> {
        self.failure.borrow().clone()
    }

    /// Hands leaderships over, answers proposals that can be answered, flushes state and ends the threads. Blocks meanwhile, some
    /// seconds at most. Calling it again does nothing.
    pub fn stop(&self) {
        let mut threads = self.threads.lock();
        if !threads.is_empty() {
            // Fails if the engine thread has ended already.
            drop(self.inbox.events.send(Event::Stop));
        }
        // The engine first: its end closes the channels that the others read from.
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
        let run = move || {
            let error = match catch_unwind(AssertUnwindSafe(work)) {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(panic) => {
                    let message = format!("panicked: {}", panic_message(&*panic));
                    NodeError::Thread { thread: name, message }
                }
            };
            tracing::error!(%error, "the node must stop");
            // The first failure is the cause, later ones follow from it.
            failure.send_if_modified(|first| {
                let is_first = first.is_none();
                if is_first {
                    *first = Some(Arc::new(error));
                }
                is_first
            });
        };
        let thread = Builder::new()
            .name(name.into())
            .spawn(run)
            .map_err(|error| NodeError::Thread { thread: name, message: error.to_string() })?;
        self.threads.lock().push(thread);
        Ok(())
    }
}

impl<M: StateMachine> Drop for Node<M> {
    fn drop(&mut self) {
        self.stop();
    }
}
