//! Counts and limits the telemetry of one device with its modules (docs/features/fleet.md).
//!
//! The limit is a leaky bucket that holds the allowance of one minute. A batch is accepted while the bucket is not full, and may overfill
//! it. So no message is too large for the limit, and the device waits longer after a large one.

const MINUTE_MS: u64 = 60_000;

/// A device that stays at its limit is reported again after this time.
const REPORT_MS: u64 = 10_000;

/// An amount of telemetry. As a limit, it is the amount per minute, and 0 is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    pub messages: u64,
    /// Bodies and properties.
    pub bytes: u64,
}

impl Volume {
    pub fn is_zero(self) -> bool {
        self == Self::default()
    }

    /// Whether a batch has reached the share of this limit for one second. A frontend then begins the next one, because a batch is accepted
    /// as a whole.
    pub fn ends_batch(self, messages: usize, bytes: usize) -> bool {
        self.messages > 0 && messages as u64 * 60 >= self.messages
            || self.bytes > 0 && bytes as u64 * 60 >= self.bytes
    }

    fn combine(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            messages: combine(self.messages, other.messages),
            bytes: combine(self.bytes, other.bytes),
        }
    }
}

/// The recent telemetry of a device. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct Usage {
    /// The start of the minute of `current`.
    minute: u64,
    current: Volume,
    previous: Volume,
    /// Only in a hub with a limit.
    bucket: Option<Box<Bucket>>,
}

#[derive(Debug, Default)]
struct Bucket {
    /// Multiplied by [`MINUTE_MS`], so that each millisecond removes a whole number.
    level: Volume,
    updated: u64,
    reported: Option<u64>,
}

impl Bucket {
    fn level_at(&self, limit: Volume, now: u64) -> Volume {
        let elapsed = now.saturating_sub(self.updated);
        self.level.combine(limit, |level, limit| {
            if limit == 0 { 0 } else { level.saturating_sub(limit.saturating_mul(elapsed)) }
        })
    }
}

impl Usage {
    /// Counts accepted telemetry.
    pub fn add(&mut self, volume: Volume, limit: Volume, now: u64) {
        self.advance(now);
        self.current = self.current.combine(volume, u64::saturating_add);
        if limit.is_zero() {
            self.bucket = None;
            return;
        }
        let bucket = self.bucket.get_or_insert_default();
        bucket.level =
            bucket.level_at(limit, now).combine(volume, |level, more| level + more * MINUTE_MS);
        bucket.updated = now;
    }

    /// Whether one more message would exceed the allowance of this number of minutes.
    pub fn exceeds(&self, minutes: u64, limit: Volume, now: u64) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| {
            let level = bucket.level_at(limit, now);
            let excess = level.combine(limit, |level, limit| {
                level.div_ceil(MINUTE_MS).saturating_sub((limit * minutes).saturating_sub(1))
            });
            !excess.is_zero()
        })
    }

    /// Notes that the device had to wait. Returns whether to report that.
    pub fn note_limited(&mut self, now: u64) -> bool {
        let reported = &mut self.bucket.get_or_insert_default().reported;
        let is_due = reported.is_none_or(|time| now >= time + REPORT_MS);
        if is_due {
            *reported = Some(now);
        }
        is_due
    }

    /// Whether the device had to wait in the last minute.
    pub fn was_limited(&self, now: u64) -> bool {
        self.bucket
            .as_ref()
            .and_then(|bucket| bucket.reported)
            .is_some_and(|time| now < time + MINUTE_MS)
    }

    /// The telemetry of the last minute, on the assumption that it was spread evenly over the previous one.
    pub fn last_minute(&mut self, now: u64) -> Volume {
        self.advance(now);
        let overlap = MINUTE_MS - now.saturating_sub(self.minute);
        self.current
            .combine(self.previous, |current, previous| current + previous * overlap / MINUTE_MS)
    }

    fn advance(&mut self, now: u64) {
        while now >= self.minute + MINUTE_MS && !(self.current.is_zero() && self.previous.is_zero())
        {
            self.previous = std::mem::take(&mut self.current);
            self.minute += MINUTE_MS;
        }
        if self.current.is_zero() && self.previous.is_zero() {
            self.minute = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: Volume = Volume { messages: 1, bytes: 100 };

    #[test]
    fn a_flood_gets_the_allowance_of_one_minute_and_then_the_rate() {
        for (messages, bytes, at_once, in_ten_minutes) in
            [(60, 0, 60, 660), (1, 0, 1, 11), (0, 1000, 10, 110), (5, 1000, 5, 55), (0, 10, 1, 2)]
        {
            let limit = Volume { messages, bytes };
            let mut usage = Usage::default();
            let mut accepted = 0;
            for now in (0..=10 * MINUTE_MS).step_by(100) {
                while !usage.exceeds(1, limit, now) {
                    usage.add(MESSAGE, limit, now);
                    accepted += 1;
                }
                assert!(now > 0 || accepted == at_once, "{limit:?}: {accepted}");
            }
            assert_eq!(accepted, in_ten_minutes, "{limit:?}");
            assert!(
                !usage.exceeds(0, Volume::default(), 10 * MINUTE_MS),
                "without a limit, nothing waits"
            );
        }
    }

    #[test]
    fn the_last_minute_fades() {
        let mut usage = Usage::default();
        usage.add(MESSAGE, Volume::default(), 500_000);
        let bytes = [559_000, 590_000, 620_000].map(|now| usage.last_minute(now).bytes);
        assert_eq!(bytes, [100, 50, 0]);
    }
}
