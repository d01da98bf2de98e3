//! The numbers with which a restored hub continues.
//!
//! Clients remember numbers that the backup does not know: from the time after the backup, and from earlier restores. They
//! ignore data whose number is not higher. Only the clock orders all these hubs, so each counter jumps to a value that grows
//! with the time, and faster than the counter does in use.

use crate::time::UnixMs;
use crate::twin::Twin;

/// 1 January 2026, before the first backup.
const ORIGIN_MS: u64 = 1_767_225_600_000;
/// Growth of sequence numbers and ETags per second. JavaScript's numbers hold them for 285 years.
const SEQUENCES_PER_SECOND: u64 = 1_000_000;
/// Growth of the offsets of a partition per second. JavaScript's numbers hold them until 2061.
const OFFSETS_PER_SECOND: u64 = 8_000_000;
/// Growth of the versions of a twin per second. Firmware and the SDK for Java have 31 bits for them, enough until 2060.
const VERSIONS_PER_SECOND: u64 = 2;
/// A counter that is ahead of the clock jumps by the growth of this time.
const FALLBACK_SECONDS: u64 = 30 * 86_400;
const DAY_MS: u64 = 86_400_000;
/// A jump is recognized until the counter has used up the growth of this time. A second jump only wastes numbers.
const RECOGNIZED_MS: u64 = 100;
/// Gaps that an event log tells apart.
const GAPS_MAX: usize = 4;

/// The time of a restore.
#[derive(Clone, Copy, Debug)]
pub struct RestoreTime(pub UnixMs);

impl RestoreTime {
    /// The value with which a sequence number or the counter of an ETag continues.
    pub fn raise_sequence(self, restored: u64) -> u64 {
        self.raise(restored, SEQUENCES_PER_SECOND)
    }

    /// The time to which a sequence number or the counter of an ETag must jump, or `None` if it has made this jump.
    ///
    /// If the counter is ahead of this time, whole days are added. A repeated request therefore recognizes the result.
    pub(super) fn find_jump(self, counter: u64) -> Option<Self> {
        // A clock that was never set gives a jump, too.
        let time = self.0.0.max(ORIGIN_MS + 2 * DAY_MS + self.0.0 % DAY_MS);
        let Some(lead_ms) = (ORIGIN_MS + counter / (SEQUENCES_PER_SECOND / 1000)).checked_sub(time)
        else {
            return Some(Self(UnixMs(time)));
        };
        (lead_ms % DAY_MS >= RECOGNIZED_MS)
            .then_some(Self(UnixMs(time + (lead_ms / DAY_MS + 2) * DAY_MS)))
    }

    /// Raises a sequence number or the counter of an ETag, and returns `true`, unless it has made this jump.
    pub fn raise_once(self, counter: &mut u64) -> bool {
        self.find_jump(*counter).map(|time| *counter = time.raise_sequence(*counter)).is_some()
    }

    pub(super) fn raise_offset(self, restored: u64) -> u64 {
        self.raise(restored, OFFSETS_PER_SECOND)
    }

    /// Raises the versions and the ETag of a twin. This causes no notification of the device.
    pub fn raise_twin(self, twin: &mut Twin) {
        let is_seen = twin.desired_seen >= twin.desired.version;
        for version in [&mut twin.version, &mut twin.desired.version, &mut twin.reported.version] {
            *version = self.raise(*version, VERSIONS_PER_SECOND);
        }
        twin.etag_counter = self.raise_sequence(twin.etag_counter);
        if is_seen {
            twin.desired_seen = twin.desired.version;
        }
    }

    fn raise(self, restored: u64, per_second: u64) -> u64 {
        let elapsed_ms = u128::from(self.0.0.saturating_sub(ORIGIN_MS));
        let by_clock = (elapsed_ms * u128::from(per_second) / 1000) as u64;
        if by_clock > restored {
            by_clock
        } else {
            restored.saturating_add(FALLBACK_SECONDS * per_second)
        }
    }
}

/// The numbers of an event log that a restore has left out. The ends are not part of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// The sequence number after the last event of the backup.
    pub start_sequence: u64,
    /// The sequence number of the first event after the restore.
    pub end_sequence: u64,
    pub start_offset: u64,
    pub end_offset: u64,
}

/// The gaps of an event log, the newest first. Unused places contain an empty gap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gaps([Gap; GAPS_MAX]);

