//! Reads an event log of a partition, from any thread.
//!
//! Sequence numbers, offsets and times all increase along the log. A binary search over rows therefore finds every
//! start position and retention limit, and no index is necessary. Times decrease only if the clock was ahead and was
//! corrected. The search then finds one of several places: the event before it is older than the wanted time, so nothing is
//! deleted early, and no consumer misses an event.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::storage::{Area, StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::event::{Event, StartPosition};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{EventLog, Stream};
use tokio::sync::watch;

use super::event_batch::decode_batch;
use super::keys;
use super::record_source::{damage_error, decode};
use super::row::{RowBatch, RowBatches, RowHeader, RowWindow};

/// Reads the events of one event log. Cheap to clone. The methods read from the disk, which can take a moment for older
/// events.
#[derive(Clone)]
pub struct EventReader {
    store: Arc<dyn StateStore>,
    partition: PartitionId,
    stream: Stream,
    watermark: watch::Receiver<EventLog>,
}

impl EventReader {
    /// Creates a reader for one event log of `partition`. `watermark` comes from
    /// [`Watermarks::subscribe`](super::Watermarks::subscribe).
    pub fn new(
        store: Arc<dyn StateStore>,
        partition: PartitionId,
        stream: Stream,
        watermark: watch::Receiver<EventLog>,
    ) -> Self {
        Self { store, partition, stream, watermark }
    }

    /// The event log that this reader reads.
    pub fn stream(&self) -> Stream {
        self.stream
    }

    /// The counters of the applied log: the range of available events.
    pub fn bounds(&self) -> EventLog {
        *self.watermark.borrow()
    }

    /// Notifies the receiver when events were added or deleted.
    pub fn watermark(&self) -> watch::Receiver<EventLog> {
        self.watermark.clone()
    }

    /// Returns the sequence number of the first event for a consumer with this start position, or that of the next
    /// event if there is no event after the position yet.
    ///
    /// A position before the oldest event starts at the oldest event, and a time in the future at the end. Positions
    /// that no consumer of this log can have are refused (service-protocols.md 4.5). Consumers of events that a
    /// restore has lost continue with the first event after it.
    pub fn resolve(&self, position: StartPosition) -> Result<u64, HubError> {
        let log = self.bounds();
        match self.find_position(log, position) {
            Err(refusal @ HubError::InvalidArgument(_)) => {
                log.find_restart(position).ok_or(refusal)
            }
            found => found,
        }
    }

    fn find_position(&self, log: EventLog, position: StartPosition) -> Result<u64, HubError> {
        log.check_position(position)?;
        let found = match position {
            StartPosition::Earliest => log.first_sequence,
            StartPosition::Latest => log.next_sequence,
            StartPosition::Sequence { value, inclusive } => value + u64::from(!inclusive),
            StartPosition::Offset { value, inclusive } => {
                let found = self.first_from_offset(&log, value, inclusive)?;
                // Consumers send the offset of their last event. If no event has this offset, it is from another log.
                if !inclusive
                    && found == self.first_from_offset(&log, value, true)?
                    && value >= self.bounds().first_offset
                {
                    return Err(HubError::InvalidArgument(format!(
                        "The supplied offset '{value}' is invalid. This partition has no event with this offset, so \
                         the checkpoint belongs to another event hub or partition"
                    )));
                }
                found
            }
            StartPosition::EnqueuedTime { time, inclusive } => {
                let start = LowerBound { value: time.0, inclusive };
                self.first_event(
                    &log,
                    |row| start.admits(row.last_enqueued.0),
                    |batch| Ok(start.admits(batch.enqueued.0).then_some(batch.first_sequence)),
                )
                .map_err(hub_error)?
            }
        };
        Ok(found.clamp(log.first_sequence, log.next_sequence))
    }

    /// Returns the sequence number of the first event after this offset, or at it if `inclusive`.
    fn first_from_offset(
        &self,
        log: &EventLog,
        value: u64,
        inclusive: bool,
    ) -> Result<u64, HubError> {
        let start = LowerBound { value, inclusive };
        self.first_event(
            log,
            |row| start.admits(row.last_offset),
            |batch| find_offset(batch, start),
        )
        .map_err(hub_error)
    }

