//! Appends to the log: writes one frame, syncs it, and then updates the index.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::sync::Arc;

use super::frame::{DIRECTORY_BYTES, END_BYTES, FrameBuffer, FrameKind, HEADER_BYTES};
use super::index::{FramePosition, GroupIndex, Index};
use super::record::{self, CHECKPOINT_BYTES, HEAD_BYTES, Head, RESET_BYTES};
use super::{SegmentLog, WRITE_BYTES_MAX};
use crate::log::disk::{DiskFile, is_full};
use crate::log::{GroupWrite, LogError, LogStart, LogWrite};
use crate::machine::GroupId;

/// Space at the end of each segment that is reserved for recording compactions. On a full disk, this frees old
/// segments.
const RESERVE_BYTES_MAX: u64 = 256 << 10;
/// A larger encode buffer than this is not kept between writes.
const BUFFER_BYTES_KEPT: usize = 8 << 20;
/// Bytes of zeros that are written ahead of small frames.
const ZEROS_AHEAD_BYTES: u64 = 256 << 10;
/// Zeros of one write. After a larger one, Linux caches a large page, and counts all of it as written for each later frame.
static ZEROS: [u8; 4 << 10] = [0; 4 << 10];
/// Largest frame that gets zeros ahead of it. For larger ones, writing each block twice would cost more than it saves.
const SMALL_FRAME_BYTES_MAX: usize = 16 << 10;

/// The current segment, and the position of the next frame in it.
pub(super) struct Writer {
    pub segment: u32,
    pub file: Arc<dyn DiskFile>,
    pub offset: u64,
    /// End of the space for frames.
    pub end: u64,
    /// Sequence number of the last frame.
    pub sequence: u64,
    /// The sequence numbers to leave out before the next segment.
    pub jump: u64,
    /// Bytes after `offset` that a write may have changed before it failed on a full disk.
    pub refused: usize,
    /// End of the blocks that have been written, with frames or with zeros.
    pub initialized: u64,
    frame: FrameBuffer,
    /// The first failure; nothing is written after it.
    failed: Option<(&'static str, io::ErrorKind, String)>,
}

impl Writer {
    pub fn new(
        segment: u32,
        file: Arc<dyn DiskFile>,
        offset: u64,
        end: u64,
        sequence: u64,
    ) -> Self {
        let frame = FrameBuffer::default();
        Self {
            segment,
            file,
            offset,
            end,
            sequence,
            jump: 0,
            refused: 0,
            initialized: 0,
            frame,
            failed: None,
        }
    }

    /// Fails if an earlier write or sync has failed.
    pub fn check(&self) -> Result<(), LogError> {
        match &self.failed {
            None => Ok(()),
            Some((operation, kind, message)) => {
                let source = io::Error::new(*kind, format!("earlier failure: {message}"));
                Err(LogError::Fatal { operation, source })
            }
        }
    }

    pub fn fail(&mut self, operation: &'static str, source: io::Error) -> LogError {
        self.failed = Some((operation, source.kind(), source.to_string()));
        LogError::Fatal { operation, source }
    }

    pub fn fits(&self, bytes: usize) -> bool {
        self.offset + bytes as u64 <= self.end - reserve(self.end)
    }

    /// Writes and syncs a frame at the tail.
    fn put(&mut self, frame: &mut FrameBuffer) -> Result<(), LogError> {
        if self.refused > 0 {
            // Erases the rest of the failed write. Recovery would mistake it for a part of a later frame.
            self.write(&vec![0; self.refused])?;
            self.refused = 0;
        }
        let bytes = frame.seal(self.segment, self.offset, self.sequence + 1, FrameKind::Write);
        self.write(bytes)?;
        self.offset += bytes.len() as u64;
        self.sequence += 1;
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), LogError> {
        let written = self.file.write_at(self.offset, bytes);
        if let Err(error) = written.and_then(|()| self.initialize_after(bytes.len())) {
            // A copy-on-write file system can run out of space even inside a preallocated file. The bytes that were
            // written are not a valid frame, because the end marker is missing.
            if is_full(&error) {
                self.refused = self.refused.max(bytes.len());
                return Err(LogError::Full { needed: bytes.len() as u64 });
            }
            return Err(self.fail("write", error));
        }
        self.file.sync_data().map_err(|error| self.fail("fdatasync", error))
    }

