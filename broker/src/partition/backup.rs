//! The rows of the partitions in a backup, and their changes when they are restored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use ironhub_api::records::Record;
use ironhub_cluster::GroupId;
use ironhub_cluster::storage::{Area, Change, StateStore, StateView, StorageError};
use ironhub_domain::blob::{Blob, FileId, FileRecord};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::partition::{EventLog, Stream};

use super::keys;
use super::record_source::{RecordSource, decode};
use super::records::SYSTEM;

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
    for group in (1..=partitions).map(GroupId) {
        totals.devices += view.read(&keys::counts(group))?.unwrap_or_default().devices;
        for log in read_event_logs(view, group)?.into_values() {
            totals.events += log.next_sequence - log.first_sequence;
            totals.event_bytes += log.bytes();
        }
        view.try_scan(&keys::blobs::all_blobs(group), |_, value| {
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

/// Returns the files of a [shard](FileId::shard) in a partition.
pub(crate) fn read_files(
    view: &dyn StateView,
    group: GroupId,
    shard: u8,
) -> Result<Vec<(FileId, FileRecord)>, StorageError> {
    view.list(&keys::blobs::files(group, shard), usize::MAX, |key, value| {
        Ok(keys::blobs::file_id(key).zip(Some(decode(value)?)))
    })
}

/// The first key of a partition and the key after its last one, in both areas. The rows of the replication engine are
/// outside of this range.
pub(crate) fn key_range(group: GroupId) -> (Vec<u8>, Vec<u8>) {
    keys::all(group)
}

/// Whether a key is in the [`key_range`] of a partition of the hub.
pub(crate) fn is_key_of_hub(key: &[u8], partitions: u32) -> bool {
    let Some(group) = key.first_chunk().copied().map(u32::from_be_bytes) else { return false };
    group <= partitions && key >= key_range(GroupId(group)).0.as_slice()
}

pub(crate) fn document_key(kind: DocumentKind, id: &str) -> Vec<u8> {
    keys::document(SYSTEM, kind, id).bytes
}

/// Applies [`EventLog::skip_lost_offsets`] to all event logs, also to those that had no events in a partition yet.
pub(crate) fn skip_lost_offsets(
    store: &dyn StateStore,
    partitions: u32,
) -> Result<(), StorageError> {
    let groups = (1..=partitions).map(GroupId);
    let view = store.view()?;
    let mut streams = BTreeSet::from([Stream::BUILT_IN]);
    for group in groups.clone() {
        streams.extend(read_event_logs(&*view, group)?.into_keys());
    }
    let random = rand::random();
    let mut changes = Vec::new();
    for group in groups {
        for key in streams.iter().map(|stream| keys::event_log(group, *stream)) {
            let mut log = store.read(&key)?.unwrap_or_default();
            log.skip_lost_offsets(random);
            changes.push(Change::Put(Area::Records, key.bytes, log.encode()));
        }
    }
    store.write(&changes)
}

fn read_event_logs(
    view: &dyn StateView,
    group: GroupId,
) -> Result<BTreeMap<Stream, EventLog>, StorageError> {
    let mut logs = BTreeMap::new();
    view.try_scan(&keys::event_logs(group), |key, value| {
        if let Some(stream) = keys::event_log_stream(key) {
            logs.insert(stream, decode(value)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(logs)
}
