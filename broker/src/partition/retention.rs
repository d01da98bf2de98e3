//! Deletes old events. The leader determines the limit, and all replicas apply it.

use ironhub_cluster::storage::StorageError;
use ironhub_domain::partition::retention::{Cutoff, EventRange};
use ironhub_domain::partition::{Command, EventLog, Retention, TrimMark};
use ironhub_domain::time::UnixMs;

use super::reader::EventReader;

/// Returns the command that deletes all events beyond the retention limits, if there are any.
pub fn trim_command(
    reader: &EventReader,
    retention: &Retention,
    now: UnixMs,
) -> Result<Option<Command>, StorageError> {
    let log = reader.bounds();
    let mark = find_mark(reader, &retention.cutoff(&log, now))?;
    Ok(trim(reader, &log, mark.sequence, mark.offset))
}

/// Finds the first row that a cutoff keeps, by a binary search.
pub fn find_mark(reader: &EventReader, cutoff: &Cutoff) -> Result<TrimMark, StorageError> {
    let log = cutoff.log();
    let keeps = |first_offset, end_sequence, last_enqueued| {
        cutoff.keeps(EventRange { first_offset, end_sequence, last_enqueued })
    };
    let found = reader.find_row(log, |row| keeps(row.first_offset, row.end(), row.last_enqueued));
    let (sequence, offset) = match found {
        // No later row tells the age of damaged rows at the end, but the counters do.
        Err(StorageError::Damaged(_))
            if !keeps(log.next_offset, log.next_sequence, log.last_enqueued) =>
        {
            (log.next_sequence, log.next_offset)
        }
        found => found?,
    };
    Ok(TrimMark { stream: reader.stream(), sequence, offset })
}

/// Returns the command that deletes delivered events before `next`, if this affects at least one complete row.
pub fn delivered_command(reader: &EventReader, next: u64) -> Result<Option<Command>, StorageError> {
    let log = reader.bounds();
    let (sequence, offset) = reader.find_row(&log, |row| row.end() > next)?;
    Ok(trim(reader, &log, sequence, offset))
}

fn trim(reader: &EventReader, log: &EventLog, sequence: u64, offset: u64) -> Option<Command> {
    let changes = sequence > log.first_sequence;
    changes.then_some(Command::TrimEvents(TrimMark { stream: reader.stream(), sequence, offset }))
}
