//! The state store of a node: events in append-only segment files, and all other rows in a *record store*, which is
//! RocksDB.
//!
//! A write changes only memory: event rows join the [`segment`] of their [stream](streams), and records an [`overlay`]
//! that all reads include. A [`checkpoint`] appends the event rows to their files, syncs them, and only then gives the
//! records to the record store, in one batch with the lengths of the files. The record store may therefore flush at any
//! time: it never has an applied index whose events are not on disk.
//!
//! [`Area::Events`] of the record store has no events. It has the list of segments of each stream, and their sparse
//! index ([`keys`]).
//!
//! Bytes below the stored length of a file never change, and a file is deleted only when nothing refers to its segment.
//! Readers and views therefore need no lock while they read.

mod checkpoint;
mod cursor;
mod keys;
mod overlay;
mod read;
mod rebuild;
mod recovery;
mod segment;
mod streams;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Mutex, RwLock};

use self::checkpoint::Checkpoints;
use self::overlay::Overlay;
use self::read::SegmentView;
pub use self::rebuild::UnindexedFiles;
use self::segment::{Segment, Storage};
use self::streams::Streams;
use super::{Area, Change, DamagedGroups, StateStore, StateView, StorageError, key_range};
use crate::log::Disk;
use crate::machine::GroupId;
use crate::partition::{Defect, Defects};

/// Records count this many times towards [`SegmentOptions::buffer_bytes`], because a large overlay is slow to search.
const RECORD_WEIGHT: usize = 4;

/// Multiples of [`SegmentOptions::buffer_bytes`] from which the store is behind, and from which it has no room.
const BUFFERS_BEHIND: usize = 2;
const BUFFERS_MAX: usize = 3;

/// Limits of a [`SegmentStore`].
#[derive(Clone, Copy, Debug)]
pub struct SegmentOptions {
    /// Bytes of rows in memory at which a checkpoint is due. While the disk is slow or full, they grow to three times this.
    /// Each checkpoint syncs one file for each stream that has new rows.
    pub buffer_bytes: usize,
    /// Bytes at which a segment is full. Short streams have smaller segments, down to a 64th of this.
    pub segment_bytes: u64,
    /// Bytes of a segment for each row of the index. A search for one event reads about this much.
    pub block_bytes: u64,
    /// Deliberate defects; none outside tests.
    pub defects: Defects,
}

impl Default for SegmentOptions {
    fn default() -> Self {
        Self {
            buffer_bytes: 32 << 20,
            segment_bytes: 64 << 20,
            block_bytes: 32 << 10,
            defects: Defects::default(),
        }
    }
}

/// The newest state, which includes all writes.
struct State {
    /// The records that the record store may lack.
    records: Overlay,
    /// During a checkpoint: the records that were written since it began.
    newer_records: Option<Overlay>,
    streams: Streams,
    /// Memory of the event rows that no finished checkpoint covers.
    event_bytes: usize,
    /// The files of groups that have lost their records; see [`recovery`].
    strays: Vec<Arc<Segment>>,
    /// The error of the last checkpoint.
    failure: Option<StorageError>,
}

struct Shared {
    storage: Arc<Storage>,
    state: RwLock<State>,
    /// Locked during a checkpoint.
    checkpoints: Mutex<Checkpoints>,
    /// The segments whose files can be deleted.
    obsolete: Mutex<Vec<Arc<Segment>>>,
    /// Number of checkpoints that have begun. It changes only while `state` is locked.
    begun: AtomicU64,
    /// The value that [`SegmentOptions::buffer_bytes`] limits.
    buffered: AtomicUsize,
    file_bytes: AtomicU64,
    is_stopping: AtomicBool,
}

impl Shared {
    fn update_buffered(&self, state: &State) {
        let bytes = match state.failure {
            // No checkpoint makes room, so writers must not wait. They get the error when the buffer is full.
            Some(_) => 0,
            None => state.buffered(),
        };
        self.buffered.store(bytes, Ordering::Relaxed);
    }

    fn has_buffered(&self, times: usize) -> bool {
        self.buffered.load(Ordering::Relaxed) >= times * self.storage.options.buffer_bytes
    }

    /// Deleted ranges leave the overlay soon, because each scan must skip their rows.
    fn is_checkpoint_due(&self, state: &State) -> bool {
        self.has_buffered(1) || state.records.has_deleted_ranges() || state.failure.is_some()
    }
}

/// An open store. Dropping it loses the writes since the last [`flush`](StateStore::flush), like a crash.
pub struct SegmentStore {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl SegmentStore {
    /// Opens the segment files in `disk` as `records` describes them, which must have no unflushed writes. A group with a
    /// missing or short file is [reported as damaged](StateStore::damaged_groups).
    ///
    /// Call [`start_thread`](Self::start_thread) afterwards, or [`maintain`](Self::maintain) regularly.
    pub fn open(
        records: Arc<dyn StateStore>,
        disk: Arc<dyn Disk>,
        options: SegmentOptions,
    ) -> Result<Self, StorageError> {
        Self::open_with(records, disk, options, true)
    }

