//! Reads of one partition, from which a node composes lists, counts and queries of the whole hub. No node needs a replica for them.

use bytes::Bytes;
use ironhub_domain::blob::{FileId, FileRecord};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, IdentityId, NodeId, PartitionId};
use ironhub_domain::job::{JobId, JobStatistics};
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::partition::{EventLog, Stream};
use ironhub_domain::query::{PartialGroups, SortedPage, SortedRows};
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::replies::Json;
use crate::views::{Cursor, DeviceView, QueryRow, RegistryCounts};

/// The rows that a scan selects, as a text that the leader parses.
#[derive(Clone, Debug)]
pub enum SelectionText {
    /// A query.
    Query(String),
    /// The query condition of a job.
    Job(String),
    /// A condition for devices.
    Devices(String),
    /// A condition for modules.
    Modules(String),
}

choice!(SelectionText { 1 Query(text), 2 Job(text), 3 Devices(text), 4 Modules(text) });

/// The limits of the rows in a reply. The last row can exceed the sizes.
#[derive(Clone, Debug)]
pub struct PageLimits {
    /// The shared access policy whose share of the memory the rows use.
    pub policy: String,
    /// With 0, the scan only finds out whether there is another row.
    pub rows: usize,
    /// The size as JSON.
    pub json_bytes: usize,
    /// The size when parsed.
    pub memory_bytes: usize,
}

message!(PageLimits { 1 policy, 2 rows, 3 json_bytes, 4 memory_bytes });

/// The result that the caller of a scan needs.
#[derive(Clone, Debug)]
pub enum ScanOutput {
    /// The rows of a query.
    Rows(PageLimits),
    /// At most this number of identities.
    Identities(usize),
    /// The groups of a query.
    Groups,
    /// The number of rows.
    Count,
    /// The first rows of a query in an order. Since version 0.2.
    Sorted(SortedPage),
}

choice!(ScanOutput { 1 Rows(..limits), 2 Identities(max), 3 Groups, 4 Count, 5 Sorted(..page) });
message!(SortedPage { 1 column, 2 is_descending, 3 start, 4 rows_max });
message!(SortedRows { 1 rows, 2 end, 3 bytes });

/// The result of a part of a scan. The fields that do not belong to its [`ScanOutput`] are empty.
#[derive(Clone, Debug, Default)]
pub struct ScanReply {
    /// The position at which to continue, or `None` at the end of the partition.
    pub next: Option<Cursor>,
    /// The next row meets the condition, but a limit was reached.
    pub is_full: bool,
    /// The rows that were read, whether they meet the condition or not.
    pub read: usize,
    /// For [`ScanOutput::Rows`].
    pub rows: Vec<QueryRow>,
    /// The size of `rows` as JSON.
    pub json_bytes: usize,
    /// The size of `rows` in memory.
    pub memory_bytes: usize,
    /// For [`ScanOutput::Identities`].
    pub identities: Vec<IdentityId>,
    /// For [`ScanOutput::Groups`].
    pub groups: Json<PartialGroups>,
    /// For [`ScanOutput::Count`].
    pub count: u64,
    /// For [`ScanOutput::Sorted`].
    pub sorted: Option<SortedRows>,
}

message!(ScanReply {
    1 next, 2 is_full, 3 read, 4 rows, 5 json_bytes, 6 memory_bytes, 7 identities, 8 groups, 9 count,
    10 sorted
});

/// Some children of an edge device.
#[derive(Clone, Debug, Default)]
pub struct Children {
    /// Each with its modules.
    pub devices: Vec<(DeviceIdentity, Vec<ModuleIdentity>)>,
    /// The last child, or `None` if there are no more.
    pub last: Option<DeviceId>,
}

message!(Children { 1 devices, 2 last });

/// The places of the hub that have records of files.
#[derive(Clone, Debug, Default)]
pub struct FileShards {
    /// Partitions, each with one of its [shards](FileId::shard) that has files.
    pub used: Vec<(PartitionId, u8)>,
    /// The partitions whose leader has not answered.
    pub unknown: Vec<PartitionId>,
}

message!(FileShards { 1 used, 2 unknown });

/// The records of some files of a partition.
#[derive(Clone, Debug, Default)]
pub struct FileRecords {
    /// The stored time of the lease clock, from before the records were read.
    pub lease_clock: Option<UnixMs>,
    /// Files without a record are omitted.
    pub records: Vec<(FileId, FileRecord)>,
}

