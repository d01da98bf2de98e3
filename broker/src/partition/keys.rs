//! Keys of all records. A key consists of the Raft group id (4 bytes, big-endian), the kind (1 byte) and a part that depends
//! on the [kind].

pub(super) mod blobs;
pub(super) mod c2d;
pub(super) mod index;
pub(super) mod jobs;
pub(super) mod kind;
pub(super) mod topics;

use std::marker::PhantomData;

use ironhub_api::records::{DeliveryCursor, SplitState};
use ironhub_api::views::RegistryCounts;
use ironhub_cluster::storage::prefix_end;
use ironhub_domain::auth::{Authority, PolicySet};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::{DeviceId, GroupId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::partition::{ConsumerGroup, EventLog, HubInfo, Stream};
use ironhub_domain::twin::Twin;

use self::kind::*;

/// The key of a record of the type `R`. Entries of indexes have no value, and plain keys.
pub(super) struct Key<R> {
    pub(super) bytes: Vec<u8>,
    record: PhantomData<R>,
}

impl<R> Key<R> {
    fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, record: PhantomData }
    }

    /// The lowest possible key after this one.
    fn successor(mut self) -> Vec<u8> {
        self.bytes.push(0);
        self.bytes
    }
}

/// The first key, and the key after the last one.
pub(super) type KeyRange = (Vec<u8>, Vec<u8>);

fn key(partition: PartitionId, kind: Kind, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(5 + rest.len());
    key.extend_from_slice(&partition.group().0.to_be_bytes());
    key.push(kind.byte());
    key.extend_from_slice(rest);
    key
}

pub(super) fn partition_of(key: &[u8]) -> Option<PartitionId> {
    Some(GroupId(u32::from_be_bytes(*key.first_chunk()?)).partition())
}

/// The same key in another partition.
pub(super) fn move_to(partition: PartitionId, key: &[u8]) -> Vec<u8> {
    [&partition.group().0.to_be_bytes(), key.get(4..).unwrap_or_default()].concat()
}

pub(super) fn all_of(partition: PartitionId, kind: Kind) -> KeyRange {
    let first = key(partition, kind, &[]);
    let end = prefix_end(&first);
    (first, end)
}

/// The key range of all kinds except that of the replication engine.
pub(super) fn all(partition: PartitionId) -> KeyRange {
    (key(partition, EVENT_LOG, &[]), partition.next().group().0.to_be_bytes().to_vec())
}

/// The counters of an event log. The key of the built-in log has no number.
pub(super) fn event_log(partition: PartitionId, stream: Stream) -> Key<EventLog> {
    Key::new(match stream {
        Stream::BUILT_IN => key(partition, EVENT_LOG, &[]),
        Stream(number) => key(partition, EVENT_LOG, &number.to_be_bytes()),
    })
}

/// The key range of the counters of all event logs.
pub(super) fn event_logs(partition: PartitionId) -> KeyRange {
    all_of(partition, EVENT_LOG)
}

/// Returns the event log from the key of its counters.
pub(super) fn event_log_stream(key: &[u8]) -> Option<Stream> {
    match key.get(5..)? {
        [] => Some(Stream::BUILT_IN),
        number => Some(Stream(u32::from_be_bytes(number.try_into().ok()?))),
    }
}

pub(super) fn cursor(partition: PartitionId, stream: Stream) -> Key<DeliveryCursor> {
    Key::new(key(partition, CURSOR, &stream.0.to_be_bytes()))
}

pub(super) fn split_state(partition: PartitionId) -> Key<SplitState> {
    Key::new(key(partition, SPLIT_STATE, &[]))
}

pub(super) fn hub(partition: PartitionId) -> Key<HubInfo> {
    Key::new(key(partition, HUB, &[]))
}

pub(super) fn policies(partition: PartitionId) -> Key<PolicySet> {
    Key::new(key(partition, POLICIES, &[]))
}

pub(super) fn consumer_groups(partition: PartitionId) -> Key<Vec<ConsumerGroup>> {
    Key::new(key(partition, CONSUMER_GROUPS, &[]))
}

pub(super) fn authorities(partition: PartitionId) -> Key<Vec<Authority>> {
    Key::new(key(partition, AUTHORITIES, &[]))
}

pub(super) fn counts(partition: PartitionId) -> Key<RegistryCounts> {
    Key::new(key(partition, COUNTS, &[]))
}

pub(super) fn indexed_tags(partition: PartitionId) -> Key<Vec<String>> {
    Key::new(key(partition, INDEXED_TAGS, &[]))
}

pub(super) fn document(partition: PartitionId, kind: DocumentKind, id: &str) -> Key<Document> {
    Key::new(key(partition, DOCUMENT, &[&[kind.number()], id.as_bytes()].concat()))
}

/// Returns the kind from the key of a document.
pub(super) fn document_kind(key: &[u8]) -> Option<DocumentKind> {
    DocumentKind::from_number(*key.get(5)?)
}

