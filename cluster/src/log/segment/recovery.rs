//! Recovery: replays the segments and finds the position of the next frame.
//!
//! A crash can leave three things: a last frame with unwritten sectors, a newest segment whose first frame is torn, and
//! older segments whose deletion was undone. Everything else is damage. It affects only the groups that still need the
//! lost records: see [`Replay::finish`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::frame::{self, Frame, FrameBuffer, FrameKind};
use super::index::{FramePosition, Index, Segment};
use super::roll::create_segment;
use super::sequence::{following, is_next};
use super::writer::Writer;
use super::{FOOTER, LogOptions, SegmentLog, WriteMark, segment_id, segment_name};
use crate::log::disk::{Disk, DiskFile};
use crate::log::{GroupLog, LogError, LogStart};
use crate::machine::GroupId;

/// Size of the blocks in which a file is read again after a read error.
const READ_BYTES: usize = 4 << 10;
/// Zeros written at once when a torn tail is wiped.
const WIPE_CHUNK_BYTES: usize = 64 << 10;

pub(super) fn scan(
    shared: Arc<dyn Disk>,
    options: LogOptions,
    mark: u64,
) -> Result<LogScan, LogError> {
    let disk = &*shared;
    let names = disk.list().map_err(fatal("list"))?;
    let mut ids: Vec<u32> = names.iter().filter_map(|name| segment_id(name)).collect();
    ids.sort_unstable();
    for &id in &ids {
        check_format(disk, id)?;
    }
    let mut obsolete = Vec::new();
    drop_torn_newest(disk, &mut ids, &mut obsolete)?;
    // Segments are deleted oldest first and without a sync, so a crash may undo some deletions and leave gaps. Only the
    // segments after the last gap are replayed. If the gap is a lost file instead, `Replay::finish` finds that entries
    // are missing.
    let gap = ids.windows(2).rposition(|pair| pair[1] != pair[0] + 1);
    obsolete.extend(ids.drain(..gap.map_or(0, |place| place + 1)));

    let mut replay = Replay::default();
    let (mut newest, mut lost_end) = (None, None);
    for &id in &ids {
        let file = disk.open(&segment_name(id)).map_err(fatal("open"))?;
        let mut bytes = read_all(file.as_ref())?;
        let length = bytes.len() as u64;
        replay.index.segments.insert(id, Segment { file: file.clone(), bytes: length, live: 0 });
        let is_newest = ids.last() == Some(&id);
        let tail = replay.apply_segment(id, &mut bytes, is_newest)?;
        if is_newest {
            lost_end = replay.find_lost_end(id, &bytes, tail, mark);
            let torn_bytes =
                bytes[tail..].iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
            newest = Some(NewestSegment { id, file, length, tail: tail as u64, torn_bytes });
        }
    }
    // It is unknown which groups the lost frames have changed, so all groups count as damaged.
    if lost_end.is_some() && !options.is_only_copy {
        replay.sequence += 1;
        replay.lost = replay.sequence;
    }
    let sequence = replay.sequence;
    let has_holes = gap.is_some() || replay.lost > 0 || !replay.lost_parts.is_empty();
    let index = replay.finish();
    Ok(LogScan { disk: shared, options, index, sequence, newest, obsolete, lost_end, has_holes })
}

/// A log that was read, but not changed yet.
pub struct LogScan {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    index: Index,
    /// Sequence number of the last frame.
    sequence: u64,
    newest: Option<NewestSegment>,
    obsolete: Vec<u32>,
    lost_end: Option<&'static str>,
    has_holes: bool,
}

struct NewestSegment {
    id: u32,
    file: Arc<dyn DiskFile>,
    length: u64,
    /// The end of its last complete frame.
    tail: u64,
    /// Bytes after `tail`, up to the last one that is not zero.
    torn_bytes: usize,
}

impl LogScan {
    /// All groups with their durable state.
    pub fn groups(&self) -> Vec<(GroupId, GroupLog)> {
        super::list_groups(&self.index)
    }

