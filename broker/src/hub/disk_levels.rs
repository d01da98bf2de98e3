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
//! that send little never reach it.

/// Maximum size of the range in which devices are slowed down, in bytes.
const SLOWDOWN_BYTES_MAX: u64 = 4 << 30;
/// Minimum size of this range, but at most a quarter of the disk.
const SLOWDOWN_BYTES_MIN: u64 = 256 << 20;
/// At the initial rate limit, one device needs this time to fill the range. The limit falls with the third power of the
/// remaining space, so that after a day at the limit, a twentieth of the range is still free.
const FILL_SECONDS: u64 = 400;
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
    use super::*;
    use crate::hub::guard::{Space, disk_reserve};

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
    fn writes_are_accepted_again_at_a_quarter_above_the_level() {
        let mut refusal = Refusal::default();
        for (free, changed, active) in
            [(100, false, false), (99, true, true), (124, false, true), (125, true, false)]
        {
            assert_eq!((refusal.update(free, 100), refusal.is_active()), (changed, active));
        }
    }
}
