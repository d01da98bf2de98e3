//! Reads the rows of a [segment](super::segment) in order, and finds the next intact row after damage.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::segment::{CHECKSUM_BYTES, HEADER_BYTES, Row, Segment, Storage, checksum};
use crate::log::disk::DiskFile;
use crate::partition::Defect;
use crate::storage::{Area, StorageError};

/// A cursor doubles the size of its reads up to this.
const READ_AHEAD_BYTES_MAX: u64 = 256 << 10;
/// Bytes that the search for an intact row reads at once. A disk loses whole pages.
const PAGE_BYTES: u64 = 4 << 10;

pub(super) struct Cursor<'a> {
    storage: &'a Storage,
    segment: &'a Segment,
    /// The prefix of the segment's stream.
    prefix: &'a [u8],
    /// The number of the row at which it has begun.
    pub(super) start: u64,
    /// Offset of the next row.
    offset: u64,
    /// Opened for each cursor, so that the open files do not grow with the streams.
    file: Option<Arc<dyn DiskFile>>,
    /// Bytes of the file from `offset` on.
    buffer: Bytes,
    read_ahead: u64,
}

impl<'a> Cursor<'a> {
    /// Returns a cursor at a row shortly before `number`, or at this row. The segment must have such a row.
    pub(super) fn seek(
        storage: &'a Storage,
        segment: &'a Segment,
        prefix: &'a [u8],
        number: u64,
    ) -> Result<Self, StorageError> {
        let (start, offset) = match segment.find_unwritten(number) {
            Some(place) => place,
            None => match search_index(storage, segment, number) {
                // The next start rebuilds the index.
                Err(StorageError::Damaged(_))
                    if storage.records.damaged_groups().is_only_copy(segment.id().group) =>
                {
                    (0, 0)
                }
                found => found?,
            },
        };
        let read_ahead = storage.options.block_bytes;
        let buffer = Bytes::new();
        Ok(Self { storage, segment, prefix, start, offset, file: None, buffer, read_ahead })
    }

    /// Returns `None` after the last row. In the only copy of a group, it skips damaged rows, and notes that.
    pub(super) fn next_row(&mut self) -> Result<Option<Row>, StorageError> {
        let group = self.segment.id().group;
        let damage = self.storage.records.damaged_groups();
        let mut skipped = None;
        let row = loop {
            let row = self.read_row();
            if let Err(StorageError::Damaged(_)) = row {
                damage.note_file(self.segment.id().file_name());
            }
            match row {
                Err(_) if self.storage.has_defect(Defect::SkipDamagedRows) => break None,
                Err(StorageError::Damaged(reason)) if damage.is_only_copy(group) => {
                    skipped.get_or_insert(reason);
                    let next = self.find_intact_row()?;
                    self.jump(next);
                }
                Err(error @ StorageError::Damaged(_)) => {
                    damage.insert(group);
                    return Err(error);
                }
                row => break row?,
            }
        };
        if let Some(reason) = skipped {
            let next = row.as_ref().map_or_else(|| self.segment.end_number(), |row| row.number);
            let key = [self.prefix, &next.saturating_sub(1).to_be_bytes()].concat();
            damage.note_skipped(group, key, reason);
        }
        self.offset = row.as_ref().map_or(self.offset, Row::end);
        Ok(row)
    }

    fn read_row(&mut self) -> Result<Option<Row>, StorageError> {
        if self.buffer.is_empty()
            && let Some(row) = self.segment.read_memory(self.offset)
        {
            return Ok(row);
        }
        match self.read_file() {
            // The error may pass, or belong to later bytes that were read ahead.
            Err(StorageError::Damaged(_)) => {
                self.file = None;
                self.jump(self.offset);
                self.read_file().map(Some)
            }
            row => row.map(Some),
        }
    }

    /// Continues at an offset, with reads of single rows.
    fn jump(&mut self, offset: u64) {
        (self.offset, self.buffer, self.read_ahead) = (offset, Bytes::new(), 0);
    }

    /// The offset of the first intact row after the damaged one at `offset`, or the end of the file.
    fn find_intact_row(&mut self) -> Result<u64, StorageError> {
        let (damaged, end) = (self.offset, self.segment.file_bytes());
        let Some(file) = if_intact(self.open())? else { return Ok(end) };
        if let Some(known) = self.segment.holes.lock().get(&damaged) {
            return Ok(*known);
        }
        let next = self.search(&*file, damaged, end)?;
        self.segment.holes.lock().insert(damaged, next);
        Ok(next)
    }

