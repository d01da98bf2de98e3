//! The network between the nodes of a test: Raft messages and links in memory, which a test can delay and cut.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ironhub_cluster::partition::{Envelope, Node, Transport};
use ironhub_domain::ids::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::sync::watch;

use crate::leader::{HubState, Leader};
use crate::links::{Lane, Network, Stream};
use crate::partition::PartitionMachine;

/// One direction of the links between two nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Requests of the first node to the second one.
    Requests(u64, u64),
    /// Replies and events of the first node for the second one.
    Replies(u64, u64),
}

#[derive(Default)]
pub struct Faults {
    /// Nodes without Raft messages.
    pub without_raft: BTreeSet<u64>,
    /// Nodes without links.
    pub without_links: BTreeSet<u64>,
    /// Directions that deliver nothing now, and whether something waits there.
    pub held: BTreeMap<Direction, bool>,
    /// An increment breaks all links, with the bytes in them.
    pub breaks: u64,
    nodes: BTreeMap<NodeId, (Weak<Node<PartitionMachine>>, Weak<HubState>)>,
}

#[derive(Clone, Default)]
pub struct Wires(pub watch::Sender<Faults>);

impl Wires {
    pub(super) fn end(&self, node: NodeId) -> WireEnd {
        WireEnd { wires: self.clone(), node }
    }

    pub(super) fn add(
        &self,
        id: NodeId,
        node: &Arc<Node<PartitionMachine>>,
        state: &Arc<HubState>,
    ) {
        let node = (Arc::downgrade(node), Arc::downgrade(state));
        self.0.send_modify(|faults| drop(faults.nodes.insert(id, node)));
    }

    async fn wait_for(&self, condition: impl FnMut(&Faults) -> bool) {
        self.0.subscribe().wait_for(condition).await.unwrap();
    }

    /// Waits until a held direction has something to deliver.
    pub async fn wait_for_traffic(&self, direction: Direction) {
        self.wait_for(|faults| faults.held[&direction]).await;
    }

    async fn copy(
        &self,
        direction: Direction,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        while from.read_buf(&mut bytes).await? > 0 {
            self.0.send_if_modified(|faults| {
                faults.held.get_mut(&direction).map(|is_held| *is_held = true).is_some()
            });
            self.wait_for(|faults| !faults.held.contains_key(&direction)).await;
            to.write_all(&std::mem::take(&mut bytes)).await?;
        }
        Ok(())
    }
}

/// The network as one node sees it.
#[derive(Clone)]
pub(super) struct WireEnd {
    wires: Wires,
    node: NodeId,
}

impl Transport for WireEnd {
    fn send(&mut self, to: NodeId, envelope: Envelope) -> bool {
        let node = {
            let faults = self.wires.0.borrow();
            let is_cut = [self.node, to].iter().any(|node| faults.without_raft.contains(&node.0));
            faults.nodes.get(&to).filter(|_| !is_cut).and_then(|(node, _)| node.upgrade())
        };
        if let Some(node) = node {
            node.receive(envelope);
        }
        true
    }
}

impl Network for WireEnd {
    fn node(&self) -> NodeId {
        self.node
    }

    fn others(&self) -> Arc<Vec<NodeId>> {
        Arc::new(
            self.wires.0.borrow().nodes.keys().copied().filter(|node| *node != self.node).collect(),
        )
    }

    fn is_connected(&self, node: NodeId) -> bool {
        let faults = self.wires.0.borrow();
        [self.node, node].iter().all(|node| !faults.without_links.contains(&node.0))
    }

    fn open(&self, node: NodeId, label: u32) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        let Self { wires, node: caller } = self.clone();
        let (ours, near) = duplex(1 << 16);
        let (theirs, far) = duplex(1 << 16);
        let leader = Leader::new(wires.0.borrow().nodes[&node].1.upgrade().unwrap());
        actix_rt::spawn(leader.serve(
            caller,
            Lane::from_label(label),
            Box::new(theirs),
            Duration::MAX,
        ));
        let breaks = wires.0.borrow().breaks;
        actix_rt::spawn(async move {
            let (requests, to_caller) = split(near);
            let (replies, to_leader) = split(far);
            tokio::select! {
                biased;
                () = wires.wait_for(|faults| faults.breaks > breaks || faults.without_links.contains(&caller.0) || faults.without_links.contains(&node.0)) => {}
                _ = wires.copy(Direction::Requests(caller.0, node.0), requests, to_leader) => {}
                _ = wires.copy(Direction::Replies(node.0, caller.0), replies, to_caller) => {}
            }
        });
        Box::pin(async { Ok(Box::new(ours) as Box<dyn Stream>) })
    }
}
