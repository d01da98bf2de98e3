//! The records in the parts of a frame.
//!
//! ```text
//! entry = tag u8, kind u8, group u32, index u64, term u64, data length u32, crc u32, data
//! ```
//!
//! An entry has a checksum of its own, because it is read alone and may be copied to another segment.
//!
//! Recovery regards a sector of zeros as unwritten, and clients choose most of the data. So data with long runs of zeros is
//! stored with a [`MARKER`] before each chunk, and the kind of its entry has the bit [`MARKED`].

use std::borrow::Cow;

use crate::log::{EntryKind, HardState, LogEntry, LogStart};
use crate::machine::{GroupId, ReplicaId};

/// Bytes before an entry's data.
pub(super) const ENTRY_HEADER_BYTES: usize = 30;
/// Bytes of a [`Record::Head`].
pub(super) const HEAD_BYTES: usize = 61;
/// Bytes of a [`Record::Reset`].
pub(super) const RESET_BYTES: usize = 21;
/// Bytes of a [`Record::Checkpoint`].
pub(super) const CHECKPOINT_BYTES: usize = 78;

/// Bytes of data between two markers. A sector has 512 bytes, so it contains a whole chunk or a part of a header.
const CHUNK_BYTES: usize = 128;
const MARKER: u8 = 0xff;
const MARKED: u8 = 0x80;

const ENTRY: u8 = 1;
const MOVED: u8 = 2;
const RESET: u8 = 4;
const START: u8 = 5;
const REMOVE: u8 = 6;
const HEAD: u8 = 8;
const CHECKPOINT: u8 = 9;

/// One record of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// An entry at `at..at + bytes` of the part. It replaces the group's entries with the same or higher indexes.
    Entry { group: GroupId, index: u64, term: u64, at: usize, bytes: usize },
    /// A copy of a live entry, so that the older segment can be deleted. It does not affect other entries.
    Moved { group: GroupId, index: u64, term: u64, at: usize, bytes: usize },
    /// The first record of a group's changes in one write.
    Head { group: GroupId, head: Head },
    /// Discards all entries. The log continues after this position.
    Reset { group: GroupId, start: LogStart },
    /// The log was compacted up to this position.
    Start { group: GroupId, start: LogStart },
    /// Deletes the group's log.
    Remove { group: GroupId },
    /// The state of a group's log, at the beginning of a segment or after a compaction.
    Checkpoint { group: GroupId, checkpoint: Checkpoint },
}

/// Replica, hard state and position of a group at one write. The chain of `previous` numbers reveals lost writes, and
/// `base` allows the log to continue after such a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub replica: Option<ReplicaId>,
    /// Sequence number of the frame with the group's previous head; 0 for the first one.
    pub previous: u64,
    /// The entry before the first one of this write; the last entry if the write has none.
    pub base: LogStart,
    pub state: HardState,
}

/// A group's log as a whole, without its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    pub replica: Option<ReplicaId>,
    /// Sequence number of the frame with the group's newest head.
    pub head: u64,
    pub start: LogStart,
    /// The last entry, or `start` if the log is empty.
    pub last: LogStart,
    pub state: HardState,
    /// Records of the group are lost.
    pub is_damaged: bool,
    /// The replica was removed.
    pub is_removed: bool,
}

/// Whether a chunk of the data has only zeros, or would have after the change of one byte.
fn needs_markers(data: &[u8]) -> bool {
    let mut chunks = data.chunks_exact(CHUNK_BYTES);
    chunks.any(|chunk| chunk.iter().filter(|byte| **byte != 0).nth(1).is_none())
}

fn add_markers(data: &[u8]) -> Vec<u8> {
    let chunks = data.chunks(CHUNK_BYTES).flat_map(|chunk| [&[MARKER][..], chunk]);
    chunks.collect::<Vec<_>>().concat()
}

fn remove_markers(stored: &[u8]) -> Vec<u8> {
    stored.chunks(1 + CHUNK_BYTES).map(|chunk| &chunk[1..]).collect::<Vec<_>>().concat()
}

