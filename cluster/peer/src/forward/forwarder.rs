//! Forwards clients to the leader.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ironhub_cluster::NodeId;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::copy::{copy_both, wait_for_close};
use super::header::{ForwardingKeys, Header};
use crate::limits::{ENDED_MAX, FORWARD_CONNECT_TIME, LEADER_TIME};
use crate::metrics::Forwarding;
use crate::socket::{keep_alive, limit_unsent};

/// Seconds without traffic after which the connection to the leader is probed. Clients have keep-alives of their own.
const IDLE_SECONDS: libc::c_int = 60;
/// Time after which clients are disconnected if the hub has no leader.
const ELECTION_TIME: Duration = Duration::from_secs(5);
/// Time that a former leader has to close the connections of its clients.
const FORMER_LEADER_TIME: Duration = Duration::from_secs(20);
/// Interval between checks whether a former leader can still be reached.
const FORMER_LEADER_CHECK: Duration = Duration::from_millis(250);
/// Pause before another attempt to connect to the leader.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);

/// The node that serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// `HOST:PORT` of its cluster port.
    pub address: String,
    /// The term of its leadership.
    pub term: u64,
}

impl Leader {
    /// Whether `other` is the same node in the same term.
    fn is_same(&self, other: &Option<Self>) -> bool {
        other.as_ref().is_some_and(|other| other.node == self.node && other.term == self.term)
    }
}

/// How forwarding ended.
#[derive(Debug)]
pub enum ForwardOutcome {
    /// Client and leader have closed the connection.
    Closed,
    /// The leadership moved, so no node serves the client's connection any longer. The caller must close it, so that
    /// the client reconnects.
    Moved(TcpStream),
    /// This node leads now. The connection is untouched, and must be served here.
    Here(TcpStream),
}

/// Why a client could not be forwarded, or not to the end.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// No leader was elected in time.
    #[error("the hub has no leader")]
    NoLeader,
    /// The leader cannot be reached.
    #[error("no connection to the leader at {address}: {error}")]
    Connect {
        /// Its address.
        address: String,
        /// The error.
        error: io::Error,
    },
    /// The connection of the client or to the leader broke.
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
}

/// Returns whether a node can be reached.
pub type IsConnected = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

type Resolved = Option<(Leader, Vec<SocketAddr>)>;

/// Forwards client connections to the node that leads. Cheap to clone.
///
/// Each forwarded connection needs a local port of this node: Linux has 28,000 by default for one destination
/// (`net.ipv4.ip_local_port_range`).
#[derive(Clone)]
pub struct Forwarder {
    node: NodeId,
    keys: ForwardingKeys,
    leader: watch::Receiver<Option<Leader>>,
    /// Whether a node can be reached.
    is_connected: IsConnected,
    /// The addresses of the last leader, so that not every client needs a name resolution.
    resolved: Arc<Mutex<Resolved>>,
    /// Limits the connections that the leader has closed, and that wait for their clients to close.
    ended: Arc<Semaphore>,
}

impl Forwarder {
    /// Forwards clients of `node`. `leader` is the current leader as this node knows it, `None` during an election.
    /// `is_connected` returns whether another node can be reached.
    pub fn new(
        node: NodeId,
        keys: ForwardingKeys,
        leader: watch::Receiver<Option<Leader>>,
        is_connected: IsConnected,
    ) -> Self {
        let ended = Arc::new(Semaphore::new(ENDED_MAX));
        Self { node, keys, leader, is_connected, resolved: Arc::default(), ended }
    }

