//! PUBACKs of the Node SDK that may not mean that its application has the message (device-protocols.md 2.10).
//!
//! To close or to renew its token, the SDK removes its handlers, waits for the answers to its requests, and sends DISCONNECT
//! 10 ms later. In this time it acknowledges messages and drops them. It sends no request then, so a later one proves a PUBACK.
//!
//! A doubt can cause a repetition. Programs that subscribe, take a waiting message and close would get it again and
//! again. So the messages that are sent right after a SUBSCRIBE are never in doubt.

use std::time::Duration;

use ironhub_domain::c2d::LockToken;
use tokio::time::Instant;

use super::c2d_window::{Attempt, WINDOW};

/// Delay of the client or the network that is tolerated, both before it reads an answer and before its DISCONNECT arrives.
const PATIENCE: Duration = Duration::from_millis(500);
/// The time after a SUBSCRIBE in which the waiting messages are sent.
const START: Duration = Duration::from_secs(2);
/// Replaces [`PATIENCE`] for the DISCONNECT if the doubts hold up other messages.
const SHORT_PATIENCE: Duration = Duration::from_millis(50);
/// A longer time until a PUBACK means that the hub did not read.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

pub(super) struct Doubts {
    /// The last answer of the hub. `None` while it owes one.
    answered: Option<Instant>,
    start_ends: Instant,
    locks: Vec<LockToken>,
    /// The arrival of the last PUBACK in doubt, and the time that it took.
    last: (Instant, Duration),
}

impl Doubts {
    /// Returns `None` for other clients.
    pub(super) fn new(client_type: Option<&str>, now: Instant) -> Option<Box<Self>> {
        client_type.filter(|name| name.starts_with("azure-iot-device/"))?;
        Some(Box::new(Self {
            answered: Some(now),
            start_ends: now,
            locks: Vec::new(),
            last: (now, Duration::ZERO),
        }))
    }

    /// Handles a PUBLISH, SUBSCRIBE or UNSUBSCRIBE. Returns the locks that it proves.
    pub(super) fn on_request(&mut self) -> Vec<LockToken> {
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

    /// Handles the PUBACK of a message. Returns whether it is in doubt.
    pub(super) fn on_puback(&mut self, attempt: Attempt, now: Instant) -> bool {
        let Attempt { lock, sent } = attempt;
        let is_doubted = self.start_ends <= sent
            && self.answered.is_none_or(|answered| sent < answered + PATIENCE);
        if is_doubted {
            self.locks.push(lock);
            self.last = (now, (now - sent).min(ROUND_TRIP_MAX));
        }
        is_doubted
    }

    /// Returns the locks that are proven because the connection is still open.
    pub(super) fn take_proven(&mut self, now: Instant) -> Vec<LockToken> {
        match self.due() {
            Some(at) if at <= now => std::mem::take(&mut self.locks),
            _ => Vec::new(),
        }
    }

    /// The time at which an open connection proves the PUBACKs.
    pub(super) fn due(&self) -> Option<Instant> {
        let answered = self.answered.filter(|_| !self.locks.is_empty())?;
        let (arrived, round_trip) = self.last;
        let patience = if self.locks.len() < WINDOW as usize { PATIENCE } else { SHORT_PATIENCE };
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

    fn attempt(sent: Instant) -> Attempt {
        Attempt { lock: LOCK, sent }
    }

    #[test]
    fn other_clients_are_not_doubted() {
        for name in [Some("azure-iot-device-iothub-py/2.14.0"), None] {
            assert!(Doubts::new(name, Instant::now()).is_none());
        }
    }

    #[test]
    fn messages_right_after_a_subscribe_are_trusted() {
        let (mut doubts, at) = start();
        doubts.on_request();
        doubts.on_subscribe(at(0));
        assert!(!doubts.on_puback(attempt(at(1999)), at(2010)));
        assert!(doubts.on_puback(attempt(at(2000)), at(2010)));
    }

    #[test]
    fn a_puback_is_in_doubt_until_a_request_or_until_the_disconnect_would_have_arrived() {
        let (mut doubts, at) = start();
        assert_eq!(doubts.on_request(), []);
        assert!(doubts.on_puback(attempt(at(2000)), at(2040)), "it has crossed the request");
        assert_eq!(doubts.due(), None, "the client may wait for its answer");
        doubts.on_answered(at(9000));
        doubts.on_answered(at(9200));
        assert_eq!(doubts.due(), Some(at(9540)));
        assert_eq!(doubts.take_proven(at(9539)), []);
        assert_eq!(doubts.take_proven(at(9540)), [LOCK]);
        assert!(doubts.on_puback(attempt(at(9499)), at(9600)));
        assert!(!doubts.on_puback(attempt(at(9500)), at(9600)));
        assert_eq!(doubts.on_request(), [LOCK]);
    }

    #[test]
    fn a_full_window_waits_less() {
        let (mut doubts, at) = start();
        doubts.on_request();
        doubts.on_answered(at(0));
        (0..WINDOW).for_each(|_| assert!(doubts.on_puback(attempt(at(0)), at(10))));
        assert_eq!(doubts.due(), Some(at(70)));
    }
}
