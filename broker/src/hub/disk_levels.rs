//! Defines which writes a node accepts at which level of free disk space.
//!
//! ```text
//! free space   slowdown          uploads            telemetry            registry        0
//! ------------ devices that      no more uploads    no more telemetry    only deletion of
//!              write much slow                                           old events
//!              down
//! ```
//!
//! These levels keep one device from using up the space of all others. Space that events use is not freed before their
//! retention time ends, which can take days. The rate limit of each device therefore falls with the free space. Devices
//! that send little never reach it. Each device also has a budget within this range, so that a single one cannot lower the rate
//! limit of the others much, or take the room for their uploads.

/// Maximum size of the range in which devices are slowed down, in bytes.
const SLOWDOWN_BYTES_MAX: u64 = 4 << 30;
/// Minimum size of this range, but at most a quarter of the disk.
const SLOWDOWN_BYTES_MIN: u64 = 256 << 20;
/// At the initial rate limit, one device needs this time to fill the range. The limit falls with the third power of the
/// remaining space, so that after a day at the limit, a twentieth of the range is still free.
const FILL_SECONDS: u64 = 400;
/// The part of the range that one device may write at the full rate limit. The same part stays free above the level for uploads.
const BUDGET_PART: u64 = 8;
/// After that, the device would need this time to fill what is left for it.
const BUDGET_SECONDS: u64 = 7 * 86_400;
/// Minimum rate limit of a device in bytes per second, enough for a short message every few seconds.
const DEVICE_RATE_MIN: u64 = 128;

/// Levels of free space in bytes, in descending order. Each refuses or limits more writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLevels {
    /// Devices with a high write rate are slowed down.
    pub slowdown: u64,
    /// Uploads are refused.
    pub uploads: u64,
    /// Telemetry is refused.
    pub telemetry: u64,
    /// Changes of identities, twins and queues are refused. Old events are still deleted.
    pub registry: u64,
}

impl DiskLevels {
    /// Returns the levels for a file system of `size` bytes. Telemetry is refused below `reserve`.
    pub fn new(size: u64, reserve: u64) -> Self {
        let slowdown = (size / 10).clamp(SLOWDOWN_BYTES_MIN, SLOWDOWN_BYTES_MAX).min(size / 4);
        Self {
            slowdown: reserve.saturating_add(slowdown),
            uploads: reserve.saturating_add(slowdown / 2),
            telemetry: reserve,
            registry: reserve / 2,
        }
    }

    /// The bytes of events beyond their retention time that must give way. They do so well before devices are slowed down,
    /// because the space of deleted events is freed with a delay.
    pub fn shortage(&self, free: u64) -> u64 {
        self.slowdown.saturating_add((self.slowdown - self.telemetry) / 2).saturating_sub(free)
    }

    /// Rate limit of each device in bytes per second; `None` is unlimited.
    pub fn device_rate(&self, free: u64) -> Option<u64> {
        if free >= self.slowdown {
            return None;
        }
        let range = self.slowdown - self.telemetry;
        let left = free.saturating_sub(self.telemetry);
        let part = left as f64 / range.max(1) as f64;
        let rate = (range / FILL_SECONDS) as f64 * part.powi(3);
        Some((rate as u64).max(DEVICE_RATE_MIN))
    }

    /// The bytes that one device may write at [`Self::device_rate`], and its rate limit after them.
    pub fn device_budget(&self, free: u64) -> (u64, Option<u64>) {
        let burst = (self.slowdown - self.telemetry) / BUDGET_PART;
        let left = free.saturating_sub(self.uploads.saturating_add(burst));
        (burst, (free < self.slowdown).then(|| (left / BUDGET_SECONDS).max(DEVICE_RATE_MIN)))
    }
}

/// Whether a type of write is refused. To prevent rapid changes, writes are accepted again only when the free space is a
/// quarter above the level.
#[derive(Clone, Copy, Debug, Default)]
pub struct Refusal(bool);

impl Refusal {
    /// Evaluates a new sample. Returns whether the state has changed.
    pub fn update(&mut self, free: u64, level: u64) -> bool {
        let limit = if self.0 { level.saturating_add(level / 4) } else { level };
        let refused = free < limit;
        std::mem::replace(&mut self.0, refused) != refused
    }

    /// Whether writes are refused.
    pub fn is_active(self) -> bool {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::hub::guard::{Space, disk_reserve};
    use crate::leader::context::{DiskShares, WrittenBytes};

    const MIB: u64 = 1 << 20;

    #[test]
    fn levels_are_in_descending_order() {
        for size in [512 * MIB, 700 * MIB, 100 << 30, 10 << 40] {
            let reserve = disk_reserve(Space { size, free: size });
            let levels = DiskLevels::new(size, reserve);
            assert!(levels.slowdown < size / 2, "{size}: {levels:?}");
            assert!(levels.uploads < levels.slowdown, "{size}: {levels:?}");
            assert!(levels.telemetry < levels.uploads, "{size}: {levels:?}");
            assert!(0 < levels.registry && levels.registry < levels.telemetry, "{levels:?}");
        }
        let unusable = DiskLevels::new(MIB, u64::MAX);
        assert_eq!(unusable.device_rate(MIB), Some(DEVICE_RATE_MIN));
    }

    #[test]
    fn one_device_cannot_fill_the_disk_within_the_default_retention() {
        for size in [512 * MIB, 100 << 30] {
            let levels = DiskLevels::new(size, disk_reserve(Space { size, free: size }));
            assert_eq!(levels.device_rate(levels.slowdown), None);
            let mut free = levels.slowdown - 1;
            for second in 0..24 * 3600 {
                let rate = levels.device_rate(free).unwrap();
                free = free.saturating_sub(rate);
                assert!(levels.telemetry < free, "{size}: full after {second} s");
            }
        }
    }

    #[test]
    fn others_do_not_notice_a_device_that_sends_at_full_speed_for_a_week() {
        for size in [10 << 30, 100 << 30] {
            let levels = DiskLevels::new(size, disk_reserve(Space { size, free: size }));
            let (shares, flooder) = (DiskShares::default(), WrittenBytes::default());
            let mut free = levels.slowdown - 1;
            let first_rate = levels.device_rate(free).unwrap();
            for _ in 0..7 * 24 * 60 {
                let (minute, (burst, rate)) = (Duration::from_secs(60), levels.device_budget(free));
                shares.update(levels.device_rate(free), minute, false);
                shares.update_budget(burst, rate, minute);
                // As much as the rate limit has granted, until the budget ends.
                let mut bytes = 60 * levels.device_rate(free).unwrap();
                while bytes >= 1024 && flooder.check(&shares).is_ok() {
                    let part = bytes.min(32 * 1024);
                    flooder.add(part as usize, &shares);
                    (bytes, free) = (bytes - part, free - part);
                }
            }
            assert!(free > levels.uploads, "{size}: {free} of {levels:?}");
            assert!(levels.device_rate(free).unwrap() > first_rate / 4, "{size}: {free}");
        }
    }

    #[test]
    fn writes_are_accepted_again_at_a_quarter_above_the_level() {
        let mut refusal = Refusal::default();
        for (free, changed, active) in
            [(100, false, false), (99, true, true), (124, false, true), (125, true, false)]
        {
            assert_eq!((refusal.update(free, 100), refusal.is_active()), (changed, active));
        }
    }
}
