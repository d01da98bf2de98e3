//! Compares the segment files with the streams in the record store, when the store is opened.
//!
//! A checkpoint that a crash has interrupted leaves longer files and unknown ones. They are cut, and the engine applies
//! their rows again from the log. No segment gets further rows after a start.
//!
//! Unknown files of a group without any record are *strays*. After damage in the record store, they may be the only copy
//! of the group's events, so they stay until the group gets other events or is deleted. If the log cannot apply
//! the rows of some group again, the record store may be an old copy. Then nothing is cut, and all unknown files are strays.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::keys::{SegmentId, StoredExtent, group_of, stream_prefix};
use super::segment::{Segment, Storage};
use super::streams::{Extent, Streams};
use crate::log::Disk;
use crate::machine::GroupId;
use crate::partition::Defect;
use crate::storage::{Area, StorageError, key_range, prefix_end};

pub(super) struct Recovered {
    pub(super) streams: Streams,
    /// All known segments, and all files.
    pub(super) files: BTreeMap<SegmentId, Arc<Segment>>,
    pub(super) strays: Vec<Arc<Segment>>,
    /// The keys of the rows in files that are known to have damage.
    pub(super) suspects: Vec<[Vec<u8>; 2]>,
}

pub(super) fn recover(storage: &Storage, may_cut: bool) -> Result<Recovered, StorageError> {
    let mut files = BTreeMap::new();
    let mut streams = Vec::new();
    let mut places = Vec::new();
    for (group, prefix, value) in list_streams(storage)? {
        let stored = StoredExtent::decode_all(&value).ok_or_else(|| {
            StorageError::Damaged(format!("the list of segments of partition {group} is invalid"))
        })?;
        let extents = stored.into_iter().map(|extent| {
            let id = SegmentId { group, number: extent.segment };
            let segment = files.entry(id).or_insert_with(|| Segment::new(id, extent.file_bytes));
            segment.raise_end_number(extent.numbers.end);
            let ends = [extent.numbers.start, extent.numbers.end];
            places.push((id, ends.map(|number| [&prefix[..], &number.to_be_bytes()].concat())));
            Extent::closed(extent.numbers, Arc::clone(segment))
        });
        let extents = extents.collect();
        streams.push((prefix, extents));
    }
    let mut strays = BTreeMap::new();
    for id in list_files(&*storage.disk)? {
        if !files.contains_key(&id) && !storage.has_defect(Defect::KeepUnknownSegments) {
            // The empty file keeps its number in use until a flush has deleted its index.
            let unknown =
                if may_cut && has_records(storage, id.group) { &mut files } else { &mut strays };
            unknown.insert(id, Segment::new(id, 0));
        }
    }
    files.values().try_for_each(|segment| check_length(storage, segment, may_cut))?;
    let damaged = storage.records.damaged_groups().take_files();
    places.retain(|(id, _)| damaged.contains(&id.file_name()));
    let suspects = places.into_iter().map(|(_, keys)| keys).collect();
    files.extend(strays.clone());
    let next_segment = files.keys().map(|id| id.number + 1).max().unwrap_or(0);
    let streams = Streams::new(streams, next_segment, storage.options.segment_bytes);
    Ok(Recovered { streams, files, strays: strays.into_values().collect(), suspects })
}

pub(super) fn list_files(disk: &dyn Disk) -> Result<Vec<SegmentId>, StorageError> {
    let names = disk.list().map_err(|error| StorageError::Engine {
        message: format!("listing the segment files: {error}"),
        full: false,
    })?;
    Ok(names.iter().filter_map(|name| SegmentId::from_file_name(name)).collect())
}

type StreamRow = (GroupId, Vec<u8>, Vec<u8>);

/// The group, the prefix and the stored value of each stream. Skips the index of each group.
fn list_streams(storage: &Storage) -> Result<Vec<StreamRow>, StorageError> {
    let mut streams = Vec::new();
    let mut next = Some(Vec::new());
    while let Some(from) = next.take() {
        storage.records.scan(Area::Events, &from, &prefix_end(&[]), &mut |key, value| {
            match (group_of(key), stream_prefix(key)) {
                (Some(group), Some(prefix)) => streams.push((group, prefix, value.to_vec())),
                (Some(group), None) => next = Some(key_range(group).1),
                (None, _) => {}
            }
            if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(streams)
}

/// Records that cannot be read do not count.
fn has_records(storage: &Storage, group: GroupId) -> bool {
    let (from, to) = key_range(group);
    let mut has_records = false;
    let scanned = storage.records.scan(Area::Records, &from, &to, &mut |_, _| {
        has_records = true;
        ControlFlow::Break(())
    });
    scanned.is_ok() && has_records
}

/// Reports a file that is shorter than its stored length. With `may_cut`, it cuts a longer one.
fn check_length(storage: &Storage, segment: &Segment, may_cut: bool) -> Result<(), StorageError> {
    let id = segment.id();
    let stored = segment.file_bytes();
    let length = storage.disk.open(&id.file_name()).and_then(|file| {
        let length = file.len()?;
        if length > stored && may_cut && !storage.has_defect(Defect::KeepSegmentTails) {
            file.truncate(stored)?;
        }
        Ok(length)
    });
    let error = match length {
        Ok(length) if length >= stored => return Ok(()),
        Ok(_) if storage.has_defect(Defect::TrustShortSegment) => return Ok(()),
        Ok(length) => id.damage_error(&format!("has {length} bytes instead of {stored}")),
        Err(error) => id.read_error(error),
    };
    if !matches!(error, StorageError::Damaged(_)) {
        return Err(error);
    }
    tracing::error!(partition = %id.group, %error, "events are lost on this node");
    let damage = storage.records.damaged_groups();
    if damage.is_only_copy(id.group) {
        // A scan notes the range of the events.
        damage.note_file(id.file_name());
    } else {
        damage.insert(id.group);
    }
    Ok(())
}