    /// Forwards a client until the leader closes the connection. If there is no leader, or it cannot be reached,
    /// waits for another one for some seconds. Both connections are closed when the future is dropped.
    ///
    /// When `leave` completes, the connection to the leader is half-closed. The leader then closes it as the client's
    /// protocol requires. If the leadership moves, the former leader has some time to do the same.
    ///
    /// `listener` names the listener that the client connected to, and `client_address` its address, which may come
    /// from the header of a load balancer. `is_bulk` is true while the leader sends a lot of data. Each poll of the future then
    /// copies only a little of it.
    ///
    /// # Errors
    /// See [`ForwardError`].
    pub async fn forward(
        &self,
        mut client: TcpStream,
        client_address: SocketAddr,
        listener: &str,
        leave: impl Future<Output = ()>,
        is_bulk: &AtomicBool,
    ) -> Result<ForwardOutcome, ForwardError> {
        let mut changes = self.leader.clone();
        let deadline = Instant::now() + LEADER_TIME;
        let (leader, mut server) = loop {
            let leader =
                wait_for_leader(&mut changes, deadline).await.ok_or(ForwardError::NoLeader)?;
            if leader.node == self.node {
                return Ok(ForwardOutcome::Here(client));
            }
            let connected = timeout(FORWARD_CONNECT_TIME, self.connect(&leader)).await;
            let error = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(server) => break (leader, server),
                Err(error) => error,
            };
            if Instant::now() >= deadline {
                return Err(ForwardError::Connect { address: leader.address, error });
            }
            // The leader may have died, and the others may not know it yet.
            let _ = timeout(CONNECT_PAUSE, wait_for_change(&mut changes, &leader)).await;
        };
        let header = Header {
            client: client_address,
            local: client.local_addr()?,
            listener: listener.to_owned(),
            from: self.node,
            to: leader.node,
            term: leader.term,
        };
        server.write_all(&header.encode(&self.keys)?).await?;
        limit_unsent(&client)?;
        limit_unsent(&server)?;
        let _counted = Forwarding::new();
        tokio::select! {
            copied = copy_both(&mut client, &mut server, leave, is_bulk) => copied?,
            () = self.wait_until_leader_is_gone(&mut changes, &leader) => return Ok(ForwardOutcome::Moved(client)),
        }
        if let Ok(_permit) = self.ended.try_acquire() {
            wait_for_close(&client).await;
        }
        Ok(ForwardOutcome::Closed)
    }

    /// Waits until the leadership has moved, and the former leader is unreachable or has had time to close its
    /// connections.
    async fn wait_until_leader_is_gone(
        &self,
        changes: &mut watch::Receiver<Option<Leader>>,
        leader: &Leader,
    ) {
        loop {
            // Fails when the sender is gone.
            let _ = changes.wait_for(|now| !leader.is_same(now)).await;
            // The same leader may return after it was out of reach for a moment.
            match timeout(ELECTION_TIME, changes.wait_for(Option::is_some)).await {
                Ok(Ok(now)) if leader.is_same(&now) => {}
                _ => break,
            }
        }
        let end = Instant::now() + FORMER_LEADER_TIME;
        while (self.is_connected)(leader.node) && Instant::now() < end {
            tokio::time::sleep(FORMER_LEADER_CHECK).await;
        }
    }

    async fn connect(&self, leader: &Leader) -> io::Result<TcpStream> {
        let known = self.resolved.lock().clone().filter(|(known, _)| known == leader);
        let addresses = match known {
            Some((_, addresses)) => addresses,
            None => {
                let addresses: Vec<SocketAddr> = lookup_host(&leader.address).await?.collect();
                *self.resolved.lock() = Some((leader.clone(), addresses.clone()));
                addresses
            }
        };
        let stream = TcpStream::connect(&addresses[..]).await.inspect_err(|_| {
            *self.resolved.lock() = None;
        })?;
        stream.set_nodelay(true)?;
        keep_alive(&stream, IDLE_SECONDS)?;
        Ok(stream)
    }
}

/// Waits for a leader until the deadline.
async fn wait_for_leader(
    changes: &mut watch::Receiver<Option<Leader>>,
    deadline: Instant,
) -> Option<Leader> {
    match timeout_at(deadline, changes.wait_for(Option::is_some)).await {
        Ok(Ok(leader)) => leader.clone(),
        Ok(Err(_)) | Err(_) => None,
    }
}

/// Waits until the leadership has moved, or until this node stops.
async fn wait_for_change(changes: &mut watch::Receiver<Option<Leader>>, leader: &Leader) {
    // Fails when the sender is gone.
    let _ = changes.wait_for(|now| now.as_ref() != Some(leader)).await;
}
