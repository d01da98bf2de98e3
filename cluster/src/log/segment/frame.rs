//! The format of a segment: a sequence of frames, each with a part for every group that it changes. All numbers are
//! little-endian.
//!
//! ```text
//! frame     = magic u32, kind u32, sequence u64, parts u32, length u32, crc u32, part*, directory, end
//! directory = { group u32, length u32, crc u32 } for each part
//! part      = record*
//! ```
//!
//! The frame's checksum covers its header, its directory, the segment's id and the frame's offset, so a misplaced frame
//! is never valid. Each part has its own checksum, so a damaged part affects only one group. The last byte is not zero,
//! so a write that failed on a full disk never looks complete. Sequence numbers are consecutive across all segments,
//! which reveals missing frames.

use std::ops::Range;

use super::record::{Fields, Record, records};
use crate::machine::GroupId;

/// First bytes of every frame.
pub(super) const MAGIC: [u8; 4] = *b"IrLg";
/// First bytes of the frames that development versions wrote. They cannot be read any more.
pub(super) const OBSOLETE_MAGIC: [u8; 4] = *b"IrLf";
/// Bytes before a frame's first part.
pub(super) const HEADER_BYTES: usize = 28;
/// Bytes that the directory has for each part.
pub(super) const DIRECTORY_BYTES: usize = 12;
/// Length of the end marker.
pub(super) const END_BYTES: usize = 1;

const END: u8 = 0xff;
/// Maximum number of directory entries in which [`repair_bit_flip`] looks for a flipped bit.
const REPAIR_PARTS_MAX: u32 = 1 << 10;
/// A disk writes a sector atomically. Larger sectors are multiples of this size.
const SECTOR_BYTES: usize = 512;

/// The purpose of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// Records of one synced write.
    Write = 0,
    /// The first frame of a segment: every group's [`Record::Checkpoint`].
    Checkpoint = 1,
}

/// The records of one group in a frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part<'a> {
    pub group: GroupId,
    /// Offset of the part from the start of its frame.
    pub at: usize,
    pub bytes: &'a [u8],
    /// The checksum matches.
    pub is_intact: bool,
}

impl<'a> Part<'a> {
    pub fn records(&self) -> impl Iterator<Item = Result<Record, &'static str>> + 'a {
        records(self.bytes)
    }
}

/// A frame whose header and directory are intact.
pub(super) struct Frame<'a> {
    pub sequence: u64,
    pub kind: FrameKind,
    /// Length of the whole frame.
    pub bytes: usize,
    pub parts: Vec<Part<'a>>,
}

impl Frame<'_> {
    /// Whether a damaged part of this frame, which is at `offset` of `bytes`, contains a sector that was never written.
    /// Only then can a crash explain the damage.
    pub fn has_gap(&self, bytes: &[u8], offset: usize) -> bool {
        let damaged = self.parts.iter().filter(|part| !part.is_intact);
        damaged
            .map(|part| offset + part.at..offset + part.at + part.bytes.len())
            .any(|part| has_empty_sector(bytes, &(offset..offset + self.bytes), part))
    }
}

/// A frame being written.
#[derive(Default)]
pub(super) struct FrameBuffer {
    bytes: Vec<u8>,
    /// The group and the end offset of each part.
    parts: Vec<(GroupId, usize)>,
}

impl FrameBuffer {
    /// Starts an empty frame.
    pub fn begin(&mut self) {
        self.bytes.clear();
        self.bytes.resize(HEADER_BYTES, 0);
        self.parts.clear();
    }

    /// Adds a part for `group` with the records that `write` appends.
    pub fn part(&mut self, group: GroupId, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        self.parts.push((group, self.bytes.len()));
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Length of the frame once it is sealed.
    pub fn sealed_bytes(&self) -> usize {
        self.bytes.len() + self.parts.len() * DIRECTORY_BYTES + END_BYTES
    }

    /// Adds the directory and the end, and fills in the header of a frame that will be at `offset` of a segment.
    pub fn seal(&mut self, segment: u32, offset: u64, sequence: u64, kind: FrameKind) -> &[u8] {
        let directory = self.bytes.len();
        let mut from = HEADER_BYTES;
        for (group, to) in &self.parts {
            let crc = crc32c::crc32c(&self.bytes[from..*to]);
            for number in [group.0, (to - from) as u32, crc] {
                self.bytes.extend_from_slice(&number.to_le_bytes());
            }
            from = *to;
        }
        self.bytes.push(END);
        let (header, body) = self.bytes.split_at_mut(HEADER_BYTES);
        header[..4].copy_from_slice(&MAGIC);
        header[4..8].copy_from_slice(&(kind as u32).to_le_bytes());
        header[8..16].copy_from_slice(&sequence.to_le_bytes());
        header[16..20].copy_from_slice(&(self.parts.len() as u32).to_le_bytes());
        header[20..24].copy_from_slice(&(body.len() as u32).to_le_bytes());
        let crc = checksum(segment, offset, &header[..24], &body[directory - HEADER_BYTES..]);
        header[24..].copy_from_slice(&crc.to_le_bytes());
        &self.bytes
    }

    /// The parts of this frame, for the index.
    pub fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let starts = std::iter::once(HEADER_BYTES).chain(self.parts.iter().map(|(_, to)| *to));
        self.parts.iter().zip(starts).map(|((group, to), from)| Part {
            group: *group,
            at: from,
            bytes: &self.bytes[from..*to],
            is_intact: true,
        })
    }
}

fn checksum(segment: u32, offset: u64, header: &[u8], directory: &[u8]) -> u32 {
    let mut place = [0; 12];
    place[..4].copy_from_slice(&segment.to_le_bytes());
    place[4..].copy_from_slice(&offset.to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&place), header);
    crc32c::crc32c_append(crc, directory)
}

