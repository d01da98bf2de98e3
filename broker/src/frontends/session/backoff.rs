//! When to repeat a request that a busy device actor did not accept.

use std::time::Duration;

use tokio::time::Instant;

/// The first pause. It doubles each time, up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(crate) struct Backoff {
    next_pause: Duration,
    retry_at: Instant,
    give_up: Instant,
}

impl Backoff {
    /// Schedules the next attempt after a refusal. `previous` is `None` after the first one. Returns `None` when `time_max`
    /// has passed since then.
    pub(crate) fn next(previous: Option<Self>, now: Instant, time_max: Duration) -> Option<Self> {
        let pause = previous.map_or(PAUSE, |previous| previous.next_pause);
        let give_up = previous.map_or(now + time_max, |previous| previous.give_up);
        let next_pause = (pause * 2).min(PAUSE_MAX);
        (now < give_up).then_some(Self { next_pause, retry_at: now + pause, give_up })
    }

    /// Whether the request has waited for more than half a second. Shorter waits are normal under load.
    pub(crate) fn is_long(&self) -> bool {
        self.next_pause == PAUSE_MAX
    }

    pub(crate) fn retry_at(&self) -> Instant {
        self.retry_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_maximum_until_the_time_limit() {
        let mut now = Instant::now();
        let mut previous = None;
        let mut pauses = Vec::new();
        while let Some(backoff) = Backoff::next(previous, now, Duration::from_millis(1500)) {
            pauses.push((backoff.retry_at() - now).as_millis());
            now = backoff.retry_at();
            previous = Some(backoff);
        }
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 500, 500]);
    }
}
