//! Rebuilds the lists of segments and their index from the files, after the record store has lost them.
//!
//! A file does not name its stream, so the owner of the rows must find out which files belong together.

use std::collections::BTreeMap;
use std::ops::Range;

use super::SegmentOptions;
use super::cursor::parse_header;
use super::keys::{SegmentId, StoredExtent, stream_key};
use super::segment::{CHECKSUM_BYTES, HEADER_BYTES, checksum, file_error};
use crate::log::Disk;
use crate::machine::GroupId;
use crate::storage::{Area, Change, StateStore, StorageError, key_range};

/// The segment files of a group of which the record store has no index.
pub struct UnindexedFiles<'a> {
    records: &'a dyn StateStore,
    group: GroupId,
    /// The length of the intact rows of each file, by its number.
    lengths: BTreeMap<u64, u64>,
    changes: Vec<Change>,
}

impl<'a> UnindexedFiles<'a> {
    /// Returns `None` if the group has an index.
    pub fn of(records: &'a dyn StateStore, group: GroupId) -> Result<Option<Self>, StorageError> {
        let (from, to) = key_range(group);
        let mut is_indexed = false;
        records.scan(Area::Events, &from, &to, &mut |_, _| {
            is_indexed = true;
            std::ops::ControlFlow::Break(())
        })?;
        let files = Self { records, group, lengths: BTreeMap::new(), changes: Vec::new() };
        Ok((!is_indexed).then_some(files))
    }

    /// Reads each file up to its first damaged row. `visit` gets the number of the file, and the number and value of each row.
    pub fn read(
        &mut self,
        disk: &dyn Disk,
        options: SegmentOptions,
        visit: &mut dyn FnMut(u64, u64, &[u8]),
    ) -> Result<(), StorageError> {
        let ids = super::recovery::list_files(disk)?;
        for id in ids.into_iter().filter(|id| id.group == self.group) {
            let bytes = read_file(disk, id).map_err(|error| file_error(id, error))?;
            let (mut offset, mut block_end) = (0, 0);
            while let Some(header) = bytes.get(offset..offset + HEADER_BYTES) {
                let (expected, length, number) = parse_header(header);
                let place = offset as u64;
                let row = bytes.get(offset..offset + length);
                let Some(row) =
                    row.filter(|row| checksum(id, place, &row[CHECKSUM_BYTES..]) == expected)
                else {
                    break;
                };
                if place >= block_end {
                    block_end = place + options.block_bytes;
                    let value = place.to_be_bytes().into();
                    self.changes.push(Change::Put(Area::Events, id.index_key(number), value));
                }
                visit(id.number, number, &row[HEADER_BYTES..]);
                offset += length;
            }
            self.lengths.insert(id.number, offset as u64);
        }
        Ok(())
    }

    /// Declares the files of the stream with this prefix in ascending order, each with the numbers of its rows.
    pub fn add_stream(&mut self, prefix: &[u8], files: impl Iterator<Item = (u64, Range<u64>)>) {
        let mut value = Vec::new();
        for (segment, numbers) in files {
            let file_bytes = self.lengths.get(&segment).copied().unwrap_or(0);
            StoredExtent { segment, numbers, file_bytes }.encode(&mut value);
        }
        if !value.is_empty() {
            self.changes.push(Change::Put(Area::Events, stream_key(prefix), value));
        }
    }

    /// Reports that no file was found for the rows up to this key.
    pub fn report_missing(&self, key: Vec<u8>) {
        let reason = "the index of the segment files is lost, and no file fits".into();
        self.records.damaged_groups().note_skipped(self.group, key, reason);
    }

    /// Stores the index in one batch.
    pub fn finish(self) -> Result<(), StorageError> {
        self.records.write(&self.changes)?;
        self.records.flush()
    }
}

fn read_file(disk: &dyn Disk, id: SegmentId) -> std::io::Result<Vec<u8>> {
    let file = disk.open(&id.file_name())?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_at(0, &mut bytes)?;
    Ok(bytes)
}
