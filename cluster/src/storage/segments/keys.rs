//! The names of segment files, and the rows that describe them in the record store. All numbers are big-endian.
//!
//! ```text
//! group (4) | 0 | rest of the stream's prefix  ->  for each extent: segment (8) | first (8) | end (8) | file bytes (8)
//! group (4) | 1 | segment (8) | row number (8)  ->  offset of this row in the file (8)
//! group (4) | 1 | segment (8) | 2^64 - 1        ->  checksum of the first row (4)
//! ```
//!
//! The keys begin with the group, so a damaged block of the record store affects only the groups that have rows in it.

use std::ops::Range;

use crate::machine::GroupId;
use crate::storage::prefix_end;

const STREAM: u8 = 0;
const INDEX: u8 = 1;
const GROUP_BYTES: usize = 4;

/// Identifies a segment on this node. The segments of other replicas differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentId {
    pub(super) group: GroupId,
    /// Unique on this node for as long as the file or its index exists.
    pub(super) number: u64,
}

impl SegmentId {
    /// For example `3-0000000012.events` for a segment of partition 3.
    pub(super) fn file_name(self) -> String {
        format!("{}-{:010}.events", self.group.partition(), self.number)
    }

    /// `None` for other files.
    pub(super) fn from_file_name(name: &str) -> Option<Self> {
        let (partition, number) = name.strip_suffix(".events")?.split_once('-')?;
        let group = partition.parse::<ironhub_ids::PartitionId>().ok()?.group();
        Some(Self { group, number: number.parse().ok()? }).filter(|id| id.file_name() == name)
    }

    pub(super) fn index_key(self, row: u64) -> Vec<u8> {
        [&self.index_prefix()[..], &row.to_be_bytes()].concat()
    }

    /// No row has this number. The key is deleted with the index.
    pub(super) fn checksum_key(self) -> Vec<u8> {
        self.index_key(u64::MAX)
    }

    pub(super) fn index_keys(self) -> Range<Vec<u8>> {
        let prefix = self.index_prefix();
        let end = prefix_end(&prefix);
        prefix..end
    }

    fn index_prefix(self) -> Vec<u8> {
        [&self.group.0.to_be_bytes()[..], &[INDEX], &self.number.to_be_bytes()].concat()
    }
}

pub(super) fn group_of(key: &[u8]) -> Option<GroupId> {
    key.first_chunk().map(|group| GroupId(u32::from_be_bytes(*group)))
}

/// The group, the prefix of the stream and the number of an event row. `None` if the key is not valid.
pub(super) fn split_event_key(key: &[u8]) -> Option<(GroupId, &[u8], u64)> {
    let (prefix, number) = key.split_last_chunk()?;
    let number = u64::from_be_bytes(*number);
    // A half-open range could not contain the highest number.
    (number < u64::MAX).then_some((group_of(prefix)?, prefix, number))
}

/// The key of the row that lists the extents of a stream.
pub(super) fn stream_key(prefix: &[u8]) -> Vec<u8> {
    let (group, rest) = prefix.split_at(GROUP_BYTES);
    [group, &[STREAM], rest].concat()
}

/// The inverse of [`stream_key`]. `None` for a row of the index.
pub(super) fn stream_prefix(key: &[u8]) -> Option<Vec<u8>> {
    let (group, rest) = key.split_at_checked(GROUP_BYTES)?;
    Some([group, rest.strip_prefix(&[STREAM])?].concat())
}

/// An [`Extent`](super::streams::Extent) in the record store.
pub(super) struct StoredExtent {
    pub(super) segment: u64,
    pub(super) numbers: Range<u64>,
    /// Length of the synced part of the file.
    pub(super) file_bytes: u64,
}

impl StoredExtent {
    pub(super) fn encode(&self, value: &mut Vec<u8>) {
        for number in [self.segment, self.numbers.start, self.numbers.end, self.file_bytes] {
            value.extend(number.to_be_bytes());
        }
    }

    /// `None` if the value is not a list of extents.
    pub(super) fn decode_all(value: &[u8]) -> Option<Vec<Self>> {
        let (numbers, []) = value.as_chunks() else { return None };
        let (extents, []) = numbers.as_chunks::<4>() else { return None };
        let extents = extents.iter().map(|extent| {
            let [segment, first, end, file_bytes] = extent.map(u64::from_be_bytes);
            Self { segment, numbers: first..end, file_bytes }
        });
        Some(extents.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_segments_are_recognized() {
        for group in [0, 1, 1024] {
            let id = SegmentId { group: GroupId(group), number: 12 };
            assert_eq!(SegmentId::from_file_name(&id.file_name()), Some(id));
        }
        for name in ["LOCK", "3-12.events", "3-0000000012.events.bak", "x-0000000012.events"] {
            assert_eq!(SegmentId::from_file_name(name), None, "{name}");
        }
    }
}
