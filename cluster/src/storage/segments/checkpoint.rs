//! Moves rows from memory to the disk, and deletes the files that nothing refers to.
//!
//! A checkpoint changes nothing in memory until it is complete. After a full disk or too many open files, the next one writes
//! the same bytes to the same places. Any other error is permanent, and so is each failed sync.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Shared;
use super::keys::{SegmentId, StoredExtent, stream_key};
use super::overlay::Overlay;
use super::segment::{CHECKSUM_BYTES, Row, Segment, Storage, file_error};
use super::streams::Extents;
use crate::log::disk::{DiskFile, is_out_of_files};
use crate::partition::Defect;
use crate::storage::{Area, Change, StorageError};

/// Bytes after which a checkpoint waits for the disk, so that a sync of the log never waits for more.
const SYNC_BYTES: usize = 1 << 20;
/// Files that a checkpoint has open. They stay open until their sync, because the system may forget the write error of a
/// closed file.
const OPEN_FILES_MAX: usize = 64;
/// Time between two attempts on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two searches for unused files. Each deletion needs a flush.
const DELETE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after the deletion of a file, as a multiple of its duration. On a disk that discards freed blocks, syncs of the
/// log wait for it.
const DELETE_PAUSE_FACTOR: u32 = 3;

/// The state that one checkpoint leaves to the next.
pub(super) struct Checkpoints {
    /// The segments that may have a file.
    files: BTreeMap<SegmentId, Arc<Segment>>,
    /// The changed streams of the running checkpoint, and of failed ones.
    streams: BTreeMap<Arc<[u8]>, Extents>,
}

impl Checkpoints {
    pub(super) fn new(files: BTreeMap<SegmentId, Arc<Segment>>) -> Self {
        Self { files, streams: BTreeMap::new() }
    }

    /// The files that no stream, reader or view refers to. Nothing can refer to them again.
    fn list_unused(&self) -> Vec<SegmentId> {
        let unused = self.files.values().filter(|segment| Arc::strong_count(segment) == 1);
        unused.map(|segment| segment.id()).collect()
    }

    /// Stores the changed streams together with `changes`. Returns the bytes by which the files have grown.
    fn store(&mut self, storage: &Storage, mut changes: Vec<Change>) -> Result<u64, StorageError> {
        let mut writer = Writer::new(storage, &mut changes);
        let mut lengths = BTreeMap::new();
        let streams = self.streams.iter();
        let segments =
            streams.flat_map(|(prefix, list)| list.iter().map(move |one| (prefix, &one.segment)));
        for (prefix, segment) in segments {
            // Later rows of the segment are included. The stored extent hides them.
            let rows = segment.list_unwritten();
            if let Some(last) = rows.last().filter(|_| !lengths.contains_key(&segment.id())) {
                self.files.insert(segment.id(), Arc::clone(segment));
                lengths.insert(segment.id(), last.end());
                writer.append(segment.id(), prefix, &rows)?;
            }
        }
        writer.finish()?;
        changes.extend(self.streams.iter().map(|(prefix, list)| to_row(prefix, list, &lengths)));
        storage.records.write(&changes)?;
        self.streams.clear();
        let mut growth = 0;
        for (id, length) in lengths {
            let segment = &self.files[&id];
            growth += length - segment.file_bytes();
            segment.set_written(length);
        }
        Ok(growth)
    }
}

/// The row of a stream, after some of its files have grown to these lengths.
fn to_row(prefix: &[u8], extents: &Extents, lengths: &BTreeMap<SegmentId, u64>) -> Change {
    if extents.is_empty() {
        return Change::Delete(Area::Events, stream_key(prefix));
    }
    let mut value = Vec::new();
    for extent in extents.iter() {
        let id = extent.segment.id();
        let file_bytes = lengths.get(&id).copied().unwrap_or_else(|| extent.segment.file_bytes());
        let numbers = extent.numbers.clone();
        StoredExtent { segment: id.number, numbers, file_bytes }.encode(&mut value);
    }
    Change::Put(Area::Events, stream_key(prefix), value)
}

fn open_error(id: SegmentId, error: io::Error) -> StorageError {
    if !is_out_of_files(&error) {
        return file_error(id, error);
    }
    let message = format!("segment file {}: {error}; raise the open-file limit", id.file_name());
    StorageError::Engine { message, full: true }
}

/// Permanent even if the disk is only full: the system may have dropped the data, and would not report this again.
fn sync_error(name: &str, error: &io::Error) -> StorageError {
    StorageError::Engine { message: format!("sync of {name}: {error}"), full: false }
}

/// Appends rows to files, and collects their index.
struct Writer<'a> {
    storage: &'a Storage,
    index: &'a mut Vec<Change>,
    buffer: Vec<u8>,
    unsynced: Vec<(SegmentId, Arc<dyn DiskFile>)>,
    unsynced_bytes: usize,
    has_new_files: bool,
}

