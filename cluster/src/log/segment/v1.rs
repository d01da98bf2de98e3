//! Frames of the first version, which had one checksum for all groups. They are read, never written.
//!
//! `magic u32, body length u32, sequence u64, crc u32, kind u32, body`; the body ends with a byte other than zero.

use super::frame::{END_BYTES, Frame, FrameKind, Part};
use super::record::Fields;

pub(super) const MAGIC: [u8; 4] = *b"IrLf";
const HEADER_BYTES: usize = 24;

/// The frame that `rest`, the bytes of a segment from `offset` on, begins with.
pub(super) fn parse(rest: &[u8], segment: u32, offset: usize) -> Result<Frame<'_>, &'static str> {
    let Some((header, rest)) = rest.split_at_checked(HEADER_BYTES) else {
        return Err("the segment ends");
    };
    let mut fields = Fields(&header[4..]);
    let length = fields.u32()?;
    let sequence = fields.u64()?;
    let crc = fields.u32()?;
    let kind = fields.u32()?;
    let body = rest.get(..length as usize).ok_or("frame is longer than its segment")?;
    if checksum(segment, offset as u64, sequence, kind, body) != crc {
        return Err("frame checksum does not match");
    }
    let kind = match kind {
        0 => FrameKind::Write,
        1 => FrameKind::Checkpoint,
        _ => return Err("frame kind is unknown"),
    };
    let bytes = &body[..body.len().saturating_sub(END_BYTES)];
    let part = Part { group: None, at: HEADER_BYTES, bytes, is_intact: true };
    Ok(Frame { sequence, kind, bytes: HEADER_BYTES + body.len(), parts: vec![part] })
}

fn checksum(segment: u32, offset: u64, sequence: u64, kind: u32, body: &[u8]) -> u32 {
    let mut place = [0; 28];
    place[..4].copy_from_slice(&segment.to_le_bytes());
    place[4..12].copy_from_slice(&offset.to_le_bytes());
    place[12..20].copy_from_slice(&sequence.to_le_bytes());
    place[20..24].copy_from_slice(&kind.to_le_bytes());
    place[24..].copy_from_slice(&(body.len() as u32).to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&place), body)
}
