//! Rate limits for repeated log lines and for wrong join tokens.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::limits::REMEMBERED_MAX;

/// Counts events by subject in fixed periods.
pub(crate) struct Frequency<K> {
    period: Duration,
    counts: Mutex<HashMap<K, (u32, Instant)>>,
}

impl<K: Eq + Hash> Frequency<K> {
    pub(crate) fn new(period: Duration) -> Self {
        Self { period, counts: Mutex::default() }
    }

    /// Counts an event, and returns the number of earlier events of this subject in the period. If there are too many
    /// subjects, all counts are reset, so a subject can exceed its limit.
    pub(crate) fn count(&self, subject: K) -> u32 {
        let now = Instant::now();
        let mut counts = self.counts.lock();
        if counts.len() >= REMEMBERED_MAX {
            counts.retain(|_, (_, since)| now.duration_since(*since) < self.period);
            if counts.len() >= REMEMBERED_MAX {
                counts.clear();
            }
        }
        let (count, since) = counts.entry(subject).or_insert((0, now));
        if now.duration_since(*since) >= self.period {
            (*count, *since) = (0, now);
        }
        let before = *count;
        *count = before.saturating_add(1);
        before
    }

    /// The number of events of this subject in the period.
    pub(crate) fn get(&self, subject: &K) -> u32 {
        let counts = self.counts.lock();
        let current = counts.get(subject).filter(|(_, since)| since.elapsed() < self.period);
        current.map_or(0, |(count, _)| *count)
    }
}

/// Lets a log line through once a minute for each subject.
pub(crate) struct LogLimit(Frequency<String>);

impl Default for LogLimit {
    fn default() -> Self {
        Self(Frequency::new(Duration::from_secs(60)))
    }
}

impl LogLimit {
    /// Whether the line about this subject is due.
    pub(crate) fn is_due(&self, subject: impl Into<String>) -> bool {
        self.0.count(subject.into()) == 0
    }
}