    /// Writes zeros after a small frame that has reached new blocks. The first write to a preallocated block changes the
    /// metadata of the file. Its sync takes longer, and waits for the file system's journal, which compactions keep busy.
    fn initialize_after(&mut self, frame_bytes: usize) -> io::Result<()> {
        let start = self.offset + frame_bytes as u64;
        if start <= self.initialized || frame_bytes > SMALL_FRAME_BYTES_MAX {
            return Ok(());
        }
        let end = self.end.min(start + ZEROS_AHEAD_BYTES);
        self.initialized = end;
        let written = (start..end).step_by(ZEROS.len()).try_for_each(|offset| {
            self.file.write_at(offset, &ZEROS[..ZEROS.len().min((end - offset) as usize)])
        });
        match written {
            // The frame is complete, so it must not be reported as refused.
            Err(error) if is_full(&error) => Ok(()),
            other => other,
        }
    }
}

fn reserve(segment_bytes: u64) -> u64 {
    RESERVE_BYTES_MAX.min(segment_bytes / 16)
}

fn is_empty(write: &GroupWrite) -> bool {
    write.replica.is_none()
        && write.hard_state.is_none()
        && write.reset_to.is_none()
        && write.entries.is_empty()
}

/// Validates a write, and computes the [`Head`] of each group that it changes.
pub(super) fn heads(write: &LogWrite, index: &Index) -> Result<Vec<Option<Head>>, LogError> {
    let entries = write.groups.iter().flat_map(|(_, group)| &group.entries);
    let bytes: u64 = entries.map(|entry| entry.data.len() as u64 + 64).sum();
    let mut seen = HashSet::with_capacity(write.groups.len());
    let refused = if bytes + 128 * write.groups.len() as u64 > WRITE_BYTES_MAX {
        Some("one write is too large")
    } else if !write.groups.iter().all(|(group, _)| seen.insert(*group)) {
        Some("a group appears twice in one write")
    } else {
        None
    };
    if let Some(why) = refused {
        let source = io::Error::new(io::ErrorKind::InvalidInput, why);
        return Err(LogError::Fatal { operation: "encode", source });
    }
    let none = GroupIndex::default();
    let heads = write.groups.iter().map(|(group, write)| {
        let log = index.groups.get(group).filter(|_| !write.remove);
        head(*group, write, log.unwrap_or(&none))
    });
    heads.collect()
}

/// Computes the head of one group. Fails if the write would leave a gap in its log.
fn head(group: GroupId, write: &GroupWrite, log: &GroupIndex) -> Result<Option<Head>, LogError> {
    if is_empty(write) {
        return Ok(None);
    }
    let (start, last) = match write.reset_to {
        Some(start) => (start, start),
        None => (log.start, log.last()),
    };
    let base = match write.entries.first() {
        None => last,
        Some(first) if first.index <= start.index => {
            return Err(LogError::Compacted { group, index: first.index });
        }
        Some(first) if first.index > last.index + 1 => {
            return Err(LogError::Unavailable { group, index: first.index - 1 });
        }
        Some(first) if first.index == last.index + 1 => last,
        Some(first) => {
            let index = first.index - 1;
            LogStart { index, term: log.term(group, index)? }
        }
    };
    let hole = write.entries.windows(2).find(|pair| pair[1].index != pair[0].index + 1);
    if let Some(pair) = hole {
        return Err(LogError::Unavailable { group, index: pair[0].index + 1 });
    }
    Ok(Some(Head {
        replica: write.replica.or(log.replica),
        previous: log.head,
        base,
        state: write.hard_state.unwrap_or(log.hard_state),
    }))
}

/// Upper bound for the length of a write's frame.
fn frame_bytes(write: &LogWrite) -> usize {
    let mut bytes = HEADER_BYTES + END_BYTES;
    for (_, group) in &write.groups {
        let entries = group.entries.iter().map(record::entry_bytes);
        bytes += DIRECTORY_BYTES + HEAD_BYTES + RESET_BYTES + entries.sum::<usize>();
    }
    bytes
}

/// The groups whose compaction a frame records, and the bytes that this releases in each segment.
type Compactions = (BTreeSet<GroupId>, BTreeMap<u32, u64>);

impl SegmentLog {
    /// Appends a write as one frame, in a new segment if it does not fit into the last one.
    pub(super) fn append(&self, writer: &mut Writer, write: &LogWrite) -> Result<(), LogError> {
        let (heads, removes) = {
            let index = self.index.read();
            let removes = write.groups.iter().map(|(group, write)| {
                write.remove && index.groups.get(group).is_some_and(GroupIndex::is_present)
            });
            (heads(write, &index)?, removes.collect::<Vec<_>>())
        };
        let has_changes = heads.iter().any(Option::is_some) || removes.contains(&true);
        if !has_changes && !self.index.read().compactions_would_free() {
            return Ok(());
        }
        let bytes = frame_bytes(write);
        if !writer.fits(bytes) {
            self.make_space(writer, bytes)?;
        } else if writer.offset > self.options.segment_bytes || writer.jump > 0 {
            // The segment is from a start with larger ones, and would keep the log too long, or its sequence numbers are not secret.
            // A full disk keeps it in use.
            match self.make_space(writer, bytes) {
                Err(LogError::Full { .. }) if writer.fits(bytes) => {}
                other => other?,
            }
        }
        let mut frame = std::mem::take(&mut writer.frame);
        if frame.capacity() > BUFFER_BYTES_KEPT {
            frame = FrameBuffer::default();
        }
        frame.begin();
        for (((group, write), head), removes) in write.groups.iter().zip(&heads).zip(removes) {
            if removes {
                // A compaction of the old log must not be applied to the next one.
                self.index.write().pending_compactions.remove(group);
                frame.part(*group, |buffer| record::put_remove(buffer, *group));
            }
            let Some(head) = head else { continue };
            frame.part(*group, |buffer| {
                record::put_head(buffer, *group, head);
                if let Some(start) = write.reset_to {
                    record::put_reset(buffer, *group, start);
                }
                for entry in &write.entries {
                    record::put_entry(buffer, *group, entry, false);
                }
            });
        }
        let result = self.put(writer, &mut frame);
        writer.frame = frame;
        result
    }

