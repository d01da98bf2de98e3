//! RocksDB under load and with damaged files.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_cluster::log::FileDisk;
use ironhub_cluster::storage::{
    Area, Change, RocksOptions, RocksStore, SegmentOptions, SegmentStore, StateStore, StateView,
    StorageError,
};

pub struct Directory(pub PathBuf);

impl Directory {
    pub fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("ironhub-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub fn open(&self) -> RocksStore {
        let options = RocksOptions { memtable_bytes: 1 << 20, ..RocksOptions::default() };
        RocksStore::open(self.0.join("state"), options).unwrap()
    }

    /// The whole store of a node, with its thread. Its buffers are so small that it flushes by itself.
    pub fn open_all(&self) -> SegmentStore {
        open_segments(&self.0, self.open())
    }
}

pub fn open_segments(path: &Path, records: RocksStore) -> SegmentStore {
    let options = SegmentOptions {
        buffer_bytes: 256 << 10,
        segment_bytes: 1 << 20,
        ..SegmentOptions::default()
    };
    let disk = Arc::new(FileDisk::open(path.join("events")).unwrap());
    SegmentStore::open(Arc::new(records), disk, options).unwrap().start_thread().unwrap()
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A row that does not compress.
pub fn row(group: u32, number: u64, bytes: usize) -> Change {
    let key = [&group.to_be_bytes()[..], &number.to_be_bytes()].concat();
    let mut state = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let random = std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    });
    Change::Put(Area::Events, key, random.take(bytes).collect())
}

fn rows(group: u32, numbers: std::ops::Range<u64>, bytes: usize) -> Vec<Change> {
    numbers.map(|number| row(group, number, bytes)).collect()
}

/// The number of rows in `from..to`.
pub fn count_rows(
    view: &dyn StateView,
    area: Area,
    from: &[u8],
    to: &[u8],
) -> Result<u64, StorageError> {
    let mut count = 0;
    view.scan(area, from, to, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(count)
}

fn count(store: &dyn StateView, group: u32) -> Result<u64, StorageError> {
    count_rows(store, Area::Events, &group.to_be_bytes(), &(group + 1).to_be_bytes())
}

#[test]
fn new_rows_of_a_deleted_range_survive_the_next_flush() {
    let directory = Directory::new("refilled");
    let store = directory.open_all();
    for round in 0..8 {
        store.write(&rows(1, round * 64..(round + 1) * 64, 16 << 10)).unwrap();
        store.flush().unwrap();
    }
    // Replaces the rows of a group, as a snapshot does.
    let from = 1_u32.to_be_bytes().to_vec();
    let to = 2_u32.to_be_bytes().to_vec();
    let mut changes = vec![Change::DeleteRange(Area::Events, from, to)];
    changes.extend(rows(1, 0..640, 16 << 10));
    store.write(&changes).unwrap();
    store.flush().unwrap();
    assert_eq!(count(&store, 1).unwrap(), 640);
}

#[test]
fn writers_are_asked_to_wait_and_never_blocked() {
    let directory = Directory::new("crowded");
    let store = directory.open();
    let many = rows(1, 0..64, 1 << 20);
    let few = rows(1, 64..66, 1 << 20);
    assert!(store.has_room());
    store.write(&many).unwrap();
    assert!(!store.is_behind(), "no flush has begun that would end the wait");
    // The next write starts the flush and checks the size of the memtables.
    store.write(&few).unwrap();
    assert!(store.is_behind());
    assert!(!store.has_room(), "64 MiB wait for a flush");
    // A writer that cannot wait is not blocked.
    store.write(&rows(2, 0..1, 10)).unwrap();
    let start = Instant::now();
    while !store.has_room() || store.is_behind() {
        assert!(start.elapsed() < Duration::from_secs(30), "never flushed");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn tables(path: &Path) -> BTreeSet<PathBuf> {
    let files = std::fs::read_dir(path.join("state")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|ending| ending == "sst")).collect()
}

#[test]
fn damaged_table_affects_only_its_group() {
    let directory = Directory::new("salvage");
    let store = directory.open();
    let mut damaged = BTreeSet::new();
    for group in 1..=3 {
        let before = tables(&directory.0);
        store.write(&rows(group, 0..64, 4 << 10)).unwrap();
        store.flush().unwrap();
        if group == 2 {
            damaged = tables(&directory.0).difference(&before).cloned().collect();
        }
    }
    drop(store);
    assert!(!damaged.is_empty());
    for path in &damaged {
        let mut bytes = std::fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    // The damage shows when the rows are read, or when the database is opened.
    let store = directory.open();
    if let Err(error) = count(&store, 2) {
        assert!(matches!(error, StorageError::Damaged(_)), "{error}");
    }
    drop(store);
    let store = directory.open();
    assert_eq!([1, 2, 3].map(|group| count(&store, group).unwrap()), [64, 0, 64]);
    assert!(directory.0.join("state.damaged-1").exists(), "the only copy of a group is gone");
    store.write(&rows(2, 0..5, 10)).unwrap();
    drop(store);
    assert_eq!(count(&directory.open(), 2).unwrap(), 5);
}
