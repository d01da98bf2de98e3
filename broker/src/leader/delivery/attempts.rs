//! The retry policy for webhooks. No I/O.
//!
//! A status of the class 4xx does not prove that an event is at fault, because a broken server refuses everything. So the hub gives
//! up on an event only if the server has accepted another request between two of its refusals.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use ironhub_domain::routing::Webhook;
use ironhub_domain::time::UnixMs;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

/// Maximum number of events in one request.
pub(super) const EVENTS_MAX: usize = 100;
/// Maximum delay that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// Refusals of a single event after which the hub examines the server.
const REFUSALS_BEFORE_PROBE: u64 = 2;

/// The result of a failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// The error message.
    pub(super) why: String,
    /// The server is available, and the cause may be one of the events.
    pub(super) is_refusal: bool,
    /// The status blames the content of the request.
    pub(super) is_about_content: bool,
    /// The delay that the server requested.
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    /// There was no response.
    pub(super) fn no_response(why: String) -> Self {
        Self { why, is_refusal: false, is_about_content: false, retry_after: None }
    }

    /// A response with an error status. `retry_after` is the value of the header.
    pub(super) fn status(status: u16, retry_after: Option<&str>, now: UnixMs) -> Self {
        Self {
            why: format!("HTTP status {status}"),
            is_refusal: (400..500).contains(&status)
                && !matches!(status, 401 | 407 | 408 | 425 | 429),
            is_about_content: matches!(status, 400 | 409 | 413 | 415 | 422),
            retry_after: retry_after.and_then(|text| parse_retry_after(text.trim(), now)),
        }
    }
}

/// Reads a number of seconds or a date (RFC 9110 §10.2.3).
fn parse_retry_after(text: &str, now: UnixMs) -> Option<Duration> {
    text.parse().ok().map(Duration::from_secs).or_else(|| {
        let seconds = OffsetDateTime::parse(text, &Rfc2822).ok()?.unix_timestamp();
        Duration::from_secs(seconds.try_into().ok()?).checked_sub(Duration::from_millis(now.0))
    })
}

/// The attempts for the first events of a log.
#[derive(Clone, Debug)]
pub(super) struct Attempts {
    /// Maximum number of events in the next request.
    size: usize,
    made: u64,
    /// The last attempts in which the server has refused a single event.
    alone: u64,
    /// The server has accepted another request since the last attempt.
    is_server_working: bool,
}

/// The next step after a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Retry after this delay.
    Retry(Duration),
    /// Find out whether the server accepts other requests. If not, retry after this delay.
    Probe(Duration),
    /// The server works, and has refused the event in this number of attempts.
    Reject(u64),
    /// The limit of this number of attempts is reached.
    GiveUp(u64),
}

impl Attempts {
    pub(super) fn new() -> Self {
        Self { size: EVENTS_MAX, made: 0, alone: 0, is_server_working: false }
    }

    /// The maximum number of events for the next request.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// The request succeeded, so the next one may be larger.
    pub(super) fn on_success(&mut self) {
        *self = Self { size: (self.size * 2).min(EVENTS_MAX), ..Self::new() };
    }

    /// The server has passed the [probe](Next::Probe).
    pub(super) fn on_probe_passed(&mut self) {
        self.is_server_working = true;
    }

    /// Returns the next step after a failed request with `sent` events. After a refusal, the next request has half as many
    /// events and follows at once, so that the others wait little for a refused one. `jitter` is between 0 and 1 and reduces the
    /// delay by up to half.
    pub(super) fn on_failure(
        &mut self,
        webhook: &Webhook,
        failure: &Failure,
        sent: usize,
        jitter: f64,
    ) -> Next {
        let wanted = failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        let is_server_working = std::mem::take(&mut self.is_server_working);
        if failure.is_refusal {
            self.size = (sent / 2).max(1);
            if sent > 1 {
                return Next::Retry(wanted);
            }
        }
        self.made += 1;
        self.alone = if failure.is_refusal { self.alone + 1 } else { 0 };
        if failure.is_refusal && is_server_working {
            return Next::Reject(self.restart());
        }
        if webhook.attempts.is_some_and(|max| self.made >= max) {
            return Next::GiveUp(self.restart());
        }
        let pause = pause_after(webhook, self.made).mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0);
        match self.alone {
            REFUSALS_BEFORE_PROBE.. if wanted.is_zero() => Next::Probe(pause),
            1 if failure.is_about_content => Next::Retry(wanted),
            _ => Next::Retry(pause.max(wanted)),
        }
    }

    /// Returns the number of attempts, and begins to count those for the next events.
    fn restart(&mut self) -> u64 {
        self.alone = 0;
        std::mem::take(&mut self.made)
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

    fn status(status: u16) -> Failure {
        Failure::status(status, None, UnixMs(0))
    }

    fn seconds(next: Next) -> f64 {
        match next {
            Next::Retry(pause) | Next::Probe(pause) => pause.as_secs_f64(),
            Next::Reject(made) | Next::GiveUp(made) => -(made as f64),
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
        // One minute before the date below.
        let asks = |header| Failure::status(429, Some(header), UnixMs(1_792_567_620_000));
        check(status(503), 1.0, 1.0);
        check(status(503), 0.5, 1.5);
        check(asks("7"), 1.0, 7.0);
        check(asks("999999"), 1.0, 3600.0);
        check(asks("Wed, 21 Oct 2026 07:28:00 GMT"), 0.0, 60.0);
        check(asks("Wed, 21 Oct 2026 07:00:00 GMT"), 0.0, 2.0);
        check(asks("soon"), 0.0, 2.0);
    }

    #[test]
    fn refused_batches_are_halved_at_once_and_grow_again_after_success() {
        let mut attempts = Attempts::new();
        for expected in [50, 25, 12, 6, 3, 1] {
            let next = attempts.on_failure(&webhook(1), &status(400), attempts.size(), 0.0);
            assert_eq!((next, attempts.size()), (Next::Retry(Duration::ZERO), expected));
        }
        for expected in [2, 4, 8, 16, 32, 64, 100] {
            attempts.on_success();
            assert_eq!(attempts.size(), expected);
        }
    }

    #[test]
    fn an_event_is_rejected_only_by_a_server_that_accepts_other_requests() {
        let webhook = Webhook { attempts: None, ..webhook(1) };
        for (statuses, is_working, last) in [
            (&[400, 403, 404, 409, 413, 415, 422][..], true, Some(Next::Reject(3))),
            (&[400, 403, 404, 409, 413, 415, 422], false, None),
            (&[302, 401, 408, 429, 500, 503], true, None),
        ] {
            for code in statuses {
                let mut attempts = Attempts::new();
                let end = (0..1000).find_map(|_| {
                    match attempts.on_failure(&webhook, &status(*code), 1, 0.0) {
                        Next::Probe(_) if is_working => attempts.on_probe_passed(),
                        Next::Probe(_) | Next::Retry(_) => {}
                        end => return Some(end),
                    }
                    None
                });
                assert_eq!(end, last, "{code} {is_working}");
            }
        }
    }
}
