//! The other nodes, as the hub on this node sees them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use ironhub_domain::ids::NodeId;
use ironhub_peer::Peers;
use parking_lot::Mutex;

use crate::links::{Network, Stream};

/// A connection counts as up or down after this time. When a node fails, all others have noticed it by then, so it is not
/// mistaken for a cut link.
const STEADY_TIME: Duration = Duration::from_millis(1500);

/// The other nodes, and which of them this one reaches.
#[derive(Default)]
pub(crate) struct Neighbors {
    node: NodeId,
    /// Set when the cluster port is open.
    peers: OnceLock<Peers>,
    others: ArcSwap<Vec<NodeId>>,
    /// Whether each node is connected, and since when.
    connections: Mutex<BTreeMap<NodeId, (bool, Instant)>>,
}

impl Neighbors {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Uses the connections of the cluster port from now on.
    pub(crate) fn connect(&self, peers: Peers) {
        self.peers.get_or_init(|| peers);
    }

    pub(crate) fn peers(&self) -> Result<&Peers, &'static str> {
        self.peers.get().ok_or("the cluster port is closed")
    }

    pub(crate) fn set_members(&self, nodes: impl Iterator<Item = NodeId>) {
        let others = nodes.filter(|node| *node != self.node);
        self.others.store(Arc::new(others.collect()));
    }

    /// The other nodes that have been connected for a while, or not. With `None`, the rest. Call it in each round.
    pub(crate) fn list_steady(&self, is_connected: Option<bool>) -> Vec<NodeId> {
        let mut connections = self.connections.lock();
        let mut others = Vec::clone(&self.others());
        others.retain(|node| {
            let now = (self.is_connected(*node), Instant::now());
            let known = connections.entry(*node).or_insert(now);
            if known.0 != now.0 {
                *known = now;
            }
            (known.1.elapsed() >= STEADY_TIME).then_some(known.0) == is_connected
        });
        others
    }
}

impl Network for Neighbors {
    fn node(&self) -> NodeId {
        self.node
    }

    fn others(&self) -> Arc<Vec<NodeId>> {
        self.others.load_full()
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.peers.get().is_some_and(|peers| peers.is_connected(node))
    }

    fn open(&self, node: NodeId, label: u32) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(
            async move { self.peers().map_err(io::Error::other)?.open_stream(node, label).await },
        )
    }
}
