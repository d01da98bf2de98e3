//! The connections to another member, and the tasks that maintain them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::MessageKind;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::identity::NodeName;
use crate::limits::{
    APPEND_QUEUE_BYTES, CALLS_MAX, CONTROL_QUEUE_BYTES, RECONNECT_MAX, RECONNECT_MIN,
    SNAPSHOT_QUEUE_BYTES,
};
use crate::link::{Client, Link, LinkError, cause, connect};
use crate::members::Member;
use crate::metrics::LaneMetrics;
use crate::outbox::Outbox;
use crate::port::Shared;

/// A node that cannot be reached is logged after this time.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// The purpose of a connection. Each has its own socket, to avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Votes, heartbeats and responses of Raft.
    Control,
    /// Log entries.
    Append,
    /// Snapshots.
    Snapshot,
    /// Calls.
    Call,
    /// Calls with large bodies or results.
    Bulk,
}

impl Lane {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Append => "append",
            Self::Snapshot => "snapshot",
            Self::Call => "call",
            Self::Bulk => "bulk",
        }
    }
}

/// Another member. Its connections end when this is dropped.
pub(crate) struct Peer {
    member: Member,
    pub(crate) control: Arc<Outbox>,
    pub(crate) append: Arc<Outbox>,
    pub(crate) snapshot: Arc<Outbox>,
    pub(crate) calls: Calls,
    pub(crate) bulk: Calls,
    pub(crate) route: Arc<PeerPath>,
    _tasks: JoinSet<()>,
}

/// The facts that all connections to a peer share.
#[derive(Default)]
pub(crate) struct PeerPath {
    /// The address that the peer has told this node, or else the one in the list of members. That list can change only
    /// while a majority is connected.
    pub(crate) address: RwLock<String>,
    /// Notified when the peer connects to this node, which ends the pauses between attempts to connect to it.
    pub(crate) returned: Notify,
    /// The last attempt to connect for heartbeats failed with [`LinkError::LargePackets`].
    pub(crate) loses_large_packets: AtomicBool,
}

/// A connection for calls.
#[derive(Clone)]
pub(crate) struct Calls {
    pub(crate) state: watch::Receiver<CallState>,
    pub(crate) permits: Arc<Semaphore>,
}

#[derive(Clone)]
pub(crate) enum CallState {
    /// The first attempt to connect is in progress.
    Connecting,
    Connected {
        client: Client,
        program: String,
    },
    /// The reason why there is no connection.
    Disconnected(String),
}

impl Peer {
    pub(crate) fn start(
        shared: &Arc<Shared>,
        runtime: &Handle,
        node: NodeId,
        member: Member,
    ) -> Self {
        let address = RwLock::new(member.address.clone());
        let route = Arc::new(PeerPath { address, ..PeerPath::default() });
        let mut tasks = JoinSet::new();
        let connector = Connector {
            shared: Arc::clone(shared),
            node,
            incarnation: member.incarnation,
            lane: Lane::Call,
            route: Arc::clone(&route),
            lost_at: Instant::now(),
        };
        let lanes = [
            (Lane::Control, CONTROL_QUEUE_BYTES),
            (Lane::Append, APPEND_QUEUE_BYTES),
            (Lane::Snapshot, SNAPSHOT_QUEUE_BYTES),
        ];
        let [control, append, snapshot] = lanes.map(|(lane, bytes_max)| {
            let outbox = Arc::new(Outbox::new(bytes_max, LaneMetrics::new(node, lane)));
            tasks.spawn_on(
                Connector { lane, ..connector.clone() }.deliver(Arc::clone(&outbox)),
                runtime,
            );
            outbox
        });
        let [calls, bulk] = [Lane::Call, Lane::Bulk].map(|lane| {
            let (sender, state) = watch::channel(CallState::Connecting);
            tasks.spawn_on(Connector { lane, ..connector.clone() }.serve_calls(sender), runtime);
            Calls { state, permits: Arc::new(Semaphore::new(CALLS_MAX)) }
        });
        Self { member, control, append, snapshot, calls, bulk, route, _tasks: tasks }
    }

    /// Called when the peer connects to this node, and regularly afterwards. `address` may be empty.
    pub(crate) fn on_hello(&self, node: NodeId, address: &str) {
        let mut known = self.route.address.write();
        if !address.is_empty() && *known != address {
            tracing::info!(node = node.0, former = *known, address, "a node has a new address");
            address.clone_into(&mut known);
        }
        self.route.returned.notify_waiters();
    }

    /// Takes over an entry of the list of members. Returns `false` if it needs new connections.
    pub(crate) fn follow(&mut self, member: &Member) -> bool {
        if member.address == *self.route.address.read() {
            self.member.address.clone_from(&member.address);
        }
        self.member == *member
    }