/// Length of the record of an entry.
pub(super) fn entry_bytes(entry: &LogEntry) -> usize {
    let length = entry.data.len();
    let markers = if needs_markers(&entry.data) { length.div_ceil(CHUNK_BYTES) } else { 0 };
    ENTRY_HEADER_BYTES + length + markers
}

pub(super) fn put_entry(buffer: &mut Vec<u8>, group: GroupId, entry: &LogEntry, moved: bool) {
    let (kind, data) = if needs_markers(&entry.data) {
        (entry.kind as u8 | MARKED, Cow::Owned(add_markers(&entry.data)))
    } else {
        (entry.kind as u8, Cow::Borrowed(&entry.data[..]))
    };
    let at = buffer.len();
    buffer.push(if moved { MOVED } else { ENTRY });
    buffer.push(kind);
    put_u32(buffer, group.0);
    put_u64s(buffer, &[entry.index, entry.term]);
    put_u32(buffer, data.len() as u32);
    // The tag is left out, so that a moved entry keeps its checksum.
    let crc = crc32c::crc32c_append(crc32c::crc32c(&buffer[at + 1..]), &data);
    put_u32(buffer, crc);
    buffer.extend_from_slice(&data);
}

pub(super) fn put_head(buffer: &mut Vec<u8>, group: GroupId, head: &Head) {
    buffer.push(HEAD);
    put_u32(buffer, group.0);
    let replica = head.replica.map_or(0, |replica| replica.0);
    put_u64s(buffer, &[replica, head.previous, head.base.index, head.base.term]);
    put_u64s(buffer, &[head.state.term, head.state.vote, head.state.commit]);
}

pub(super) fn put_reset(buffer: &mut Vec<u8>, group: GroupId, start: LogStart) {
    put_position(buffer, RESET, group, start);
}

pub(super) fn put_start(buffer: &mut Vec<u8>, group: GroupId, start: LogStart) {
    put_position(buffer, START, group, start);
}

fn put_position(buffer: &mut Vec<u8>, tag: u8, group: GroupId, start: LogStart) {
    buffer.push(tag);
    put_u32(buffer, group.0);
    put_u64s(buffer, &[start.index, start.term]);
}

pub(super) fn put_remove(buffer: &mut Vec<u8>, group: GroupId) {
    buffer.push(REMOVE);
    put_u32(buffer, group.0);
}

pub(super) fn put_checkpoint(buffer: &mut Vec<u8>, group: GroupId, checkpoint: &Checkpoint) {
    let Checkpoint { replica, head, start, last, state, is_damaged, is_removed } = checkpoint;
    buffer.push(CHECKPOINT);
    put_u32(buffer, group.0);
    put_u64s(buffer, &[replica.map_or(0, |replica| replica.0), *head]);
    put_u64s(buffer, &[start.index, start.term, last.index, last.term]);
    put_u64s(buffer, &[state.term, state.vote, state.commit]);
    buffer.push(u8::from(*is_damaged) | u8::from(*is_removed) << 1);
}

fn put_u32(buffer: &mut Vec<u8>, value: u32) {
    buffer.extend_from_slice(&value.to_le_bytes());
}

fn put_u64s(buffer: &mut Vec<u8>, values: &[u64]) {
    for value in values {
        buffer.extend_from_slice(&value.to_le_bytes());
    }
}

/// The records of a part, in order; ends after the first error.
pub(super) fn records(part: &[u8]) -> impl Iterator<Item = Result<Record, &'static str>> + '_ {
    let mut at = 0;
    std::iter::from_fn(move || {
        if at >= part.len() {
            return None;
        }
        let step = record(part, at);
        at = match &step {
            Ok((_, end)) => *end,
            Err(_) => part.len(),
        };
        Some(step.map(|(record, _)| record))
    })
}

