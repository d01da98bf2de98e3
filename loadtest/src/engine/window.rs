//! The unacknowledged telemetry of a device, for protocols that acknowledge messages by a number.
//!
//! Other operations are futures with their own timers. These would cost more than sending a message over MQTT.

use std::collections::VecDeque;

/// Identifiers are 1 to 65,535, like the packet identifiers of MQTT.
const IDS: usize = u16::MAX as usize;

#[derive(Clone, Copy)]
struct Message<T> {
    stamp: T,
    sent: u64,
}

#[derive(Default)]
pub struct Window<T> {
    /// In the order of their identifiers. `None` if a message was acknowledged before an older one.
    messages: VecDeque<Option<Message<T>>>,
    /// The identifier of the oldest message, minus 1.
    first: usize,
    count: usize,
    /// Messages that were given up, and can still be acknowledged.
    expired: u64,
}

/// The broker has acknowledged a message twice, or one that was never sent.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("acknowledgement of a message that is not in flight")]
pub struct UnknownId;

impl<T: Copy> Window<T> {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn has_room(&self, size: usize) -> bool {
        self.count < size && self.messages.len() < IDS
    }

    /// Returns the identifier of a new message. The window must have room.
    pub fn add(&mut self, stamp: T, sent: u64) -> u16 {
        let id = (self.first + self.messages.len()) % IDS + 1;
        self.messages.push_back(Some(Message { stamp, sent }));
        self.count += 1;
        id as u16
    }

    /// Removes an acknowledged message, and returns its stamp. `None` if it was given up before.
    pub fn remove(&mut self, id: u16) -> Result<Option<T>, UnknownId> {
        let position = usize::from(id).checked_sub(1).ok_or(UnknownId)?;
        let stamp = self.take((position + IDS - self.first) % IDS);
        if stamp.is_none() {
            self.expired = self.expired.checked_sub(1).ok_or(UnknownId)?;
        }
        Ok(stamp)
    }

    /// Removes the oldest message, and returns its stamp.
    pub fn pop(&mut self) -> Option<T> {
        self.take(0)
    }

    /// Gives up the oldest message if it was sent before `limit`, and returns its stamp.
    pub fn expire(&mut self, limit: u64) -> Option<T> {
        self.oldest().filter(|sent| *sent < limit)?;
        self.expired += 1;
        self.pop()
    }

    /// The time at which the oldest message was sent.
    pub fn oldest(&self) -> Option<u64> {
        self.messages.front()?.map(|message| message.sent)
    }

    fn take(&mut self, position: usize) -> Option<T> {
        let message = self.messages.get_mut(position)?.take()?;
        self.count -= 1;
        while let Some(None) = self.messages.front() {
            self.messages.pop_front();
            self.first = (self.first + 1) % IDS;
        }
        Some(message.stamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_acknowledgements_in_any_order_but_only_once() {
        let mut window = Window::default();
        assert_eq!([10, 20, 30].map(|due| window.add(due, due)), [1, 2, 3]);
        assert!(!window.has_room(3));
        assert_eq!(window.remove(2), Ok(Some(20)));
        assert_eq!([2, 0, 4].map(|id| window.remove(id).is_err()), [true; 3]);
        assert!(window.has_room(3));
        assert_eq!(window.add(40, 40), 4);
        assert_eq!([1, 4, 3].map(|id| window.remove(id).unwrap()), [10, 40, 30].map(Some));
        assert!(window.is_empty());
    }

    #[test]
    fn ignores_the_late_acknowledgement_of_an_expired_message() {
        let mut window = Window::default();
        window.add(1, 10);
        window.add(2, 20);
        assert_eq!([window.expire(20), window.expire(20)], [Some(1), None]);
        assert_eq!([window.remove(1), window.remove(1)], [Ok(None), Err(UnknownId)]);
        assert_eq!(window.oldest(), Some(20));
    }

    #[test]
    fn does_not_reuse_the_identifier_of_an_unacknowledged_message() {
        let mut window = Window::default();
        window.add(7, 7);
        while window.has_room(2) {
            let id = window.add(8, 8);
            assert_eq!(window.remove(id), Ok(Some(8)));
        }
        assert_eq!(window.remove(1), Ok(Some(7)));
        assert_eq!(window.add(9, 9), 1);
    }
}
