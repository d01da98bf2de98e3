//! Limits the rate of registrations, shares it between enrollments, and spreads the retries of refused devices.

use std::collections::HashMap;
use std::time::Duration;

/// Longest wait for a turn. Several SDKs do not retry by themselves, so a short burst waits instead of being refused.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The C and Java SDKs ignore longer times.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Gives each registration a turn, at even intervals. Times are those of a monotonic clock.
///
/// Each [share](super::EnrollmentId::share) has its own queue, and those that are in use divide the rate. Turns that were
/// given before another queue came into use remain, so the rate can be higher for [`WAIT_MAX`].
#[derive(Debug, Default)]
pub struct Throttle {
    queues: HashMap<String, Turns>,
}

#[derive(Debug, Default)]
struct Turns {
    next_turn: Duration,
    /// The time at which the last refused device returns.
    last_retry: Duration,
}

impl Throttle {
    /// Returns the time until the turn of a registration, or the seconds after which the device should retry. Refused
    /// devices return at the permitted rate, so that they do not refuse each other again.
    pub fn admit(&mut self, share: &str, now: Duration, per_second: u32) -> Result<Duration, u32> {
        self.queues.retain(|_, queue| queue.next_turn.max(queue.last_retry) > now);
        let others =
            self.queues.iter().filter(|(name, queue)| *name != share && queue.next_turn > now);
        let interval = Duration::from_secs(others.count() as u64 + 1) / per_second.max(1);
        let queue = self.queues.entry(share.to_owned()).or_default();
        let turn = queue.next_turn.max(now);
        if turn - now <= WAIT_MAX {
            queue.next_turn = turn + interval;
            return Ok(turn - now);
        }
        let retry = queue.last_retry.max(turn) + interval;
        queue.last_retry = if retry - now > RETRY_MAX { turn } else { retry };
        Err((queue.last_retry - now).as_millis().div_ceil(1000) as u32)
    }
}