    fn search(&mut self, file: &dyn DiskFile, damaged: u64, end: u64) -> Result<u64, StorageError> {
        let end_number = self.segment.end_number();
        let mut page = vec![0; PAGE_BYTES as usize + HEADER_BYTES - 1];
        // Usually the length is intact. Then no content of a client is taken for a row.
        if file.read_at(damaged, &mut page[..HEADER_BYTES]).is_ok() {
            let next = damaged + parse_header(&page).1 as u64;
            if next == end || next < end && self.has_row_at(next)? {
                return Ok(next);
            }
        }
        for from in (damaged + 1..end).step_by(PAGE_BYTES as usize) {
            let count = if_intact(self.map_error(file.read_at(from, &mut page)))?;
            if count == Some(0) {
                break;
            }
            for (offset, header) in (from..).zip(page[..count.unwrap_or(0)].windows(HEADER_BYTES)) {
                let (expected, bytes, number) = parse_header(header);
                let is_plausible = number < end_number
                    && offset + bytes as u64 <= end
                    && (expected, bytes) != (0, HEADER_BYTES);
                if is_plausible && self.has_row_at(offset)? {
                    return Ok(offset);
                }
            }
        }
        Ok(end)
    }

    fn has_row_at(&mut self, offset: u64) -> Result<bool, StorageError> {
        self.jump(offset);
        Ok(if_intact(self.read_file())?.is_some())
    }

    fn read_file(&mut self) -> Result<Row, StorageError> {
        self.fill(HEADER_BYTES)?;
        let (expected, bytes, number) = parse_header(&self.buffer);
        self.fill(bytes)?;
        let mut row = self.buffer.split_to(bytes);
        if checksum(self.segment.id(), self.offset, &row[CHECKSUM_BYTES..]) != expected
            && !self.storage.has_defect(Defect::IgnoreChecksum)
        {
            return Err(self.row_error("has a wrong checksum"));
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
            return Err(self.row_error("has a wrong length"));
        }
        let mut buffer = vec![0; left.min(bytes as u64 + self.read_ahead) as usize];
        self.read_ahead = (2 * self.read_ahead).min(READ_AHEAD_BYTES_MAX);
        let read = self.open()?.read_at(self.offset, &mut buffer);
        let count = self.map_error(read)?;
        if count < bytes {
            return Err(self.row_error("ends too early"));
        }
        buffer.truncate(count);
        self.buffer = buffer.into();
        Ok(())
    }

    fn open(&mut self) -> Result<Arc<dyn DiskFile>, StorageError> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        let id = self.segment.id();
        let file = self.map_error(self.storage.disk.open(&id.file_name()))?;
        if self.is_foreign(&*file) {
            return Err(id.damage_error("belongs to another node or hub"));
        }
        Ok(Arc::clone(self.file.insert(file)))
    }

    /// Whether the first row is intact, but not the one that this node has written.
    fn is_foreign(&self, file: &dyn DiskFile) -> bool {
        let Some(own) = self.segment.first_checksum(self.storage) else { return false };
        let mut header = [0; HEADER_BYTES];
        let has_header = file.read_at(0, &mut header).is_ok_and(|count| count == HEADER_BYTES);
        let (found, bytes, _) = parse_header(&header);
        if !has_header || found == own || !file.len().is_ok_and(|length| bytes as u64 <= length) {
            return false;
        }
        let mut row = vec![0; bytes];
        file.read_at(0, &mut row).is_ok()
            && checksum(self.segment.id(), 0, &row[CHECKSUM_BYTES..]) == found
    }

    fn map_error<T>(&self, result: io::Result<T>) -> Result<T, StorageError> {
        result.map_err(|error| self.segment.id().read_error(error))
    }

    fn row_error(&self, what: &str) -> StorageError {
        self.segment.id().damage_error(&format!("{what} in the row at offset {}", self.offset))
    }
}

/// The checksum, the whole length and the number of the row that begins with these bytes.
pub(super) fn parse_header(mut bytes: &[u8]) -> (u32, usize, u64) {
    (bytes.get_u32(), HEADER_BYTES + bytes.get_u32() as usize, bytes.get_u64())
}

/// Turns damage into `None`.
fn if_intact<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(StorageError::Damaged(_)) => Ok(None),
        other => other.map(Some),
    }
}

/// The number and the offset of the last row of the index that is not after `number`.
fn search_index(
    storage: &Storage,
    segment: &Segment,
    number: u64,
) -> Result<(u64, u64), StorageError> {
    let id = segment.id();
    let mut found = None;
    let (from, to) = (id.index_key(0), id.index_key(number + 1));
    storage.records.scan_back(Area::Events, &from, &to, &mut |key, value| {
        let offset = value.try_into().ok().map(u64::from_be_bytes);
        found = key.last_chunk().copied().map(u64::from_be_bytes).zip(offset);
        ControlFlow::Break(())
    })?;
    found.ok_or_else(|| {
        storage.records.damaged_groups().insert(id.group);
        id.damage_error("has no index")
    })
}
