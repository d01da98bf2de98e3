//! Reads the events of a partition around damage. All replicas have the same rows, so the others can supply the damaged ones.

use std::ops::{ControlFlow, Range};

use ironhub_cluster::storage::{Area, StateView, StorageError, Visit};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{EventLog, Stream};

use super::backup::read_event_logs;
use super::hole::Hole;
use super::keys;
use super::reader::read_header;

/// The intact events that are skipped after damage are at most its size divided by this number.
const SKIP_DIVISOR: u64 = 16;

/// Visits the event rows that `view` should have after the row `last`, which is a key and a value. Returns the events that no view has.
/// `others` are views of the replicas, and may be newer.
pub(crate) fn scan_rest(
    view: &dyn StateView,
    others: &[&dyn StateView],
    partition: PartitionId,
    last: Option<(&[u8], &[u8])>,
    visit: Visit<'_>,
) -> Result<Vec<Hole>, StorageError> {
    let mut holes = Vec::new();
    for (stream, log) in read_event_logs(view, partition)? {
        let next = match last {
            Some((key, value)) if keys::event_row_stream(key) == Some(stream) => {
                read_header(key, value)?.end()
            }
            Some((key, _)) if key > keys::event_row(partition, stream, 0).as_slice() => continue,
            _ => 0,
        };
        let mut scan = LogScan { partition, stream, log, next, holes: &mut holes };
        if scan.run(view, others, visit)?.is_break() {
            break;
        }
    }
    Ok(holes)
}

struct LogScan<'a> {
    partition: PartitionId,
    stream: Stream,
    log: EventLog,
    /// The sequence number after the last visited row.
    next: u64,
    holes: &'a mut Vec<Hole>,
}

impl LogScan<'_> {
    fn run(
        &mut self,
        view: &dyn StateView,
        others: &[&dyn StateView],
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let mut from = self.next;
        'log: while from < self.log.next_sequence {
            for (place, source) in [view].iter().chain(others).enumerate() {
                match self.read(*source, from.max(self.next)..self.log.next_sequence, visit) {
                    Ok(ControlFlow::Break(())) => return Ok(ControlFlow::Break(())),
                    Ok(ControlFlow::Continue(())) => break 'log,
                    Err(StorageError::Damaged(_)) => {}
                    Err(error) if place == 0 => return Err(error),
                    // Another replica may be replaced just now.
                    Err(_) => {}
                }
            }
            from = if self.next > from { self.next } else { self.skip(from) };
        }
        self.pass_to(self.log.next_sequence);
        Ok(ControlFlow::Continue(()))
    }

    /// The place of the next attempt if no replica can be read at `from`. The size of the damage is unknown, so the steps grow.
    fn skip(&self, from: u64) -> u64 {
        let from = from.max(self.log.first_sequence);
        let skipped = self.log.count(self.next.max(self.log.first_sequence)..from);
        let next = from + 1 + skipped / SKIP_DIVISOR;
        let gap =
            self.log.gaps.iter().find(|gap| (gap.start_sequence..gap.end_sequence).contains(&next));
        gap.map_or(next, |gap| gap.end_sequence)
    }

    fn read(
        &mut self,
        source: &dyn StateView,
        sequences: Range<u64>,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let [from, to] = [sequences.start, sequences.end]
            .map(|sequence| keys::event_row(self.partition, self.stream, sequence));
        let mut result = Ok(ControlFlow::Continue(()));
        source.scan(Area::Events, &from, &to, &mut |key, value| {
            result = read_header(key, value).map(|row| {
                self.pass_to(row.first_sequence);
                self.next = row.end();
                visit(key, value)
            });
            result.as_ref().copied().unwrap_or(ControlFlow::Break(()))
        })?;
        result
    }

    /// Notes the events before `end` that were not visited.
    fn pass_to(&mut self, end: u64) {
        let Self { partition, stream, log, .. } = *self;
        let sequences = self.next.max(log.first_sequence)..log.skip_gap_before(end);
        let count = if sequences.is_empty() { 0 } else { log.count(sequences.clone()) };
        self.holes.extend((count > 0).then_some(Hole { partition, stream, sequences, count }));
    }
}
