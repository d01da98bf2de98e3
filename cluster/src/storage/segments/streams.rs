//! Maps the keys of event rows to segments.
//!
//! A stream is a list of *extents*: ranges of row numbers, each of them in one segment. Deleting rows only shortens or
//! removes extents, so the space of a segment is freed when its last row is deleted. Two rules limit the space of deleted
//! rows, and need no clock:
//!
//! - A new segment has an eighth of the size of its stream.
//! - A segment gets no further rows after one of its rows was deleted. So it ends within one retention time, however few
//!   events its stream has.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::keys::{SegmentId, split_event_key};
use super::segment::Segment;

/// Memory of a row beside its bytes in the file.
const ROW_OVERHEAD_BYTES: usize = 64;
/// A stream has this many times the size of its next segment.
const STREAM_SEGMENTS: u64 = 8;
/// The largest segment has this many times the size of the smallest one.
const SEGMENT_SIZES: u64 = 64;

/// The rows of a segment whose numbers are in a range. The range begins at or after the first row of the segment.
#[derive(Clone)]
pub(super) struct Extent {
    pub(super) numbers: Range<u64>,
    pub(super) segment: Arc<Segment>,
    /// Bytes that the segment still takes. Unless this is 0, `numbers` ends with its last row.
    room: u64,
}

impl Extent {
    /// An extent that takes no further rows.
    pub(super) fn closed(numbers: Range<u64>, segment: Arc<Segment>) -> Self {
        Self { numbers, segment, room: 0 }
    }
}

/// The extents of a stream, in order and without overlaps. A reader shares the list, and the next change copies it.
pub(super) type Extents = Arc<Vec<Extent>>;

#[derive(Clone, Default)]
struct Stream {
    extents: Extents,
    /// It has changed since the last checkpoint began.
    is_changed: bool,
}

impl Stream {
    fn delete(&mut self, deleted: Range<u64>) {
        let first = self.extents.partition_point(|extent| extent.numbers.end <= deleted.start);
        let end = self.extents.partition_point(|extent| extent.numbers.start < deleted.end);
        if first >= end {
            return;
        }
        let [head, tail] = [first, end - 1].map(|place| &self.extents[place]);
        let parts =
            [(head, head.numbers.start..deleted.start), (tail, deleted.end..tail.numbers.end)];
        let kept: Vec<Extent> = parts
            .into_iter()
            .filter(|(_, numbers)| !numbers.is_empty())
            .map(|(extent, numbers)| Extent::closed(numbers, Arc::clone(&extent.segment)))
            .collect();
        Arc::make_mut(&mut self.extents).splice(first..end, kept);
        self.is_changed = true;
    }
}

/// All streams, by the prefix of their keys.
#[derive(Clone)]
pub(super) struct Streams {
    streams: BTreeMap<Arc<[u8]>, Stream>,
    next_segment: u64,
    /// See [`SegmentOptions::segment_bytes`](super::SegmentOptions::segment_bytes).
    segment_bytes: u64,
}

impl Streams {
    pub(super) fn new(
        stored: Vec<(Vec<u8>, Vec<Extent>)>,
        next_segment: u64,
        segment_bytes: u64,
    ) -> Self {
        let streams = stored.into_iter().map(|(prefix, extents)| {
            (prefix.into(), Stream { extents: Arc::new(extents), is_changed: false })
        });
        Self { streams: streams.collect(), next_segment, segment_bytes }
    }

