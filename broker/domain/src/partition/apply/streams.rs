//! The event logs of a partition.

use super::ApplyResult;
use crate::partition::event_log::{Stream, TrimMark};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::partition::restore::RestoreTime;
use crate::time::UnixMs;

pub(in crate::partition) fn trim<R: Records>(position: TrimMark, records: &mut R) -> Outcome {
    let log = records.event_log(position.stream);
    let from = log.first_sequence;
    if log.trim(position) {
        records.drop_events(position.stream, from, position.sequence);
    }
    Outcome::Done
}

pub(in crate::partition) fn start<R: Records>(
    stream: Stream,
    time: UnixMs,
    records: &mut R,
) -> Outcome {
    let log = records.event_log(stream);
    if log.next_sequence == 0 {
        log.skip_lost_numbers(RestoreTime(time));
    }
    Outcome::Done
}

pub(in crate::partition) fn skip<R: Records>(
    stream: Stream,
    time: UnixMs,
    records: &mut R,
) -> Outcome {
    let (log, time) = (records.event_log(stream), RestoreTime(time));
    if let Some(time) = time.find_jump(log.generation()) {
        log.skip_lost_numbers(time);
    }
    Outcome::Done
}

/// The log of the built-in endpoint cannot be deleted.
pub(in crate::partition) fn delete<R: Records>(stream: Stream, records: &mut R) -> Outcome {
    if stream != Stream::BUILT_IN {
        let log = *records.event_log(stream);
        records.drop_events(stream, log.first_sequence, log.next_sequence);
        records.delete_stream(stream);
    }
    Outcome::Done
}

/// Cursors move only forward, and not past the end of the log.
pub(in crate::partition) fn move_cursor<R: Records>(
    stream: Stream,
    sequence: u64,
    records: &mut R,
) -> ApplyResult<R> {
    let end = records.event_log(stream).next_sequence;
    if sequence > records.cursor(stream)? && sequence <= end {
        records.put_cursor(stream, sequence);
    }
    Ok(Outcome::Done)
}