    /// Adds the pending compactions to a frame, appends it, and updates the index.
    pub(super) fn put(&self, writer: &mut Writer, frame: &mut FrameBuffer) -> Result<(), LogError> {
        let (groups, released) = self.take_compactions(writer, frame);
        let offset = writer.offset;
        if let Err(error) = writer.put(frame) {
            let mut index = self.index.write();
            index.pending_compactions.extend(groups);
            for (segment, bytes) in released {
                *index.released.entry(segment).or_default() += bytes;
            }
            return Err(error);
        }
        let place = FramePosition {
            segment: writer.segment,
            frame: offset,
            sequence: writer.sequence,
            kind: FrameKind::Write,
        };
        let unused = {
            let mut index = self.index.write();
            for part in frame.parts() {
                if let Err(what) = index.apply(place, &part, false) {
                    return Err(writer.fail("index", io::Error::other(what)));
                }
            }
            index.apply_released(&released);
            index.take_unused()
        };
        self.delete(&unused);
        Ok(())
    }

    /// Adds the new start of each compacted log to a frame, if they fit into the segment including its reserve.
    fn take_compactions(&self, writer: &Writer, frame: &mut FrameBuffer) -> Compactions {
        let mut index = self.index.write();
        let compaction_bytes =
            index.pending_compactions.len() * (DIRECTORY_BYTES + CHECKPOINT_BYTES);
        if writer.offset + (frame.sealed_bytes() + compaction_bytes) as u64 > writer.end {
            return Compactions::default();
        }
        // For groups that the frame changes, a checkpoint of the state before the frame would contradict the changes.
        let changed: HashSet<GroupId> = frame.parts().map(|part| part.group).collect();
        let groups = std::mem::take(&mut index.pending_compactions);
        for group in &groups {
            if let Some(log) = index.groups.get(group) {
                let checkpoint = log.checkpoint();
                let start = log.start;
                frame.part(*group, |buffer| {
                    if changed.contains(group) {
                        record::put_start(buffer, *group, start)
                    } else {
                        record::put_checkpoint(buffer, *group, &checkpoint)
                    }
                });
            }
        }
        (groups, std::mem::take(&mut index.released))
    }
}
