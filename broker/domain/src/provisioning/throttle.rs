//! Limits the rate of registrations, and spreads the retries of refused devices.

use std::time::Duration;

/// Longest wait for a turn. Several SDKs do not retry by themselves, so a short burst waits instead of being refused.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The C and Java SDKs ignore longer times.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Gives each registration a turn, at even intervals. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct Throttle {
    next_turn: Duration,
    /// The time at which the last refused device returns.
    last_retry: Duration,
}

impl Throttle {
    /// Returns the time until the turn of a registration, or the seconds after which the device should retry. Refused
    /// devices return at the permitted rate, so that they do not refuse each other again.
    pub fn admit(&mut self, now: Duration, per_second: u32) -> Result<Duration, u32> {
        let interval = Duration::from_secs(1) / per_second.max(1);
        let turn = self.next_turn.max(now);
        if turn - now <= WAIT_MAX {
            self.next_turn = turn + interval;
            return Ok(turn - now);
        }
        let retry = self.last_retry.max(turn) + interval;
        self.last_retry = if retry - now > RETRY_MAX { turn } else { retry };
        Err((self.last_retry - now).as_millis().div_ceil(1000) as u32)
    }
}
