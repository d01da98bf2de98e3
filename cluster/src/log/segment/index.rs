//! The in-memory index of the log: the location of each live entry, and the live bytes of each segment.
//!
//! Normal operation and recovery change it through the same [`Index::apply`], so a restart finds the same log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::frame::{FrameKind, Part};
use super::record::{Checkpoint, Head, Record};
use crate::log::disk::DiskFile;
use crate::log::{GroupLog, HardState, LogError, LogStart};
use crate::machine::{GroupId, ReplicaId};

/// Position of one entry's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// 0 if the entry is absent and its term is unknown.
    pub term: u64,
    /// 0 if the entry is absent: recovery has not found it in any segment.
    pub segment: u32,
    pub offset: u32,
    pub bytes: u32,
}

// One of these stays in memory for each live entry.
const _: () = assert!(size_of::<Location>() == 24);

const ABSENT: Location = Location { term: 0, segment: 0, offset: 0, bytes: 0 };

/// One group's log.
#[derive(Default)]
pub(super) struct GroupIndex {
    pub replica: Option<ReplicaId>,
    pub hard_state: HardState,
    pub start: LogStart,
    pub entries: VecDeque<Location>,
    /// Sequence number of the frame with the newest [`Head`].
    pub head: u64,
    /// Sequence number of the newest frame that states the group's hard state and last entry.
    pub confirmed: u64,
    /// Votes or entries of this group are lost.
    pub is_damaged: bool,
    /// The replica was removed. The group stays known, so that it is not created again.
    pub is_removed: bool,
}

impl GroupIndex {
    pub fn last_index(&self) -> u64 {
        self.start.index + self.entries.len() as u64
    }

    /// The last entry, or the start of an empty log.
    pub fn last(&self) -> LogStart {
        let term = self.entries.back().map_or(self.start.term, |entry| entry.term);
        LogStart { index: self.last_index(), term }
    }

    pub fn log(&self) -> GroupLog {
        GroupLog {
            replica: self.replica,
            hard_state: self.hard_state,
            start: self.start,
            last_index: self.last_index(),
            is_damaged: self.is_damaged,
        }
    }

    /// Whether the group has a replica here, or may have one.
    pub fn is_present(&self) -> bool {
        !self.is_removed || self.is_damaged
    }

    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            replica: self.replica,
            head: self.head,
            start: self.start,
            last: self.last(),
            state: self.hard_state,
            is_damaged: self.is_damaged,
            is_removed: self.is_removed,
        }
    }

    /// The entry at `index`.
    pub fn at(&self, group: GroupId, index: u64) -> Result<Location, LogError> {
        if index <= self.start.index {
            return Err(LogError::Compacted { group, index });
        }
        self.entries
            .get((index - self.start.index - 1) as usize)
            .copied()
            .ok_or(LogError::Unavailable { group, index })
    }

    /// The term at `index`, which may be the start of the log.
    pub fn term(&self, group: GroupId, index: u64) -> Result<u64, LogError> {
        if index == self.start.index {
            Ok(self.start.term)
        } else {
            Ok(self.at(group, index)?.term)
        }
    }
}

/// One file.
pub(super) struct Segment {
    pub file: Arc<dyn DiskFile>,
    pub bytes: u64,
    /// Bytes of its entries that are live. Compacted entries count until their compaction is on disk.
    pub live: u64,
}

/// Position of a part that is being applied.
#[derive(Clone, Copy)]
pub(super) struct FramePosition {
    pub segment: u32,
    /// Offset of the frame in its segment.
    pub frame: u64,
    pub sequence: u64,
    pub kind: FrameKind,
}

/// The whole log.
#[derive(Default)]
pub(super) struct Index {
    pub groups: BTreeMap<GroupId, GroupIndex>,
    pub segments: BTreeMap<u32, Segment>,
    /// Groups whose log was compacted, but whose new start is not on disk yet.
    pub pending_compactions: BTreeSet<GroupId>,
    /// Bytes of each segment that are no longer live once the new starts of those groups are on disk.
    pub released: BTreeMap<u32, u64>,
}

