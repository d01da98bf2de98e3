//! Format of event rows. A row contains all batches of one log entry, so there is little overhead for each event.
//!
//! ```text
//! row   = version (1) events (4) first offset (8) last offset (8) newest time (8) batch*
//! batch = events (4) time in Unix ms (8) length (4) events (length)               big-endian all
//! ```
//!
//! The sequence number of the first event is in the key. Rows never change.

use bytes::{Buf, Bytes};
use ironhub_cluster::storage::StorageError;
use ironhub_domain::partition::BatchPosition;
use ironhub_domain::time::UnixMs;

use super::record_source::damage_error;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 29;
const BATCH_HEADER_BYTES: usize = 16;

/// Builds the event row of a log entry.
pub(super) struct RowBuilder {
    first_sequence: u64,
    value: Vec<u8>,
    newest: Option<BatchPosition>,
}

impl RowBuilder {
    /// `bytes_expected` is the initial capacity. The row can grow beyond it.
    pub(super) fn new(first: &BatchPosition, bytes_expected: usize) -> Self {
        let mut value = Vec::with_capacity(HEADER_BYTES + bytes_expected);
        value.push(VERSION);
        value.extend_from_slice(&[0; 4]);
        value.extend_from_slice(&first.first_offset.to_be_bytes());
        value.extend_from_slice(&[0; 16]);
        Self { first_sequence: first.first_sequence, value, newest: None }
    }

    pub(super) fn push(&mut self, appended: &BatchPosition, count: u32, payload: &[u8]) {
        self.value.extend_from_slice(&count.to_be_bytes());
        self.value.extend_from_slice(&appended.enqueued.0.to_be_bytes());
        // The payload is part of a command, which the engine limits to far less than 4 GiB.
        self.value.extend_from_slice(&(payload.len() as u32).to_be_bytes());
        self.value.extend_from_slice(payload);
        self.newest = Some(*appended);
    }

    /// Returns the first sequence number and the value of the row.
    pub(super) fn finish(mut self) -> (u64, Vec<u8>) {
        if let Some(newest) = self.newest {
            let count = (newest.last_sequence + 1 - self.first_sequence) as u32;
            self.value[1..5].copy_from_slice(&count.to_be_bytes());
            self.value[13..21].copy_from_slice(&newest.last_offset.to_be_bytes());
            self.value[21..29].copy_from_slice(&newest.enqueued.0.to_be_bytes());
        }
        (self.first_sequence, self.value)
    }
}

/// The header of a row. Reading it needs no decoding of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RowHeader {
    pub(super) first_sequence: u64,
    pub(super) count: u32,
    pub(super) first_offset: u64,
    pub(super) last_offset: u64,
    pub(super) last_enqueued: UnixMs,
}

impl RowHeader {
    pub(super) fn read(first_sequence: u64, mut value: &[u8]) -> Result<Self, StorageError> {
        if value.len() < HEADER_BYTES {
            return Err(damage_error("event row", "incomplete header"));
        }
        let version = value.get_u8();
        if version != VERSION {
            return Err(damage_error("event row", format!("version {version}")));
        }
        Ok(Self {
            first_sequence,
            count: value.get_u32(),
            first_offset: value.get_u64(),
            last_offset: value.get_u64(),
            last_enqueued: UnixMs(value.get_u64()),
        })
    }

    /// The sequence number after the last event of the row.
    pub(super) fn end(&self) -> u64 {
        self.first_sequence + u64::from(self.count)
    }
}

/// A batch of a row with its encoded events.
#[derive(Clone, Debug)]
pub(super) struct RowBatch<'r> {
    pub(super) first_sequence: u64,
    pub(super) count: u32,
    pub(super) first_offset: u64,
    pub(super) enqueued: UnixMs,
    pub(super) payload: &'r [u8],
    /// The position of the payload in the row.
    at: usize,
}

/// A copy of a part of a row, which decoded events share. The store only lends a row, and a reader often needs just 32 KiB
/// of a row of 1 MiB.
pub(super) struct RowWindow<'r> {
    row: &'r [u8],
    at: usize,
    copy: Bytes,
}

impl<'r> RowWindow<'r> {
    pub(super) fn new(row: &'r [u8]) -> Self {
        Self { row, at: 0, copy: Bytes::new() }
    }

    /// Returns the payload of the next batch. If it was not copied yet, copies about `bytes_wanted` from there on.
    pub(super) fn payload(&mut self, batch: &RowBatch<'r>, bytes_wanted: usize) -> Bytes {
        let end = batch.at + batch.payload.len();
        if end > self.at + self.copy.len() {
            let copy_end = batch.at.saturating_add(bytes_wanted).clamp(end, self.row.len());
            self.copy = Bytes::copy_from_slice(&self.row[batch.at..copy_end]);
            self.at = batch.at;
        }
        self.copy.slice(batch.at - self.at..end - self.at)
    }
}

/// Iterates over the batches of a row.
pub(super) struct RowBatches<'r> {
    rest: &'r [u8],
    row_bytes: usize,
    sequence: u64,
    end: u64,
    offset: u64,
}

impl<'r> RowBatches<'r> {
    pub(super) fn new(header: &RowHeader, value: &'r [u8]) -> Self {
        Self {
            rest: &value[HEADER_BYTES..],
            row_bytes: value.len(),
            sequence: header.first_sequence,
            end: header.end(),
            offset: header.first_offset,
        }
    }
}

impl<'r> Iterator for RowBatches<'r> {
    type Item = Result<RowBatch<'r>, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            // A row with missing events must return an error, not a shorter result.
            let whole = self.sequence == self.end;
            self.end = self.sequence;
            return (!whole).then(|| Err(damage_error("event row", "missing events")));
        }
        if self.rest.len() < BATCH_HEADER_BYTES {
            self.rest = &[];
            return Some(Err(damage_error("event row", "incomplete batch header")));
        }
        let count = self.rest.get_u32();
        let enqueued = self.rest.get_u64();
        let len = self.rest.get_u32() as usize;
        let at = self.row_bytes - self.rest.len();
        let Some(payload) = self.rest.split_off(..len) else {
            self.rest = &[];
            return Some(Err(damage_error("event row", "incomplete batch")));
        };
        let batch = RowBatch {
            first_sequence: self.sequence,
            count,
            first_offset: self.offset,
            enqueued: UnixMs(enqueued),
            payload,
            at,
        };
        self.sequence += u64::from(count);
        self.offset += len as u64;
        Some(Ok(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_copies_only_the_wanted_part_of_a_row() {
        let mut row = vec![0; HEADER_BYTES];
        for number in 0..100 {
            row.extend(
                [0, 0, 0, 1].iter().chain(&[0; 8]).chain(&[0, 0, 0, 84]).chain(&[number; 84]),
            );
        }
        let header = RowHeader {
            first_sequence: 0,
            count: 100,
            first_offset: 0,
            last_offset: 0,
            last_enqueued: UnixMs(0),
        };
        for (bytes_wanted, copy_max) in [(0, 84), (250, 250), (usize::MAX, 5000)] {
            let mut window = RowWindow::new(&row);
            for (batch, number) in RowBatches::new(&header, &row).zip(0..).skip(50) {
                assert_eq!(window.payload(&batch.unwrap(), bytes_wanted), [number; 84][..]);
                assert!(window.copy.len() <= copy_max);
            }
        }
    }
}
