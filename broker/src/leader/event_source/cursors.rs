//! How far the receivers and deliveries of this node have read. `lag.rs` collects and stores the positions of all nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use ironhub_api::requests::inspection::Position;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Stream;
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

/// Number of cursors above which those without a reader are forgotten.
const CURSORS_MAX: usize = 10_000;

/// The position in one partition of one log. The receivers of a consumer group share it.
#[derive(Default)]
pub(crate) struct Cursor {
    first: AtomicU64,
    next: AtomicU64,
    last_active: AtomicU64,
    receiver: Mutex<Option<String>>,
}

impl Cursor {
    /// A reader starts with this sequence number.
    pub(crate) fn start(&self, sequence: u64, now: UnixMs) {
        // A reader that continues the work of another one extends its range.
        if !(self.first.load(Relaxed)..=self.next()).contains(&sequence) {
            self.first.store(sequence, Relaxed);
        }
        self.next.store(sequence, Relaxed);
        self.last_active.store(now.0, Relaxed);
    }

    /// Names the receiver that has started.
    pub(crate) fn set_receiver(&self, receiver: String) {
        *self.receiver.lock() = Some(receiver);
    }

    /// All events before `next` were passed on.
    pub(crate) fn advance(&self, next: u64, now: UnixMs) {
        self.next.fetch_max(next, Relaxed);
        self.last_active.store(now.0, Relaxed);
    }

    /// The first event that was not passed on yet.
    pub(crate) fn next(&self) -> u64 {
        self.next.load(Relaxed)
    }
}

/// The cursors by log, consumer group and partition.
#[derive(Default)]
pub(crate) struct Cursors(Mutex<HashMap<(Stream, String, PartitionId), Arc<Cursor>>>);

impl Cursors {
    /// Returns the cursor for a reader, which counts as attached until it drops the cursor.
    pub(crate) fn open(&self, stream: Stream, group: &str, partition: PartitionId) -> Arc<Cursor> {
        let mut cursors = self.0.lock();
        if cursors.len() >= CURSORS_MAX {
            cursors.retain(|_, cursor| Arc::strong_count(cursor) > 1);
        }
        cursors.entry((stream, group.to_ascii_lowercase(), partition)).or_default().clone()
    }

    /// All positions, without the events that wait.
    pub(crate) fn positions(&self) -> Vec<Position> {
        let cursors = self.0.lock();
        let positions = cursors.iter().map(|((stream, group, partition), cursor)| Position {
            stream: *stream,
            group: group.clone(),
            partition: *partition,
            first: cursor.first.load(Relaxed),
            next: cursor.next(),
            waiting: 0,
            oldest: None,
            readers: Arc::strong_count(cursor) as u32 - 1,
            last_active: UnixMs(cursor.last_active.load(Relaxed)),
            receiver: cursor.receiver.lock().clone(),
        });
        positions.collect()
    }
}
