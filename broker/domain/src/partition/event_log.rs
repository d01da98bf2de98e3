//! The counters of an event log. They determine the sequence number, offset and time of each event.
//!
//! Events are numbered in batches, without decoding them. The offset of an event is the offset of its batch, plus the
//! position of the event within the encoded batch. Offsets therefore increase strictly, and tell the size of all
//! preceding events. A restore, and a log that replaces a deleted one, leave a [`Gap`] in offsets and sequence numbers, so never subtract them.

use std::ops::Range;

use super::restore::{Gap, Gaps, RestoreTime};
use crate::error::{HubError, refuse};
use crate::event::StartPosition;
use crate::time::UnixMs;

/// The number of an event log in a partition. Each endpoint has its own log. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream(pub u32);

impl Stream {
    /// The log of the built-in endpoint, `events`.
    pub const BUILT_IN: Self = Self(0);

    /// The log for the dead letters of the endpoint with this log, unless it names another one. Since version 0.3.
    pub const fn dead_letters(self) -> Self {
        Self(self.0 | 1 << 31)
    }
}

/// The counters of an event log. They are stored as one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventLog {
    /// The oldest event that is not deleted. Equal to `next_sequence` if the log is empty.
    pub first_sequence: u64,
    /// The offset of the batch that contains this event.
    pub first_offset: u64,
    /// The sequence number after that of the last event. The next event gets it, unless it is the first after a restore.
    pub next_sequence: u64,
    /// The offset of the next batch.
    pub next_offset: u64,
    /// The offset of the last event. Keeps its value when this event is deleted.
    pub last_offset: u64,
    /// The time of the last event. Keeps its value when this event is deleted.
    pub last_enqueued: UnixMs,
    /// The numbers that restores have left out.
    pub gaps: Gaps,
}

/// A batch of events to append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewBatch {
    /// The number of events, at least 1.
    pub count: u32,
    /// The size of the encoded batch.
    pub bytes: u32,
    /// The position of the last event in the encoded batch; 0 if there is only one event.
    pub last_event_at: u32,
    /// The time at which the batch was proposed.
    pub stamped: UnixMs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchPosition {
    pub first_sequence: u64,
    pub last_sequence: u64,
    pub first_offset: u64,
    pub last_offset: u64,
    /// The time of all events.
    pub enqueued: UnixMs,
}

/// The position up to which events are deleted. It must be the start of a stored row or the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimMark {
    pub stream: Stream,
    /// The first event to keep.
    pub sequence: u64,
    /// The offset of the batch that contains this event.
    pub offset: u64,
}

impl EventLog {
    /// Assigns numbers to a batch. The time does not decrease, even if the clock of a new leader is behind, unless
    /// [`Command::SetEventTime`](super::Command::SetEventTime) permits it.
    pub fn append(&mut self, append: NewBatch) -> Result<BatchPosition, HubError> {
        let NewBatch { count, bytes, last_event_at, stamped } = append;
        if count == 0 || last_event_at >= bytes || (last_event_at == 0) != (count == 1) {
            return Err(HubError::Internal("inconsistent numbers of an event batch".into()));
        }
        if let Some(gap) = self.open_gap() {
            if self.is_empty() {
                self.first_sequence = gap.end_sequence;
                self.first_offset = gap.end_offset;
            }
            self.next_sequence = gap.end_sequence;
            self.next_offset = gap.end_offset;
        }
        let appended = BatchPosition {
            first_sequence: self.next_sequence,
            last_sequence: self.next_sequence + u64::from(count) - 1,
            first_offset: self.next_offset,
            last_offset: self.next_offset + u64::from(last_event_at),
            enqueued: stamped.max(self.last_enqueued),
        };
        self.next_sequence = appended.last_sequence + 1;
        self.next_offset += u64::from(bytes);
        self.last_offset = appended.last_offset;
        self.last_enqueued = appended.enqueued;
        Ok(appended)
    }

    /// Deletes events up to a position. Returns `false` if they were deleted before.
    pub fn trim(&mut self, position: TrimMark) -> bool {
        if position.sequence <= self.first_sequence || position.sequence > self.next_sequence {
            return false;
        }
        self.first_sequence = position.sequence;
        self.first_offset = position.offset.min(self.next_offset);
        true
    }

