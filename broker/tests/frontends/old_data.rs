//! Opens a data directory of the previous version (2fab95c3). All later versions must read it, and compute the same state
//! from its log.
//!
//! `tests/data/previous-version/data` is the directory after the hub was killed, so its log contains all commands, with the
//! keys of this test hub. The unused end of the log is cut off. `state-after` is the state store after the previous version
//! had opened this directory and was stopped.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ironhub::partition::{Partition, PartitionMachine, Watermarks};
use ironhub_cluster::log::{FileDisk, LogOptions, SegmentLog};
use ironhub_cluster::partition::{NoPeers, Node, NodeConfig};
use ironhub_cluster::storage::{Area, RocksOptions, RocksStore, StateStore};
use ironhub_cluster::{GroupId, NodeId};

use crate::support::HubProcess;

const PARTITIONS: u32 = 4;
/// The replication engine stores its position in the log below this key of a partition. Each start changes it.
const ENGINE: u8 = 0;
/// Bytes of the partition number at the start of each key.
const PARTITION_BYTES: usize = 4;

#[test]
fn the_hub_starts_with_data_of_the_previous_version() {
    let mut hub = HubProcess::stopped(&["--hostname", "localhost"]);
    copy(&samples().join("data"), hub.dir());
    hub.launch();
    let (code, devices, error) = hub.cli(&["device", "list"]);
    assert_eq!(code, Some(0), "{error}");
    assert!(devices.contains("dev1") && !devices.contains("dev4"), "{devices}");
}

/// Without a hub, because its tasks delete expired data.
#[test]
fn commands_of_the_previous_version_have_the_same_effect() {
    let dir = std::env::temp_dir().join(format!("ironhub-old-data-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&dir);
    copy(&samples(), &dir);
    let store = open(&dir.join("data/state"));
    let log = FileDisk::open(dir.join("data/log")).expect("the log directory opens");
    let log = SegmentLog::open(Arc::new(log), LogOptions::default()).expect("the log opens");
    let watermarks = Watermarks::new(PARTITIONS);
    let machine = |group| (group, PartitionMachine::new(group, watermarks.clone()));
    let machines = (0..=PARTITIONS).map(GroupId).map(machine).collect();
    let config = NodeConfig::single(NodeId(1));
    let node = Node::start(config, Arc::new(log), store.clone(), machines, NoPeers)
        .expect("the partitions start");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        for group in (0..=PARTITIONS).map(GroupId) {
            Partition::new(node.partition(group)).led().await.expect("the partition has a leader");
            // After this, all commands of the log are applied.
            Partition::new(node.partition(group)).read_barrier().await.expect("it works");
        }
    });

    let expected = rows(&*open(&dir.join("state-after")));
    let found = rows(&*store);
    node.stop();
    assert!(expected.len() > 50, "only {} rows", expected.len());
    for (key, value) in &expected {
        assert_eq!(found.get(key), Some(value), "{key:?}");
    }
    let new: Vec<_> = found.keys().filter(|key| !expected.contains_key(*key)).collect();
    assert!(new.is_empty(), "additional rows: {new:?}");
    let _ = std::fs::remove_dir_all(&dir);
}

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/previous-version")
}

fn open(dir: &Path) -> Arc<dyn StateStore> {
    Arc::new(RocksStore::open(dir, RocksOptions::default()).expect("the state store opens"))
}

/// All rows of the state machines, by area and key, as printable text.
fn rows(store: &dyn StateStore) -> BTreeMap<(Area, String), String> {
    let mut rows = BTreeMap::new();
    for area in [Area::Records, Area::Events] {
        let mut add = |key: &[u8], value: &[u8]| {
            if key.get(PARTITION_BYTES) != Some(&ENGINE) {
                let key = key.escape_ascii().to_string();
                rows.insert((area, key), value.escape_ascii().to_string());
            }
            ControlFlow::Continue(())
        };
        store.scan(area, &[], &[0xff; 64], &mut add).expect("the rows can be read");
    }
    rows
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a new directory");
    for entry in std::fs::read_dir(from).expect("the sample exists") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("a copy");
        }
    }
}
