//! PUBACKs of the Node SDK that may not mean that its application has the message (device-protocols.md 2.10).
//!
//! To close or to renew its token, the SDK removes its handlers, waits for the answers to its requests, and sends DISCONNECT
//! 10 ms later. In this time it acknowledges messages and drops them. It sends no request then, so a later one proves a PUBACK.
//!
//! A doubt can cause a repetition. Programs that subscribe, take a waiting message and close would get each one twice, or
//! without end. So right after a SUBSCRIBE, messages wait for a quiet time instead, and only their first attempt can be in doubt.

use std::time::Duration;

use ironhub_domain::c2d::LockToken;
use tokio::time::Instant;

use super::c2d_window::{Attempt, WINDOW};

/// Delay of the client or the network that is tolerated, both before it reads an answer and before its DISCONNECT arrives.
const PATIENCE: Duration = Duration::from_millis(500);
/// The time after a SUBSCRIBE in which the waiting messages are sent.
const START: Duration = Duration::from_secs(2);
/// Replaces [`PATIENCE`] in that time, and if the doubts hold up other messages.
const QUIET: Duration = Duration::from_millis(50);
/// Messages do not wait for a client that has not been quiet for this time.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// A longer time until a PUBACK means that the hub did not read.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

pub(super) struct Doubts {
    /// The first request after a quiet time.
    busy_since: Instant,
    /// The last answer of the hub. `None` while it owes one.
    answered: Option<Instant>,
    start_ends: Instant,
    /// The last call of [`Self::may_send`] has held up a message.
    is_holding: bool,
    locks: Vec<LockToken>,
    /// The arrival of the last PUBACK in doubt, and the time that it took.
    last: (Instant, Duration),
}

impl Doubts {
    /// Returns `None` for other clients.
    pub(super) fn new(client_type: Option<&str>, now: Instant) -> Option<Box<Self>> {
        client_type.filter(|name| name.starts_with("azure-iot-device/"))?;
        Some(Box::new(Self {
            busy_since: now,
            answered: Some(now),
            start_ends: now,
            is_holding: false,
            locks: Vec::new(),
            last: (now, Duration::ZERO),
        }))
    }

    /// Handles a PUBLISH, SUBSCRIBE or UNSUBSCRIBE. Returns the locks that it proves.
    pub(super) fn on_request(&mut self, now: Instant) -> Vec<LockToken> {
        if self.is_quiet(now, QUIET) {
            self.busy_since = now;
        }
        self.answered = None;
        std::mem::take(&mut self.locks)
    }

    pub(super) fn on_subscribe(&mut self, now: Instant) {
        self.start_ends = now + START;
    }

    /// Notes that the hub owes no answer.
    pub(super) fn on_answered(&mut self, now: Instant) {
        self.answered.get_or_insert(now);
    }

    /// Whether messages may be sent now. If not, [`Self::due`] has the time to ask again.
    pub(super) fn may_send(&mut self, now: Instant) -> bool {
        self.is_holding = now < self.send_at();
        !self.is_holding
    }

    /// Handles the PUBACK of a message. Returns whether it is in doubt.
    pub(super) fn on_puback(&mut self, attempt: Attempt, now: Instant) -> bool {
        let Attempt { lock, sent, is_first } = attempt;
        let is_doubted = if sent < self.start_ends {
            is_first && !self.is_quiet(sent, QUIET)
        } else {
            !self.is_quiet(sent, PATIENCE)
        };
        if is_doubted {
            self.locks.push(lock);
            self.last = (now, (now - sent).min(ROUND_TRIP_MAX));
        }
        is_doubted
    }

    /// Returns the locks that are proven because the connection is still open.
    pub(super) fn take_proven(&mut self, now: Instant) -> Vec<LockToken> {
        match self.proven_at() {
            Some(at) if at <= now => std::mem::take(&mut self.locks),
            _ => Vec::new(),
        }
    }

    /// The next time at which a PUBACK is proven, or at which waiting messages may be sent.
    pub(super) fn due(&self, has_waiting: bool) -> Option<Instant> {
        let send_at = (has_waiting && self.is_holding).then(|| self.send_at());
        send_at.into_iter().chain(self.proven_at()).min()
    }

    fn is_quiet(&self, at: Instant, margin: Duration) -> bool {
        self.answered.is_some_and(|answered| answered + margin <= at)
    }