    /// Adds or replaces a row with a valid key. Returns the bytes of memory that it needs.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> usize {
        let Some((group, prefix, number)) = split_event_key(key) else { return 0 };
        let stream = match self.streams.get_mut(prefix) {
            Some(stream) => stream,
            None => self.streams.entry(prefix.into()).or_default(),
        };
        stream.delete(number..number + 1);
        stream.is_changed = true;
        let extents = Arc::make_mut(&mut stream.extents);
        let before = extents.partition_point(|extent| extent.numbers.end <= number);
        let open = before.checked_sub(1).filter(|place| extents[*place].room > 0);
        let place = open.unwrap_or_else(|| {
            let bytes: u64 = extents.iter().map(|extent| extent.segment.bytes()).sum();
            let least = self.segment_bytes / SEGMENT_SIZES;
            let room = (bytes / STREAM_SEGMENTS).clamp(least, self.segment_bytes);
            let segment = Segment::new(SegmentId { group, number: self.next_segment }, 0);
            self.next_segment += 1;
            extents.insert(before, Extent { numbers: number..number, segment, room });
            before
        });
        let extent = &mut extents[place];
        let bytes = extent.segment.append(number, value);
        extent.numbers.end = number + 1;
        extent.room = extent.room.saturating_sub(bytes as u64);
        bytes + ROW_OVERHEAD_BYTES
    }

    /// The size of the files that have rows of a stream.
    pub(super) fn file_bytes(&self) -> u64 {
        let extents = self.streams.values().flat_map(|stream| stream.extents.iter());
        extents.map(|extent| extent.segment.file_bytes()).sum()
    }

    /// Deletes the rows in `from..to`.
    pub(super) fn delete(&mut self, from: &[u8], to: &[u8]) {
        for Part { prefix, numbers, extents } in self.find(from, to) {
            // Otherwise the list would be copied.
            drop(extents);
            if let Some(stream) = self.streams.get_mut(&prefix) {
                stream.delete(numbers);
            }
        }
    }

    /// The streams that may have rows in `from..to`, in order.
    pub(super) fn find(&self, from: &[u8], to: &[u8]) -> Vec<Part> {
        if from >= to {
            return Vec::new();
        }
        let mut before = self.streams.range::<[u8], _>((Bound::Unbounded, Bound::Included(from)));
        let first = before.next_back().map_or(from, |(prefix, _)| prefix);
        let streams = self.streams.range::<[u8], _>((Bound::Included(first), Bound::Excluded(to)));
        let parts = streams.map(|(prefix, stream)| Part {
            numbers: first_number(prefix, from)..first_number(prefix, to),
            prefix: Arc::clone(prefix),
            extents: Arc::clone(&stream.extents),
        });
        parts.filter(|part| !part.numbers.is_empty()).collect()
    }

    /// A copy with the streams in `from..to`.
    pub(super) fn select(&self, from: &[u8], to: &[u8]) -> Self {
        let parts = self.find(from, to).into_iter();
        let streams =
            parts.map(|part| (part.prefix, Stream { extents: part.extents, is_changed: false }));
        Self { streams: streams.collect(), ..*self }
    }

    /// The streams that have changed since the last call. Those without rows are then forgotten.
    pub(super) fn take_changed(&mut self) -> Vec<(Arc<[u8]>, Extents)> {
        let mut changed = Vec::new();
        self.streams.retain(|prefix, stream| {
            if std::mem::take(&mut stream.is_changed) {
                changed.push((Arc::clone(prefix), Arc::clone(&stream.extents)));
            }
            !stream.extents.is_empty()
        });
        changed
    }
}

/// The part of a key range that belongs to one stream.
pub(super) struct Part {
    pub(super) prefix: Arc<[u8]>,
    pub(super) numbers: Range<u64>,
    pub(super) extents: Extents,
}

impl Part {
    /// The segments with rows of this part, in order, and the numbers of these rows.
    pub(super) fn segments(&self) -> impl DoubleEndedIterator<Item = (&Segment, Range<u64>)> {
        let Range { start, end } = self.numbers;
        let first = self.extents.partition_point(|extent| extent.numbers.end <= start);
        let last = self.extents.partition_point(|extent| extent.numbers.start < end);
        self.extents[first..last.max(first)].iter().map(move |extent| {
            (&*extent.segment, extent.numbers.start.max(start)..extent.numbers.end.min(end))
        })
    }
}

/// The lowest number whose key in the stream with this prefix is at least `key`.
fn first_number(prefix: &[u8], key: &[u8]) -> u64 {
    let Some(rest) = key.strip_prefix(prefix) else {
        return if key < prefix { 0 } else { u64::MAX };
    };
    let mut number = [0; 8];
    let length = rest.len().min(number.len());
    number[..length].copy_from_slice(&rest[..length]);
    u64::from_be_bytes(number).saturating_add(u64::from(rest.len() > length))
}
