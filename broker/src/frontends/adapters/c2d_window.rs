//! The unsettled cloud-to-device messages of a device.

use ironhub_domain::c2d::{Delivery, LockToken};
use ironhub_domain::limits::C2D_QUEUE_MAX;
use ironhub_domain::time::UnixMs;

/// Maximum number of unsettled messages of a device.
pub(super) const MESSAGES_MAX: u32 = C2D_QUEUE_MAX as u32;

/// Tracks deliveries, and computes the credit that the device actor needs.
#[derive(Default)]
pub(super) struct C2dWindow {
    max: u32,
    /// Credit that the actor has not used yet.
    credit: u32,
    unsettled: Vec<Unsettled>,
}

struct Unsettled {
    sequence: u64,
    lock: LockToken,
    /// When the message returns to the queue.
    until: UnixMs,
}

impl C2dWindow {
    /// Sets the number of messages that may be unsettled. The actor must forget its unused credit.
    pub(super) fn resize(&mut self, max: u32) {
        (self.max, self.credit) = (max.min(MESSAGES_MAX), 0);
    }

    /// Whether the device receives messages.
    pub(super) fn is_open(&self) -> bool {
        self.max > 0
    }

    /// Notes a delivery, which replaces an earlier one of the same message.
    pub(super) fn deliver(&mut self, delivery: &Delivery) {
        self.credit = self.credit.saturating_sub(1);
        self.settle(delivery.sequence);
        let Delivery { sequence, lock, locked_until, .. } = *delivery;
        self.unsettled.push(Unsettled { sequence, lock, until: locked_until });
    }

    /// The lock of an unsettled message.
    pub(super) fn lock(&self, sequence: u64) -> Option<LockToken> {
        self.unsettled
            .iter()
            .find(|message| message.sequence == sequence)
            .map(|message| message.lock)
    }

    /// Removes a message.
    pub(super) fn settle(&mut self, sequence: u64) {
        self.unsettled.retain(|message| message.sequence != sequence);
    }

    /// When the next lock expires.
    pub(super) fn next_expiry(&self) -> Option<UnixMs> {
        self.unsettled.iter().map(|message| message.until).min()
    }

    /// Returns the additional credit for the actor. Messages whose lock has expired use none.
    pub(super) fn take_credit(&mut self, now: UnixMs) -> u32 {
        self.unsettled.retain(|message| now < message.until);
        let used = self.credit + u32::try_from(self.unsettled.len()).unwrap_or(u32::MAX);
        let more = self.max.saturating_sub(used);
        self.credit += more;
        more
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::c2d::C2dMessage;

    use super::*;

    const NOW: UnixMs = UnixMs(5);

    fn delivery(sequence: u64, lock: u8) -> Delivery {
        Delivery {
            sequence,
            lock: LockToken([lock; 16]),
            locked_until: UnixMs(9),
            delivery_count: 0,
            sent_before: false,
            enqueued: UnixMs(1),
            expires: UnixMs(2),
            message: C2dMessage::default(),
        }
    }

    #[test]
    fn settled_and_repeated_messages_return_their_credit() {
        let mut window = C2dWindow::default();
        assert!(!window.is_open());
        window.resize(2);
        assert_eq!(window.take_credit(NOW), 2);
        window.deliver(&delivery(1, 1));
        window.deliver(&delivery(2, 2));
        assert_eq!(window.take_credit(NOW), 0);
        assert_eq!(window.lock(1), Some(LockToken([1; 16])));
        window.settle(1);
        assert_eq!(window.lock(1), None);
        assert_eq!(window.take_credit(NOW), 1);
        window.deliver(&delivery(2, 3));
        assert_eq!(window.take_credit(NOW), 1, "the same message counts once");
        assert_eq!(window.lock(2), Some(LockToken([3; 16])), "the newest lock counts");
        assert_eq!(window.next_expiry(), Some(UnixMs(9)));
        assert_eq!(window.take_credit(UnixMs(9)), 1, "an expired lock needs no credit");
        assert_eq!((window.lock(2), window.next_expiry()), (None, None));
        window.resize(1000);
        assert_eq!(window.take_credit(NOW), MESSAGES_MAX);
    }
}
