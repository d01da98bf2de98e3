//! The rows of the partitions in a backup, and their changes when they are restored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use ironhub_api::records::Record;
use ironhub_api::wire;
use ironhub_cluster::storage::{Area, Change, StateStore, StateView, StorageError};
use ironhub_domain::blob::{Blob, FileId, FileRecord};
use ironhub_domain::configuration::StoredConfiguration;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::{DoublingPhase, EventLog, RestoreTime, Stream, TrimMark};
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::{RouteState, Serial, ShardCounters, TopicRow};
use ironhub_domain::twin::Twin;

use super::keys::{self, Key};
use super::record_source::{RecordSource, damage_error, decode};
use super::records::{self, LAYOUT_ID, SYSTEM};

/// The size of a hub.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) devices: u64,
    /// Events in all event logs.
    pub(crate) events: u64,
    pub(crate) event_bytes: u64,
    /// Blobs that consist of files.
    pub(crate) large_blobs: u64,
    pub(crate) large_blob_bytes: u64,
}

/// Counts the devices, events and large blobs of a hub with this number of device partitions.
pub(crate) fn measure(view: &dyn StateView, partitions: u32) -> Result<Totals, StorageError> {
    let mut totals = Totals::default();
    for partition in PartitionId::devices(partitions) {
        totals.devices += view.read(&keys::counts(partition))?.unwrap_or_default().devices;
        for log in read_event_logs(view, partition)?.into_values() {
            totals.events += log.count_from(0);
            totals.event_bytes += log.bytes();
        }
        view.try_scan(&keys::blobs::all_blobs(partition), |_, value| {
            let blob: Blob = decode(value)?;
            if !blob.is_small() {
                totals.large_blobs += 1;
                totals.large_blob_bytes += blob.bytes;
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(totals)
}

/// Whether a partition has ever had a container.
pub(crate) fn has_blobs(
    view: &dyn StateView,
    partition: PartitionId,
) -> Result<bool, StorageError> {
    Ok(view.read(&keys::blobs::lease_clock(partition))?.is_some())
}

/// The partition to which a row belongs.
pub(crate) fn partition_of(key: &[u8]) -> Option<PartitionId> {
    keys::partition_of(key)
}

/// Returns the files of a [shard](FileId::shard) in a partition.
pub(crate) fn read_files(
    view: &dyn StateView,
    partition: PartitionId,
    shard: u8,
) -> Result<Vec<(FileId, FileRecord)>, StorageError> {
    view.list(&keys::blobs::files(partition, shard), usize::MAX, |key, value| {
        Ok(keys::blobs::file_id(key).zip(Some(decode(value)?)))
    })
}

/// The first key of a partition and the key after its last one, in both areas. The rows of the replication engine are
/// outside of this range.
pub(crate) fn key_range(partition: PartitionId) -> (Vec<u8>, Vec<u8>) {
    keys::all(partition)
}

/// Whether a key is in the [`key_range`] of a partition of the hub.
pub(crate) fn is_key_of_hub(key: &[u8], partitions: u32) -> bool {
    keys::partition_of(key).is_some_and(|partition| {
        partition.exists(partitions) && key >= key_range(partition).0.as_slice()
    })
}

pub(crate) fn document_key(kind: DocumentKind, id: &str) -> Vec<u8> {
    keys::document(SYSTEM, kind, id).bytes
}

/// The change of the layout for a restored hub, whose Raft terms begin again. A backup has no partitions without devices, so a
/// doubling that was waiting creates them again.
pub(crate) fn reset_layout(store: &dyn StateStore) -> Result<Vec<Change>, StorageError> {
    let Some((mut layout, Some(etag))) = records::layout(store)? else { return Ok(Vec::new()) };
    layout.first_terms.fill(0);
    if let Some(doubling) = &mut layout.doubling {
        doubling.phase = DoublingPhase::Creating;
    }
    let document = Document {
        id: LAYOUT_ID.into(),
        etag,
        body: wire::encode(&layout).into(),
        label: String::new(),
    };
    Ok(vec![put(keys::document(SYSTEM, DocumentKind::Layout, LAYOUT_ID), &document)])
}

/// The changes after which all event logs look as if the retention had deleted their events.
pub(crate) fn empty_event_logs(
    view: &dyn StateView,
    partitions: u32,
) -> Result<Vec<Change>, StorageError> {
    let mut changes = Vec::new();
    for partition in PartitionId::devices(partitions) {
        for (stream, mut log) in read_event_logs(view, partition)? {
            log.trim(TrimMark { stream, sequence: log.next_sequence, offset: log.next_offset });
            changes.push(put(keys::event_log(partition, stream), &log));
        }
    }
    Ok(changes)
}

/// Raises every counter that clients see, so that no number or ETag is issued twice. Passes the changed rows to `write`.
pub(crate) fn skip_lost_numbers(
    view: &dyn StateView,
    partitions: &[PartitionId],
    time: RestoreTime,
    write: &mut dyn FnMut(&[Change]) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let devices = partitions.iter().copied().filter(|partition| *partition != SYSTEM);
    // Includes the logs that had no events in a partition yet.
    let mut streams = BTreeSet::from([Stream::BUILT_IN]);
    for partition in devices.clone() {
        streams.extend(read_event_logs(view, partition)?.into_keys());
    }
    for partition in devices {
        for key in streams.iter().map(|stream| keys::event_log(partition, *stream)) {
            let mut log = view.read(&key)?.unwrap_or_default();
            log.skip_lost_numbers(time);
            write(&[put(key, &log)])?;
        }
        write(&raise_shard(view, partition, time)?)?;
        // After the recovery of a partition, the system leader still has its positions in these queues.
        for kind in [NoticeKind::Feedback, NoticeKind::FileUpload] {
            let key = keys::c2d::notice_counters(partition, kind);
            let mut counters = view.read(&key)?.unwrap_or_default();
            counters.next = time.raise_sequence(counters.next);
            write(&[put(key, &counters)])?;
        }
        view.try_scan(&keys::devices_after(partition, None), |_, value| {
            let DeviceIdentity { id, created, .. } = decode(value)?;
            write(&raise_identity(view, partition, &IdentityId::device(id), created, time)?)?;
            Ok(ControlFlow::Continue(()))
        })?;
        view.try_scan(&keys::modules_after(partition, None), |key, value| {
            let ModuleIdentity { created, .. } = decode(value)?;
            let id =
                keys::key_identity(key).ok_or_else(|| damage_error("module", "invalid key"))?;
            write(&raise_identity(view, partition, &id, created, time)?)?;
            Ok(ControlFlow::Continue(()))
        })?;
    }
    if !partitions.contains(&SYSTEM) {
        return Ok(());
    }
    write(&reset_routes(view, time)?)?;
    let kind = DocumentKind::Configuration;
    for mut document in view.read_all::<Document>(&keys::documents(SYSTEM, kind))? {
        // The hub itself reports a document that it cannot read.
        let Ok(mut stored) = wire::decode::<StoredConfiguration>(document.body) else { continue };
        if let Some(configuration) = &mut stored.configuration {
            configuration.etag_counter = time.raise_sequence(configuration.etag_counter);
        }
        document.body = wire::encode(&stored).into();
        write(&[put(keys::document(SYSTEM, kind, &document.id), &document)])?;
    }
    Ok(())
}

/// Other partitions may have later serials of this one, and would ignore its next messages.
fn raise_shard(
    view: &dyn StateView,
    partition: PartitionId,
    time: RestoreTime,
) -> Result<Vec<Change>, StorageError> {
    let key = keys::topics::row(partition, ShardCounters::KEY);
    let mut counters = match view.read(&key)? {
        Some(TopicRow::Counters(counters)) => counters,
        _ if view.read(&keys::topics::routes_version())?.is_none() => return Ok(Vec::new()),
        _ => ShardCounters { partition, last: Serial::default(), positions: BTreeMap::new() },
    };
    counters.last = Serial(time.raise_sequence(counters.last.0));
    Ok(vec![put(key, &TopicRow::Counters(counters))])
}

/// The changes with which a partition that is one of `recovered` lets shared groups and their members agree again. Its numbers must
/// have jumped.
pub(crate) fn request_group_reviews(
    store: &dyn StateStore,
    partition: PartitionId,
    recovered: &[PartitionId],
    time: RestoreTime,
) -> Result<Vec<Change>, StorageError> {
    let Some((layout, _)) = records::layout(store)? else { return Ok(Vec::new()) };
    let is_whole_hub = PartitionId::all(layout.active).all(|other| recovered.contains(&other));
    let key = keys::topics::row(partition, ShardCounters::KEY);
    let mut counters = match store.read(&key)? {
        Some(TopicRow::Counters(counters)) => counters,
        _ if is_whole_hub || partition == SYSTEM => return Ok(Vec::new()),
        // The other partitions may have begun to use free topics after the time of this copy.
        _ => {
            let last = Serial(time.raise_sequence(0));
            ShardCounters { partition, last, positions: BTreeMap::new() }
        }
    };
    let (serial, row) = counters.request_reviews(partition, recovered, &layout);
    let row = put(keys::topics::row(partition, serial), &row);
    Ok(vec![row, put(key, &TopicRow::Counters(counters))])
}

/// The subscriptions can be newer than the routes, so each partition gets all messages until it has compared them.
fn reset_routes(view: &dyn StateView, time: RestoreTime) -> Result<Vec<Change>, StorageError> {
    let states = keys::all_of(SYSTEM, keys::kind::TOPIC_ROUTE_STATE);
    let mut changes = view.list(&states, usize::MAX, |key, _| {
        Ok(Some(Change::Put(Area::Records, key.into(), RouteState::default().encode())))
    })?;
    let key = keys::topics::routes_version();
    changes.extend(view.read(&key)?.map(|version| put(key, &time.raise_sequence(version))));
    Ok(changes)
}

/// A twin or queue without a record gets one, because it may have been changed after the backup.
fn raise_identity(
    view: &dyn StateView,
    partition: PartitionId,
    identity: &IdentityId,
    created: UnixMs,
    time: RestoreTime,
) -> Result<[Change; 2], StorageError> {
    let twin_key = keys::twin(partition, identity);
    let mut twin = view.read(&twin_key)?.unwrap_or_else(|| Twin::new(created));
    time.raise_twin(&mut twin);
    let queue_key = keys::c2d::queue(partition, identity);
    let mut queue = view.read(&queue_key)?.unwrap_or_default();
    queue.next_sequence = time.raise_sequence(queue.next_sequence);
    Ok([put(twin_key, &twin), put(queue_key, &queue)])
}

fn put<R: Record>(key: Key<R>, record: &R) -> Change {
    Change::Put(Area::Records, key.bytes, record.encode())
}

pub(crate) fn read_event_logs(
    view: &dyn StateView,
    partition: PartitionId,
) -> Result<BTreeMap<Stream, EventLog>, StorageError> {
    let mut logs = BTreeMap::new();
    view.try_scan(&keys::event_logs(partition), |key, value| {
        if let Some(stream) = keys::event_log_stream(key) {
            logs.insert(stream, decode(value)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(logs)
}