fn record(part: &[u8], at: usize) -> Result<(Record, usize), &'static str> {
    let mut fields = Fields(&part[at..]);
    let tag = fields.u8()?;
    let record = match tag {
        ENTRY | MOVED => {
            let _kind = fields.u8()?;
            let group = fields.group()?;
            let index = fields.u64()?;
            let term = fields.u64()?;
            let length = fields.u32()? as usize;
            let _crc = fields.u32()?;
            fields.skip(length)?;
            let bytes = ENTRY_HEADER_BYTES + length;
            if tag == MOVED {
                Record::Moved { group, index, term, at, bytes }
            } else {
                Record::Entry { group, index, term, at, bytes }
            }
        }
        HEAD => {
            let group = fields.group()?;
            let replica = fields.replica()?;
            let previous = fields.u64()?;
            let base = fields.start()?;
            let state = fields.hard_state()?;
            Record::Head { group, head: Head { replica, previous, base, state } }
        }
        RESET => Record::Reset { group: fields.group()?, start: fields.start()? },
        START => Record::Start { group: fields.group()?, start: fields.start()? },
        REMOVE => Record::Remove { group: fields.group()? },
        CHECKPOINT => {
            let group = fields.group()?;
            let replica = fields.replica()?;
            let head = fields.u64()?;
            let start = fields.start()?;
            let last = fields.start()?;
            let state = fields.hard_state()?;
            let flags = fields.u8()?;
            let is_damaged = flags & 1 != 0;
            let is_removed = flags & 2 != 0;
            let checkpoint =
                Checkpoint { replica, head, start, last, state, is_damaged, is_removed };
            Record::Checkpoint { group, checkpoint }
        }
        _ => return Err("record tag is unknown"),
    };
    Ok((record, part.len() - fields.0.len()))
}

/// Decodes one whole entry record and checks that it is the expected one.
pub(super) fn entry(
    record: bytes::Bytes,
    group: GroupId,
    index: u64,
    term: u64,
) -> Result<LogEntry, &'static str> {
    if record.len() < ENTRY_HEADER_BYTES {
        return Err("entry is cut short");
    }
    let (header, data) = record.split_at(ENTRY_HEADER_BYTES);
    let mut fields = Fields(&header[1..]);
    let stored_kind = fields.u8()?;
    let kind = match stored_kind & !MARKED {
        0 => EntryKind::Normal,
        1 => EntryKind::ConfChange,
        2 => EntryKind::ConfChangeV2,
        _ => return Err("entry kind is unknown"),
    };
    let found = (fields.group()?, fields.u64()?, fields.u64()?, fields.u32()? as usize);
    if found != (group, index, term, data.len()) {
        return Err("another entry is at this position");
    }
    let covered = &header[1..ENTRY_HEADER_BYTES - 4];
    if crc32c::crc32c_append(crc32c::crc32c(covered), data) != fields.u32()? {
        return Err("entry checksum does not match");
    }
    let data = if stored_kind & MARKED == 0 {
        record.slice(ENTRY_HEADER_BYTES..)
    } else {
        remove_markers(data).into()
    };
    Ok(LogEntry { index, term, kind, data })
}

/// Reads fixed-size fields from the front of a slice.
pub(super) struct Fields<'a>(pub &'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or("record is cut short")?;
        self.0 = rest;
        Ok(*head)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), &'static str> {
        self.0 = self.0.get(bytes..).ok_or("record is cut short")?;
        Ok(())
    }

    fn u8(&mut self) -> Result<u8, &'static str> {
        Ok(self.take::<1>()?[0])
    }

    pub fn u32(&mut self) -> Result<u32, &'static str> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    pub fn u64(&mut self) -> Result<u64, &'static str> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    pub fn group(&mut self) -> Result<GroupId, &'static str> {
        Ok(GroupId(self.u32()?))
    }

    fn replica(&mut self) -> Result<Option<ReplicaId>, &'static str> {
        Ok(Some(self.u64()?).filter(|id| *id != 0).map(ReplicaId))
    }

    fn start(&mut self) -> Result<LogStart, &'static str> {
        Ok(LogStart { index: self.u64()?, term: self.u64()? })
    }

    fn hard_state(&mut self) -> Result<HardState, &'static str> {
        Ok(HardState { term: self.u64()?, vote: self.u64()?, commit: self.u64()? })
    }
}
