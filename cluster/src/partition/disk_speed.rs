//! Notices a slow disk by the duration of log writes, in ticks.

use super::engine::InFlight;
use super::limits::{HANGING_WRITE_TICKS, SLOW_DISK_SCORE, SLOW_DISK_SCORE_MAX, SLOW_WRITE_TICKS};

/// Classifies the disk as slow or fast, with a score that rises while writes are slow and falls otherwise.
#[derive(Debug, Default)]
pub(super) struct DiskSpeed {
    score: u32,
    is_slow: bool,
    is_hanging: bool,
}

impl DiskSpeed {
    pub(super) fn tick(&mut self, write: Option<&mut InFlight>) {
        let ticks = write.map_or(0, |write| {
            write.ticks += 1;
            write.ticks
        });
        self.is_hanging = ticks >= HANGING_WRITE_TICKS;
        self.record(ticks >= SLOW_WRITE_TICKS);
    }

    fn record(&mut self, is_late: bool) {
        self.score = if is_late {
            (self.score + 3).min(SLOW_DISK_SCORE_MAX)
        } else {
            self.score.saturating_sub(1)
        };
        // The node leads again only after the disk has been fast for a while.
        self.is_slow = self.score >= SLOW_DISK_SCORE || (self.is_slow && self.score > 0);
    }

    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Whether the current write takes so long that the disk has probably failed.
    pub(super) fn is_hanging(&self) -> bool {
        self.is_hanging
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_slow_after_two_seconds_of_late_writes_and_fast_again_much_later() {
        let mut disk = DiskSpeed::default();
        (0..39).for_each(|_| disk.record(true));
        assert!(!disk.is_slow());
        disk.record(true);
        assert!(disk.is_slow());
        (0..119).for_each(|_| disk.record(false));
        assert!(disk.is_slow());
        disk.record(false);
        assert!(!disk.is_slow());
    }

    #[test]
    fn rare_late_writes_do_not_make_a_disk_slow() {
        let mut disk = DiskSpeed::default();
        for tick in 0..10_000 {
            disk.record(tick % 5 == 0);
            assert!(!disk.is_slow());
        }
    }
}