    /// The evidence that synced writes are missing at the end, if there is any. Opening the
    /// [only copy](LogOptions::is_only_copy) erases it.
    pub fn lost_end(&self) -> Option<&'static str> {
        self.lost_end
    }

    /// Whether frames or segments before the last readable frame are missing or damaged.
    pub fn has_holes(&self) -> bool {
        self.has_holes
    }

    /// Prepares the files for writing. Each write then updates `mark`.
    ///
    /// A new log begins with the sequence number `first`. If it is secret, no client can send data that recovery takes for a frame.
    pub fn open(self, mark: Option<WriteMark>, first: u64) -> Result<SegmentLog, LogError> {
        let Self { disk, options, mut index, sequence, newest, mut obsolete, lost_end, .. } = self;
        let writer = match newest {
            Some(NewestSegment { id, file, length, tail, torn_bytes }) => {
                let offset = if lost_end.is_some() && !options.is_only_copy {
                    // The damage is left in place, so that the next start finds it too. The next write begins a new
                    // segment, whose checkpoint marks the damaged groups.
                    length
                } else {
                    wipe(file.as_ref(), id, tail, torn_bytes)?;
                    tail
                };
                // A killed process may have left frames that are only in the page cache. Recovery has accepted them, so they
                // must survive a power cut.
                file.sync_data().map_err(fatal("fdatasync"))?;
                Writer::new(id, file, offset, length.saturating_sub(FOOTER.len() as u64), sequence)
            }
            None => {
                // There is no segment, or the first one was torn by a crash during its creation.
                for id in obsolete.drain(..) {
                    disk.delete(&segment_name(id)).map_err(fatal("delete"))?;
                }
                let mut checkpoint = FrameBuffer::default();
                checkpoint.begin();
                let (file, offset, end) =
                    create_segment(&*disk, &options, 1, first, &mut checkpoint, 0)?;
                let bytes = end + FOOTER.len() as u64;
                index.segments.insert(1, Segment { file: file.clone(), bytes, live: 0 });
                Writer::new(1, file, offset, end, first)
            }
        };
        for id in obsolete {
            disk.delete(&segment_name(id)).map_err(fatal("delete"))?;
        }
        disk.sync_dir().map_err(fatal("fsync of the directory"))?;
        Ok(SegmentLog { disk, options, index: index.into(), writer: writer.into(), mark })
    }
}

/// Refuses a segment in an obsolete format. Recovery would mistake it for damage, and erase it.
fn check_format(disk: &dyn Disk, id: u32) -> Result<(), LogError> {
    let segment = segment_name(id);
    let file = disk.open(&segment).map_err(fatal("open"))?;
    let mut magic = [0; 4];
    // The two magic numbers differ in only one bit, so a segment that can be repaired has the current format.
    if file.read_at(0, &mut magic).is_ok()
        && magic == frame::OBSOLETE_MAGIC
        && !frame::repair_bit_flip(&mut read_all(file.as_ref())?, id, 0, None)
    {
        return Err(LogError::ObsoleteFormat { segment });
    }
    Ok(())
}

/// Drops the newest segment if it has no complete frame. A crash interrupted its creation, so nothing in it was
/// acknowledged.
fn drop_torn_newest(
    disk: &dyn Disk,
    ids: &mut Vec<u32>,
    obsolete: &mut Vec<u32>,
) -> Result<(), LogError> {
    let Some(&newest) = ids.last() else { return Ok(()) };
    let file = disk.open(&segment_name(newest)).map_err(fatal("open"))?;
    let mut bytes = read_all(file.as_ref())?;
    let is_torn = match frame::parse(&bytes, newest, 0) {
        Ok(frame) => frame.has_gap(&bytes, 0),
        Err(_) => !frame::repair_bit_flip(&mut bytes, newest, 0, None),
    };
    if is_torn && frame::later_frame(&bytes, newest, 1, 1..u64::MAX).is_none() {
        let name = segment_name(newest);
        if ids.len() == 1 && newest != 1 {
            tracing::error!(segment = name, "the only log segment is damaged; its log is lost");
        } else {
            tracing::info!(segment = name, "unfinished log segment is dropped");
        }
        ids.pop();
        obsolete.push(newest);
    }
    Ok(())
}