    fn send_at(&self) -> Instant {
        let latest = self.start_ends.min(self.busy_since + WAIT_MAX);
        self.answered.map_or(latest, |answered| latest.min(answered + QUIET))
    }

    fn proven_at(&self) -> Option<Instant> {
        let answered = self.answered.filter(|_| !self.locks.is_empty())?;
        let (arrived, round_trip) = self.last;
        let patience = if self.locks.len() < WINDOW as usize { PATIENCE } else { QUIET };
        Some(answered.max(arrived) + round_trip + patience)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: Option<&str> = Some("azure-iot-device/1.18.4 (node v20.1.0; Debian 12; x64)");
    const LOCK: LockToken = LockToken([1; 16]);

    fn start() -> (Box<Doubts>, impl Fn(u64) -> Instant) {
        let now = Instant::now();
        (Doubts::new(NODE, now).unwrap(), move |ms| now + Duration::from_millis(ms))
    }

    fn first(sent: Instant) -> Attempt {
        Attempt { lock: LOCK, sent, is_first: true }
    }

    #[test]
    fn other_clients_are_not_doubted() {
        for name in [Some("azure-iot-device-iothub-py/2.14.0"), None] {
            assert!(Doubts::new(name, Instant::now()).is_none());
        }
    }

    #[test]
    fn after_a_subscribe_messages_wait_for_a_quiet_time_and_are_not_doubted_then() {
        let (mut doubts, at) = start();
        assert!(doubts.may_send(at(0)));
        doubts.on_request(at(1000));
        doubts.on_subscribe(at(1000));
        assert!(!doubts.may_send(at(1001)));
        doubts.on_answered(at(1005));
        assert_eq!((doubts.due(false), doubts.due(true)), (None, Some(at(1055))));
        assert!(doubts.may_send(at(1055)));
        assert_eq!(doubts.due(true), None);
        assert!(!doubts.on_puback(first(at(1055)), at(1060)));
        doubts.on_request(at(2990));
        assert!(doubts.may_send(at(3000)));
    }

    #[test]
    fn messages_do_not_wait_for_a_client_that_is_never_quiet() {
        let (mut doubts, at) = start();
        doubts.on_subscribe(at(1000));
        for ms in (1000..2000).step_by(10) {
            doubts.on_request(at(ms));
            doubts.on_answered(at(ms));
            assert_eq!(doubts.may_send(at(ms)), ms >= 1250);
        }
    }

    #[test]
    fn a_repeated_message_is_trusted_only_after_a_subscribe() {
        let (mut doubts, at) = start();
        let repeated = |ms| Attempt { is_first: false, ..first(at(ms)) };
        doubts.on_request(at(0));
        doubts.on_subscribe(at(0));
        assert!(doubts.on_puback(first(at(1999)), at(2010)));
        assert!(!doubts.on_puback(repeated(1999), at(2010)));
        assert!(doubts.on_puback(repeated(2000), at(2010)));
    }

    #[test]
    fn a_puback_is_in_doubt_until_a_request_or_until_the_disconnect_would_have_arrived() {
        let (mut doubts, at) = start();
        assert_eq!(doubts.on_request(at(2020)), []);
        assert!(doubts.on_puback(first(at(2000)), at(2040)), "it has crossed the request");
        assert_eq!(doubts.due(false), None, "the client may wait for its answer");
        doubts.on_answered(at(9000));
        doubts.on_answered(at(9200));
        assert_eq!(doubts.due(false), Some(at(9540)));
        assert_eq!(doubts.take_proven(at(9539)), []);
        assert_eq!(doubts.take_proven(at(9540)), [LOCK]);
        assert!(doubts.on_puback(first(at(9499)), at(9600)));
        assert!(!doubts.on_puback(first(at(9500)), at(9600)));
        assert_eq!(doubts.on_request(at(9700)), [LOCK]);
    }

    #[test]
    fn a_full_window_waits_less() {
        let (mut doubts, at) = start();
        doubts.on_request(at(0));
        doubts.on_answered(at(0));
        (0..WINDOW).for_each(|_| assert!(doubts.on_puback(first(at(0)), at(10))));
        assert_eq!(doubts.due(false), Some(at(70)));
    }
}