    /// Returns the events from `sequence` on, or from the oldest available event: at most `events_max`, and no further
    /// event after `bytes_max` bytes of messages and model ids. The result is empty only if there are no events yet, or
    /// if the only copy of all of them is [damaged](super::hole).
    pub fn read(
        &self,
        sequence: u64,
        bytes_max: usize,
        events_max: usize,
    ) -> Result<Vec<Event>, HubError> {
        let log = self.bounds();
        let from = sequence.max(log.first_sequence);
        if from >= log.next_sequence || events_max == 0 {
            return Ok(Vec::new());
        }
        // The row with the event `from` may start with an earlier event.
        let start = self.row_at(&log, from).map_err(hub_error)?;
        let start = start.map_or(from, |row| row.first_sequence);
        let mut page = Page { from, events_max, bytes_left: bytes_max, events: Vec::new() };
        let mut result = Ok(());
        let first = self.key(start);
        let last = self.key(log.next_sequence);
        let scanned = self.store.scan(Area::Events, &first, &last, &mut |key, value| {
            page.add_row(key, value).unwrap_or_else(|error| {
                result = Err(error);
                ControlFlow::Break(())
            })
        });
        match scanned.and(result) {
            Err(error) if page.events.is_empty() => Err(hub_error(error)),
            // Return the events before a damaged record. The next read will return the error.
            _ => Ok(page.events),
        }
    }

    /// Like [`Self::search`], for deletions: the result is not behind a [hole](super::hole) whose events may still be wanted.
    pub(super) fn find_row(
        &self,
        log: &EventLog,
        wanted: impl Fn(&RowHeader) -> bool,
    ) -> Result<(u64, u64), StorageError> {
        let found = self.search(log, &wanted)?;
        let end = RowHeader {
            first_sequence: log.next_sequence,
            count: 0,
            first_offset: log.next_offset,
            last_offset: log.last_offset,
            last_enqueued: log.last_enqueued,
        };
        if found.0 <= log.first_sequence || found.0 == log.next_sequence && !wanted(&end) {
            return Ok(found);
        }
        Ok(match self.row_at(log, found.0 - 1)? {
            Some(row) if log.count(row.end()..found.0) == 0 => found,
            Some(row) => (row.first_sequence, row.first_offset),
            None => (log.first_sequence, log.first_offset),
        })
    }

    /// Finds the first row for which `wanted` is true. Returns its first sequence number and its offset, or the end of
    /// the log. Once `wanted` is true for a row, it must be true for all later rows. Damaged rows cause an error only if
    /// the result may be one of them.
    fn search(
        &self,
        log: &EventLog,
        wanted: impl Fn(&RowHeader) -> bool,
    ) -> Result<(u64, u64), StorageError> {
        let mut low = log.first_sequence;
        let mut high = (log.next_sequence, log.next_offset);
        while low < high.0 {
            let (middle, row) = self.probe_middle(log, low..high.0)?;
            match row {
                Some(row) if wanted(&row) => high = (row.first_sequence, row.first_offset),
                // After a restore, the middle can be in a gap behind the row.
                Some(row) => low = row.end().max(middle + 1),
                // The row was deleted after the counters were read.
                None => low = middle + 1,
            }
        }
        Ok(high)
    }

    /// Returns a sequence number near the middle of the range whose row can be read, and this row. It looks at growing
    /// distances, because the damage may be one row or several files.
    fn probe_middle(
        &self,
        log: &EventLog,
        range: Range<u64>,
    ) -> Result<(u64, Option<RowHeader>), StorageError> {
        let middle = range.start + (range.end - range.start) / 2;
        let damage = match self.row_at(log, middle) {
            Err(damage @ StorageError::Damaged(_)) => damage,
            row => return Ok((middle, row?)),
        };
        let distances = (0..=(range.end - range.start).ilog2()).map(|power| 1 << power);
        let around = |distance| [middle.saturating_add(distance), middle.saturating_sub(distance)];
        let places = distances.flat_map(around).map(|it| it.clamp(range.start, range.end - 1));
        let mut readable = places.filter_map(|place| Some((place, self.row_at(log, place).ok()?)));
        readable.next().ok_or(damage)
    }

