//! Delays log writes and commit messages a little, so that more commands share each of them.

use std::time::{Duration, Instant};

use super::limits::COMMIT_DELAY;

/// The deadlines of the engine thread, apart from its ticks.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    sync_interval: Duration,
    /// The earliest time for the next write if the node is busy.
    next_write: Option<Instant>,
    /// The last write had changes of several groups.
    was_shared: bool,
    is_holding: bool,
    announce_at: Option<Instant>,
}

impl Pacing {
    /// See [`NodeConfig::sync_interval`](super::NodeConfig::sync_interval).
    pub(super) fn new(sync_interval: Duration) -> Self {
        Self { sync_interval, ..Self::default() }
    }

    pub(super) fn on_write_started(&mut self, now: Instant, groups: usize) {
        self.was_shared = groups > 1;
        self.next_write = Some(now + self.sync_interval);
    }

    /// Returns whether the next write must wait. It does if changes have arrived during this one (`is_busy`), or if several
    /// groups have shared it. A client that waits for each reply is therefore never delayed by its own writes.
    pub(super) fn on_write_finished(&mut self, now: Instant, is_busy: bool) -> bool {
        self.is_holding = (is_busy || self.was_shared) && self.next_write > Some(now);
        self.is_holding
    }

    /// Returns `true` once when a write that had to wait may start.
    pub(super) fn take_release(&mut self, now: Instant) -> bool {
        let is_due = self.is_holding && self.next_write <= Some(now);
        self.is_holding &= !is_due;
        is_due
    }

    pub(super) fn on_commit(&mut self, now: Instant) {
        self.announce_at.get_or_insert(now + COMMIT_DELAY);
    }

    /// Returns `true` once when followers must be told of the commits.
    pub(super) fn take_announcement(&mut self, now: Instant) -> bool {
        self.announce_at.take_if(|at| *at <= now).is_some()
    }

    /// The next time at which something is due, but at most `limit`.
    pub(super) fn deadline(&self, limit: Instant) -> Instant {
        let release = self.next_write.filter(|_| self.is_holding);
        release.into_iter().chain(self.announce_at).fold(limit, Instant::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(4);

    #[test]
    fn only_a_busy_node_with_a_fast_disk_holds_its_next_write() {
        let start = Instant::now();
        let limit = start + 10 * INTERVAL;
        for (took, groups, is_busy, holds) in [
            (INTERVAL / 4, 1, true, true),
            (INTERVAL / 4, 2, false, true),
            (INTERVAL / 4, 1, false, false),
            (INTERVAL, 2, true, false),
        ] {
            let mut pacing = Pacing::new(INTERVAL);
            pacing.on_write_started(start, groups);
            assert_eq!(pacing.on_write_finished(start + took, is_busy), holds);
            assert_eq!(pacing.deadline(limit), if holds { start + INTERVAL } else { limit });
            assert!(!pacing.take_release(start + INTERVAL / 2));
            assert_eq!(pacing.take_release(start + INTERVAL), holds);
            assert_eq!(pacing.deadline(limit), limit);
        }
    }

    #[test]
    fn later_commits_do_not_postpone_the_announcement() {
        let start = Instant::now();
        let mut pacing = Pacing::new(INTERVAL);
        pacing.on_commit(start);
        pacing.on_commit(start + COMMIT_DELAY / 2);
        assert_eq!(pacing.deadline(start + 2 * COMMIT_DELAY), start + COMMIT_DELAY);
        assert!(!pacing.take_announcement(start + COMMIT_DELAY / 2));
        assert!(pacing.take_announcement(start + COMMIT_DELAY));
        assert!(!pacing.take_announcement(start + 2 * COMMIT_DELAY));
    }
}
