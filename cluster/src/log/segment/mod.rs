//! The log of all groups in append-only segment files: one write, one `fdatasync`.
//!
//! A [`LogWrite`] becomes one frame ([`frame`]), and recovery finds either the whole frame or nothing. Segments are
//! preallocated, so an append inside one cannot fail on a full disk. Each segment begins with a checkpoint of every
//! group's start, end and hard state. Older segments can therefore be deleted, oldest first, once no entry in them is
//! needed.
//!
//! A lagging or idle group would pin old segments forever. So if there are more than [`LogOptions::rewrite_after`]
//! segments and less than half of their bytes are live, each new segment begins with copies of the live entries of the
//! oldest one, which is then deleted.
//!
//! A failed write or sync poisons the log: every later write fails too. A full disk does not: the write has no effect
//! and may be retried. Damage affects only the groups whose records are lost. Read [`frame`], then `recovery`.
//!
//! Threads: one mutex for the writer, one read-write lock for the index; no lock is held while reading files.

mod frame;
mod index;
mod mark;
mod read;
mod record;
mod recovery;
mod roll;
mod sequence;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use self::index::Index;
pub use self::mark::WriteMark;
pub use self::recovery::LogScan;
pub use self::sequence::SECRET_SEQUENCES;
use self::writer::Writer;
use crate::log::disk::Disk;
use crate::log::{GroupLog, LogEntry, LogError, LogStore, LogWrite};
use crate::machine::GroupId;

/// Smallest allowed [`LogOptions::segment_bytes`].
pub const SEGMENT_BYTES_MIN: u64 = 4 << 10;
/// Largest allowed [`LogOptions::segment_bytes`]; positions inside a segment are 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Maximum size of an encoded [`LogWrite`]. A larger one is a fatal error; the limits of the engine are far below it.
pub const WRITE_BYTES_MAX: u64 = 1 << 30;

/// Written at the end of a segment when the next one is created. In the newest segment, it shows that a file is
/// missing.
const FOOTER: [u8; 4] = *b"IrNx";

/// How a [`SegmentLog`] uses its disk.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Size of one file, clamped to [`SEGMENT_BYTES_MIN`]..=[`SEGMENT_BYTES_MAX`]; a larger write gets a file of its
    /// own size.
    pub segment_bytes: u64,
    /// Segments that may exist before live entries of the oldest are copied forward. At least 2.
    pub rewrite_after: usize,
    /// No other node has this log. If its end is damaged, the node discards the end and continues, because no replica
    /// could replace it.
    pub is_only_copy: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, rewrite_after: 8, is_only_copy: false }
    }
}

/// [`LogStore`] over segment files.
pub struct SegmentLog {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    index: RwLock<Index>,
    writer: Mutex<Writer>,
    mark: Option<WriteMark>,
}

impl SegmentLog {
    /// Opens the log in `disk`, a directory of its own, and recovers it after a crash; a missing log is created.
    ///
    /// A torn write at the end is overwritten with zeros. Everything else is synced before this returns, so no record
    /// that was read can be lost later. Groups whose newest records are lost are reported as [`GroupLog::is_damaged`].
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<SegmentLog, LogError> {
        Self::scan(disk, options, 0)?.open(None, 1)
    }

    /// The first half of [`open`](Self::open), which changes no file. `mark` is the number in the [`WriteMark`], or 0.
    pub fn scan(disk: Arc<dyn Disk>, options: LogOptions, mark: u64) -> Result<LogScan, LogError> {
        let options = LogOptions {
            segment_bytes: options.segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX),
            rewrite_after: options.rewrite_after.max(2),
            ..options
        };
        recovery::scan(disk, options, mark)
    }

    /// Segment files in use.
    pub fn segments(&self) -> usize {
        self.index.read().segments.len()
    }
}

impl LogStore for SegmentLog {
    fn groups(&self) -> Vec<(GroupId, GroupLog)> {
        list_groups(&self.index.read())
    }