message!(FileRecords { 1 lease_clock, 2 records });

request! {
    /// Continues a scan in one partition for a limited time.
    240 ScanPartition {
        /// The position from the previous reply.
        1 from: Cursor,
        /// The rows.
        2 selection: SelectionText,
        /// The result.
        3 output: ScanOutput,
        /// Reads only a few hundred rows, and does not wait for other scans.
        4 is_short: bool,
    } -> ScanReply, Read at |request| Place::Partition(request.from.partition);

    /// Counts the devices of a partition.
    241 CountDevices { 1 partition: PartitionId } -> RegistryCounts, Read at |request| Place::Partition(request.partition);

    /// Returns the first devices of a partition with an id greater than `after`.
    242 ReadDevices { 1 partition: PartitionId, 2 after: Option<DeviceId>, 3 max: usize } -> Vec<DeviceView>,
        Read at |request| Place::Partition(request.partition);

    /// Counts the results of each job in a partition.
    243 CountJobRows { 1 partition: PartitionId, 2 jobs: Vec<JobId> } -> Vec<JobStatistics>,
        Read at |request| Place::Partition(request.partition);

    /// Returns the first children of the edge device with this scope, beginning with `after`, whose modules may not all fit into a page.
    244 ReadChildren { 1 partition: PartitionId, 2 scope: String, 3 after: Option<DeviceId>, 4 max: usize } -> Children,
        Read at |request| Place::Partition(request.partition);

    /// Counts the documents of a partition that have this label, or all of their kind if it is empty.
    245 CountDocuments { 1 partition: PartitionId, 2 kind: DocumentKind, 3 label: String } -> u64,
        Repeatable at |request| Place::Partition(request.partition);

    /// Like [`CountDocuments`], from the replica on a node, for a partition without a leader. Fails if the node has none. Since version 0.3.
    461 CountInReplica { 1 node: NodeId, 2 partition: PartitionId, 3 kind: DocumentKind, 4 label: String } -> u64,
        Repeatable at |request| Place::Node(request.node);

    /// Whether a partition has a device, or a module of the device `modules_of`, whose id equals `text` without letter case and is not `except`.
    246 HasSimilarId { 1 partition: PartitionId, 2 modules_of: Option<DeviceId>, 3 text: String, 4 except: String } -> bool,
        Read at |request| Place::Partition(request.partition);

    /// Whether a device exists. Starts no actor, so the client need not be authenticated.
    247 IsRegistered { 1 device: DeviceId } -> bool, Repeatable at |request| Place::Device(&request.device);

    /// Returns the first notices with a sequence number of at least `from`.
    248 ReadNotices { 1 partition: PartitionId, 2 kind: NoticeKind, 3 from: u64, 4 max: usize } -> Vec<(u64, Notice)>,
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns those of the sequence numbers whose notices were deleted.
    249 FindDeletedNotices { 1 partition: PartitionId, 2 kind: NoticeKind, 3 sequences: Vec<u64> } -> Vec<u64>,
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns the counters of an event log, and the time of its first event with a sequence number of at least `from`.
    250 GetBacklog { 1 partition: PartitionId, 2 stream: Stream, 3 from: u64 } -> (EventLog, Option<UnixMs>),
        Repeatable at |request| Place::Partition(request.partition);

    /// Executes a read of containers or blobs, which the storage encodes itself. Also returns the stored time of the lease clock.
    251 ReadBlobs { 1 partition: PartitionId, 2 read: Bytes } -> (Bytes, Option<UnixMs>),
        Read at |request| Place::Partition(request.partition);

    /// Finds the files of the hub. Only the system leader asks all partitions, so that the nodes need not ask each other.
    252 FindFileShards {} -> FileShards, Repeatable at |_| Place::Hub;

    /// Returns the [shards](FileId::shard) in which a partition has files.
    253 ListFileShards { 1 partition: PartitionId } -> Vec<u8>, Repeatable at |request| Place::Partition(request.partition);

    /// Returns the files of a shard with their lengths.
    254 ListFiles { 1 partition: PartitionId, 2 shard: u8 } -> Vec<(FileId, u64)>,
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns the records of files.
    255 ReadFiles { 1 partition: PartitionId, 2 ids: Vec<FileId> } -> FileRecords, Read at |request| Place::Partition(request.partition);
}