    /// Refuses start positions after the last event, with the texts of Azure Event Hubs. Such a position comes from a
    /// checkpoint of another log, for example of a hub that was created again.
    pub fn check_position(&self, position: StartPosition) -> Result<(), HubError> {
        let has_last = self.next_sequence > 0;
        let (what, value, last) = match position {
            StartPosition::Earliest
            | StartPosition::Latest
            | StartPosition::EnqueuedTime { .. } => return Ok(()),
            // Azure refuses the next event, too, but a consumer that starts there misses nothing.
            StartPosition::Sequence { value, inclusive: true } if value == self.next_sequence => {
                return Ok(());
            }
            StartPosition::Offset { value, .. } => {
                ("offset", value, has_last.then_some(self.last_offset))
            }
            StartPosition::Sequence { value, .. } => {
                ("sequence number", value, self.next_sequence.checked_sub(1))
            }
        };
        if last.is_some_and(|last| value <= last) {
            return Ok(());
        }
        let last = last.map_or_else(|| "-1".to_owned(), |last| last.to_string());
        refuse(format!(
            "The supplied {what} '{value}' is invalid. The last {what} in the system is '{last}'"
        ))
    }

    /// Whether a consumer can continue at this sequence number: no later event has expired, and it is not beyond the end. The
    /// events before it may be lost by a restore.
    pub fn can_continue_at(&self, sequence: u64) -> bool {
        let end = self.open_gap().map_or(self.next_sequence, |gap| gap.end_sequence);
        sequence <= end && self.count(sequence..self.first_sequence) == 0
    }

    pub fn is_empty(&self) -> bool {
        self.first_sequence == self.next_sequence
    }

    /// The size of all events in the log.
    pub fn bytes(&self) -> u64 {
        self.bytes_from(self.first_offset)
    }

    /// The size of the events from this offset on.
    pub fn bytes_from(&self, offset: u64) -> u64 {
        let gaps = self.gaps.iter().map(|gap| gap.start_offset..gap.end_offset);
        length_without(offset..self.next_offset, gaps)
    }

    /// The number of stored events from this sequence number on.
    pub fn count_from(&self, sequence: u64) -> u64 {
        self.count(sequence.max(self.first_sequence)..self.next_sequence)
    }

    /// The number of events with these sequence numbers, including deleted ones.
    pub fn count(&self, sequences: Range<u64>) -> u64 {
        length_without(sequences, self.gaps.iter().map(|gap| gap.start_sequence..gap.end_sequence))
    }

    /// Moves the end of a range of sequence numbers back to the start of the gap that precedes it, if there is one.
    pub fn skip_gap_before(&self, end: u64) -> u64 {
        let gap =
            self.gaps.iter().find(|gap| (gap.start_sequence..=gap.end_sequence).contains(&end));
        gap.map_or(end, |gap| gap.start_sequence)
    }

    /// Lets the next event continue above the numbers of all events that the backup does not have.
    pub fn skip_lost_numbers(&mut self, time: RestoreTime) {
        let open = self.open_gap();
        self.gaps.push(Gap {
            start_sequence: self.next_sequence,
            end_sequence: time
                .raise_sequence(open.map_or(self.next_sequence, |gap| gap.end_sequence)),
            start_offset: self.next_offset,
            end_offset: time.raise_offset(open.map_or(self.next_offset, |gap| gap.end_offset)),
        });
    }

    /// The gap of a restore that no event has followed yet.
    fn open_gap(&self) -> Option<Gap> {
        self.gaps.iter().next().filter(|gap| gap.start_sequence == self.next_sequence).copied()
    }

    /// An empty log that begins after the newest gap of this one. Its endpoint may have had events that the backup lacks.
    pub fn new_sibling(&self) -> Self {
        let newest = self.gaps.iter().take(1);
        let gaps = newest.map(|gap| Gap { start_sequence: 0, start_offset: 0, ..*gap });
        Self { gaps: gaps.collect(), ..Self::default() }
    }

    /// A number that changes with each restore. 0 before the first one.
    pub fn generation(&self) -> u64 {
        self.gaps.iter().next().map_or(0, |gap| gap.end_sequence)
    }

    /// Returns where a consumer continues whose unknown position can be that of an event that a restore has lost.
    pub fn find_restart(&self, position: StartPosition) -> Option<u64> {
        let mut gaps = self.gaps.iter();
        let gap = match position {
            StartPosition::Offset { value, .. } if value <= self.last_offset => {
                gaps.find(|gap| (gap.start_offset..gap.end_offset).contains(&value))
            }
            _ => gaps.next(),
        };
        gap.map(|gap| gap.start_sequence.max(self.first_sequence))
    }
}

