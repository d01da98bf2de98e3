//! The cluster port of a member.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_cluster::partition::{Envelope, Node};
use ironhub_cluster::{NodeId, StateMachine};
use parking_lot::{Mutex, RwLock};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::accept::accept;
use crate::calls::Peers;
use crate::connection::RaftConnection;
use crate::identity::{Identity, IdentityError, NodeName};
use crate::join::{Grant, JoinEndpoint, JoinRequest, Refusal};
use crate::join_list::{self, JoinList};
use crate::lane::{Lane, Peer};
use crate::log_limit::LogLimit;
use crate::members::Members;
use crate::metrics;
use crate::port_handler::PortHandler;
use crate::secrets::Secrets;
use crate::stream::IncomingStream;
use crate::tls::NodeTls;
use crate::transport::PeerTransport;

/// Answers other nodes. The methods run on the threads of the cluster port and must not block them.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Answers [`Peers::call`] of another member. The future is dropped if the caller no longer waits.
    async fn call(&self, from: NodeId, method: &str, body: Bytes) -> Result<Bytes, String>;

    /// Admits a node that knows the join token. A repeated request has the same [`JoinRequest::instance`]; the node may
    /// not have received the first answer.
    async fn admit(&self, request: JoinRequest) -> Result<Grant, Refusal>;

    /// Takes a stream that another member has opened. Dropping it closes it.
    fn on_stream(&self, _stream: IncomingStream) {}
}

/// The Raft engine, as the cluster port sees it. None of the methods may block.
pub trait Engine: Send + Sync + 'static {
    /// Takes snapshot messages of an authenticated member. The [transport](PeerTransport) receives all others.
    fn receive(&self, envelope: Envelope);
    /// Reports that the connection to `node` broke.
    fn on_disconnected(&self, node: NodeId);
}

impl<M: StateMachine> Engine for Node<M>
where
    Self: Send + Sync,
{
    fn receive(&self, envelope: Envelope) {
        self.receive(envelope);
    }

    fn on_disconnected(&self, node: NodeId) {
        self.on_disconnected(node);
    }
}

/// Settings of the cluster port.
#[derive(Clone, Debug)]
pub struct PortConfig {
    /// This node.
    pub identity: Identity,
    /// The current secrets. Connections follow its changes.
    pub secrets: watch::Receiver<Arc<Secrets>>,
    /// The current members. Connections follow its changes.
    pub members: watch::Receiver<Arc<Members>>,
    /// `HOST:PORT` of this port, which the node tells the other members. May be empty.
    pub address: String,
    /// `HOST:PORT` of nodes that should belong to this hub.
    pub join: Vec<String>,
    /// Version of the program, for logs and status.
    pub program: String,
}

/// Why the cluster port cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// The identity is invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The listener or the threads cannot be used.
    #[error("the cluster port cannot be started: {0}")]
    Io(#[from] io::Error),
}

/// State of the cluster port that all its connections use.
pub(crate) struct Shared {
    pub(crate) name: NodeName,
    pub(crate) program: String,
    /// See [`PortConfig::address`].
    pub(crate) address: String,
    pub(crate) join_list: JoinList,
    tls: RwLock<NodeTls>,
    /// See [`ClusterPort::newer_member`].
    newer: watch::Sender<Option<NodeName>>,
    pub(crate) secrets: watch::Receiver<Arc<Secrets>>,
    pub(crate) members: watch::Receiver<Arc<Members>>,
    pub(crate) peers: RwLock<HashMap<NodeId, Peer>>,
    pub(crate) handler: Arc<dyn Handler>,
    port_thread: Handle,
    call_thread: Handle,
    /// New Raft connections, until the engine takes them.
    connections: Mutex<BTreeMap<(NodeId, Lane), RaftConnection>>,
    pub(crate) join_endpoint: JoinEndpoint,
    pub(crate) log: LogLimit,
    /// Weak, because the engine owns the transport, which owns this.
    engine: RwLock<Option<Weak<dyn Engine>>>,
}

impl Shared {
    /// Calls the engine, if it runs.
    pub(crate) fn with_engine(&self, act: impl FnOnce(&dyn Engine)) {
        let engine = self.engine.read().as_ref().and_then(Weak::upgrade);
        if let Some(engine) = engine {
            act(&*engine);
        }
    }

