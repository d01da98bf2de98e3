//! The retention time and size of event logs.

use crate::partition::event_log::EventLog;
use crate::time::UnixMs;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Events are deleted after this time, in milliseconds.
    pub age_ms: u64,
    /// Maximum size of the events in one partition; the oldest ones are deleted first. `None` means no limit.
    pub bytes_max: Option<u64>,
}

/// A range of events that are deleted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventRange {
    pub first_offset: u64,
    /// The time of the last event.
    pub last_enqueued: UnixMs,
}

/// The limits that result from a [`Retention`] at a certain time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cutoff {
    enqueued: UnixMs,
    log: EventLog,
    bytes_max: u64,
}

impl Retention {
    /// The limits for a log at this time.
    pub fn cutoff(&self, log: &EventLog, now: UnixMs) -> Cutoff {
        Cutoff {
            enqueued: UnixMs(now.0.saturating_sub(self.age_ms)),
            log: *log,
            bytes_max: self.bytes_max.unwrap_or(u64::MAX),
        }
    }
}

impl Cutoff {
    /// Whether to keep a range of events. If a range is kept, all later ones are, too.
    pub fn keeps(&self, range: EventRange) -> bool {
        range.last_enqueued >= self.enqueued
            && self.log.bytes_from(range.first_offset) <= self.bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::{NewBatch, RestoreTime};

    #[track_caller]
    fn check(retention: Retention, first_offset: u64, last_enqueued: u64, keeps: bool) {
        let log = EventLog { next_offset: 1000, ..EventLog::default() };
        let range = EventRange { first_offset, last_enqueued: UnixMs(last_enqueued) };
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
    fn offsets_that_a_restore_left_out_have_no_size() {
        let mut log = EventLog { next_sequence: 9, next_offset: 990, ..EventLog::default() };
        log.skip_lost_numbers(RestoreTime(UnixMs(5)));
        log.append(NewBatch { count: 1, bytes: 10, last_event_at: 0, stamped: UnixMs(0) }).unwrap();
        assert_eq!(log.bytes(), 1000);
        let cutoff = Retention { age_ms: u64::MAX, bytes_max: Some(400) }.cutoff(&log, UnixMs(0));
        let range = |first_offset| EventRange { first_offset, last_enqueued: UnixMs(0) };
        assert!(!cutoff.keeps(range(599)) && cutoff.keeps(range(600)));
    }
}
