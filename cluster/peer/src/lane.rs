//! The connections to another member, and the tasks that maintain them.
//!
//! The connection for calls is always open, and decides whether the peer counts as connected. All others are opened on
//! demand.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::Envelope;
use ironhub_proto as proto;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::RaftConnection;
use crate::identity::NodeName;
use crate::limits::{
    CALLS_MAX, CONNECT_TIME, IDLE_TIME, RECONNECT_MAX, RECONNECT_MIN, SNAPSHOT_MESSAGE_TIME,
    SNAPSHOT_MESSAGES_MAX,
};
use crate::link::{Client, Link, LinkError, connect, connect_plain};
use crate::members::Member;
use crate::metrics::{self, LaneMetrics};
use crate::port::Shared;
use crate::tls::RAFT_PROTOCOLS;

/// A node that cannot be reached is logged after this time.
const QUIET_TIME: Duration = Duration::from_secs(5);
const BROKEN: &str = "the connection broke";

/// The purpose of a connection. Each has its own socket, to avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Votes and heartbeats of Raft.
    Control,
    /// Log entries, and their responses.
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
    calls: Arc<Calls>,
    bulk: Arc<Calls>,
    snapshots: Arc<Calls>,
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
    /// Notified when the engine has a message for the peer, but not both of its connections.
    pub(crate) lacks_connections: Notify,
    /// Notified when this node opens a stream or a Raft connection. The previous one may have ended because it lost large packets.
    pub(crate) reconnects: Notify,
    /// The last attempt to connect for calls failed with [`LinkError::LargePackets`].
    pub(crate) loses_large_packets: AtomicBool,
}

/// The time for which a peer counts as connected. Its Raft connections end when this is dropped, so they follow the checks
/// of the connection for calls: membership, version, large packets, and a process that hangs.
pub(crate) struct Session {
    pub(crate) peer: NodeName,
    /// The Raft connections of [`Lane::Control`] and [`Lane::Append`].
    connections: [AtomicIsize; 2],
    cut: Notify,
}

impl Session {
    pub(crate) fn count_connection(&self, lane: Lane, change: isize) {
        self.connections[lane as usize].fetch_add(change, Ordering::Relaxed);
    }

    /// Ends the session, because heartbeats do not arrive.
    pub(crate) fn report_cut(&self) {
        self.cut.notify_one();
    }
}

/// A connection with gRPC.
pub(crate) struct Calls {
    state: watch::Sender<CallState>,
    permits: Arc<Semaphore>,
    /// Notified when a caller finds no connection.
    demand: Notify,
    is_used: AtomicBool,
}

#[derive(Clone)]
enum CallState {
    /// Callers wait for the next attempt to connect.
    Connecting,
    Connected {
        client: Client,
        program: String,
        /// Only the connection of [`Lane::Call`] has one.
        session: Weak<Session>,
    },
    /// The reason why there is no connection.
    Disconnected(String),
}

