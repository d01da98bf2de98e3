//! Contract tests of the state stores, and the state that a killed process leaves on disk.

use std::process::{Command, Stdio};

use ironhub_cluster::storage::{Area, Change, StateStore, StorageError};
use ironhub_cluster::testing::contract::event_key;
use ironhub_cluster::testing::{MemoryStore, contract};

use crate::rocks::{Directory, count_rows};

/// Environment variable with the path of the store. It is set only in the process that is killed.
const VICTIM: &str = "IRONHUB_TEST_VICTIM_STORE";

#[test]
fn every_store_keeps_the_contract() {
    contract::state_store(&MemoryStore::new());
    let directory = Directory::new("contract");
    contract::state_store(&directory.open());
    contract::state_store(&Directory::new("contract-segments").open_all());
}

#[test]
fn random_batches_leave_the_same_rows_in_every_store() {
    for seed in 0..4 {
        contract::state_store_model(&MemoryStore::new(), seed, 200);
        let directory = Directory::new(&format!("model-{seed}"));
        contract::state_store_model(&directory.open_all(), seed, 1500);
    }
}

#[test]
fn memory_store_loses_a_suffix_of_whole_batches() {
    let mut kept = std::collections::BTreeSet::new();
    for seed in 0..200 {
        let store = MemoryStore::new();
        (0..5).for_each(|batch| write_batch(&store, batch));
        store.flush().unwrap();
        (5..15).for_each(|batch| write_batch(&store, batch));
        store.crash(seed);
        let left = batches(&store);
        assert!((5..=15).contains(&left));
        kept.insert(left);
    }
    assert!(kept.len() > 8, "{kept:?}");
}

#[test]
fn full_memory_store_refuses_and_recovers() {
    let store = MemoryStore::new();
    store.set_full(true);
    let put = [Change::Put(Area::Records, vec![1], vec![1])];
    assert!(matches!(store.write(&put), Err(StorageError::Engine { full: true, .. })));
    store.set_full(false);
    store.write(&put).unwrap();
}

/// Batch `n` puts a row in both areas, and sometimes drops old events.
fn write_batch(store: &dyn StateStore, batch: u64) {
    let key = batch.to_be_bytes().to_vec();
    let mut changes = vec![
        Change::Put(Area::Records, b"last".to_vec(), key.clone()),
        Change::Put(Area::Records, [&b"r"[..], &key].concat(), vec![7; 200]),
        Change::Put(Area::Events, event_key(1, batch), vec![batch as u8; 700]),
    ];
    if batch % 500 == 499 {
        changes.push(Change::DeleteRange(Area::Events, event_key(1, 0), event_key(1, batch - 100)));
    }
    store.write(&changes).unwrap();
}

/// The number of batches in the store. Also checks that they are a prefix, and that each is complete.
fn batches(store: &dyn StateStore) -> u64 {
    let count = |area, from: &[u8], to: &[u8]| count_rows(store, area, from, to).unwrap();
    let Some(last) = store.get(Area::Records, b"last").unwrap() else { return 0 };
    let left = u64::from_be_bytes(last.try_into().unwrap()) + 1;
    assert_eq!(count(Area::Records, b"r", b"s"), left, "records");
    let dropped = match left / 500 {
        0 => 0,
        rounds => rounds * 500 - 1 - 100,
    };
    assert_eq!(count(Area::Events, &[], &[0xff; 9]), left - dropped, "events");
    left
}

/// Not a real test: the child process that [`killed_process_leaves_a_prefix_of_whole_batches`] starts and kills.
#[test]
fn victim() {
    let Some(path) = std::env::var_os(VICTIM) else { return };
    let directory = Directory(path.into());
    let store = directory.open_all();
    let first = batches(&store);
    for batch in first.. {
        write_batch(&store, batch);
        if batch % 1000 == 999 {
            store.flush().unwrap();
            println!("flushed {}", batch + 1);
        }
    }
}

#[test]
fn killed_process_leaves_a_prefix_of_whole_batches() {
    use std::io::BufRead;
    let directory = Directory::new("killed");
    for round in 0..4 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "state_store::victim", "--nocapture", "--test-threads=1"])
            .env(VICTIM, &directory.0)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = std::io::BufReader::new(child.stdout.take().unwrap()).lines();
        let flushed =
            lines.filter_map(|line| line.unwrap().strip_prefix("flushed ")?.parse::<u64>().ok());
        let flushed = flushed.take(2 + round).last().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        let left = batches(&directory.open_all());
        assert!(left >= flushed, "flushed {flushed}, left {left}");
    }
}