    pub(crate) fn outbox(&self, kind: MessageKind) -> &Outbox {
        match kind {
            MessageKind::Control => &self.control,
            MessageKind::Append => &self.append,
            MessageKind::Snapshot => &self.snapshot,
        }
    }
}

const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(RECONNECT_MIN)
    .with_max_delay(RECONNECT_MAX)
    .without_max_times();

/// Resets the backoff, unless the connection broke immediately.
fn reset_backoff(pauses: &mut ExponentialBackoff, connected_since: Instant) {
    if connected_since.elapsed() > RECONNECT_MAX {
        *pauses = BACKOFF.build();
    }
}

/// Maintains one connection to a peer, and reconnects when it breaks.
#[derive(Clone)]
struct Connector {
    shared: Arc<Shared>,
    node: NodeId,
    incarnation: u64,
    lane: Lane,
    route: Arc<PeerPath>,
    /// The end of the last connection, or the start of this task.
    lost_at: Instant,
}

impl Connector {
    async fn deliver(mut self, outbox: Arc<Outbox>) {
        /// Also runs when the peer is removed and this task is aborted.
        struct Disconnect(Arc<Outbox>);
        impl Drop for Disconnect {
            fn drop(&mut self) {
                self.0.disconnect();
            }
        }
        let mut pauses = BACKOFF.build();
        loop {
            if let Ok(link) = self.connect().await {
                let since = Instant::now();
                let connected = Disconnect(Arc::clone(&outbox));
                let envelopes = Arc::clone(&outbox).connect();
                let mut client = link.client.clone();
                let failure = tokio::select! {
                    ended = client.deliver(envelopes) => ended.err(),
                    // This connection decides whether the peer counts as connected.
                    status = link.keep_testing(), if self.lane == Lane::Control => Some(status),
                };
                drop(connected);
                self.lost_at = Instant::now();
                if self.lane == Lane::Control {
                    self.shared.with_engine(|engine| engine.on_disconnected(self.node));
                    let reason = failure.map(|status| cause(&status)).unwrap_or_default();
                    tracing::info!(node = self.node.0, reason, "lost the connection to a node");
                }
                reset_backoff(&mut pauses, since);
            }
            self.pause(&mut pauses).await;
        }
    }

    async fn serve_calls(mut self, state: watch::Sender<CallState>) {
        let metrics = LaneMetrics::new(self.node, self.lane);
        let mut pauses = BACKOFF.build();
        loop {
            match self.connect().await {
                Ok(mut link) => {
                    let since = Instant::now();
                    metrics.set_connected(true);
                    let client = link.client.clone();
                    let program = link.program.clone();
                    state.send_replace(CallState::Connected { client, program });
                    link.wait_for_close().await;
                    self.lost_at = Instant::now();
                    metrics.set_connected(false);
                    state.send_replace(CallState::Disconnected("the connection broke".into()));
                    reset_backoff(&mut pauses, since);
                }
                Err(reason) => {
                    state.send_replace(CallState::Disconnected(reason));
                }
            }
            self.pause(&mut pauses).await;
        }
    }

    async fn connect(&self) -> Result<Link, String> {
        let address = self.route.address.read().clone();
        let name = NodeName { node: self.node, incarnation: self.incarnation, ..self.shared.name };
        let link = connect(&self.shared, &address, name).await;
        if self.lane == Lane::Control {
            let is_lossy = matches!(link, Err(LinkError::LargePackets));
            self.route.loses_large_packets.store(is_lossy, Ordering::Relaxed);
        }
        link.map_err(|error| {
            let reason = error.to_string();
            self.log(&address, &reason);
            reason
        })
    }

    /// Waits before the next attempt, with exponential backoff. Returns early when the peer connects to this node.
    async fn pause(&self, pauses: &mut ExponentialBackoff) {
        let pause = pauses.next().unwrap_or(RECONNECT_MAX);
        let jitter = rand::random_range(0.75..1.25);
        // The next attempt is due after the timeout as well as after the notification.
        let _ = timeout(pause.mul_f64(jitter), self.route.returned.notified()).await;
    }

    /// Logs a failed attempt, except during a short outage, which is normal when nodes start one after the other.
    fn log(&self, address: &str, reason: &str) {
        let node = self.node.0;
        if self.lost_at.elapsed() > QUIET_TIME
            && self.shared.log.is_due(format!("connect {node} {reason}"))
        {
            tracing::warn!(
                node,
                address,
                reason,
                "no connection to a node of the hub; trying again"
            );
        }
    }
}
