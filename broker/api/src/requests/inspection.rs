//! Requests that show what a device does and where its messages go.

use ironhub_domain::event::MessageKey;
use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use ironhub_domain::partition::Stream;
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::replies::Json;
use crate::replies::inspection::{C2dQueue, DeviceActivity, MessagePreview, MessageTrace};

message!(MessageKey { 1 time, 2 hash });

/// The messages to find, from the newest one backward.
#[derive(Clone, Debug)]
pub struct Search {
    /// Only those of this device and its modules.
    pub device: Option<DeviceId>,
    /// Only those with this message id.
    pub message_id: Option<String>,
    /// Only those before this time.
    pub before: Option<UnixMs>,
    /// The search ends when it has found this many.
    pub max: usize,
    /// Only those in this event log.
    pub stream: Option<Stream>,
    /// Only those with this text in their body, their device id or a property, in any letter case of ASCII.
    pub text: Option<String>,
    /// Only the unsent dead letters of this endpoint. Until version 0.3, `stream` must name their log.
    pub dead_letters_of: Option<String>,
    /// Only telemetry with numbers in its body. The previews have these instead of their content.
    pub wants_numbers: bool,
}

message!(Search {
    1 device, 2 message_id, 3 before, 4 max, 5 stream, 6 text, 7 dead_letters_of, 8 wants_numbers
});

impl Search {
    /// Whether it has a condition that version 0.1 lacks. Only messages in the logs can meet these.
    pub fn needs_logs(&self) -> bool {
        self.stream.is_some()
            || self.dead_letters_of.is_some()
            || self.text.is_some()
            || self.wants_numbers
    }
}

/// The result of a [`Search`].
#[derive(Clone, Debug, Default)]
pub struct SearchResult {
    /// In no particular order.
    pub messages: Vec<Json<MessagePreview>>,
    /// Messages before this time may be missing. `None` if the search has reached the oldest message.
    pub complete_from: Option<UnixMs>,
}

message!(SearchResult { 1 messages, 2 complete_from });

/// How far a node has passed on the events of one log in one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Position {
    /// The event log.
    pub stream: Stream,
    /// The consumer group in lower case. Empty for the deliveries to a webhook or storage endpoint.
    pub group: String,
    /// A device partition.
    pub partition: PartitionId,
    /// The events from this sequence number up to `next` were passed on.
    pub first: u64,
    /// See `first`.
    pub next: u64,
    /// The number of events from `next` on.
    pub waiting: u64,
    /// The time of the oldest of them.
    pub oldest: Option<UnixMs>,
    /// The number of receivers or tasks that are reading.
    pub readers: u32,
    /// When a reader has last started or passed on an event.
    pub last_active: UnixMs,
    /// The name and the address of the receiver that started last.
    pub receiver: Option<String>,
}

message!(Position {
    1 stream, 2 group, 3 partition, 4 first, 5 next, 6 waiting, 7 oldest, 8 readers, 9 last_active,
    10 receiver
});

/// The document with the positions of one consumer group in one event log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredPositions {
    /// The number of the log, a slash, and the group in lower case.
    pub id: String,
    /// One for each partition that the group has read, without receivers and waiting events.
    pub positions: Vec<Position>,
    /// When somebody declared that the group does not read this log. Earlier positions do not count.
    pub forgotten: Option<UnixMs>,
}

message!(StoredPositions { 1 id, 2 positions, 3 forgotten });

/// The end of a delivery to a webhook or storage endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The endpoint has accepted the message.
    Delivered,
    /// All attempts have failed, and the message is in the dead-letter endpoint.
    DeadLettered,
    /// All attempts have failed, and the message is lost.
    Dropped,
}

names!(DeliveryOutcome { 1 Delivered, 2 DeadLettered, 3 Dropped });

/// A node's record of the end of a delivery.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// The name of the endpoint in lower case.
    pub endpoint: String,
    /// When the delivery ended.
    pub time: UnixMs,
    /// How it ended.
    pub outcome: DeliveryOutcome,
    /// The name of the blob, or the last error.
    pub detail: String,
}

message!(Receipt { 1 endpoint, 2 time, 3 outcome, 4 detail });

request! {
    /// Records the activity of a device for some minutes, and returns the newest entries. Waits a second for the first entry.
    175 WatchDevice {
        /// The device, with its modules.
        1 device: DeviceId,
        /// The recording and the number of the first entry that the caller does not have.
        2 after: Option<(u32, u64)>,
        /// Only telemetry that contains this text. It can be empty.
        3 word: String,
    } -> Json<DeviceActivity>, Repeatable at |request| Place::Device(&request.device);

    /// Reads all event logs of a partition backward, for about a second at most.
    176 FindMessages { 1 partition: PartitionId, 2 search: Search } -> SearchResult,
        Read at |request| Place::Partition(request.partition);

    /// Returns a message with the results of its routes and deliveries, or `None` if the hub does not have it.
    177 TraceMessage { 1 device: DeviceId, 2 key: MessageKey, 3 partition: PartitionId } -> Option<Json<MessageTrace>>,
        Read at |request| Place::Partition(request.partition);

    /// Returns the cloud-to-device messages in the queue of a device, without locking them.
    178 ListC2d { 1 device: DeviceId } -> Json<C2dQueue>,
        Read at |request| Place::Device(&request.device);

    /// Returns the positions of the receivers and deliveries of a node, in one partition or in all.
    179 GetPositions {
        1 node: NodeId,
        2 partition: Option<PartitionId>,
        /// Omits `waiting` and `oldest`, which need a read of the disk.
        3 is_brief: bool,
    } -> Vec<Position>,
        Repeatable at |request| Place::Node(request.node);

    /// Returns what a node remembers about the deliveries of a message.
    180 GetReceipts { 1 node: NodeId, 2 key: MessageKey } -> Vec<Receipt>,
        Repeatable at |request| Place::Node(request.node);

    /// Deletes the positions of a consumer group in an event log, so that it has no lag until it reads again.
    181 ForgetPositions { 1 stream: Stream, 2 group: String } -> (), Change at |_| Place::Hub;

    /// Ends the pauses of a node's failing deliveries to an endpoint.
    182 RetryEndpoint { 1 node: NodeId, 2 endpoint: String } -> (),
        Repeatable at |request| Place::Node(request.node);

    /// Returns dead letters of a log to their webhooks, for about a second. Replies with their number, and whether this was the last
    /// one from before `before`.
    183 Redeliver { 1 partition: PartitionId, 2 stream: Stream, 3 before: UnixMs } -> (u64, bool),
        Change at |request| Place::Partition(request.partition);
}
