//! The events that are missing in an event log, because no copy of their rows is intact.

use std::fmt;
use std::ops::{ControlFlow, Range};
use std::time::Instant;

use ironhub_cluster::storage::{Area, Direction, SkippedRows, StateStore, StorageError};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Stream;

use super::keys;
use super::reader::read_header;
use super::record_source::RecordSource;

/// The events between two readable rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    pub(crate) partition: PartitionId,
    pub(crate) stream: Stream,
    pub(crate) sequences: Range<u64>,
    /// The number of events. A restore may have left out some of the sequence numbers.
    pub(crate) count: u64,
}

impl Hole {
    /// The hole at the place where a scan has skipped rows. `None` if they have expired, or can be read again.
    pub(crate) fn find(
        store: &dyn StateStore,
        rows: &SkippedRows,
    ) -> Result<Option<Self>, StorageError> {
        let view = store.view_of(rows.group)?;
        let partition = rows.group.partition();
        let place = keys::event_row_stream(&rows.key).zip(keys::event_row_sequence(&rows.key));
        let Some((stream, sequence)) = place else { return Ok(None) };
        let Some(log) = view.read(&keys::event_log(partition, stream))? else { return Ok(None) };
        let find_row = |direction, range: Range<u64>| {
            let [from, to] =
                [range.start, range.end].map(|at| keys::event_row(partition, stream, at));
            let mut found = None;
            view.scan_in(direction, Area::Events, &from..&to, &mut |key, value| {
                found = Some(read_header(key, value));
                ControlFlow::Break(())
            })?;
            found.transpose()
        };
        if sequence < log.first_sequence {
            return Ok(None);
        }
        let before = find_row(Direction::Back, log.first_sequence..sequence + 1)?;
        let after = find_row(Direction::Forward, sequence + 1..log.next_sequence)?;
        let start = before.map_or(log.first_sequence, |row| row.end());
        let end = log.skip_gap_before(after.map_or(log.next_sequence, |row| row.first_sequence));
        let count = log.count(start..end);
        Ok((count > 0).then_some(Self { partition, stream, sequences: start..end, count }))
    }

    /// The holes that scans have met since a time, each with its cause.
    pub(crate) fn list_since(
        store: &dyn StateStore,
        time: Instant,
    ) -> Result<Vec<(Self, String)>, StorageError> {
        let mut holes = Vec::new();
        for rows in store.damaged_groups().list_skipped() {
            if rows.time >= time {
                holes.extend(Self::find(store, &rows)?.map(|hole| (hole, rows.reason)));
            }
        }
        holes.dedup_by(|(one, _), (other, _)| one == other);
        Ok(holes)
    }
}

impl fmt::Display for Hole {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, stream, sequences: Range { start, end }, .. } = self;
        let log = if *stream == Stream::BUILT_IN { "" } else { " in the log of an endpoint" };
        write!(formatter, "the events {start} to {} of partition {partition}{log}", end - 1)
    }
}