impl<'a> Writer<'a> {
    fn new(storage: &'a Storage, index: &'a mut Vec<Change>) -> Self {
        let (buffer, unsynced) = Default::default();
        Self { storage, index, buffer, unsynced, unsynced_bytes: 0, has_new_files: false }
    }

    fn append(&mut self, id: SegmentId, prefix: &[u8], rows: &[Row]) -> Result<(), StorageError> {
        let file = self.open(id).map_err(|error| open_error(id, error))?;
        if let Some(first) = rows.first().filter(|row| file.len().is_ok_and(|len| len < row.offset))
        {
            self.report_lost_rows(id, prefix, first);
        }
        let mut block_end = 0;
        for (place, row) in rows.iter().enumerate() {
            // A failed checkpoint may have created the file.
            self.has_new_files |= row.offset == 0;
            if row.offset >= block_end {
                block_end = row.offset + self.storage.options.block_bytes;
                let offset = row.offset.to_be_bytes().to_vec();
                self.index.push(Change::Put(Area::Events, id.index_key(row.number), offset));
            }
            row.encode(id, &mut self.buffer);
            if row.offset == 0 {
                let checksum = self.buffer[..CHECKSUM_BYTES].to_vec();
                self.index.push(Change::Put(Area::Events, id.checksum_key(), checksum));
            }
            if self.buffer.len() >= SYNC_BYTES || place + 1 == rows.len() {
                self.write(id, &file, row.end())?;
            }
        }
        Ok(())
    }

    /// Reports that a file has lost the rows before `next`.
    fn report_lost_rows(&mut self, id: SegmentId, prefix: &[u8], next: &Row) {
        self.has_new_files = true;
        let damage = self.storage.records.damaged_groups();
        let reason = format!("segment file {} was deleted or cut", id.file_name());
        if damage.is_only_copy(id.group) {
            let key = [prefix, &next.number.saturating_sub(1).to_be_bytes()].concat();
            damage.note_skipped(id.group, key, reason);
        } else {
            tracing::error!(partition = %id.group, reason, "events are lost on this node");
            damage.insert(id.group);
        }
    }

