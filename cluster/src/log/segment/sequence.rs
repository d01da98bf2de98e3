//! The sequence numbers of frames. They are secret, so that no client can send data that recovery takes for a frame.
//!
//! A log that version 0.2 has created counts from 1. Its numbers jump once, at the first frame of a segment. The jump is a multiple of
//! [`FRAMES_MAX`], so recovery can tell it from lost frames.

use std::ops::Range;

use super::SEGMENT_BYTES_MAX;

/// The numbers with which a new log can begin. A log that counts from 1 never gets this far.
pub const SECRET_SEQUENCES: Range<u64> = 1 << 40..1 << 62;
/// More frames than two segments can have.
const FRAMES_MAX: u64 = SEGMENT_BYTES_MAX / 8;

/// The number of sequence numbers that a log should leave out. 0 if they are secret.
pub(super) fn choose_jump(sequence: u64, random: u64) -> u64 {
    let Range { start, end } = SECRET_SEQUENCES;
    if sequence < start { start + random % ((end - start) / FRAMES_MAX) * FRAMES_MAX } else { 0 }
}

/// Whether no frame is missing between two that have these numbers.
pub(super) fn is_next(previous: u64, sequence: u64) -> bool {
    let skipped = sequence - previous - 1;
    skipped == 0 || previous < SECRET_SEQUENCES.start && skipped.is_multiple_of(FRAMES_MAX)
}

/// The numbers that later frames can have, in the segment in which the frame after `previous` is expected at `offset`.
pub(super) fn following(previous: u64, offset: usize) -> Range<u64> {
    let may_jump = offset == 0 && previous < SECRET_SEQUENCES.start;
    previous + 1..if may_jump { u64::MAX } else { previous.saturating_add(FRAMES_MAX) }
}