/// Replays the segments in order, and tracks which frames are lost.
#[derive(Default)]
struct Replay {
    index: Index,
    /// Sequence number of the last frame.
    sequence: u64,
    is_started: bool,
    /// Highest sequence number of a frame that cannot be read.
    lost: u64,
    /// For each group, the highest sequence number of a frame whose part for this group is damaged.
    lost_parts: BTreeMap<GroupId, u64>,
}

impl Replay {
    /// Applies the frames of a segment. Returns the offset after the last one.
    fn apply_segment(
        &mut self,
        id: u32,
        bytes: &mut [u8],
        is_newest: bool,
    ) -> Result<usize, LogError> {
        let mut offset = 0;
        loop {
            let why = match frame::parse(bytes, id, offset) {
                Ok(frame) => {
                    let end = offset + frame.bytes;
                    let is_torn = is_newest
                        && frame.has_gap(bytes, offset)
                        && frame::later_frame(bytes, id, end, following(frame.sequence, end))
                            .is_none();
                    if is_torn {
                        return Ok(offset);
                    }
                    self.apply_frame(id, offset, &frame)?;
                    offset = end;
                    continue;
                }
                Err(why) => why,
            };
            let next = self.is_started.then_some(self.sequence + 1);
            // The numbers can jump at the start of a segment.
            if frame::repair_bit_flip(bytes, id, offset, next.filter(|_| offset > 0)) {
                let segment = segment_name(id);
                tracing::warn!(segment, offset, "a changed bit in the log was corrected");
                continue;
            }
            let sequences = next.map_or(2..u64::MAX, |next| following(next, offset));
            let Some(next) = frame::later_frame(bytes, id, offset, sequences) else {
                return Ok(offset);
            };
            tracing::error!(
                segment = segment_name(id),
                offset,
                next,
                "log is damaged: {why}, but another frame follows"
            );
            offset = next;
        }
    }