/// The key range of all documents of a kind.
pub(super) fn documents(partition: PartitionId, kind: DocumentKind) -> KeyRange {
    (document(partition, kind, "").bytes, key(partition, DOCUMENT, &[kind.number() + 1]))
}

/// The key range of the documents of a kind after `after`.
pub(super) fn documents_after(
    partition: PartitionId,
    kind: DocumentKind,
    after: Option<&str>,
) -> KeyRange {
    let (first, end) = documents(partition, kind);
    (after.map_or(first, |id| document(partition, kind, id).successor()), end)
}

/// The number of documents of a partitioned kind that have a label, or of all if it is empty.
pub(super) fn document_count(partition: PartitionId, kind: DocumentKind, label: &str) -> Key<u64> {
    Key::new(key(partition, DOCUMENT_COUNT, &[&[kind.number()][..], label.as_bytes()].concat()))
}

pub(super) fn presence(partition: PartitionId, identity: &IdentityId) -> Key<Presence> {
    Key::new(of_identity(partition, PRESENCE, &identity.device, identity.module.as_ref()))
}

/// Device id, zero byte, and module id for modules. Ids contain no zero bytes, so the keys of a device and its modules
/// are adjacent.
fn of_identity(
    partition: PartitionId,
    kind: Kind,
    device: &DeviceId,
    module: Option<&ModuleId>,
) -> Vec<u8> {
    let device = device.as_str().as_bytes();
    let module = module.map_or("", ModuleId::as_str).as_bytes();
    // Each message needs several such keys, so they are allocated once, with room for the number that some of them get.
    let mut key = Vec::with_capacity(5 + device.len() + 1 + module.len() + size_of::<u64>());
    key.extend_from_slice(&partition.group().0.to_be_bytes());
    key.push(kind.byte());
    key.extend_from_slice(device);
    key.push(0);
    key.extend_from_slice(module);
    key
}

pub(super) fn twin(partition: PartitionId, identity: &IdentityId) -> Key<Twin> {
    Key::new(of_identity(partition, TWIN, &identity.device, identity.module.as_ref()))
}

/// The key range of all twins.
pub(super) fn twins(partition: PartitionId) -> KeyRange {
    all_of(partition, TWIN)
}

/// Returns the identity from the key of a twin, presence or module.
pub(super) fn key_identity(key: &[u8]) -> Option<IdentityId> {
    split_identity(key.get(5..)?)
}

fn split_identity(rest: &[u8]) -> Option<IdentityId> {
    let (device, module) = str::from_utf8(rest).ok()?.split_once('\0')?;
    let module = if module.is_empty() { None } else { Some(ModuleId::new(module).ok()?) };
    Some(IdentityId { device: DeviceId::new(device).ok()?, module })
}

pub(super) fn module(
    partition: PartitionId,
    device: &DeviceId,
    module: &ModuleId,
) -> Key<ModuleIdentity> {
    Key::new(of_identity(partition, MODULE, device, Some(module)))
}

/// The key range of a device's modules. Ids are ASCII.
pub(super) fn modules(partition: PartitionId, device: &DeviceId) -> KeyRange {
    let from = of_identity(partition, MODULE, device, None);
    let mut to = from.clone();
    to.push(0xff);
    (from, to)
}

/// The key range of all modules after `after`.
pub(super) fn modules_after(partition: PartitionId, after: Option<&IdentityId>) -> KeyRange {
    let from = match after {
        Some(after) => {
            let mut from = of_identity(partition, MODULE, &after.device, after.module.as_ref());
            from.push(0);
            from
        }
        None => key(partition, MODULE, &[]),
    };
    (from, all_of(partition, MODULE).1)
}

pub(super) fn device(partition: PartitionId, id: &DeviceId) -> Key<DeviceIdentity> {
    Key::new(key(partition, DEVICE, id.as_str().as_bytes()))
}

/// The key range of all devices after `after`.
pub(super) fn devices_after(partition: PartitionId, after: Option<&DeviceId>) -> KeyRange {
    let (first, end) = all_of(partition, DEVICE);
    (after.map_or(first, |id| device(partition, id).successor()), end)
}

/// The key of the row whose first event has this sequence number.
pub(super) fn event_row(partition: PartitionId, stream: Stream, sequence: u64) -> Vec<u8> {
    match stream {
        Stream::BUILT_IN => key(partition, EVENT_ROW, &sequence.to_be_bytes()),
        Stream(number) => {
            let rest = [&number.to_be_bytes()[..], &sequence.to_be_bytes()].concat();
            key(partition, STREAM_ROW, &rest)
        }
    }
}

/// Returns the event log from the key of an event row.
pub(super) fn event_row_stream(key: &[u8]) -> Option<Stream> {
    event_log_stream(key.split_last_chunk::<8>()?.0)
}

/// Returns the sequence number from the key of an event row: its last 8 bytes.
pub(super) fn event_row_sequence(key: &[u8]) -> Option<u64> {
    key.get(5..).and_then(<[u8]>::last_chunk).copied().map(u64::from_be_bytes)
}
