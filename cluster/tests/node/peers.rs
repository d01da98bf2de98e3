//! Three nodes with their real threads, connected by a network in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ironhub_cluster::log::{LogOptions, SegmentLog};
use ironhub_cluster::partition::limits::APPEND_BYTES_MAX;
use ironhub_cluster::partition::{
    Defect, Defects, Envelope, MemberChange, MessageKind, Node, NodeConfig, Transport,
};
use ironhub_cluster::testing::event_log::EventLog;
use ironhub_cluster::testing::{MemoryStore, SimDisk};
use ironhub_cluster::{GroupId, NodeId, ReplicaId};

use crate::eventually;

const GROUPS: u32 = 4;
const GROUP: GroupId = GroupId(1);

#[derive(Default)]
struct Links {
    nodes: BTreeMap<NodeId, Weak<Node<EventLog>>>,
    silent: BTreeSet<NodeId>,
}

#[derive(Clone, Default)]
struct Network {
    links: Arc<Mutex<Links>>,
    largest_append: Arc<AtomicUsize>,
}

impl Transport for Network {
    fn send(&mut self, to: NodeId, envelope: Envelope) -> bool {
        let appends = envelope.messages.iter().filter(|m| m.kind == MessageKind::Append);
        let largest = appends.map(|message| message.payload.len()).max().unwrap_or(0);
        self.largest_append.fetch_max(largest, Ordering::Relaxed);
        let node = {
            let links = self.links.lock().unwrap();
            if links.silent.contains(&to) || links.silent.contains(&envelope.sender.node) {
                return true;
            }
            links.nodes.get(&to).and_then(Weak::upgrade)
        };
        if let Some(node) = node {
            node.receive(Envelope::decode(envelope.encode().into()).unwrap());
        }
        true
    }
}

struct Cluster {
    network: Network,
    nodes: BTreeMap<NodeId, (Arc<Node<EventLog>>, MemoryStore)>,
}

impl Cluster {
    fn start(defects: Defects) -> Self {
        let mut cluster = Self { network: Network::default(), nodes: BTreeMap::new() };
        let founders: Vec<NodeId> = (1..=3).map(NodeId).collect();
        for node in &founders {
            cluster.add(*node, Some(founders.clone()), defects);
        }
        cluster
    }

    fn add(&mut self, id: NodeId, founders: Option<Vec<NodeId>>, defects: Defects) {
        let options = LogOptions { segment_bytes: 1 << 20, ..LogOptions::default() };
        let log = SegmentLog::open(Arc::new(SimDisk::new(id.0)), options).unwrap();
        let store = MemoryStore::new();
        let groups = if founders.is_some() { GROUPS } else { 0 };
        let machines = (0..groups).map(|group| (GroupId(group), machine())).collect();
        let mut config = NodeConfig::new(id, founders);
        config.engine.defects = defects;
        config.engine.flush_bytes = 256 << 10;
        config.engine.log_bytes_kept = 64 << 20;
        let network = self.network.clone();
        let node = Node::start(config, Arc::new(log), Arc::new(store.clone()), machines, network);
        let node = Arc::new(node.unwrap());
        self.network.links.lock().unwrap().nodes.insert(id, Arc::downgrade(&node));
        self.nodes.insert(id, (node, store));
    }

    fn silence(&self, node: NodeId, silent: bool) {
        let mut links = self.network.links.lock().unwrap();
        if silent {
            links.silent.insert(node);
        } else {
            links.silent.remove(&node);
        }
    }

    /// A node other than `except` that leads.
    fn leader(&self, except: Option<NodeId>) -> NodeId {
        let leads = |id: &NodeId| {
            Some(*id) != except && self.nodes[id].0.partition(GROUP).leadership().borrow().leading
        };
        let mut leader = None;
        eventually("no leader", || {
            leader = self.nodes.keys().copied().find(leads);
            leader.is_some()
        });
        leader.unwrap()
    }

    fn propose(&self, node: NodeId, request: u64, bytes: usize) {
        let command = EventLog::command(1, request, &vec![7; bytes]);
        let answer = self.nodes[&node].0.partition(GROUP).propose(command).unwrap();
        answer.blocking_recv().unwrap().unwrap();
    }

    fn events(&self, node: NodeId) -> usize {
        EventLog::events(GROUP, &self.nodes[&node].1).map_or(0, |events| events.len())
    }

    fn await_events(&self, node: NodeId, count: usize) {
        eventually(&format!("fewer than {count} events"), || self.events(node) >= count);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.values().for_each(|(node, _)| node.stop());
    }
}

fn machine() -> EventLog {
    EventLog::new(Default::default())
}

/// The environment variable `FAILOVERS` sets the number of runs.
#[test]
fn silent_leader_is_replaced_within_three_seconds() {
    let runs = std::env::var("FAILOVERS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(2);
    for _ in 0..runs {
        silence_the_leader();
    }
}

fn silence_the_leader() {
    let cluster = Cluster::start(Defects::default());
    let old = cluster.leader(None);
    cluster.propose(old, 0, 10);
    cluster.silence(old, true);
    let start = Instant::now();
    let new = cluster.leader(Some(old));
    cluster.propose(new, 1, 10);
    let duration = start.elapsed();
    println!("{duration:?} from the last message to the next acknowledgement");
    assert!(duration < Duration::from_secs(3), "{duration:?}");
}

/// Size of the largest message for a follower that was away.
fn largest_append(defects: Defects) -> usize {
    let cluster = Cluster::start(defects);
    let leader = cluster.leader(None);
    let away = *cluster.nodes.keys().find(|node| **node != leader).unwrap();
    cluster.silence(away, true);
    for request in 0..100 {
        cluster.propose(leader, request, 64 << 10);
    }
    cluster.silence(away, false);
    cluster.await_events(away, 100);
    cluster.network.largest_append.load(Ordering::Relaxed)
}

#[test]
fn follower_that_was_away_catches_up_in_small_messages() {
    let most = APPEND_BYTES_MAX as usize + 1_024;
    let largest = largest_append(Defects::default());
    assert!((64 << 10..=most).contains(&largest), "a message of {largest} bytes");
    let joined = largest_append(Defects::new(Some(Defect::AppendWithGap)));
    assert!(joined > most, "joined appends are not noticed: {joined} bytes");
}

#[test]
fn replica_is_added_to_a_new_node_and_removed_again() {
    let mut cluster = Cluster::start(Defects::default());
    let leader = cluster.leader(None);
    for request in 0..50 {
        cluster.propose(leader, request, 1_000);
    }
    let node = NodeId(4);
    let replica = ReplicaId::new(NodeId(4), 1);
    cluster.add(node, None, Defects::default());
    cluster.nodes[&node].0.create(GROUP, replica, machine()).unwrap();
    let change = |change| {
        let partition = cluster.nodes[&leader].0.partition(GROUP);
        partition.change_membership(vec![change]).unwrap().blocking_recv().unwrap().unwrap();
    };
    change(MemberChange::AddLearner(replica));
    cluster.await_events(node, 50);
    change(MemberChange::Remove(replica));
    cluster.nodes[&node].0.destroy(GROUP, replica).unwrap();
    eventually("the rows of the removed replica are not deleted", || cluster.events(node) == 0);
}