    /// Runs work on the second thread of the port, where it cannot delay other connections. The work ends if this future is dropped.
    /// Returns `None` after a panic, or if the port stops.
    pub(crate) async fn run_aside<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.call_thread);
        task.join_next().await?.ok()
    }

    /// Asks for the Raft connections to a node that are missing.
    pub(crate) fn request_connections(&self, node: NodeId) {
        if let Some(peer) = self.peers.read().get(&node) {
            peer.route.lacks_connections.notify_one();
        }
    }

    /// Gives a connection to the engine, which takes it with its next turn.
    pub(crate) fn add_connection(&self, connection: RaftConnection) {
        let mut connections = self.connections.lock();
        if connections.get(&connection.key()).is_none_or(|earlier| connection.replaces(earlier)) {
            connections.insert(connection.key(), connection);
        }
    }

    pub(crate) fn take_connections(&self) -> BTreeMap<(NodeId, Lane), RaftConnection> {
        std::mem::take(&mut self.connections.lock())
    }

    /// Sends a message of a snapshot in the background. Returns `false` if it is dropped at once.
    pub(crate) fn send_snapshot(&self, node: NodeId, envelope: Envelope) -> bool {
        let peers = self.peers.read();
        let delivery = peers.get(&node).and_then(|peer| peer.deliver(node, envelope));
        let is_sent = delivery.map(|delivery| self.port_thread.spawn(delivery)).is_some();
        metrics::count_dropped(node, Lane::Snapshot, usize::from(!is_sent));
        is_sent
    }

    /// The current TLS settings.
    pub(crate) fn tls(&self) -> NodeTls {
        self.tls.read().clone()
    }

    /// Applies changed secrets. If an authority was retired, this also replaces all connections that this node opened.
    /// The other nodes do the same, so none of them sees a broken connection and starts an election.
    fn renew(self: &Arc<Self>, former: &Secrets, secrets: &Secrets, runtime: &Handle) {
        self.join_endpoint.tokens.write().clone_from(&secrets.tokens);
        if former.authorities == secrets.authorities {
            return;
        }
        let newer = self.newer.clone();
        match NodeTls::new(self.name, &secrets.authorities, self.members.clone(), newer) {
            Ok(tls) => *self.tls.write() = tls,
            Err(error) => return tracing::error!(%error, "the renewed secrets cannot be used"),
        }
        if !former.authorities.iter().all(|authority| secrets.authorities.contains(authority)) {
            self.peers.write().clear();
            self.update_peers(runtime);
        }
    }

    /// Connects to new members, and drops the connections to former ones.
    fn update_peers(self: &Arc<Self>, runtime: &Handle) {
        let members = Arc::clone(&self.members.borrow());
        let mut peers = self.peers.write();
        peers
            .retain(|node, peer| members.nodes.get(node).is_some_and(|member| peer.follow(member)));
        for (node, member) in &members.nodes {
            if *node != self.name.node && !peers.contains_key(node) {
                peers.insert(*node, Peer::start(self, runtime, *node, member.clone()));
            }
        }
    }
}

/// A running cluster port. It closes all connections when dropped.
pub struct ClusterPort {
    shared: Arc<Shared>,
    address: SocketAddr,
    runtimes: Mutex<Vec<Runtime>>,
}

impl ClusterPort {
    /// Serves a listener on threads of its own, and connects to all members.
    ///
    /// # Errors
    /// If the identity is invalid or the system refuses threads.
    pub fn start(
        listener: std::net::TcpListener,
        config: PortConfig,
        handler: Arc<dyn Handler>,
    ) -> Result<Self, PortError> {
        metrics::describe();
        let PortConfig { identity, secrets, members, address: advertised, join, program } = config;
        let mut known = Arc::clone(&secrets.borrow());
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = start_thread("cluster-port")?;
        let calls = start_thread("cluster-calls")?;
        let newer = watch::Sender::new(None);
        let tls =
            NodeTls::new(identity.name(), &known.authorities, members.clone(), newer.clone())?;
        let shared = Arc::new(Shared {
            name: identity.name(),
            tls: RwLock::new(tls),
            newer,
            join_endpoint: JoinEndpoint::new(identity.node, known.tokens.clone(), program.clone())?,
            secrets: secrets.clone(),
            program,
            address: advertised,
            join_list: JoinList::new(&join),
            members: members.clone(),
            peers: RwLock::default(),
            handler,
            port_thread: runtime.handle().clone(),
            connections: Mutex::default(),
            call_thread: calls.handle().clone(),
            log: LogLimit::default(),
            engine: RwLock::new(None),
        });
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        runtime.spawn(accept(listener, Arc::new(PortHandler(Arc::clone(&shared)))));
        shared.update_peers(runtime.handle());
        for address in join {
            runtime.spawn(join_list::keep_visiting(Arc::clone(&shared), address));
        }
        let following = Arc::downgrade(&shared);
        let mut changes = members;
        runtime.spawn(async move {
            while changes.changed().await.is_ok() {
                let Some(shared) = following.upgrade() else { break };
                shared.update_peers(&Handle::current());
            }
        });
        let renewing = Arc::downgrade(&shared);
        let mut changes = secrets;
        runtime.spawn(async move {
            // Runs once immediately, in case the secrets have changed since `known` was read.
            changes.mark_changed();
            while changes.changed().await.is_ok() {
                let Some(shared) = renewing.upgrade() else { break };
                let current = Arc::clone(&changes.borrow_and_update());
                shared.renew(&known, &current, &Handle::current());
                known = current;
            }
        });
        Ok(Self { shared, address, runtimes: Mutex::new(vec![runtime, calls]) })
    }

    /// Gives snapshot messages and lost connections to the engine from now on. The caller keeps the engine.
    pub fn attach<E: Engine>(&self, engine: &Arc<E>) {
        let engine: Weak<E> = Arc::downgrade(engine);
        *self.shared.engine.write() = Some(engine);
    }

    /// The transport for the engine. Call this only once.
    pub fn transport(&self) -> PeerTransport {
        PeerTransport::new(Arc::clone(&self.shared))
    }

    /// The other members.
    pub fn peers(&self) -> Peers {
        Peers(Arc::clone(&self.shared))
    }

    /// The last unknown node that tried to connect, and that joined the hub after all members that this node knows. If
    /// there is one, the data of this node is outdated.
    pub fn newer_member(&self) -> watch::Receiver<Option<NodeName>> {
        self.shared.newer.subscribe()
    }

    /// The local address of the port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes all connections.
    pub fn stop(&self) {
        let runtimes = std::mem::take(&mut *self.runtimes.lock());
        for runtime in runtimes {
            // Waiting for the threads would panic on a thread of another runtime.
            runtime.shutdown_background();
        }
        self.shared.peers.write().clear();
    }
}

/// The threads are separate from those of the hub, so that a busy hub does not lose its connections. A runtime has only one,
/// because several would wake each other for each message.
fn start_thread(name: &str) -> io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build()
}

impl Drop for ClusterPort {
    fn drop(&mut self) {
        self.stop();
    }
}
