//! A node with its real threads on real files.

// Test helpers may panic, like tests.
#![allow(clippy::unwrap_used)]

mod peers;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ironhub_cluster::log::{FileDisk, LogOptions, SegmentLog};
use ironhub_cluster::partition::{NoPeers, Node, NodeConfig, PartitionHandle, ProposeError};
use ironhub_cluster::storage::{
    RocksOptions, RocksStore, SegmentOptions, SegmentStore, StateStore,
};
use ironhub_cluster::testing::event_log::EventLog;
use ironhub_cluster::testing::{MemoryStore, SimDisk};
use ironhub_cluster::{GroupId, NodeId};

const GROUPS: u32 = 33;
const PATIENCE: Duration = Duration::from_secs(60);

struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("ironhub-node-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn start(path: &Path) -> (Node<EventLog>, Arc<SegmentStore>) {
    let disk = FileDisk::open(path.join("log")).unwrap();
    let options = LogOptions { segment_bytes: 1 << 20, ..LogOptions::default() };
    let log = SegmentLog::open(Arc::new(disk), options).unwrap();
    let records = Arc::new(RocksStore::open(path.join("state"), RocksOptions::default()).unwrap());
    let events = Arc::new(FileDisk::open(path.join("events")).unwrap());
    let store = SegmentStore::open(records, events, SegmentOptions::default()).unwrap();
    let store = Arc::new(store.start_thread().unwrap());
    let machines =
        (0..GROUPS).map(|group| (GroupId(group), EventLog::new(Default::default()))).collect();
    let config = NodeConfig::single(NodeId(1));
    let state: Arc<dyn StateStore> = store.clone();
    let node = Node::start(config, Arc::new(log), state, machines, NoPeers).unwrap();
    (node, store)
}

/// Waits until the condition holds, or fails with `problem`.
#[track_caller]
fn eventually(problem: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < PATIENCE, "{problem}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn await_leading(partition: &PartitionHandle<EventLog>) {
    eventually("no leader", || partition.leadership().borrow().leading);
}

#[test]
fn acknowledged_commands_survive_a_restart() {
    let directory = Directory::new("restart");
    let mut sent = 0;
    for round in 0..3_u64 {
        let (node, store) = start(&directory.0);
        let mut answers = Vec::new();
        for group in 0..GROUPS {
            let partition = node.partition(GroupId(group));
            await_leading(&partition);
            let before = EventLog::events(GroupId(group), &*store).unwrap();
            assert_eq!(before.len() as u64, round * 50, "group {group}");
            for request in 0..50 {
                let command = EventLog::command(1, sent + request, b"payload");
                answers.push((round * 50 + request + 1, partition.propose(command).unwrap()));
            }
        }
        for (sequence, answer) in answers {
            assert_eq!(answer.blocking_recv().unwrap(), Ok(sequence));
        }
        sent += 50;
        let barrier = node.partition(GroupId(7)).read_barrier().unwrap();
        assert_eq!(barrier.blocking_recv().unwrap(), Ok(()));
        let events = EventLog::events(GroupId(7), &*store).unwrap();
        assert!(events.iter().map(|event| event.request).eq(0..sent));
        node.stop();
        assert!(node.failure().is_none());
    }
}

#[test]
fn each_refusal_has_its_own_error() {
    let directory = Directory::new("refusal");
    let (node, _) = start(&directory.0);
    let partition = node.partition(GroupId(1));
    await_leading(&partition);
    let ask = |partition: &PartitionHandle<EventLog>, command: Bytes| {
        partition.propose(command).unwrap().blocking_recv().unwrap()
    };
    let unknown = node.partition(GroupId(GROUPS));
    assert_eq!(ask(&unknown, Bytes::new()), Err(ProposeError::UnknownGroup));
    let large = ask(&partition, Bytes::from(vec![0; (4 << 20) + 1]));
    assert!(matches!(large, Err(ProposeError::TooLarge { .. })), "{large:?}");
    node.set_storage_full(true);
    eventually("not refused", || {
        ask(&partition, EventLog::command(1, 1, b"")) == Err(ProposeError::StorageFull)
    });
    let cleanup = ask(&partition, EventLog::command(EventLog::CLEANUP, 1, b""));
    assert!(cleanup.is_ok(), "a cleanup is refused on a full disk: {cleanup:?}");
    node.set_storage_full(false);
    eventually("still refused", || ask(&partition, EventLog::command(1, 2, b"")).is_ok());
    node.stop();
    assert_eq!(partition.propose(Bytes::new()).err(), Some(ProposeError::Stopped));
}

#[test]
fn callback_is_called_for_each_proposal_even_if_the_node_stops() {
    let directory = Directory::new("call");
    let (node, _) = start(&directory.0);
    let partition = node.partition(GroupId(2));
    await_leading(&partition);
    let (sender, answers) = std::sync::mpsc::channel();
    for request in 0..1_000 {
        let sender = sender.clone();
        let command = EventLog::command(2, request, b"x");
        partition.propose_with(command, Box::new(move |result| sender.send(result).unwrap()));
    }
    node.stop();
    drop((sender, node));
    assert_eq!(answers.iter().count(), 1_000);
}

#[test]
fn failed_sync_stops_the_node_and_says_why() {
    let disk = SimDisk::new(1);
    let log = SegmentLog::open(Arc::new(disk.clone()), LogOptions::default()).unwrap();
    let machines = vec![(GroupId(1), EventLog::new(Default::default()))];
    let config = NodeConfig::single(NodeId(1));
    let state = Arc::new(MemoryStore::new());
    let node = Node::start(config, Arc::new(log), state, machines, NoPeers).unwrap();
    let partition = node.partition(GroupId(1));
    await_leading(&partition);
    disk.fail_syncs(1);
    let answer = partition.propose(EventLog::command(1, 1, b"x")).unwrap().blocking_recv();
    assert!(!matches!(answer, Ok(Ok(_))), "acknowledged without a sync: {answer:?}");
    eventually("the failure is not reported", || node.failure().is_some());
    let words = node.failure().unwrap().to_string();
    assert!(words.contains("must stop"), "{words}");
    node.stop();
    assert_eq!(partition.propose(Bytes::new()).err(), Some(ProposeError::Stopped));
}