    /// Like [`open`](Self::open), but without `may_cut` the files keep the rows that `records` does not know. They are the only copy
    /// if the log cannot apply them again.
    pub fn open_with(
        records: Arc<dyn StateStore>,
        disk: Arc<dyn Disk>,
        options: SegmentOptions,
        may_cut: bool,
    ) -> Result<Self, StorageError> {
        let storage = Arc::new(Storage { records, disk, options });
        let recovery::Recovered { streams, files, strays, suspects } =
            recovery::recover(&storage, may_cut)?;
        let state = State {
            records: Overlay::default(),
            newer_records: None,
            streams,
            event_bytes: 0,
            strays,
            failure: None,
        };
        let shared = Shared {
            storage,
            state: RwLock::new(state),
            file_bytes: AtomicU64::new(files.values().map(|file| file.file_bytes()).sum()),
            checkpoints: Mutex::new(Checkpoints::new(files)),
            obsolete: Mutex::default(),
            begun: AtomicU64::new(0),
            buffered: AtomicUsize::new(0),
            is_stopping: AtomicBool::new(false),
        };
        let store = Self { shared: Arc::new(shared), thread: None };
        for [from, to] in suspects {
            // The scan itself reports the damage that it meets.
            let _ = store.scan(Area::Events, &from, &to, &mut |_, _| ControlFlow::Continue(()));
        }
        Ok(store)
    }

    /// Starts the thread that makes checkpoints and deletes files, until the store is dropped.
    pub fn start_thread(mut self) -> std::io::Result<Self> {
        let shared = Arc::clone(&self.shared);
        let builder = std::thread::Builder::new().name("checkpoints".into());
        self.thread = Some(builder.spawn(move || shared.keep_maintaining())?);
        Ok(self)
    }

    /// Makes a checkpoint if one is due. Writers get its error: at once, or after a full disk when the buffer is full.
    pub fn maintain(&self) {
        self.shared.maintain();
    }

    /// Makes a checkpoint now. It is durable only after a flush.
    pub fn checkpoint(&self) -> Result<(), StorageError> {
        self.shared.checkpoint(&mut self.shared.checkpoints.lock(), Vec::new())
    }
}

impl Drop for SegmentStore {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic was logged already.
            drop(thread.join());
        }
    }
}

impl State {
    fn buffered(&self) -> usize {
        self.event_bytes + RECORD_WEIGHT * self.records.bytes()
    }

    fn apply(&mut self, change: &Change) {
        let key = match change {
            Change::Put(Area::Events, key, value) => {
                self.event_bytes += self.streams.put(key, value);
                key
            }
            Change::Delete(Area::Events, key) => {
                self.streams.delete(key, &[key, &[0][..]].concat());
                key
            }
            Change::DeleteRange(Area::Events, from, to) => {
                self.streams.delete(from, to);
                from
            }
            Change::Put(Area::Records, ..)
            | Change::Delete(Area::Records, _)
            | Change::DeleteRange(Area::Records, ..) => {
                self.records.apply(change);
                self.newer_records.iter_mut().for_each(|records| records.apply(change));
                return;
            }
        };
        self.strays.retain(|segment| keys::group_of(key) != Some(segment.id().group));
    }
}

impl StateStore for SegmentStore {
    fn write(&self, changes: &[Change]) -> Result<(), StorageError> {
        for change in changes {
            if let Change::Put(Area::Events, key, _) = change
                && keys::split_event_key(key).is_none()
            {
                let message = format!("{key:?} is not a valid key of an event row");
                return Err(StorageError::Engine { message, full: false });
            }
        }
        let mut state = self.shared.state.write();
        // A node with a full disk still follows its leaders for a while, and applies the deletions that make room.
        let is_full = state.buffered() >= BUFFERS_MAX * self.shared.storage.options.buffer_bytes;
        if let Some(failure) = state.failure.as_ref().filter(|error| is_full || !error.is_full()) {
            return Err(failure.clone());
        }
        changes.iter().for_each(|change| state.apply(change));
        self.shared.update_buffered(&state);
        // After an error, the thread retries at its own pace.
        let is_due = state.failure.is_none() && self.shared.is_checkpoint_due(&state);
        drop(state);
        if self.shared.storage.has_defect(Defect::CheckpointInWrite) {
            self.maintain();
        }
        if is_due && let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), StorageError> {
        let flushed = self.shared.flush();
        match &self.thread {
            // Deleting many files can take a minute. The thread also retries after a full disk.
            Some(thread) => thread.thread().unpark(),
            None => while self.shared.delete_next() {},
        }
        flushed
    }

    fn view(&self) -> Result<Box<dyn StateView>, StorageError> {
        Ok(Box::new(SegmentView::new(&self.shared, Streams::clone)?))
    }

    fn view_of(&self, group: GroupId) -> Result<Box<dyn StateView>, StorageError> {
        let (from, to) = key_range(group);
        Ok(Box::new(SegmentView::new(&self.shared, |streams| streams.select(&from, &to))?))
    }

    fn has_room(&self) -> bool {
        let storage = &self.shared.storage;
        (!self.shared.has_buffered(BUFFERS_MAX) || storage.has_defect(Defect::UnlimitedBuffer))
            && storage.records.has_room()
    }

    fn is_behind(&self) -> bool {
        self.shared.has_buffered(BUFFERS_BEHIND) || self.shared.storage.records.is_behind()
    }

    fn damaged_groups(&self) -> &DamagedGroups {
        self.shared.storage.records.damaged_groups()
    }

    fn bytes(&self) -> u64 {
        self.shared.file_bytes.load(Ordering::Relaxed) + self.shared.storage.records.bytes()
    }

    fn deleted_bytes(&self) -> u64 {
        let all = self.shared.file_bytes.load(Ordering::Relaxed);
        all.saturating_sub(self.shared.state.read().streams.file_bytes())
    }
}