    fn first_event(
        &self,
        log: &EventLog,
        wanted: impl Fn(&RowHeader) -> bool,
        in_batch: impl Fn(&RowBatch) -> Result<Option<u64>, StorageError>,
    ) -> Result<u64, StorageError> {
        let (sequence, _) = self.search(log, wanted)?;
        let Some(value) = self.store.get(Area::Events, &self.key(sequence))? else {
            return Ok(sequence);
        };
        let row = RowHeader::read(sequence, &value)?;
        for batch in RowBatches::new(&row, &value) {
            if let Some(found) = in_batch(&batch?)? {
                return Ok(found);
            }
        }
        Ok(row.end())
    }

    /// Returns the last row that starts at or before this sequence number, if it still exists.
    fn row_at(&self, log: &EventLog, sequence: u64) -> Result<Option<RowHeader>, StorageError> {
        let from = self.key(log.first_sequence);
        let to = self.key(sequence.saturating_add(1));
        let mut found = None;
        self.store.scan_back(Area::Events, &from, &to, &mut |key, value| {
            found = Some(read_header(key, value));
            ControlFlow::Break(())
        })?;
        found.transpose()
    }

    fn key(&self, sequence: u64) -> Vec<u8> {
        keys::event_row(self.partition, self.stream, sequence)
    }
}

pub(super) fn read_header(key: &[u8], value: &[u8]) -> Result<RowHeader, StorageError> {
    let sequence = keys::event_row_sequence(key)
        .ok_or_else(|| damage_error("event row", "invalid key length"))?;
    RowHeader::read(sequence, value)
}

/// The offset or time at which a consumer starts.
#[derive(Clone, Copy)]
struct LowerBound {
    value: u64,
    inclusive: bool,
}

impl LowerBound {
    fn admits(self, value: u64) -> bool {
        value > self.value || self.inclusive && value == self.value
    }
}

/// Returns the first event of the batch with a wanted offset.
fn find_offset(batch: &RowBatch, start: LowerBound) -> Result<Option<u64>, StorageError> {
    // All events start before the last byte of the batch, so most batches need no decoding.
    if !start.admits(batch.first_offset + batch.payload.len().saturating_sub(1) as u64) {
        return Ok(None);
    }
    let decoded = decode_batch(&Bytes::copy_from_slice(batch.payload), batch.count as usize)?;
    Ok((batch.first_sequence..)
        .zip(&decoded.events)
        .find(|(_, (position, _))| start.admits(batch.first_offset + position))
        .map(|(sequence, _)| sequence))
}

/// The events of one read, and its limits.
struct Page {
    from: u64,
    events_max: usize,
    bytes_left: usize,
    events: Vec<Event>,
}

impl Page {
    /// Returns `Break` when the page is full.
    fn add_row(&mut self, key: &[u8], value: &[u8]) -> Result<ControlFlow<()>, StorageError> {
        let row = read_header(key, value)?;
        if row.end() <= self.from {
            return Ok(ControlFlow::Continue(()));
        }
        let mut window = RowWindow::new(value);
        for batch in RowBatches::new(&row, value) {
            let batch = batch?;
            if batch.first_sequence + u64::from(batch.count) <= self.from {
                continue;
            }
            let decoded =
                decode_batch(&window.payload(&batch, self.bytes_left), batch.count as usize)?;
            // It is stored once for a batch, but each event gets a copy.
            let model_id_bytes = decoded.origin.model_id.as_ref().map_or(0, String::len);
            for (sequence, (position, encoded)) in (batch.first_sequence..).zip(decoded.events) {
                if sequence < self.from {
                    continue;
                }
                self.bytes_left = self.bytes_left.saturating_sub(encoded.len() + model_id_bytes);
                self.events.push(Event {
                    sequence,
                    offset: batch.first_offset + position,
                    enqueued: batch.enqueued,
                    origin: decoded.origin.clone(),
                    message: decode(&encoded)?,
                });
                if self.bytes_left == 0 || self.events.len() >= self.events_max {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Converts a storage error.
pub(crate) fn hub_error(error: StorageError) -> HubError {
    match error {
        StorageError::Engine { full: true, .. } => HubError::StorageFull,
        StorageError::NoLeader(group) => HubError::NoLeader { partition: group.partition() },
        StorageError::Engine { full: false, .. } | StorageError::Damaged(_) => {
            HubError::Internal(error.to_string())
        }
    }
}
