//! The retry policy for webhooks. No I/O.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use ironhub_domain::routing::Webhook;

/// Maximum number of events in one request.
pub(super) const EVENTS_MAX: usize = 100;
/// Maximum delay that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// Maximum attempts for a single event that the server refuses because of its content. Further attempts would have the
/// same result.
const ALONE_MAX: u64 = 3;

/// The result of a failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// The error message.
    pub(super) why: String,
    /// The server refused the content and is available. A smaller request may succeed.
    pub(super) is_refusal: bool,
    /// The server will refuse the same content again.
    pub(super) is_final: bool,
    /// The delay that the server requested.
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    /// There was no response.
    pub(super) fn no_response(why: String) -> Self {
        Self { why, is_refusal: false, is_final: false, retry_after: None }
    }

    /// A response with an error status. `retry_after` is the value of the header.
    pub(super) fn status(status: u16, retry_after: Option<&str>) -> Self {
        let seconds = retry_after.and_then(|text| text.trim().parse().ok());
        Self {
            why: format!("HTTP status {status}"),
            is_refusal: (400..500).contains(&status) && !matches!(status, 408 | 429),
            is_final: matches!(status, 400 | 413 | 415 | 422),
            retry_after: seconds.map(Duration::from_secs),
        }
    }
}

/// The attempts for the first events of a log.
#[derive(Clone, Debug)]
pub(super) struct Attempts {
    /// Maximum number of events in the next request.
    size: usize,
    made: u64,
    /// Attempts with a single event that the server refused because of its content.
    alone: u64,
}

/// The next step after a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Retry after this delay.
    Retry(Duration),
    /// Give up after this number of attempts.
    GiveUp(u64),
}

impl Attempts {
    pub(super) fn new() -> Self {
        Self { size: EVENTS_MAX, made: 0, alone: 0 }
    }

    /// The maximum number of events for the next request.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// The request succeeded, so the next one may be larger.
    pub(super) fn on_success(&mut self) {
        (self.made, self.alone) = (0, 0);
        self.size = (self.size * 2).min(EVENTS_MAX);
    }

    /// Returns the next step after a failed request with `sent` events. If the server refused the content, the next
    /// request has half as many events, so that in the end only the refused events are given up. Each of these was part
    /// of all attempts. `jitter` is between 0 and 1 and reduces the delay by up to half.
    pub(super) fn on_failure(
        &mut self,
        webhook: &Webhook,
        failure: &Failure,
        sent: usize,
        jitter: f64,
    ) -> Next {
        self.made += 1;
        self.alone += u64::from(failure.is_final && sent == 1);
        // A faulty server can refuse everything, so the hub drops an event only if the operator has limited the attempts.
        let may_skip = webhook.attempts.is_some() || webhook.dead_letters.is_some();
        if webhook.attempts.is_some_and(|max| self.made >= max)
            || may_skip && self.alone >= ALONE_MAX
        {
            return self.give_up();
        }
        if failure.is_refusal {
            self.size = (sent / 2).max(1);
        }
        let pause = pause_after(webhook, self.made).mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0);
        let wanted = failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        Next::Retry(pause.max(wanted))
    }

    /// Shortens a pause to the time that the events have left, and gives up if they have none.
    pub(super) fn limit(&mut self, next: Next, time_left: Option<Duration>) -> Next {
        match (next, time_left) {
            (Next::Retry(_), Some(Duration::ZERO)) => self.give_up(),
            (Next::Retry(pause), Some(left)) => Next::Retry(pause.min(left)),
            (next, _) => next,
        }
    }

    fn give_up(&mut self) -> Next {
        self.alone = 0;
        Next::GiveUp(std::mem::take(&mut self.made))
    }

    /// The time between the next attempt and the last one, with the mean jitter. `None` if their number has no limit.
    pub(super) fn remaining_time(&self, webhook: &Webhook) -> Option<Duration> {
        let pauses = (self.made + 1..webhook.attempts?).map(|made| pause_after(webhook, made));
        Some(pauses.sum::<Duration>().mul_f64(0.75))
    }
}

