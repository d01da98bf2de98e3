//! Creates a new segment when the last one is full, and deletes or rewrites old segments.

use std::io;
use std::sync::Arc;

use super::frame::{DIRECTORY_BYTES, END_BYTES, FrameBuffer, FrameKind, HEADER_BYTES};
use super::index::Segment;
use super::record::{self, CHECKPOINT_BYTES};
use super::recovery::fatal;
use super::writer::Writer;
use super::{FOOTER, LogOptions, SegmentLog, segment_name};
use crate::log::LogError;
use crate::log::disk::{Disk, DiskFile, is_full, is_out_of_files};
use crate::machine::GroupId;

/// Bytes of copied entries in one frame.
const REWRITE_FRAME_BYTES_MAX: usize = 4 << 20;

impl SegmentLog {
    /// Continues in a new segment with space for a frame of `bytes`, and frees old segments.
    pub(super) fn make_space(&self, writer: &mut Writer, bytes: usize) -> Result<(), LogError> {
        match self.roll(writer, bytes) {
            Err(LogError::Full { .. }) if self.can_free_segment(writer) => {
                let mut frame = FrameBuffer::default();
                frame.begin();
                self.put(writer, &mut frame)?;
                self.roll(writer, bytes)?;
            }
            other => other?,
        }
        self.rewrite_oldest(writer)?;
        // The copies may have filled the new segment.
        if writer.fits(bytes) { Ok(()) } else { self.roll(writer, bytes) }
    }

    /// Whether the pending compactions fit into the reserve of the current segment, and writing them would free a
    /// segment.
    fn can_free_segment(&self, writer: &Writer) -> bool {
        let index = self.index.read();
        let compaction_bytes =
            index.pending_compactions.len() * (DIRECTORY_BYTES + CHECKPOINT_BYTES);
        let bytes = HEADER_BYTES + END_BYTES + compaction_bytes;
        writer.offset + bytes as u64 <= writer.end && index.compactions_would_free()
    }

    /// Continues in a new segment that has space for a frame of `bytes`.
    fn roll(&self, writer: &mut Writer, bytes: usize) -> Result<(), LogError> {
        let mut frame = FrameBuffer::default();
        frame.begin();
        let released = {
            let mut index = self.index.write();
            for (group, log) in &index.groups {
                let checkpoint = log.checkpoint();
                frame.part(*group, |buffer| record::put_checkpoint(buffer, *group, &checkpoint));
            }
            let groups = std::mem::take(&mut index.pending_compactions);
            (groups, std::mem::take(&mut index.released))
        };
        let created = create_segment(
            self.disk.as_ref(),
            &self.options,
            writer.segment + 1,
            writer.sequence + writer.jump + 1,
            &mut frame,
            bytes,
        );
        let mut index = self.index.write();
        let (file, offset, end) = match created {
            Ok(created) => created,
            Err(error) => {
                index.pending_compactions.extend(released.0);
                for (segment, bytes) in released.1 {
                    *index.released.entry(segment).or_default() += bytes;
                }
                return Err(match error {
                    LogError::Fatal { operation, source } => writer.fail(operation, source),
                    other => other,
                });
            }
        };
        if writer.offset <= writer.end {
            // Not synced. If a crash undoes it, recovery only cannot detect that the new segment is missing.
            let _ = writer.file.write_at(writer.end, &FOOTER);
        }
        writer.segment += 1;
        writer.sequence += std::mem::take(&mut writer.jump) + 1;
        writer.file = file.clone();
        writer.offset = offset;
        writer.refused = 0;
        writer.initialized = 0;
        writer.end = end;
        let bytes = end + FOOTER.len() as u64;
        index.segments.insert(writer.segment, Segment { file, bytes, live: 0 });
        index.apply_released(&released.1);
        let unused = index.take_unused();
        drop(index);
        self.delete(&unused);
        Ok(())
    }

    /// Deletes segments that no group needs. If that fails, the file uses disk space until the next start.
    pub(super) fn delete(&self, segments: &[u32]) {
        for segment in segments {
            let name = segment_name(*segment);
            if let Err(error) = self.disk.delete(&name) {
                tracing::warn!(%name, %error, "log segment could not be deleted");
            }
        }
    }

