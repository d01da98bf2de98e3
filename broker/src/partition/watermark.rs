//! Shows readers how far this node has applied the event logs of each partition, and which other records have changed.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_cluster::partition::publish_if_changed;
use ironhub_domain::blob::FileChange;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{Command, EventLog, PerPartition, Stream};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::topics::RouteUpdate;

/// Most changes of files that wait for their reader, which takes them several times a second.
const FILE_CHANGES_MAX: usize = 200_000;
/// The same for changes of routes, each with up to 32 KB.
const ROUTE_UPDATES_MAX: usize = 1024;

/// The applied changes of some records, for one reader that has them in memory.
pub(crate) struct ChangeFeed<T, const MAX: usize> {
    changes: Mutex<Option<Vec<T>>>,
    signal: watch::Sender<()>,
}

impl<T, const MAX: usize> Default for ChangeFeed<T, MAX> {
    fn default() -> Self {
        Self { changes: Mutex::default(), signal: watch::Sender::default() }
    }
}

impl<T, const MAX: usize> ChangeFeed<T, MAX> {
    /// The changes since the last call. `None` if they are not all known, so that the reader must read the records.
    pub(crate) fn take(&self) -> Option<Vec<T>> {
        self.changes.lock().replace(Vec::new())
    }

    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.signal.subscribe()
    }

    /// Called by a state machine when the changed records can be read.
    pub(super) fn publish(&self, more: Vec<T>) {
        match &mut *self.changes.lock() {
            Some(known) if known.len() + more.len() <= MAX => known.extend(more),
            all => *all = None,
        }
        self.signal.send_replace(());
    }

    /// Makes the reader read all records again.
    pub(crate) fn forget(&self) {
        *self.changes.lock() = None;
        self.signal.send_replace(());
    }
}

/// The counters of all event logs, as this node has applied them. Cheap to clone.
#[derive(Clone, Default)]
pub struct Watermarks {
    partitions: Arc<PerPartition<PartitionWatermarks>>,
    system: watch::Sender<SystemChanges>,
    pub(crate) files: Arc<ChangeFeed<FileChange, FILE_CHANGES_MAX>>,
    pub(crate) routes: Arc<ChangeFeed<RouteUpdate, ROUTE_UPDATES_MAX>>,
}

/// Counts the changes of the system partition's records that this node has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SystemChanges {
    /// All changes.
    pub all: u64,
    /// Changes of each kind of document.
    pub documents: [u64; DocumentKind::ALL.len()],
    /// Changes of consumer partitions.
    pub consumer_groups: u64,
}

impl SystemChanges {
    /// Counts a command that is being applied.
    pub(super) fn count(&mut self, command: &Command) {
        match command {
            Command::PutDocument { kind, .. } | Command::DeleteDocument { kind, .. }
                if kind.is_informational() =>
            {
                return;
            }
            Command::PutDocument { kind, .. } | Command::DeleteDocument { kind, .. } => {
                self.documents[*kind as usize] += 1;
            }
            Command::PutConsumerGroup(_) | Command::DeleteConsumerGroup(_) => {
                self.consumer_groups += 1;
            }
            _ => {}
        }
        self.all += 1;
    }

    /// Counts a change of all records, because they were replaced.
    pub(super) fn count_all(&mut self) {
        self.all += 1;
        self.documents.iter_mut().for_each(|count| *count += 1);
        self.consumer_groups += 1;
    }
}

#[derive(Default)]
struct PartitionWatermarks {
    built_in: watch::Sender<EventLog>,
    others: Mutex<HashMap<Stream, watch::Sender<EventLog>>>,
}

impl Watermarks {
    /// Notifies the receiver when this node has applied a change of the system partition's records, from any node.
    pub fn subscribe_system(&self) -> watch::Receiver<SystemChanges> {
        self.system.subscribe()
    }

    /// Called by the state machine of the system partition when the changed records can be read.
    pub(super) fn system_changed(&self, changes: SystemChanges) {
        self.system.send_replace(changes);
    }

    /// Watches one event log of a partition, which may still be empty.
    pub fn subscribe(&self, partition: PartitionId, stream: Stream) -> watch::Receiver<EventLog> {
        let watermarks = self.partitions.get(partition);
        match stream {
            Stream::BUILT_IN => watermarks.built_in.subscribe(),
            other => watermarks.others.lock().entry(other).or_default().subscribe(),
        }
    }

    /// The size of the events in all logs of a partition.
    pub(crate) fn sum_bytes(&self, partition: PartitionId) -> u64 {
        let watermarks = self.partitions.get(partition);
        watermarks
            .others
            .lock()
            .values()
            .chain([&watermarks.built_in])
            .map(|log| log.borrow().bytes())
            .sum()
    }

    /// Called by a state machine whose records were replaced. An endpoint may have been deleted while this node had no replica.
    pub(super) fn clear_deleted(&self, partition: PartitionId, exists: impl Fn(Stream) -> bool) {
        let watermarks = self.partitions.get(partition);
        for (_, log) in watermarks.others.lock().iter().filter(|(stream, _)| !exists(**stream)) {
            publish_if_changed(log, EventLog::default());
        }
    }

    /// Called by the state machine when the state with these counters can be read.
    pub(super) fn publish(&self, partition: PartitionId, stream: Stream, log: EventLog) {
        let watermarks = self.partitions.get(partition);
        match stream {
            Stream::BUILT_IN => publish_if_changed(&watermarks.built_in, log),
            other => publish_if_changed(watermarks.others.lock().entry(other).or_default(), log),
        }
    }
}
