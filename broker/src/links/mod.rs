//! Links: the connections over which a node sends requests and sessions to the leaders on other nodes.
//!
//! A node opens several links to each other node, one for each *lane*. Lane 0 is for the system partition and for requests
//! to a node, and runs on the hub's own thread. The device partitions share the other lanes, whose number decreases as the
//! hub gets more nodes. On each link, the other node announces the partitions that it leads.
//! [`Leaders`] collects these announcements, so finding a leader needs neither a question nor a local replica.
//!
//! Nothing is repeated here. When a link breaks, `leader/dispatch/calls.rs` and `router/route.rs` decide what to send again.

mod all_nodes;
mod frames;
mod leaders;
mod link;
mod stream;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix_rt::ArbiterHandle;
use futures_util::future::BoxFuture;
use ironhub_api::session::{SessionEvent, SessionReply};
use ironhub_domain::HubError;
use ironhub_domain::c2d::LockToken;
use ironhub_domain::ids::NodeId;
pub(crate) use ironhub_peer::Stream;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::clock;

pub(crate) use all_nodes::{NodeReplies, ask_all, merge_missing};
pub(crate) use frames::{Attach, Lane, Terms, ToCaller, ToLeader};
pub(crate) use leaders::{Leaders, Target};
pub(crate) use link::{Attempt, Link, RemoteSession};
pub(crate) use stream::{Outbox, exchange};

/// Interval between attempts to open a link, and between checks for new nodes while this node is alone.
const CONNECT_EVERY: Duration = Duration::from_millis(200);
/// Interval between checks whether the other nodes still answer.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Bytes that may wait for a link on a node with little memory.
const WAITING_BYTES_MIN: usize = 64 << 20;

/// The other nodes of the hub.
pub(crate) trait Network: Send + Sync + 'static {
    /// The id of this node.
    fn node(&self) -> NodeId;

    /// The other nodes that serve clients, running or not. Empty while one node leads all partitions.
    fn others(&self) -> Arc<Vec<NodeId>>;

    /// Whether a node answers.
    fn is_connected(&self, node: NodeId) -> bool;

    /// Opens a connection, which the other node receives together with `label`.
    fn open(&self, node: NodeId, label: u32) -> BoxFuture<'_, io::Result<Box<dyn Stream>>>;
}

/// A session, as the actor of its device sees it. Called from any thread, so it must not block.
pub(crate) trait SessionPort: Send + Sync + 'static {
    /// Returns `false` if the session has no room for a message, or cannot finish. The actor then closes it.
    fn send(&self, event: SessionEvent) -> bool;

    /// Answers the request with this number.
    fn reply(&self, number: u64, reply: Result<SessionReply, HubError>);

    /// Locks of cloud-to-device messages that will not be sent if the session ends now.
    fn unsent_c2d(&self) -> Vec<LockToken>;

    /// The node of the session, if it is another one. Its subscriptions may then still be on their way.
    fn remote_node(&self) -> Option<NodeId> {
        None
    }

    /// Whether events still reach the session. Otherwise its link is broken.
    fn is_reachable(&self) -> bool {
        true
    }
}

/// The links of this node, and the leaders that it knows through them.
pub(crate) struct Links {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) leaders: Leaders,
    /// The links that this node has opened, by node and lane.
    opened: Mutex<BTreeMap<(NodeId, u16), Arc<Link>>>,
    /// The newest link that each other node has opened, by node and lane.
    served: Mutex<BTreeMap<(NodeId, u16), Arc<Outbox>>>,
    is_closed: AtomicBool,
    /// Most bytes that wait for a link.
    waiting_bytes_max: AtomicUsize,
}