/// Parses the frame at `offset` of a segment, or returns why it is invalid. The parts of the frame may be damaged.
pub(super) fn parse(bytes: &[u8], segment: u32, offset: usize) -> Result<Frame<'_>, &'static str> {
    let rest = bytes.get(offset..).unwrap_or_default();
    let Some((header, rest)) = rest.split_at_checked(HEADER_BYTES) else {
        return Err("the segment ends");
    };
    if header[..4] != MAGIC {
        return Err("no frame begins here");
    }
    let mut fields = Fields(&header[4..]);
    let kind = fields.u32()?;
    let sequence = fields.u64()?;
    let count = fields.u32()? as usize;
    let length = fields.u32()? as usize;
    let crc = fields.u32()?;
    let body = rest.get(..length).ok_or("frame is longer than its segment")?;
    let directory_bytes =
        count.checked_mul(DIRECTORY_BYTES).and_then(|bytes| bytes.checked_add(END_BYTES));
    let directory = directory_bytes.and_then(|bytes| length.checked_sub(bytes));
    let directory = directory.ok_or("frame is shorter than its directory")?;
    if checksum(segment, offset as u64, &header[..24], &body[directory..]) != crc {
        return Err("frame checksum does not match");
    }
    let kind = match kind {
        0 => FrameKind::Write,
        1 => FrameKind::Checkpoint,
        _ => return Err("frame kind is unknown"),
    };
    let mut parts = Vec::with_capacity(count);
    let mut fields = Fields(&body[directory..]);
    let mut from = 0;
    for _ in 0..count {
        let group = fields.group()?;
        let length = fields.u32()? as usize;
        let crc = fields.u32()?;
        let bytes = body[..directory].get(from..from + length).ok_or("a part exceeds its frame")?;
        let is_intact = crc32c::crc32c(bytes) == crc;
        parts.push(Part { group, at: HEADER_BYTES + from, bytes, is_intact });
        from += length;
    }
    Ok(Frame { sequence, kind, bytes: HEADER_BYTES + length, parts })
}

/// Whether a sector that overlaps `part` has only zeros within `frame`. Segments are zero-filled, and no
/// [`record`](super::record) has so many zeros, so such a sector was never written.
fn has_empty_sector(bytes: &[u8], frame: &Range<usize>, part: Range<usize>) -> bool {
    (part.start / SECTOR_BYTES..part.end.div_ceil(SECTOR_BYTES)).any(|sector| {
        let from = frame.start.max(sector * SECTOR_BYTES);
        let to = frame.end.min((sector + 1) * SECTOR_BYTES);
        bytes[from..to].iter().all(|byte| *byte == 0)
    })
}

/// Repairs a single flipped bit in the header or directory of the frame at `offset`, and returns whether it did.
/// `sequence` is the expected sequence number, if it is known.
pub(super) fn repair_bit_flip(
    bytes: &mut [u8],
    segment: u32,
    offset: usize,
    sequence: Option<u64>,
) -> bool {
    let Some(header) = bytes.get(offset..offset + HEADER_BYTES) else { return false };
    let mut fields = Fields(&header[16..]);
    let (Ok(count), Ok(length)) = (fields.u32(), fields.u32()) else { return false };
    let end = offset + HEADER_BYTES + length as usize;
    let directory = DIRECTORY_BYTES * count.min(REPAIR_PARTS_MAX) as usize + END_BYTES;
    let directory = if end <= bytes.len() {
        end.saturating_sub(directory).max(offset + HEADER_BYTES)..end
    } else {
        0..0
    };
    (offset..offset + HEADER_BYTES).chain(directory).any(|at| {
        (0..8).any(|bit| {
            bytes[at] ^= 1 << bit;
            let is_repaired = parse(bytes, segment, offset)
                .is_ok_and(|frame| sequence.is_none_or(|known| known == frame.sequence));
            if !is_repaired {
                bytes[at] ^= 1 << bit;
            }
            is_repaired
        })
    })
}

/// Whether the unreadable frame at `offset` was written completely, so that a crash cannot explain the damage.
pub(super) fn is_written(bytes: &[u8], offset: usize) -> bool {
    let rest = &bytes[offset..];
    let Some(used) = rest.iter().rposition(|byte| *byte != 0).map(|last| last + 1) else {
        return false;
    };
    // The file is truncated.
    let Some(header) = rest.first_chunk::<HEADER_BYTES>() else { return true };
    let length = if header.starts_with(&MAGIC) {
        HEADER_BYTES + u32::from_le_bytes([header[20], header[21], header[22], header[23]]) as usize
    } else {
        used
    };
    let frame = offset..offset + length;
    // A frame never exceeds its preallocated segment, so a longer one means damage.
    length > rest.len()
        || used >= length
            && length > HEADER_BYTES
            && bytes[frame.end - 1] != 0
            && !has_empty_sector(bytes, &frame, frame.clone())
}

/// Offset of the first frame after `offset` whose header is intact and whose sequence number is in `sequences`.
///
/// Frames are written one at a time, so a crash cannot leave such a frame after a torn one.
pub(super) fn later_frame(
    bytes: &[u8],
    segment: u32,
    offset: usize,
    sequences: Range<u64>,
) -> Option<usize> {
    let mut at = offset;
    loop {
        // Skips preallocated zeros quickly.
        let found = bytes.get(at..)?.iter().position(|byte| *byte == MAGIC[0])?;
        at += found;
        let is_start = bytes[at..].starts_with(&MAGIC);
        if is_start
            && parse(bytes, segment, at).is_ok_and(|frame| sequences.contains(&frame.sequence))
        {
            return Some(at);
        }
        at += 1;
    }
}