    /// Returns the evidence if frames are lost after the last readable one, which ends at `tail` of the newest segment.
    fn find_lost_end(&self, id: u32, bytes: &[u8], tail: usize, mark: u64) -> Option<&'static str> {
        let what = if bytes.ends_with(&FOOTER) {
            "the next segment is missing"
        } else if tail == bytes.len() {
            "the file is too short"
        } else if frame::is_written(bytes, tail) {
            "the last frame cannot be read"
        } else if self.sequence < mark {
            "it ends before the last synced write"
        } else {
            return None;
        };
        tracing::error!(segment = segment_name(id), offset = tail, "log is damaged: {what}");
        Some(what)
    }

    fn apply_frame(
        &mut self,
        segment: u32,
        offset: usize,
        frame: &Frame<'_>,
    ) -> Result<(), LogError> {
        let is_first = !std::mem::replace(&mut self.is_started, true);
        if !is_first && frame.sequence <= self.sequence {
            let what = "frames are out of order".into();
            return Err(LogError::Damaged {
                segment: segment_name(segment),
                offset: offset as u64,
                what,
            });
        }
        if !is_first && !is_next(self.sequence, frame.sequence) {
            self.lost = frame.sequence - 1;
        }
        if is_first && frame.kind != FrameKind::Checkpoint {
            self.lost = frame.sequence - 1;
        }
        self.sequence = frame.sequence;
        let place = FramePosition {
            segment,
            frame: offset as u64,
            sequence: frame.sequence,
            kind: frame.kind,
        };
        for part in &frame.parts {
            let applied = if part.is_intact {
                self.index.apply(place, part, is_first)
            } else {
                Err("part checksum does not match")
            };
            let Err(what) = applied else { continue };
            let group = part.group;
            let name = segment_name(segment);
            tracing::error!(segment = name, offset, partition = %group, "log is damaged: {what}");
            self.lost_parts.insert(group, frame.sequence);
            // Breaks the chain of heads, so that the group's next write detects the loss.
            self.index.groups.entry(group).or_default().head = u64::MAX;
        }
        if frame.kind == FrameKind::Checkpoint {
            // A checkpoint lists all groups. Any other group in the index is stale, because of lost frames.
            let listed: BTreeSet<_> = frame.parts.iter().map(|part| part.group).collect();
            let known: Vec<_> = self.index.groups.keys().copied().collect();
            for group in known.into_iter().filter(|group| !listed.contains(group)) {
                self.index.forget(group);
            }
        }
        Ok(())
    }

    /// Decides which groups are damaged, and returns the index. A group is intact if a write or checkpoint after the
    /// loss confirms it. Its log then starts after the lost entries, which is harmless if their effects were flushed to
    /// the state store.
    fn finish(mut self) -> Index {
        for group in self.lost_parts.keys() {
            self.index.groups.entry(*group).or_default();
        }
        let mut moved = Vec::new();
        for (group, log) in &mut self.index.groups {
            let lost = self.lost_parts.get(group).copied().unwrap_or(0).max(self.lost);
            log.is_damaged |= lost > log.confirmed;
            // Finds the newest entry that is absent because its frame or segment is lost.
            let Some(place) = log.entries.iter().rposition(|entry| entry.segment == 0) else {
                continue;
            };
            let known =
                log.entries.iter().enumerate().skip(place).find(|(_, entry)| entry.term > 0);
            match known {
                Some((place, entry)) => {
                    let index = log.start.index + 1 + place as u64;
                    moved.push((*group, LogStart { index, term: entry.term }));
                }
                None => log.is_damaged = true,
            }
        }
        for (group, start) in moved {
            tracing::error!(
                partition = %group,
                index = start.index,
                "log entries up to this index are lost"
            );
            // Cannot fail: the entry exists.
            let _ = self.index.compact(group, start);
        }
        self.index
    }
}

/// Overwrites the bytes after the last complete frame of the newest segment with zeros.
fn wipe(file: &dyn DiskFile, segment: u32, tail: u64, bytes: usize) -> Result<(), LogError> {
    if bytes > 0 {
        let segment = segment_name(segment);
        tracing::info!(
            segment,
            offset = tail,
            bytes,
            "torn write at the end of the log is dropped"
        );
    }
    let zeros = vec![0; WIPE_CHUNK_BYTES.min(bytes)];
    (0..bytes).step_by(WIPE_CHUNK_BYTES).try_for_each(|done| {
        let part = &zeros[..zeros.len().min(bytes - done)];
        file.write_at(tail + done as u64, part).map_err(fatal("write"))
    })
}

fn read_all(file: &dyn DiskFile) -> Result<Vec<u8>, LogError> {
    let length = file.len().map_err(fatal("stat"))?;
    // Positions have 32 bits, so a longer file is not a segment.
    let length = length.min(u64::from(u32::MAX)) as usize;
    let mut bytes = vec![0; length];
    match file.read_at(0, &mut bytes) {
        Ok(count) => bytes.truncate(count),
        Err(error) => {
            tracing::error!(%error, "log is damaged: a part cannot be read");
            for (place, part) in bytes.chunks_mut(READ_BYTES).enumerate() {
                if file.read_at((place * READ_BYTES) as u64, part).is_err() {
                    // Zeros would look like a torn write instead of damage.
                    part.fill(0xff);
                }
            }
        }
    }
    Ok(bytes)
}

pub(super) fn fatal(operation: &'static str) -> impl Fn(std::io::Error) -> LogError {
    move |source| LogError::Fatal { operation, source }
}