    fn open(&self, id: SegmentId) -> io::Result<Arc<dyn DiskFile>> {
        let name = id.file_name();
        match self.storage.disk.open(&name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.storage.disk.create(&name, 0)
            }
            opened => opened,
        }
    }

    /// Writes the buffer, which ends at the offset `end`.
    fn write(
        &mut self,
        id: SegmentId,
        file: &Arc<dyn DiskFile>,
        end: u64,
    ) -> Result<(), StorageError> {
        match file.write_at(end - self.buffer.len() as u64, &self.buffer) {
            Err(_) if self.storage.has_defect(Defect::IgnoreFullDisk) => {}
            written => written.map_err(|error| file_error(id, error))?,
        }
        file.start_sync();
        self.unsynced.push((id, Arc::clone(file)));
        self.unsynced_bytes += self.buffer.len();
        self.buffer.clear();
        let has_many = self.unsynced.len() >= OPEN_FILES_MAX
            && !self.storage.has_defect(Defect::UnlimitedOpenFiles);
        if self.unsynced_bytes >= SYNC_BYTES || has_many {
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.unsynced_bytes = 0;
        for (id, file) in self.unsynced.drain(..) {
            if self.storage.has_defect(Defect::RecordsBeforeSegments) {
                continue;
            }
            match file.sync_data() {
                Err(_) if self.storage.has_defect(Defect::IgnoreFailedSync) => {}
                synced => synced.map_err(|error| sync_error(&id.file_name(), &error))?,
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), StorageError> {
        self.sync()?;
        if !self.has_new_files || self.storage.has_defect(Defect::ForgetSegmentNames) {
            return Ok(());
        }
        self.storage.disk.sync_dir().map_err(|error| sync_error("the directory of events", &error))
    }
}

impl Shared {
    /// Gives all earlier writes to the record store, together with `changes`.
    pub(super) fn checkpoint(
        &self,
        checkpoints: &mut Checkpoints,
        mut changes: Vec<Change>,
    ) -> Result<(), StorageError> {
        let (records, event_bytes) = {
            let mut state = self.state.write();
            if let Some(failure) = state.failure.as_ref().filter(|failure| !failure.is_full()) {
                return Err(failure.clone());
            }
            self.begun.fetch_add(1, Ordering::SeqCst);
            checkpoints.streams.extend(state.streams.take_changed());
            state.newer_records = Some(Overlay::default());
            (state.records.clone(), state.event_bytes)
        };
        changes.extend(records.to_changes());
        let result = checkpoints.store(&self.storage, changes);
        let mut state = self.state.write();
        let mut unused = state.newer_records.take().unwrap_or_default();
        if let Ok(growth) = result {
            std::mem::swap(&mut state.records, &mut unused);
            state.event_bytes -= event_bytes;
            self.file_bytes.fetch_add(growth, Ordering::Relaxed);
        }
        let former = std::mem::replace(&mut state.failure, result.clone().err());
        self.update_buffered(&state);
        // The rows are freed without the lock.
        drop(state);
        if let Err(error) = &result
            && former.is_none_or(|former| former.is_full() != error.is_full())
        {
            tracing::error!(%error, "cannot write the applied state");
        }
        result.map(drop)
    }

    /// Also makes the unused files obsolete.
    pub(super) fn flush(&self) -> Result<(), StorageError> {
        let mut checkpoints = self.checkpoints.lock();
        // The changes that have made these files unused are in this checkpoint or an earlier one.
        let unused = checkpoints.list_unused();
        let indexes = unused.iter().map(|id| id.index_keys());
        let indexes = indexes.map(|keys| Change::DeleteRange(Area::Events, keys.start, keys.end));
        self.checkpoint(&mut checkpoints, indexes.collect())?;
        drop(checkpoints);
        let is_early = self.storage.has_defect(Defect::DeleteBeforeFlush);
        let flushed = self.storage.records.flush();
        if flushed.is_ok() || is_early {
            let mut checkpoints = self.checkpoints.lock();
            let unused = unused.iter().filter_map(|id| checkpoints.files.remove(id));
            self.obsolete.lock().extend(unused);
        }
        flushed
    }

    /// Deletes one obsolete file. Returns `false` if no file is obsolete.
    ///
    /// It needs no sync, and can ignore errors: the next start finds the file again.
    pub(super) fn delete_next(&self) -> bool {
        let Some(segment) = self.obsolete.lock().pop() else { return false };
        let file = segment.id().file_name();
        match self.storage.disk.delete(&file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(file, %error, "cannot delete a segment file");
            }
            Ok(()) | Err(_) => {
                self.file_bytes.fetch_sub(segment.file_bytes(), Ordering::Relaxed);
            }
        }
        true
    }

    /// Returns `false` if a checkpoint has failed. Writers get its error.
    pub(super) fn maintain(&self) -> bool {
        let before = self.file_bytes.load(Ordering::Relaxed);
        let is_due = self.is_checkpoint_due(&self.state.read());
        let is_working =
            !is_due || self.checkpoint(&mut self.checkpoints.lock(), Vec::new()).is_ok();
        // On a slow disk, one checkpoint follows the other. Deletions must keep up with them.
        while self.file_bytes.load(Ordering::Relaxed) > before && self.delete_next() {}
        is_working
    }

    /// The thread of the store. A write wakes it if a checkpoint is due, and so does each flush.
    pub(super) fn keep_maintaining(&self) {
        let mut next_deletion = Instant::now() + DELETE_INTERVAL;
        while !self.is_stopping.load(Ordering::Acquire) {
            let is_working = self.maintain();
            if Instant::now() >= next_deletion {
                let has_unused = !self.checkpoints.lock().list_unused().is_empty();
                if has_unused && let Err(error) = self.flush() {
                    tracing::debug!(%error, "unused segment files are not deleted yet");
                }
                next_deletion = Instant::now() + DELETE_INTERVAL;
            }
            let start = Instant::now();
            let pause = if self.delete_next() {
                start.elapsed() * DELETE_PAUSE_FACTOR
            } else if is_working {
                next_deletion.saturating_duration_since(start)
            } else {
                RETRY_INTERVAL
            };
            std::thread::park_timeout(pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::SegmentStore;
    use super::*;
    use crate::partition::Defects;
    use crate::storage::StateStore;
    use crate::testing::contract::event_key;
    use crate::testing::segment_model::small_options;
    use crate::testing::{MemoryStore, SimDisk};

    #[test]
    fn a_checkpoint_frees_as_much_obsolete_space_as_it_uses() {
        let disk = SimDisk::new(1);
        let options = small_options(Defects::default());
        let store =
            SegmentStore::open(Arc::new(MemoryStore::new()), Arc::new(disk.clone()), options)
                .unwrap();
        let put = |number| Change::Put(Area::Events, event_key(1, number), vec![7; 100]);
        store.write(&Vec::from_iter((0..500).map(put))).unwrap();
        store.flush().unwrap();
        let trim = Change::DeleteRange(Area::Events, event_key(1, 0), event_key(1, 500));
        store.write(&[trim]).unwrap();
        store.shared.flush().unwrap();
        let before = disk.used();
        store.write(&Vec::from_iter((500..600).map(put))).unwrap();
        store.maintain();
        assert!((before * 3 / 4..=before).contains(&disk.used()), "{} of {before}", disk.used());
    }
}