impl Index {
    /// Applies one part of a frame.
    ///
    /// `is_first` marks the first frame of a recovery. Its checkpoints create the groups, with absent entries.
    pub fn apply(
        &mut self,
        place: FramePosition,
        part: &Part<'_>,
        is_first: bool,
    ) -> Result<(), &'static str> {
        let base = place.frame + part.at as u64;
        for record in part.records() {
            match record? {
                Record::Checkpoint { group, checkpoint } if is_first => {
                    self.create_group(group, checkpoint, place.sequence)?;
                }
                Record::Checkpoint { group, checkpoint } => {
                    self.confirm(group, checkpoint, place.sequence);
                }
                _ if place.kind == FrameKind::Checkpoint => {
                    return Err("a checkpoint holds another record");
                }
                Record::Head { group, head } => self.apply_head(group, head, place.sequence),
                Record::Entry { group, index, term, at, bytes } => {
                    let location = locate(place.segment, base, at, bytes, term)?;
                    self.append(group, index, location)?;
                }
                Record::Moved { group, index, term, at, bytes } => {
                    let location = locate(place.segment, base, at, bytes, term)?;
                    self.replace(group, index, location)?;
                }
                Record::Reset { group, start } => self.reset(group, start),
                Record::Start { group, start } => {
                    for location in self.advance(group, start)? {
                        self.subtract_live(&location);
                    }
                }
                Record::Remove { group } => self.remove(group, place.sequence),
            }
        }
        Ok(())
    }

    /// Creates a group from the first checkpoint that recovery reads.
    fn create_group(
        &mut self,
        group: GroupId,
        checkpoint: Checkpoint,
        sequence: u64,
    ) -> Result<(), &'static str> {
        let Checkpoint { replica, head, start, last, state, is_damaged, is_removed } = checkpoint;
        let count = last.index.checked_sub(start.index).ok_or("a log ends before it starts")?;
        let count = usize::try_from(count).map_err(|_| "a log has too many entries")?;
        let mut entries = VecDeque::new();
        entries.try_reserve(count).map_err(|_| "a log has too many entries")?;
        entries.resize(count, ABSENT);
        if let Some(entry) = entries.back_mut() {
            entry.term = last.term;
        }
        let log = GroupIndex {
            replica,
            hard_state: state,
            start,
            entries,
            head,
            confirmed: sequence,
            is_damaged,
            is_removed,
        };
        self.groups.insert(group, log);
        Ok(())
    }

    /// Compares a group with a later checkpoint. If they differ, writes in between are lost, and the log continues
    /// after the checkpoint's last entry.
    fn confirm(&mut self, group: GroupId, checkpoint: Checkpoint, sequence: u64) {
        let log = self.groups.entry(group).or_default();
        let same = log.head == checkpoint.head
            && log.last_index() == checkpoint.last.index
            && log.hard_state == checkpoint.state;
        if !same {
            self.reset(group, checkpoint.last);
        }
        let log = self.groups.entry(group).or_default();
        log.replica = checkpoint.replica;
        log.head = checkpoint.head;
        log.hard_state = checkpoint.state;
        log.confirmed = sequence;
        log.is_removed = checkpoint.is_removed;
        // Without the term of its last entry, the log cannot be continued.
        let is_term_lost = !same && checkpoint.last.term == 0 && checkpoint.last.index > 0;
        log.is_damaged |= checkpoint.is_damaged || is_term_lost;
        if same && let Ok(dropped) = self.advance(group, checkpoint.start) {
            dropped.iter().for_each(|location| self.subtract_live(location));
        }
    }

    fn apply_head(&mut self, group: GroupId, head: Head, sequence: u64) {
        let log = self.groups.entry(group).or_default();
        if log.head != head.previous {
            // An earlier write is lost, and it is unknown which entries it changed.
            self.reset(group, head.base);
        } else if let Some(place) = head.base.index.checked_sub(log.start.index + 1)
            && let Some(entry) = log.entries.get_mut(place as usize)
            && entry.segment == 0
        {
            entry.term = head.base.term;
        }
        let log = self.groups.entry(group).or_default();
        log.replica = head.replica;
        log.hard_state = head.state;
        log.head = sequence;
        log.confirmed = sequence;
        log.is_removed = false;
    }

    fn reset(&mut self, group: GroupId, start: LogStart) {
        let log = self.groups.entry(group).or_default();
        log.start = start;
        let dropped = std::mem::take(&mut log.entries);
        dropped.iter().for_each(|location| self.subtract_live(location));
    }

    fn remove(&mut self, group: GroupId, sequence: u64) {
        let removed = GroupIndex { is_removed: true, confirmed: sequence, ..GroupIndex::default() };
        if let Some(log) = self.groups.insert(group, removed) {
            log.entries.iter().for_each(|location| self.subtract_live(location));
        }
    }

    /// Removes a group without leaving a record of its removal.
    pub fn forget(&mut self, group: GroupId) {
        if let Some(log) = self.groups.remove(&group) {
            log.entries.iter().for_each(|location| self.subtract_live(location));
        }
    }

    fn append(
        &mut self,
        group: GroupId,
        index: u64,
        location: Location,
    ) -> Result<(), &'static str> {
        let log = self.groups.entry(group).or_default();
        if index <= log.start.index {
            return Err("an entry is before the start of its log");
        }
        let keep = index - log.start.index - 1;
        if keep > log.entries.len() as u64 {
            return Err("entries are missing before this one");
        }
        let cut = log.entries.split_off(keep as usize);
        log.entries.push_back(location);
        cut.iter().for_each(|location| self.subtract_live(location));
        self.add_live(&location);
        Ok(())
    }

    /// Points an entry to its copy in a newer segment. Ignores the copy of an entry that was compacted meanwhile.
    fn replace(
        &mut self,
        group: GroupId,
        index: u64,
        location: Location,
    ) -> Result<(), &'static str> {
        let Some(log) = self.groups.get_mut(&group) else { return Ok(()) };
        let Some(place) = index.checked_sub(log.start.index + 1) else { return Ok(()) };
        let slot =
            log.entries.get_mut(place as usize).ok_or("a copy of an entry that does not exist")?;
        if slot.segment != 0 && slot.term != location.term {
            return Err("a copy differs from its entry");
        }
        let original = std::mem::replace(slot, location);
        self.subtract_live(&original);
        self.add_live(&location);
        Ok(())
    }

    /// Moves the start of a group's log forward, and returns the entries that this drops.
    pub fn advance(
        &mut self,
        group: GroupId,
        start: LogStart,
    ) -> Result<Vec<Location>, &'static str> {
        let Some(log) = self.groups.get_mut(&group) else { return Ok(Vec::new()) };
        let Some(count) = start.index.checked_sub(log.start.index).filter(|count| *count > 0)
        else {
            return Ok(Vec::new());
        };
        if count > log.entries.len() as u64 {
            return Err("a log starts after its end");
        }
        log.start = start;
        let dropped = log.entries.drain(..count as usize).collect();
        if log.entries.capacity() > 64 && log.entries.len() < log.entries.capacity() / 4 {
            log.entries.shrink_to(log.entries.len() * 2);
        }
        Ok(dropped)
    }

    fn subtract_live(&mut self, location: &Location) {
        if let Some(segment) = self.segments.get_mut(&location.segment) {
            segment.live -= u64::from(location.bytes);
        }
    }

    fn add_live(&mut self, location: &Location) {
        if let Some(segment) = self.segments.get_mut(&location.segment) {
            segment.live += u64::from(location.bytes);
        }
    }

    /// Drops a group's entries up to `start` from memory. Their bytes stay live until a frame records the new start.
    pub fn compact(&mut self, group: GroupId, start: LogStart) -> Result<(), &'static str> {
        for location in self.advance(group, start)? {
            *self.released.entry(location.segment).or_default() += u64::from(location.bytes);
        }
        self.pending_compactions.insert(group);
        Ok(())
    }

    /// Subtracts the bytes of compacted entries from their segments, after the new starts were written.
    pub fn apply_released(&mut self, released: &BTreeMap<u32, u64>) {
        for (segment, bytes) in released {
            if let Some(segment) = self.segments.get_mut(segment) {
                segment.live -= bytes;
            }
        }
    }

    /// Removes the oldest segments that no group needs from the list, and returns them. The newest segment always
    /// stays.
    pub fn take_unused(&mut self) -> Vec<u32> {
        let mut unused = Vec::new();
        while self.segments.len() > 1 {
            match self.segments.first_entry() {
                Some(oldest) if oldest.get().live == 0 => unused.push(oldest.remove_entry().0),
                _ => break,
            }
        }
        unused
    }

    /// Whether writing the pending compactions to disk would free the oldest segment.
    pub fn compactions_would_free(&self) -> bool {
        self.segments.len() > 1
            && self.segments.first_key_value().is_some_and(|(id, segment)| {
                segment.live == self.released.get(id).copied().unwrap_or(0)
            })
    }
}

fn locate(
    segment: u32,
    base: u64,
    at: usize,
    bytes: usize,
    term: u64,
) -> Result<Location, &'static str> {
    let offset = u32::try_from(base + at as u64).map_err(|_| "an entry is too far out")?;
    let bytes = u32::try_from(bytes).map_err(|_| "an entry is too long")?;
    Ok(Location { term, segment, offset, bytes })
}
