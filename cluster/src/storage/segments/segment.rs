//! A segment: rows of one stream with increasing numbers. The older ones are in a file, the newest ones in memory.
//!
//! The file is a sequence of rows, `checksum (4) | length of the value (4) | number (8) | value`, all big-endian. The
//! checksum is a CRC-32C of the segment's number, the row's offset and the rest of the row, so it also finds rows at a
//! wrong place.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;

use super::SegmentOptions;
use super::keys::SegmentId;
use crate::log::disk::{Disk, DiskFile, is_full};
use crate::partition::Defect;
use crate::storage::{Area, StateStore, StorageError};

const CHECKSUM_BYTES: usize = 4;
const HEADER_BYTES: usize = 16;
/// A cursor doubles the size of its reads up to this.
const READ_AHEAD_BYTES_MAX: u64 = 256 << 10;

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

    /// Reports the group of a segment as damaged.
    pub(super) fn report_damage(&self, id: SegmentId, what: &str) -> StorageError {
        self.records.damaged_groups().insert(id.group);
        StorageError::Damaged(format!("segment file {} {what}", id.file_name()))
    }

    /// A missing file, an unreadable sector and a damaged inode are damage. Other errors, such as too many open files, may
    /// pass.
    pub(super) fn read_error(&self, id: SegmentId, error: io::Error) -> StorageError {
        match error.raw_os_error() {
            Some(libc::ENOENT | libc::EIO | libc::EUCLEAN | libc::EBADMSG) => {
                self.report_damage(id, &format!("cannot be read: {error}"))
            }
            _ => file_error(id, error),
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

fn checksum(id: SegmentId, offset: u64, rest: &[u8]) -> u32 {
    let place = u128::from(id.number) << 64 | u128::from(offset);
    crc32c::crc32c_append(crc32c::crc32c(&place.to_be_bytes()), rest)
}

pub(super) struct Segment {
    id: SegmentId,
    tail: Mutex<Tail>,
}

struct Tail {
    /// Length of the synced rows, which also have their index in the record store.
    file_bytes: u64,
    /// The rows after them.
    rows: VecDeque<Row>,
}

impl Tail {
    fn bytes(&self) -> u64 {
        self.rows.back().map_or(self.file_bytes, Row::end)
    }
}

impl Segment {
    pub(super) fn new(id: SegmentId, file_bytes: u64) -> Arc<Self> {
        Arc::new(Self { id, tail: Mutex::new(Tail { file_bytes, rows: VecDeque::new() }) })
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

    /// Returns a cursor at a row shortly before `number`, or at this row. The segment must have such a row.
    pub(super) fn seek<'a>(
        &'a self,
        storage: &'a Storage,
        number: u64,
    ) -> Result<Cursor<'a>, StorageError> {
        let in_memory = {
            let rows = &self.tail.lock().rows;
            let before = rows.partition_point(|row| row.number <= number).checked_sub(1);
            before.map(|place| rows[place].offset)
        };
        let offset = match in_memory {
            Some(offset) => offset,
            None => self.search_index(storage, number)?,
        };
        Ok(Cursor {
            storage,
            segment: self,
            offset,
            file: None,
            buffer: Bytes::new(),
            read_ahead: storage.options.block_bytes,
        })
    }

    fn search_index(&self, storage: &Storage, number: u64) -> Result<u64, StorageError> {
        let from = self.id.index_key(0);
        let to = self.id.index_key(number + 1);
        let mut offset = None;
        storage.records.scan_back(Area::Events, &from, &to, &mut |_, value| {
            offset = value.try_into().ok().map(u64::from_be_bytes);
            ControlFlow::Break(())
        })?;
        offset.ok_or_else(|| storage.report_damage(self.id, "has no index"))
    }
}

/// Reads the rows of a segment in order.
pub(super) struct Cursor<'a> {
    storage: &'a Storage,
    segment: &'a Segment,
    /// Offset of the next row.
    offset: u64,
    /// Opened for each cursor, so that the open files do not grow with the streams.
    file: Option<Arc<dyn DiskFile>>,
    /// Bytes of the file from `offset` on.
    buffer: Bytes,
    read_ahead: u64,
}

impl Cursor<'_> {
    /// Returns `None` after the last row.
    pub(super) fn next_row(&mut self) -> Result<Option<Row>, StorageError> {
        let row = match self.read_memory() {
            Some(row) => row,
            None => match self.read_file() {
                Err(_) if self.storage.has_defect(Defect::SkipDamagedRows) => None,
                row => Some(row?),
            },
        };
        self.offset = row.as_ref().map_or(self.offset, Row::end);
        Ok(row)
    }

    /// Returns `None` if the next row is in the file.
    fn read_memory(&self) -> Option<Option<Row>> {
        if !self.buffer.is_empty() {
            return None;
        }
        let tail = self.segment.tail.lock();
        let place = tail.rows.partition_point(|row| row.offset < self.offset);
        (self.offset >= tail.file_bytes).then(|| tail.rows.get(place).cloned())
    }

    fn read_file(&mut self) -> Result<Row, StorageError> {
        self.fill(HEADER_BYTES)?;
        let mut header = &self.buffer[..HEADER_BYTES];
        let expected = header.get_u32();
        let bytes = HEADER_BYTES + header.get_u32() as usize;
        let number = header.get_u64();
        self.fill(bytes)?;
        let mut row = self.buffer.split_to(bytes);
        if checksum(self.segment.id, self.offset, &row[CHECKSUM_BYTES..]) != expected
            && !self.storage.has_defect(Defect::IgnoreChecksum)
        {
            return Err(self.report_damage("has a wrong checksum"));
        }
        row.advance(HEADER_BYTES);
        Ok(Row { number, offset: self.offset, value: row })
    }

    /// Reads until the buffer has at least this many bytes.
    fn fill(&mut self, bytes: usize) -> Result<(), StorageError> {
        if self.buffer.len() >= bytes {
            return Ok(());
        }
        let left = self.segment.file_bytes().saturating_sub(self.offset);
        if left < bytes as u64 {
            return Err(self.report_damage("has a wrong length"));
        }
        let mut buffer = vec![0; left.min(bytes as u64 + self.read_ahead) as usize];
        self.read_ahead = (2 * self.read_ahead).min(READ_AHEAD_BYTES_MAX);
        let id = self.segment.id;
        let count = self.read(&mut buffer).map_err(|error| self.storage.read_error(id, error))?;
        if count < bytes {
            return Err(self.report_damage("ends too early"));
        }
        buffer.truncate(count);
        self.buffer = buffer.into();
        Ok(())
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.storage.disk.open(&self.segment.id.file_name())?,
        };
        self.file.insert(file).read_at(self.offset, buffer)
    }

    fn report_damage(&self, what: &str) -> StorageError {
        let what = format!("{what} in the row at offset {}", self.offset);
        self.storage.report_damage(self.segment.id, &what)
    }
}
