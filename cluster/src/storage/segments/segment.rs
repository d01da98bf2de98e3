//! A segment: rows of one stream with increasing numbers. The older ones are in a file, the newest ones in memory.
//!
//! The file is a sequence of rows, `checksum (4) | length of the value (4) | number (8) | value`, all big-endian. The
//! checksum is a CRC-32C of the segment's number, the row's offset and the rest of the row, so it also finds rows at a
//! wrong place. The record store has the checksum of the first row, which tells the file from those of other nodes and hubs.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use super::SegmentOptions;
use super::keys::SegmentId;
use crate::log::disk::{Disk, is_full};
use crate::partition::Defect;
use crate::storage::{Area, StateStore, StorageError};

pub(super) const CHECKSUM_BYTES: usize = 4;
pub(super) const HEADER_BYTES: usize = 16;

/// The places where a store keeps its rows.
pub(super) struct Storage {
    pub(super) records: Arc<dyn StateStore>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: SegmentOptions,
}

impl Storage {
    pub(super) fn has_defect(&self, defect: Defect) -> bool {
        self.options.defects.has(defect)
    }
}

impl SegmentId {
    pub(super) fn damage_error(self, what: &str) -> StorageError {
        StorageError::Damaged(format!("segment file {} {what}", self.file_name()))
    }

    /// A missing file, an unreadable sector and a damaged inode are damage. Other errors, such as too many open files, may
    /// pass.
    pub(super) fn read_error(self, error: io::Error) -> StorageError {
        match error.raw_os_error() {
            Some(libc::ENOENT | libc::EIO | libc::EUCLEAN | libc::EBADMSG) => {
                self.damage_error(&format!("cannot be read: {error}"))
            }
            _ => file_error(self, error),
        }
    }
}

pub(super) fn file_error(id: SegmentId, error: io::Error) -> StorageError {
    let message = format!("segment file {}: {error}", id.file_name());
    StorageError::Engine { message, full: is_full(&error) }
}

#[derive(Clone)]
pub(super) struct Row {
    pub(super) number: u64,
    /// Its place in the file, also before it is written.
    pub(super) offset: u64,
    pub(super) value: Bytes,
}

impl Row {
    pub(super) fn end(&self) -> u64 {
        self.offset + (HEADER_BYTES + self.value.len()) as u64
    }

    pub(super) fn encode(&self, id: SegmentId, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        bytes.extend([0; CHECKSUM_BYTES]);
        bytes.extend((self.value.len() as u32).to_be_bytes());
        bytes.extend(self.number.to_be_bytes());
        bytes.extend_from_slice(&self.value);
        let (place, rest) = bytes[start..].split_at_mut(CHECKSUM_BYTES);
        place.copy_from_slice(&checksum(id, self.offset, rest).to_be_bytes());
    }
}

pub(super) fn checksum(id: SegmentId, offset: u64, rest: &[u8]) -> u32 {
    let place = u128::from(id.number) << 64 | u128::from(offset);
    crc32c::crc32c_append(crc32c::crc32c(&place.to_be_bytes()), rest)
}

pub(super) struct Segment {
    id: SegmentId,
    tail: Mutex<Tail>,
    first_checksum: OnceLock<Option<u32>>,
    /// For the offsets of damaged rows, that of the next intact one.
    pub(super) holes: Mutex<BTreeMap<u64, u64>>,
}

struct Tail {
    /// Length of the synced rows, which also have their index in the record store.
    file_bytes: u64,
    /// The rows after them.
    rows: VecDeque<Row>,
    end_number: u64,
}

impl Tail {
    fn bytes(&self) -> u64 {
        self.rows.back().map_or(self.file_bytes, Row::end)
    }
}

impl Segment {
    pub(super) fn new(id: SegmentId, file_bytes: u64) -> Arc<Self> {
        let tail = Mutex::new(Tail { file_bytes, rows: VecDeque::new(), end_number: 0 });
        Arc::new(Self { id, tail, first_checksum: OnceLock::new(), holes: Mutex::default() })
    }

    pub(super) fn id(&self) -> SegmentId {
        self.id
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.tail.lock().file_bytes
    }

    /// Length of all rows.
    pub(super) fn bytes(&self) -> u64 {
        self.tail.lock().bytes()
    }

    /// Adds a row with a higher number than all others. Returns its length in the file.
    pub(super) fn append(&self, number: u64, value: &[u8]) -> usize {
        let value = Bytes::copy_from_slice(value);
        let bytes = HEADER_BYTES + value.len();
        let mut tail = self.tail.lock();
        let offset = tail.bytes();
        tail.rows.push_back(Row { number, offset, value });
        tail.end_number = number + 1;
        bytes
    }

    /// The rows that are only in memory.
    pub(super) fn list_unwritten(&self) -> Vec<Row> {
        self.tail.lock().rows.iter().cloned().collect()
    }

    /// Drops the rows below this length from memory. They must be synced and indexed.
    pub(super) fn set_written(&self, file_bytes: u64) {
        let mut tail = self.tail.lock();
        let count = tail.rows.partition_point(|row| row.offset < file_bytes);
        let rest = tail.rows.split_off(count);
        let written = std::mem::replace(&mut tail.rows, rest);
        tail.file_bytes = file_bytes;
        // The engine appends while the rows are freed.
        drop(tail);
        drop(written);
    }

    /// The number after that of the last row.
    pub(super) fn end_number(&self) -> u64 {
        self.tail.lock().end_number
    }

    /// Notes that the file has rows up to this number.
    pub(super) fn raise_end_number(&self, number: u64) {
        let mut tail = self.tail.lock();
        tail.end_number = tail.end_number.max(number);
    }

    /// The number and the offset of the last row in memory that is not after `number`.
    pub(super) fn find_unwritten(&self, number: u64) -> Option<(u64, u64)> {
        let rows = &self.tail.lock().rows;
        let row = &rows[rows.partition_point(|row| row.number <= number).checked_sub(1)?];
        Some((row.number, row.offset))
    }

    /// The row at an offset, or `Some(None)` at the end. Returns `None` if the row is in the file.
    pub(super) fn read_memory(&self, offset: u64) -> Option<Option<Row>> {
        let tail = self.tail.lock();
        let place = tail.rows.partition_point(|row| row.offset < offset);
        (offset >= tail.file_bytes).then(|| tail.rows.get(place).cloned())
    }

    /// The checksum of the first row in the file, as it was written. Segments of version 0.2 have none.
    pub(super) fn first_checksum(&self, storage: &Storage) -> Option<u32> {
        *self.first_checksum.get_or_init(|| {
            let value = storage.records.get(Area::Events, &self.id.checksum_key()).ok()??;
            Some(u32::from_be_bytes(value.try_into().ok()?))
        })
    }
}