    fn group(&self, group: GroupId) -> Option<GroupLog> {
        self.index.read().groups.get(&group).filter(|log| log.is_present()).map(|log| log.log())
    }

    fn was_removed(&self, group: GroupId) -> bool {
        self.index.read().groups.get(&group).is_some_and(|log| !log.is_present())
    }

    fn write(&self, write: &LogWrite) -> Result<(), LogError> {
        let mut writer = self.writer.lock();
        writer.check()?;
        self.append(&mut writer, write)?;
        // A lost end counts as a write until the next one has marked the damaged groups.
        if let Some(mark) = self.mark.as_ref().filter(|_| writer.offset <= writer.end) {
            mark.store(writer.sequence);
        }
        Ok(())
    }

    fn entries(
        &self,
        group: GroupId,
        low: u64,
        high: u64,
        bytes_max: u64,
    ) -> Result<Vec<LogEntry>, LogError> {
        read::entries(&self.index, group, low, high, bytes_max)
    }

    fn term(&self, group: GroupId, index: u64) -> Result<u64, LogError> {
        match self.index.read().groups.get(&group) {
            Some(log) => log.term(group, index),
            None if index == 0 => Ok(0),
            None => Err(LogError::Unavailable { group, index }),
        }
    }

    fn compact(&self, group: GroupId, index: u64) -> Result<(), LogError> {
        let mut state = self.index.write();
        let log = state.groups.get(&group).ok_or(LogError::Unavailable { group, index })?;
        if index <= log.start.index {
            return Ok(());
        }
        let term = log.at(group, index)?.term;
        // Cannot fail: the entry exists.
        let _ = state.compact(group, crate::log::LogStart { index, term });
        Ok(())
    }

    fn find_surplus(&self, bytes_kept: u64) -> HashMap<GroupId, u64> {
        let index = self.index.read();
        let Some(first_kept) = find_position(&index, bytes_kept) else { return HashMap::new() };
        let surplus = index.groups.iter().filter_map(|(group, log)| {
            // Not a binary search, because copies of old entries can be in newer segments.
            let mut entries = log.entries.iter();
            let place =
                entries.rposition(|entry| (entry.segment, u64::from(entry.offset)) < first_kept)?;
            Some((*group, log.start.index + 1 + place as u64))
        });
        surplus.collect()
    }

    fn has_surplus_segment(&self) -> bool {
        self.index.read().compactions_would_free()
    }

    fn bytes(&self) -> u64 {
        self.index.read().segments.values().map(|segment| segment.bytes).sum()
    }

    fn writes(&self) -> u64 {
        self.writer.lock().sequence
    }

    fn conceal_writes(&self, random: u64) {
        let mut writer = self.writer.lock();
        writer.jump = sequence::choose_jump(writer.sequence, random);
    }
}

fn list_groups(index: &Index) -> Vec<(GroupId, GroupLog)> {
    let present = index.groups.iter().filter(|(_, log)| log.is_present());
    present.map(|(&group, log)| (group, log.log())).collect()
}

/// Segment and offset of the position that is `bytes` before the end of the newest entry. `None` if the log is shorter.
fn find_position(index: &Index, mut bytes: u64) -> Option<(u32, u64)> {
    let newest = index.groups.values().filter_map(|log| log.entries.back());
    let (last, end) =
        newest.map(|entry| (entry.segment, u64::from(entry.offset + entry.bytes))).max()?;
    for (&id, segment) in index.segments.range(..=last).rev() {
        let used = if id == last { end } else { segment.bytes };
        if bytes <= used {
            return Some((id, used - bytes));
        }
        bytes -= used;
    }
    None
}

/// File name of a segment.
fn segment_name(id: u32) -> String {
    format!("{id:08x}.log")
}

/// Id of a segment by its file name; 0 is never used.
fn segment_id(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".log").filter(|digits| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok().filter(|&id| id != 0 && segment_name(id) == name)
}