/// The pause after this number of attempts, without jitter.
fn pause_after(webhook: &Webhook, made: u64) -> Duration {
    let longest = Duration::from_secs(webhook.pause_seconds_max);
    let backoff = ExponentialBuilder::new()
        .with_min_delay(Duration::from_secs(webhook.pause_seconds))
        .with_max_delay(longest)
        .without_max_times();
    backoff.build().nth((made - 1).min(32) as usize).unwrap_or(longest)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn webhook(attempts: u64) -> Webhook {
        Webhook {
            url: "http://x.test/".into(),
            secret: "0123456789abcdef".into(),
            headers: Default::default(),
            timeout_seconds: 1,
            attempts: Some(attempts),
            is_paused: false,
            pause_seconds: 2,
            pause_seconds_max: 10,
            dead_letters: None,
        }
    }

    #[test]
    fn by_default_only_a_dead_letter_endpoint_ends_the_attempts() {
        for (status, dead_letters, last) in [
            (503, None, None),
            (400, None, None),
            (503, Some("dead"), None),
            (400, Some("dead"), Some(3)),
        ] {
            let webhook = Webhook {
                attempts: None,
                dead_letters: dead_letters.map(Into::into),
                ..webhook(1)
            };
            let mut attempts = Attempts::new();
            let gives_up = |_: &u64| {
                matches!(
                    attempts.on_failure(&webhook, &Failure::status(status, None), 1, 0.0),
                    Next::GiveUp(_)
                )
            };
            assert_eq!((1..1000).find(gives_up), last, "{status} {dead_letters:?}");
        }
    }

    #[test]
    fn events_become_dead_letters_before_they_expire() {
        let mut attempts = Attempts::new();
        let next = attempts.on_failure(&webhook(9), &Failure::status(503, Some("600")), 1, 0.0);
        assert_eq!(seconds(attempts.limit(next.clone(), Some(Duration::from_secs(7)))), 7.0);
        assert_eq!(attempts.limit(next, Some(Duration::ZERO)), Next::GiveUp(1));
    }

    fn seconds(next: Next) -> f64 {
        match next {
            Next::Retry(pause) => pause.as_secs_f64(),
            Next::GiveUp(made) => -(made as f64),
        }
    }

    #[test]
    fn delays_double_up_to_the_maximum_number_of_attempts() {
        let mut attempts = Attempts::new();
        let webhook = webhook(6);
        let down = Failure::no_response("down".into());
        let pauses: Vec<f64> =
            (0..7).map(|_| seconds(attempts.on_failure(&webhook, &down, 9, 0.0))).collect();
        assert_eq!(pauses, [2.0, 4.0, 8.0, 10.0, 10.0, -6.0, 2.0]);
        assert_eq!(
            attempts.size(),
            EVENTS_MAX,
            "an unavailable server does not reduce the batch size"
        );
    }

    #[test]
    fn jitter_reduces_delays_by_up_to_half_and_servers_can_request_longer_ones() {
        let webhook = webhook(9);
        let check = |failure: Failure, jitter: f64, expected: f64| {
            let next = Attempts::new().on_failure(&webhook, &failure, 1, jitter);
            assert_eq!(seconds(next), expected, "{failure:?} {jitter}");
        };
        check(Failure::status(503, None), 1.0, 1.0);
        check(Failure::status(503, None), 0.5, 1.5);
        check(Failure::status(503, Some("7")), 1.0, 7.0);
        check(Failure::status(429, Some("999999")), 1.0, 3600.0);
        check(Failure::status(429, Some("Wed, 21 Oct 2026 07:28:00 GMT")), 0.0, 2.0);
    }

    #[test]
    fn refused_batches_are_halved_and_grow_again_after_success() {
        let mut attempts = Attempts::new();
        let webhook = webhook(100);
        for expected in [50, 25, 12, 6, 3, 1, 1, 1] {
            let refused = Failure::status(400, None);
            let next = attempts.on_failure(&webhook, &refused, attempts.size(), 0.0);
            assert!(matches!(next, Next::Retry(_)), "{next:?}");
            assert_eq!(attempts.size(), expected);
        }
        for expected in [2, 4, 8, 16, 32, 64, 100] {
            attempts.on_success();
            assert_eq!((attempts.size(), attempts.made), (expected, 0));
        }
        for (status, is_refusal) in [
            (400, true),
            (404, true),
            (413, true),
            (408, false),
            (429, false),
            (500, false),
            (302, false),
        ] {
            assert_eq!(Failure::status(status, None).is_refusal, is_refusal, "{status}");
        }
    }

    #[test]
    fn a_single_event_with_refused_content_has_three_attempts() {
        let webhook = webhook(100);
        let check = |status: u16, sent: usize, given_up_at: Option<u64>| {
            let mut attempts = Attempts::new();
            let failure = Failure::status(status, None);
            let given_up =
                (1..=20).find_map(|_| match attempts.on_failure(&webhook, &failure, sent, 0.0) {
                    Next::GiveUp(made) => Some(made),
                    Next::Retry(_) => None,
                });
            assert_eq!(given_up, given_up_at, "{status} {sent}");
        };
        for status in [400, 413, 415, 422] {
            check(status, 1, Some(3));
            check(status, 2, None);
        }
        // A wrong key or path may be corrected, and an unavailable server may return.
        for status in [401, 403, 404, 408, 410, 429, 500, 503] {
            check(status, 1, None);
        }
        let mut attempts = Attempts::new();
        let refused = Failure::status(400, None);
        for _ in 0..2 {
            assert!(matches!(attempts.on_failure(&webhook, &refused, 1, 0.0), Next::Retry(_)));
        }
        attempts.on_success();
        assert!(matches!(attempts.on_failure(&webhook, &refused, 1, 0.0), Next::Retry(_)));
    }
}