impl Calls {
    fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self {
            state: watch::Sender::new(CallState::Connecting),
            permits: Arc::new(Semaphore::new(permits)),
            demand: Notify::new(),
            is_used: AtomicBool::new(false),
        })
    }

    /// Waits for a permit to call and for the connection. The error says why the peer is unreachable.
    pub(crate) async fn acquire(&self) -> Result<(Client, OwnedSemaphorePermit), String> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| "it is no longer a member")?;
        Ok((self.wait_for_client().await?, permit))
    }

    async fn wait_for_client(&self) -> Result<Client, String> {
        self.is_used.store(true, Ordering::Relaxed);
        let mut states = self.state.subscribe();
        loop {
            match &*states.borrow_and_update() {
                CallState::Connected { client, .. } => return Ok(client.clone()),
                CallState::Disconnected(reason) => return Err(reason.clone()),
                CallState::Connecting => self.demand.notify_one(),
            }
            // Cannot fail, because `self` has the sender.
            let _ = states.changed().await;
        }
    }

    fn set_connected(&self, link: &Link, session: Weak<Session>) {
        let (client, program) = (link.client.clone(), link.program.clone());
        self.state.send_replace(CallState::Connected { client, program, session });
    }

    /// Returns when the connection has not been used for a while. Later callers wait for a new one.
    async fn wait_until_idle(&self, permits: usize) {
        let retire = |state: &mut CallState| {
            let is_idle = !self.is_used.swap(false, Ordering::Relaxed)
                && self.permits.available_permits() == permits;
            if is_idle {
                *state = CallState::Connecting;
            }
            is_idle
        };
        sleep(IDLE_TIME).await;
        while !self.state.send_if_modified(retire) {
            sleep(IDLE_TIME).await;
        }
    }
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
            peer: NodeName { node, incarnation: member.incarnation, ..shared.name },
            route: Arc::clone(&route),
            lost_at: Instant::now(),
        };
        let lanes = [(Lane::Bulk, CALLS_MAX), (Lane::Snapshot, SNAPSHOT_MESSAGES_MAX)];
        let [bulk, snapshots] = lanes.map(|(lane, permits)| {
            let calls = Calls::new(permits);
            let task = connector.clone().connect_on_demand(lane, Arc::clone(&calls), permits);
            tasks.spawn_on(task, runtime);
            calls
        });
        let calls = Calls::new(CALLS_MAX);
        tasks.spawn_on(connector.stay_connected(Arc::clone(&calls)), runtime);
        Self { member, calls, bulk, snapshots, route, _tasks: tasks }
    }

    /// Fails with the reason if the peer is not connected.
    pub(crate) fn check(&self) -> Result<(), String> {
        match &*self.calls.state.borrow() {
            CallState::Connected { .. } => Ok(()),
            CallState::Connecting => Err("the first attempt to connect is in progress".into()),
            CallState::Disconnected(reason) => Err(reason.clone()),
        }
    }

    /// Version of the program of the peer, if it is connected.
    pub(crate) fn program(&self) -> Option<String> {
        match &*self.calls.state.borrow() {
            CallState::Connected { program, .. } => Some(program.clone()),
            CallState::Connecting | CallState::Disconnected(_) => None,
        }
    }

    /// The connection of [`Lane::Call`] or [`Lane::Bulk`]. Fails with the reason if the peer is known to be down.
    pub(crate) fn select_calls(&self, lane: Lane) -> Result<Arc<Calls>, String> {
        match &*self.calls.state.borrow() {
            CallState::Disconnected(reason) => Err(reason.clone()),
            _ if lane == Lane::Bulk => Ok(Arc::clone(&self.bulk)),
            _ => Ok(Arc::clone(&self.calls)),
        }
    }

    /// The future returns `None` unless the peer is connected, or connects within some seconds.
    pub(crate) fn wait_for_session(&self) -> impl Future<Output = Option<Arc<Session>>> + use<> {
        let mut states = self.calls.state.subscribe();
        async move {
            let connected = states.wait_for(|state| matches!(state, CallState::Connected { .. }));
            match &*timeout(CONNECT_TIME, connected).await.ok()?.ok()? {
                CallState::Connected { session, .. } => session.upgrade(),
                CallState::Connecting | CallState::Disconnected(_) => None,
            }
        }
    }

    /// The future sends messages of a snapshot. `None` if the peer is not connected, or has too many of them.
    pub(crate) fn deliver(
        &self,
        node: NodeId,
        envelope: Envelope,
    ) -> Option<impl Future<Output = ()> + use<>> {
        self.check().ok()?;
        let snapshots = Arc::clone(&self.snapshots);
        let permit = Arc::clone(&snapshots.permits).try_acquire_owned().ok()?;
        let bytes = envelope.payload_bytes();
        let delivery = async move {
            let mut client = snapshots.wait_for_client().await.ok()?;
            client.deliver(proto::Envelope::from(envelope)).await.ok()
        };
        Some(async move {
            match timeout(SNAPSHOT_MESSAGE_TIME, delivery).await {
                Ok(Some(_)) => LaneMetrics::new(node, Lane::Snapshot).count_sent(bytes),
                Ok(None) | Err(_) => metrics::count_dropped(node, Lane::Snapshot, 1),
            }
            drop(permit);
        })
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
}

