//! Limits a number of events per second.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const SECOND_MICROS: u64 = 1_000_000;

/// Admits events at a limited rate. If fewer events arrive, it admits up to one second's worth of them at once.
#[derive(Debug)]
pub(crate) struct RateLimit {
    /// Microseconds for each event; `None` admits nothing.
    interval: Option<u64>,
    /// Time of the next event, if all events arrive at the maximum rate.
    next: AtomicU64,
}

impl RateLimit {
    pub(crate) fn new(per_second: u32) -> Self {
        let interval = SECOND_MICROS.checked_div(per_second.into());
        Self { interval, next: AtomicU64::new(0) }
    }

    /// Whether an event at this time is admitted. `now` is the time since any fixed point.
    pub(crate) fn admit(&self, now: Duration) -> bool {
        let Some(interval) = self.interval else { return false };
        let now = now.as_micros() as u64;
        let update = self.next.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |next| {
            let next = next.max(now.saturating_sub(SECOND_MICROS));
            (next <= now).then(|| next + interval)
        });
        update.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted(limit: &RateLimit, at_ms: u64, events: u32) -> usize {
        (0..events).filter(|_| limit.admit(Duration::from_millis(at_ms))).count()
    }

    #[test]
    fn unused_places_are_kept_for_one_second() {
        let limit = RateLimit::new(10);
        assert_eq!(admitted(&limit, 60_000, 1000), 11);
        assert_eq!(admitted(&limit, 60_050, 1000), 0);
        assert_eq!(admitted(&limit, 60_100, 1000), 1);
        assert_eq!(admitted(&limit, 60_600, 1000), 5);
        assert_eq!(admitted(&limit, 90_000, 1000), 11);
    }

    #[test]
    fn a_rate_of_zero_admits_nothing() {
        assert_eq!(admitted(&RateLimit::new(0), 60_000, 10), 0);
    }
}
