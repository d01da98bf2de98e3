//! The time at which a command on a queue is proposed. Commands delete all messages that have expired at their time.

use crate::c2d::{Entry, Queue};
use crate::time::UnixMs;

/// The result of [`Queue::time`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueTime {
    /// The time for the next command.
    pub now: UnixMs,
    /// The numbers of the messages that must not be delivered, although they are available at this time: they have expired, or
    /// may have.
    pub doubtful: Vec<u64>,
}

impl Queue {
    /// Chooses the time for a command, so that it deletes no message that may still be valid. `deadlines` returns the earliest
    /// and latest time at which a message expires; the clock may have been wrong when it arrived.
    ///
    /// As long as a queue contains such messages, it stays in the time of the former clock.
    pub fn time(&self, now: UnixMs, deadlines: impl Fn(&Entry) -> (UnixMs, UnixMs)) -> QueueTime {
        let known: Vec<_> = self.entries.iter().map(|entry| (entry, deadlines(entry))).collect();
        // The lock of a message has the time of its queue, too.
        let kept =
            known.iter().filter(|(entry, (_, latest))| now < *latest || entry.lock.is_some());
        let delay = kept.map(|(entry, (_, latest))| latest.0.saturating_sub(entry.expires.0));
        let time = UnixMs(now.0.saturating_sub(delay.max().unwrap_or(0)));
        let doubtful = known.iter().filter(|(entry, (earliest, latest))| {
            *earliest <= now && (now < *latest || time < entry.expires)
        });
        QueueTime { now: time, doubtful: doubtful.map(|(entry, _)| entry.sequence).collect() }
    }
}