impl Drop for Peer {
    fn drop(&mut self) {
        for calls in [&self.calls, &self.bulk, &self.snapshots] {
            calls.permits.close();
            calls.state.send_replace(CallState::Disconnected("it is no longer a member".into()));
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

/// Opens connections to a peer.
#[derive(Clone)]
struct Connector {
    shared: Arc<Shared>,
    peer: NodeName,
    route: Arc<PeerPath>,
    /// The end of the last connection for calls, or the start of this task.
    lost_at: Instant,
}

impl Connector {
    /// Maintains the connection for calls, and a session while it is open.
    async fn stay_connected(mut self, calls: Arc<Calls>) {
        let node = self.peer.node;
        let mut pauses = BACKOFF.build();
        loop {
            let link = self.connect().await;
            let is_lossy = matches!(link, Err(LinkError::LargePackets));
            self.route.loses_large_packets.store(is_lossy, Ordering::Relaxed);
            match link {
                Ok(link) => {
                    let since = Instant::now();
                    let reason = self.run_session(&link, &calls).await;
                    self.lost_at = Instant::now();
                    calls.state.send_replace(CallState::Disconnected(BROKEN.into()));
                    self.shared.with_engine(|engine| engine.on_disconnected(node));
                    tracing::info!(node = node.0, reason, "lost the connection to a node");
                    reset_backoff(&mut pauses, since);
                }
                Err(error) => {
                    let reason = error.to_string();
                    self.log(&reason);
                    calls.state.send_replace(CallState::Disconnected(reason));
                }
            }
            self.pause(&mut pauses).await;
        }
    }

    /// Returns the reason for the end of the session.
    async fn run_session(&self, link: &Link, calls: &Calls) -> String {
        let _open = LaneMetrics::new(self.peer.node, Lane::Call).count_connection();
        let connections = Default::default();
        let session = Arc::new(Session { peer: self.peer, connections, cut: Notify::new() });
        calls.set_connected(link, Arc::downgrade(&session));
        tokio::select! {
            () = link.wait_for_close() => BROKEN.to_owned(),
            reason = link.keep_testing(&self.shared, &self.route.reconnects) => reason,
            () = session.cut.notified() => "heartbeats are not acknowledged".to_owned(),
            never = self.open_raft_connections(&session) => match never {},
        }
    }

    async fn open_raft_connections(&self, session: &Arc<Session>) -> Infallible {
        loop {
            self.route.lacks_connections.notified().await;
            for (lane, protocol) in RAFT_PROTOCOLS {
                if session.connections[lane as usize].load(Ordering::Relaxed) > 0 {
                    continue;
                }
                let address = self.route.address.read().clone();
                let stream = connect_plain(&self.shared, &address, self.peer, protocol).await;
                let connection = stream.and_then(|stream| {
                    let (socket, tls) = stream.into_inner();
                    RaftConnection::new(session, lane, self.shared.name.node, socket, tls.into())
                });
                match connection {
                    Ok(connection) => self.shared.add_connection(connection),
                    Err(error) => self.log(&error.to_string()),
                }
            }
            sleep(RECONNECT_MIN).await;
        }
    }

    async fn connect_on_demand(self, lane: Lane, calls: Arc<Calls>, permits: usize) {
        let metrics = LaneMetrics::new(self.peer.node, lane);
        loop {
            calls.demand.notified().await;
            match self.connect().await {
                Ok(link) => {
                    let _open = metrics.count_connection();
                    calls.set_connected(&link, Weak::new());
                    tokio::select! {
                        () = link.wait_for_close() => {}
                        () = calls.wait_until_idle(permits) => {}
                    }
                }
                Err(error) => {
                    calls.state.send_replace(CallState::Disconnected(error.to_string()));
                    // The waiting callers get the error meanwhile.
                    sleep(RECONNECT_MIN).await;
                }
            }
            calls.state.send_replace(CallState::Connecting);
        }
    }

    async fn connect(&self) -> Result<Link, LinkError> {
        let address = self.route.address.read().clone();
        connect(&self.shared, &address, self.peer).await
    }

    /// Waits before the next attempt, with exponential backoff. Returns early when the peer connects to this node.
    async fn pause(&self, pauses: &mut ExponentialBackoff) {
        let pause = pauses.next().unwrap_or(RECONNECT_MAX);
        let jitter = rand::random_range(0.75..1.25);
        // The next attempt is due after the timeout as well as after the notification.
        let _ = timeout(pause.mul_f64(jitter), self.route.returned.notified()).await;
    }

    /// Logs a failed attempt, except during a short outage, which is normal when nodes start one after the other.
    fn log(&self, reason: &str) {
        let node = self.peer.node.0;
        let address = self.route.address.read().clone();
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
