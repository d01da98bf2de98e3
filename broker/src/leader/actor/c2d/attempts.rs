//! Determines which unsuccessful deliveries of cloud-to-device messages to sessions count (device-protocols.md 7.4).
//!
//! A message that crashes its device must end with `DeliveryCountExceeded`. But a device on a bad line, or two programs with
//! one identity, can lose many connections within seconds, and must not lose their messages. Therefore attempts that begin
//! within a minute of each other count once.

use ironhub_api::session::HeldDelivery;
use ironhub_domain::c2d::{Delivery, LockToken, Settlement};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::limits::C2D_LOCK_MS;
use ironhub_domain::time::UnixMs;

/// Minimum time between the beginnings of two attempts that count.
const ATTEMPT_MS: u64 = 60 * 1000;

/// A message that was sent to a session and is not settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeldMessage {
    /// The sequence number in the queue.
    pub(super) sequence: u64,
    /// The lock that the client knows.
    pub(super) known: LockToken,
    /// The current lock. It may have expired.
    pub(super) lock: LockToken,
    /// The time at which it was locked for this session.
    pub(super) sent: UnixMs,
    /// The outcome that the client reported while the lock was expired.
    pub(super) outcome: Option<Settlement>,
}

impl HeldMessage {
    pub(super) fn new(delivery: HeldDelivery) -> Self {
        Self {
            sequence: delivery.sequence,
            known: delivery.lock,
            lock: delivery.lock,
            sent: UnixMs(delivery.locked_until.0.saturating_sub(C2D_LOCK_MS)),
            outcome: None,
        }
    }
}

/// Removes the messages that the client has already from `deliveries`, and notes their renewed locks. Returns the outcomes
/// that the client reported in the meantime, with the locks that it knows.
pub(super) fn renew(
    held: &mut [HeldMessage],
    deliveries: &mut Vec<Delivery>,
) -> Vec<(LockToken, Settlement)> {
    let mut outcomes = Vec::new();
    deliveries.retain(|delivery| {
        let Some(held) = held.iter_mut().find(|held| held.sequence == delivery.sequence) else {
            return true;
        };
        held.lock = delivery.lock;
        outcomes.extend(held.outcome.take().map(|outcome| (held.known, outcome)));
        false
    });
    outcomes
}

/// The attempts of a device and its modules that were counted within the last minute. At most one for each message.
#[derive(Default)]
pub(super) struct CountedAttempts(Vec<(Option<ModuleId>, HeldMessage)>);

impl CountedAttempts {
    /// Returns whether this attempt counts.
    pub(super) fn count(&mut self, module: Option<&ModuleId>, attempt: HeldMessage) -> bool {
        self.0.retain(|(_, counted)| attempt.sent.0.saturating_sub(counted.sent.0) < ATTEMPT_MS);
        let counts = !self.0.iter().any(|(identity, counted)| {
            identity.as_ref() == module && counted.sequence == attempt.sequence
        });
        if counts {
            self.0.push((module.cloned(), attempt));
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::c2d::C2dMessage;

    use super::*;

    fn held(sequence: u64, lock: u8) -> HeldMessage {
        HeldMessage::new((&delivery(sequence, lock)).into())
    }

    fn delivery(sequence: u64, lock: u8) -> Delivery {
        Delivery {
            sequence,
            lock: LockToken([lock; 16]),
            locked_until: UnixMs(C2D_LOCK_MS),
            delivery_count: 0,
            sent_before: false,
            enqueued: UnixMs(0),
            expires: UnixMs(0),
            message: C2dMessage::default(),
        }
    }

    #[test]
    fn clients_keep_messages_whose_lock_is_renewed() {
        let mut messages = [held(1, 1), held(2, 2)];
        messages[0].outcome = Some(Settlement::Complete);
        let mut deliveries = vec![delivery(1, 11), delivery(2, 12), delivery(3, 13)];
        let outcomes = renew(&mut messages, &mut deliveries);
        assert_eq!(outcomes, [(LockToken([1; 16]), Settlement::Complete)]);
        assert_eq!(deliveries, [delivery(3, 13)]);
        let locks = messages.map(|held| (held.known.0[0], held.lock.0[0], held.outcome));
        assert_eq!(locks, [(1, 11, None), (2, 12, None)]);
    }

    #[test]
    fn attempts_within_a_minute_count_once() {
        let mut counted = CountedAttempts::default();
        let module = ModuleId::new("m").unwrap();
        for (module, sequence, seconds, expected) in [
            (None, 1, 0, true),
            (None, 1, 1, false),
            (None, 2, 1, true),
            (Some(&module), 1, 2, true),
            (None, 1, 59, false),
            (None, 1, 60, true),
            (None, 1, 119, false),
            (None, 2, 119, true),
            (None, 1, 120, true),
        ] {
            let sent = UnixMs(1_000_000 + 1000 * seconds);
            let counts = counted.count(module, HeldMessage { sent, ..held(sequence, 0) });
            assert_eq!(counts, expected, "message {sequence} after {seconds} s");
        }
        assert_eq!(counted.0.len(), 2, "older attempts are forgotten");
    }
}