fn length_without(range: Range<u64>, gaps: impl Iterator<Item = Range<u64>>) -> u64 {
    let overlaps =
        gaps.map(|gap| gap.end.min(range.end).saturating_sub(gap.start.max(range.start)));
    range.end.saturating_sub(range.start).saturating_sub(overlaps.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(count: u32, bytes: u32, last_event_at: u32, stamped: u64) -> NewBatch {
        NewBatch { count, bytes, last_event_at, stamped: UnixMs(stamped) }
    }

    #[test]
    fn append_assigns_numbers_without_gaps_and_increasing_times() {
        let mut log = EventLog::default();
        assert!(log.is_empty());
        for (batch, expected) in [
            (append(1, 50, 0, 1000), (0, 0, 0, 0, 1000)),
            (append(3, 200, 150, 1005), (1, 3, 50, 200, 1005)),
            (append(2, 80, 40, 900), (4, 5, 250, 290, 1005)),
            (append(1, 10, 0, 1006), (6, 6, 330, 330, 1006)),
        ] {
            let got = log.append(batch).unwrap();
            let BatchPosition {
                first_sequence,
                last_sequence,
                first_offset,
                last_offset,
                enqueued,
            } = got;
            assert_eq!(
                (first_sequence, last_sequence, first_offset, last_offset, enqueued.0),
                expected
            );
        }
        assert_eq!(log.bytes(), 340);
    }

    #[test]
    fn inconsistent_batch_changes_nothing() {
        let mut log = EventLog::default();
        for batch in
            [append(0, 10, 0, 1), append(1, 0, 0, 1), append(2, 10, 0, 1), append(2, 10, 10, 1)]
        {
            assert!(log.append(batch).is_err());
        }
        assert_eq!(log, EventLog::default());
    }

    #[test]
    fn positions_after_the_last_event_are_refused() {
        let mut log = EventLog::default();
        let offset = |value, inclusive| StartPosition::Offset { value, inclusive };
        let sequence = |value, inclusive| StartPosition::Sequence { value, inclusive };
        let check = |log: &EventLog, position, expected: Option<&str>| {
            let refused = log.check_position(position).err().map(|error| error.to_string());
            let expected = expected.map(|text| format!("invalid argument: The supplied {text}'"));
            assert_eq!(refused, expected, "{position:?}");
        };
        for inclusive in [true, false] {
            let none = "offset '0' is invalid. The last offset in the system is '-1";
            check(&log, offset(0, inclusive), Some(none));
        }
        let none = "sequence number '0' is invalid. The last sequence number in the system is '-1";
        check(&log, sequence(0, false), Some(none));
        check(&log, sequence(0, true), None);
        log.append(append(3, 100, 90, 1)).unwrap();
        log.trim(TrimMark { stream: Stream::BUILT_IN, sequence: 3, offset: 100 });
        for inclusive in [true, false] {
            check(&log, offset(90, inclusive), None);
            let late = "offset '91' is invalid. The last offset in the system is '90";
            check(&log, offset(91, inclusive), Some(late));
            check(&log, sequence(2, inclusive), None);
            let late =
                "sequence number '4' is invalid. The last sequence number in the system is '2";
            check(&log, sequence(4, inclusive), Some(late));
        }
        let late = "sequence number '3' is invalid. The last sequence number in the system is '2";
        check(&log, sequence(3, false), Some(late));
        check(&log, sequence(3, true), None);
        for position in [StartPosition::Earliest, StartPosition::Latest] {
            check(&log, position, None);
        }
        let time = UnixMs(u64::MAX);
        check(&log, StartPosition::EnqueuedTime { time, inclusive: false }, None);
    }

    #[test]
    fn trim_only_moves_forward_up_to_the_end() {
        let mut log = EventLog::default();
        log.append(append(10, 100, 90, 1)).unwrap();
        log.append(append(10, 100, 90, 1)).unwrap();
        let mark = |sequence, offset| TrimMark { stream: Stream::BUILT_IN, sequence, offset };
        assert!(!log.trim(mark(0, 0)));
        assert!(log.trim(mark(10, 100)));
        assert!(!log.trim(mark(10, 100)));
        assert!(!log.trim(mark(5, 50)));
        assert!(!log.trim(mark(21, 300)));
        assert_eq!((log.first_sequence, log.bytes()), (10, 100));
        assert!(log.trim(mark(20, 200)));
        assert!(log.is_empty());
        assert_eq!(log.append(append(1, 10, 0, 2)).unwrap().first_sequence, 20);
    }
}
