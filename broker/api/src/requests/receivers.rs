//! Requests of Event Hubs receivers: which of them can read a partition at the same time (service-protocols.md 4.6), and
//! the current state of its event logs.

use ironhub_domain::event::{Event, StartPosition};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{EventLog, Stream};

use crate::Place;

/// The reason for which a receiver is refused or detached, with a text for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceiverError {
    /// The partition has the maximum number of receivers in this consumer group.
    TooMany(String),
    /// A receiver with an equal or higher epoch has exclusive access.
    Replaced(String),
}

choice!(ReceiverError { 1 TooMany(text), 2 Replaced(text) });

/// A partition of an event log and a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceiverKey {
    log: u32,
    /// In lower case.
    group: String,
    partition: PartitionId,
}

message!(ReceiverKey { 1 log, 2 group, 3 partition });

impl ReceiverKey {
    /// The key of a partition of the event log with this number.
    pub fn new(log: u32, group: &str, partition: PartitionId) -> Self {
        Self { log, group: group.to_ascii_lowercase(), partition }
    }

    /// A device partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }
}

/// Name and epoch of a receiver. A receiver with an epoch has exclusive access.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// For error texts.
    pub name: Option<String>,
    /// `None` for a receiver that shares the partition.
    pub epoch: Option<i64>,
}

message!(Claim { 1 name, 2 epoch });

/// The place of a receiver in the order of arrival: the term of the leader that admitted it, and a number in this term.
pub type Admission = (u64, u64);

request! {
    /// Admits a new receiver and evicts those that it replaces. [`HoldReceiver`] must follow at once.
    170 AdmitReceiver { 1 key: ReceiverKey, 2 claim: Claim } -> Result<Admission, ReceiverError>,
        Change at |request| Place::Partition(request.key.partition);

    /// Keeps the place of a receiver while the caller waits. Returns when the receiver is evicted. A new leader learns of
    /// the receiver when the request is repeated.
    171 HoldReceiver { 1 key: ReceiverKey, 2 claim: Claim, 3 admission: Admission } -> ReceiverError,
        Repeatable at |request| Place::Partition(request.key.partition);

    /// Returns the counters of an event log.
    172 GetEventLog { 1 partition: PartitionId, 2 stream: Stream } -> EventLog,
        Read at |request| Place::Partition(request.partition);

    /// Returns the sequence number of the first event for a receiver with this start position.
    173 FindPosition { 1 partition: PartitionId, 2 stream: Stream, 3 position: StartPosition } -> u64,
        Read at |request| Place::Partition(request.partition);

    /// Reads events from `sequence` on, about `bytes_max` bytes, with the counters of the log. At the end of the log, waits up to a second.
    174 ReadEvents { 1 partition: PartitionId, 2 stream: Stream, 3 sequence: u64, 4 bytes_max: usize } -> (Vec<Event>, EventLog),
        Repeatable at |request| Place::Partition(request.partition);
}
