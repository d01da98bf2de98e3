//! The rule for deleting events (docs/reference/guarantees.md).

use crate::partition::event_log::EventLog;
use crate::time::UnixMs;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Events are deleted after this time, in milliseconds.
    pub age_ms: u64,
    /// Maximum size of the events in one partition; the oldest ones are deleted first. `None` means no limit.
    pub bytes_max: Option<u64>,
}

/// The events of a log that outlive the limits of the [`Retention`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// The first event that a consumer group needs. It outlives the retention time.
    pub unread: Option<u64>,
    /// The first event that waits for an endpoint, or is an unsent dead letter. It outlives both limits.
    pub undelivered: Option<u64>,
    /// Events before this time do not outlive the retention time.
    pub from: UnixMs,
}

/// A range of events that are deleted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventRange {
    pub first_offset: u64,
    /// The sequence number after that of the last event.
    pub end_sequence: u64,
    /// The time of the last event.
    pub last_enqueued: UnixMs,
}

/// The limits that result from a [`Retention`] at a certain time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cutoff {
    enqueued: UnixMs,
    log: EventLog,
    bytes_max: u64,
    holds: Holds,
}

impl Retention {
    /// The limits for a log at this time.
    pub fn cutoff(&self, log: &EventLog, now: UnixMs) -> Cutoff {
        Cutoff {
            enqueued: UnixMs(now.0.saturating_sub(self.age_ms)),
            log: *log,
            bytes_max: self.bytes_max.unwrap_or(u64::MAX),
            holds: Holds::default(),
        }
    }
}

impl Cutoff {
    /// Selects the events that are older than `time`. No size limit applies.
    pub fn before(log: &EventLog, time: UnixMs) -> Self {
        Retention { age_ms: 0, bytes_max: None }.cutoff(log, time)
    }

    /// The same limits with these exceptions.
    pub fn with_holds(self, holds: Holds) -> Self {
        Self { holds, ..self }
    }

    /// The counters of the log to which the limits apply.
    pub fn log(&self) -> &EventLog {
        &self.log
    }

    /// Whether to keep a range of events. If a range is kept, all later ones are, too.
    pub fn keeps(&self, range: EventRange) -> bool {
        let reaches = |first: Option<u64>| first.is_some_and(|first| first < range.end_sequence);
        let is_undelivered = reaches(self.holds.undelivered);
        let is_held = (is_undelivered || reaches(self.holds.unread))
            && range.last_enqueued >= self.holds.from;
        (is_held || range.last_enqueued >= self.enqueued)
            && (is_undelivered || self.log.bytes_from(range.first_offset) <= self.bytes_max)
    }
}

/// Finds the earliest time at which `bytes_before` reaches `needed`, so that the oldest events give way, and few more than
/// necessary. The result is at most `latest`.
pub fn find_give_way_time(
    needed: u64,
    latest: UnixMs,
    mut bytes_before: impl FnMut(UnixMs) -> u64,
) -> UnixMs {
    let (mut low, mut high, mut freed) = (0, latest.0, bytes_before(latest));
    while high - low > 1 && freed > needed.saturating_add(needed / 8) {
        let middle = low.midpoint(high);
        match bytes_before(UnixMs(middle)) {
            bytes if bytes >= needed => (high, freed) = (middle, bytes),
            _ => low = middle,
        }
    }
    UnixMs(high)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::{NewBatch, RestoreTime};

    #[track_caller]
    fn check(retention: Retention, first_offset: u64, last_enqueued: u64, keeps: bool) {
        let log = EventLog { next_offset: 1000, ..EventLog::default() };
        let range =
            EventRange { first_offset, end_sequence: 1, last_enqueued: UnixMs(last_enqueued) };
        assert_eq!(retention.cutoff(&log, UnixMs(5000)).keeps(range), keeps, "{range:?}");
    }

    #[test]
    fn events_older_than_the_retention_time_are_deleted() {
        let retention = Retention { age_ms: 1000, bytes_max: None };
        check(retention, 0, 3999, false);
        check(retention, 0, 4000, true);
        check(Retention { age_ms: u64::MAX, bytes_max: None }, 0, 0, true);
    }

    #[test]
    fn oldest_events_beyond_the_maximum_size_are_deleted() {
        let retention = Retention { age_ms: u64::MAX, bytes_max: Some(400) };
        check(retention, 599, 5000, false);
        check(retention, 600, 5000, true);
        check(Retention { age_ms: u64::MAX, bytes_max: Some(2000) }, 0, 5000, true);
    }

    #[test]
    fn readers_hold_events_beyond_the_time_and_endpoints_also_beyond_the_size() {
        let log = EventLog { next_sequence: 10, next_offset: 1000, ..EventLog::default() };
        // Event N has 100 bytes and the time N. The events from 8 on are within the retention time.
        for (bytes_max, unread, undelivered, from, first_kept) in [
            (None, None, None, 0, 8),
            (None, Some(3), None, 0, 3),
            (None, Some(9), None, 0, 8),
            (None, Some(4), Some(2), 0, 2),
            (None, Some(3), Some(2), 5, 5),
            (None, Some(3), Some(2), u64::MAX, 8),
            (Some(100), Some(3), None, 0, 9),
            (Some(100), Some(1), Some(3), 0, 3),
            (Some(100), None, Some(3), u64::MAX, 8),
        ] {
            let holds = Holds { unread, undelivered, from: UnixMs(from) };
            let cutoff =
                Retention { age_ms: 2, bytes_max }.cutoff(&log, UnixMs(10)).with_holds(holds);
            let kept = (0..10).filter(|&n| {
                cutoff.keeps(EventRange {
                    first_offset: 100 * n,
                    end_sequence: n + 1,
                    last_enqueued: UnixMs(n),
                })
            });
            assert!(kept.eq(first_kept..10), "{bytes_max:?} {holds:?}");
        }
    }

    #[test]
    fn only_as_many_events_give_way_as_the_disk_needs() {
        const START: u64 = 1_800_000_000_000;
        // A burst of 1,000 bytes in each millisecond, for one second.
        let bytes_before = |time: UnixMs| 1000 * time.0.saturating_sub(START).min(1000);
        let latest = UnixMs(START + 86_400_000);
        for (needed, freed) in
            [(1, 1000..=1000), (400_000, 400_000..=450_000), (1 << 30, 1_000_000..=1_000_000)]
        {
            let time = find_give_way_time(needed, latest, bytes_before);
            assert!(time <= latest && freed.contains(&bytes_before(time)), "{needed}");
        }
    }

    #[test]
    fn offsets_that_a_restore_left_out_have_no_size() {
        let mut log = EventLog { next_sequence: 9, next_offset: 990, ..EventLog::default() };
        log.skip_lost_numbers(RestoreTime(UnixMs(5)));
        log.append(NewBatch { count: 1, bytes: 10, last_event_at: 0, stamped: UnixMs(0) }).unwrap();
        assert_eq!(log.bytes(), 1000);
        let cutoff = Retention { age_ms: u64::MAX, bytes_max: Some(400) }.cutoff(&log, UnixMs(0));
        let range =
            |first_offset| EventRange { first_offset, end_sequence: 1, last_enqueued: UnixMs(0) };
        assert!(!cutoff.keeps(range(599)) && cutoff.keeps(range(600)));
    }
}