    /// Copies the live entries of the oldest segment into the newest, if less than half of the log is live.
    fn rewrite_oldest(&self, writer: &mut Writer) -> Result<(), LogError> {
        let mut work: Vec<(GroupId, Vec<u64>)> = Vec::new();
        {
            let index = self.index.read();
            let live: u64 = index.segments.values().map(|segment| segment.live).sum();
            let total: u64 = index.segments.values().map(|segment| segment.bytes).sum();
            let Some((&oldest, _)) = index.segments.first_key_value() else { return Ok(()) };
            if index.segments.len() <= self.options.rewrite_after || live * 2 > total {
                return Ok(());
            }
            for (&group, log) in &index.groups {
                let held = log.entries.iter().enumerate();
                let held = held.filter(|(_, location)| location.segment == oldest);
                let held = held.map(|(place, _)| log.start.index + 1 + place as u64);
                work.push((group, held.collect()));
            }
        }
        let mut frame = FrameBuffer::default();
        frame.begin();
        for (group, at) in work
            .into_iter()
            .flat_map(|(group, held)| held.into_iter().map(move |index| (group, index)))
        {
            let entry = match super::read::entries(&self.index, group, at, at + 1, u64::MAX) {
                Ok(entries) => entries,
                // The entry was compacted meanwhile.
                Err(LogError::Compacted { .. }) => continue,
                // The old segment is kept. The replica that needs the entry finds the damage when it reads the entry.
                Err(LogError::Damaged { .. }) => continue,
                Err(error) => return Err(error),
            };
            for entry in &entry {
                let size = DIRECTORY_BYTES + record::entry_bytes(entry);
                if !writer.fits(frame.sealed_bytes() + size) {
                    break;
                }
                frame.part(group, |buffer| record::put_entry(buffer, group, entry, true));
            }
            if frame.sealed_bytes() > REWRITE_FRAME_BYTES_MAX {
                self.put(writer, &mut frame)?;
                frame.begin();
            }
        }
        if frame.is_empty() { Ok(()) } else { self.put(writer, &mut frame) }
    }
}

/// Creates a durable segment that begins with `checkpoint` and has space for one more frame of `bytes`. Returns the
/// file, the offset after the checkpoint, and the end of the space for frames.
pub(super) fn create_segment(
    disk: &dyn Disk,
    options: &LogOptions,
    segment: u32,
    sequence: u64,
    checkpoint: &mut FrameBuffer,
    bytes: usize,
) -> Result<(Arc<dyn DiskFile>, u64, u64), LogError> {
    let name = segment_name(segment);
    // Up to a sixteenth of the segment is its reserve.
    let wanted = (checkpoint.sealed_bytes() + bytes + FOOTER.len()) as u64 * 16 / 15 + 1;
    let length = options.segment_bytes.max(wanted);
    let checkpoint = checkpoint.seal(segment, 0, sequence, FrameKind::Checkpoint);
    let created = disk.create(&name, length).map_err(|error| ("create", error)).and_then(|file| {
        file.write_at(0, checkpoint).map_err(|error| ("write", error))?;
        Ok(file)
    });
    let file = match created {
        Ok(file) => file,
        Err((_, error)) if is_full(&error) => {
            // Free the part that was allocated; the next attempt uses the name again.
            disk.delete(&name).or_else(ignore_missing).map_err(fatal("delete"))?;
            return Err(LogError::Full { needed: length });
        }
        Err((_, error)) if is_out_of_files(&error) => {
            tracing::error!(%error, "cannot create a log file; raise the open-file limit");
            return Err(LogError::Full { needed: length });
        }
        Err((operation, error)) => return Err(fatal(operation)(error)),
    };
    file.sync_data().map_err(fatal("fdatasync"))?;
    disk.sync_dir().map_err(fatal("fsync of the directory"))?;
    Ok((file, checkpoint.len() as u64, length - FOOTER.len() as u64))
}

fn ignore_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