impl Links {
    /// All nodes of the hub, beginning with this one.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        [&[self.network.node()], &self.network.others()[..]].concat()
    }

    pub(crate) fn new(network: Arc<dyn Network>) -> Arc<Self> {
        Arc::new(Self {
            network,
            leaders: Leaders::default(),
            opened: Mutex::default(),
            served: Mutex::default(),
            is_closed: false.into(),
            waiting_bytes_max: stream::BYTES_MAX.into(),
        })
    }

    /// Lets each new link buffer an eighth of the node's memory limit, which is in bytes.
    pub(crate) fn limit_buffers(&self, memory_max: u64) {
        let bytes = usize::try_from(memory_max / 8).unwrap_or(usize::MAX);
        let bytes = bytes.clamp(WAITING_BYTES_MIN, stream::BYTES_MAX);
        self.waiting_bytes_max.store(bytes, Ordering::Relaxed);
    }

    fn create_outbox(&self) -> Outbox {
        Outbox::new(self.waiting_bytes_max.load(Ordering::Relaxed))
    }

    /// Whether leaders can be on other nodes.
    pub(crate) fn has_others(&self) -> bool {
        !self.network.others().is_empty()
    }

    /// The link for requests to a node, if it is open.
    pub(crate) fn to(&self, node: NodeId) -> Option<Arc<Link>> {
        self.opened.lock().get(&(node, 0)).cloned()
    }

    /// Whether a link with this node, in either direction, may stay open.
    fn is_usable(&self, node: NodeId) -> bool {
        !self.is_closed.load(Ordering::Relaxed) && self.network.is_connected(node)
    }

    /// Returns the outbox for a link that another node has opened, and ends the link that it replaces.
    pub(crate) fn accept(&self, node: NodeId, lane: Lane) -> Arc<Outbox> {
        let outbox = Arc::new(self.create_outbox());
        if let Some(former) = self.served.lock().insert((node, lane.number), outbox.clone()) {
            former.close();
        }
        if !self.is_usable(node) {
            outbox.close();
        }
        outbox
    }

    /// Ends all links.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.close_unusable();
    }

    /// One task checks all links, so that the threads of idle links need no timers.
    fn close_unusable(&self) {
        for ((node, _), link) in self.opened.lock().iter() {
            if !self.is_usable(*node) {
                link.outbox().close();
            }
        }
        for ((node, _), outbox) in self.served.lock().iter() {
            if !self.is_usable(*node) {
                outbox.close();
            }
        }
    }

    /// Keeps links to all other nodes open, and ends those of nodes that do not answer, until dropped. `threads` has the
    /// hub's thread, and then the workers.
    pub(crate) async fn connect(self: Arc<Self>, threads: Vec<ArbiterHandle>) {
        let workers = threads.len() - 1;
        // The tasks of a node end when its token is dropped.
        let mut known: BTreeMap<NodeId, Arc<()>> = BTreeMap::new();
        loop {
            let others = self.network.others();
            // Known nodes keep their lanes, because the end of a link loses the replies to changes.
            known.retain(|node, _| others.contains(node));
            for node in others.iter() {
                let Entry::Vacant(entry) = known.entry(*node) else { continue };
                let token = entry.insert(Arc::default());
                for lane in Lane::list(workers, others.len()) {
                    let thread = &threads[lane.thread(*node, workers)];
                    thread.spawn(self.clone().keep_open(*node, lane, Arc::downgrade(token)));
                }
            }
            self.close_unusable();
            clock::sleep_aligned(if known.is_empty() { CONNECT_EVERY } else { CHECK_EVERY }).await;
        }
    }

    async fn keep_open(self: Arc<Self>, node: NodeId, lane: Lane, token: Weak<()>) {
        while !self.is_closed.load(Ordering::Relaxed) && token.strong_count() > 0 {
            if self.is_usable(node) {
                let ended = match self.network.open(node, lane.to_label()).await {
                    Ok(stream) => self.run(node, lane, stream).await,
                    Err(error) => error,
                };
                tracing::debug!(node = node.0, lane = lane.number, error = %ended, "no link to a node");
            }
            sleep(CONNECT_EVERY).await;
        }
    }

    async fn run(&self, node: NodeId, lane: Lane, stream: Box<dyn Stream>) -> io::Error {
        let link = Arc::new(Link::new(self.create_outbox()));
        self.opened.lock().insert((node, lane.number), link.clone());
        let receive = |frame| match frame {
            ToCaller::Leads { partition, term } => {
                self.leaders.announce(partition, term, Some(&link))
            }
            frame => link.receive(frame),
        };
        let ended = exchange(stream, link.outbox(), receive).await;
        self.opened.lock().remove(&(node, lane.number));
        self.leaders.withdraw(&link);
        link.abandon();
        ended
    }
}