impl Gaps {
    /// The gaps, the newest first.
    pub fn iter(&self) -> impl Iterator<Item = &Gap> {
        self.0.iter().take_while(|gap| gap.end_sequence > 0)
    }

    /// Adds the newest gap. If there is no room, the two oldest become one. The events between them can still be read, but
    /// no longer count for sizes and backlogs.
    pub(super) fn push(&mut self, gap: Gap) {
        if self.iter().next().is_none_or(|newest| newest.start_sequence != gap.start_sequence) {
            self.0.rotate_right(1);
            let [dropped, .., oldest] = &mut self.0;
            if dropped.end_sequence > 0 {
                oldest.start_sequence = dropped.start_sequence;
                oldest.start_offset = dropped.start_offset;
            }
        }
        self.0[0] = gap;
    }
}

impl FromIterator<Gap> for Gaps {
    fn from_iter<I: IntoIterator<Item = Gap>>(newest_first: I) -> Self {
        let mut gaps = newest_first.into_iter();
        Self(std::array::from_fn(|_| gaps.next().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::{EventLog, NewBatch};

    fn at(seconds: u64) -> RestoreTime {
        RestoreTime(UnixMs(ORIGIN_MS + seconds * 1000))
    }

    fn append(log: &mut EventLog) -> (u64, u64) {
        let batch = NewBatch { count: 1, bytes: 10, last_event_at: 0, stamped: UnixMs(1) };
        let position = log.append(batch).unwrap();
        (position.first_sequence, position.first_offset)
    }

    #[test]
    fn numbers_increase_whichever_backup_is_restored() {
        let mut backups = vec![EventLog::default()];
        let mut newest = (0, 0);
        for (second, choice) in (1..).zip([0, 0, 2, 1, 3, 6, 5, 0]) {
            let mut log = backups[choice];
            log.skip_lost_numbers(at(second));
            backups.push(log);
            for _ in 0..3 {
                let (sequence, offset) = append(&mut log);
                assert!(sequence > newest.0 && offset > newest.1, "restore {second}");
                newest = (sequence, offset);
            }
            backups.push(log);
        }
    }

    #[test]
    fn numbers_increase_if_the_clock_is_behind() {
        for time in [at(0), at(1), RestoreTime(UnixMs(0))] {
            assert!(time.raise_sequence(5_000_000) > 1 << 40);
        }
    }

    #[test]
    fn a_running_partition_jumps_once_whatever_the_clock_shows() {
        let ahead = at(400 * 86_400 + 7).raise_sequence(0);
        for time in [RestoreTime(UnixMs(9_000)), at(0), at(400 * 86_400), at(800 * 86_400)] {
            for before in [0, 5, ahead] {
                let mut counter = before;
                assert!(time.raise_once(&mut counter), "{time:?}, {before}");
                assert!(counter >= before + 86_400 * SEQUENCES_PER_SECOND, "{time:?}, {before}");
                counter += 50;
                assert!(!time.raise_once(&mut counter), "{time:?}, {before}");
            }
        }
    }

    #[test]
    fn gaps_count_neither_as_events_nor_as_bytes() {
        let mut log = EventLog::default();
        append(&mut log);
        for restores in 1..=2 * GAPS_MAX as u64 {
            let before = (log.count_from(0), log.bytes(), log.next_sequence);
            log.skip_lost_numbers(at(restores));
            assert_eq!(log.next_sequence, before.2, "the last event is still the same");
            append(&mut log);
            let counted = 1 + restores.min(GAPS_MAX as u64);
            assert_eq!((log.count_from(0), log.bytes()), (counted, counted * 10));
        }
    }

    #[test]
    fn a_log_that_is_created_after_a_restore_begins_after_its_gap() {
        let mut built_in = EventLog::default();
        assert_eq!(append(&mut built_in.new_sibling()), (0, 0));
        built_in.skip_lost_numbers(at(1));
        let mut other = built_in.new_sibling();
        assert_eq!(append(&mut other), append(&mut built_in));
        assert_eq!((other.count_from(0), other.bytes()), (1, 10));
    }

    #[test]
    fn versions_of_twins_have_31_bits_and_cause_no_notification() {
        let mut twin = Twin::new(UnixMs(1));
        at(34 * 365 * 86_400).raise_twin(&mut twin);
        assert!((1 << 30..1 << 31).contains(&twin.version));
        assert_eq!(twin.desired_seen, twin.desired.version);
    }
}
