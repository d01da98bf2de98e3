//! Decides whether a client has received data that its protocol does not acknowledge, such as MQTT messages with QoS 0.
//!
//! An acknowledgement of TCP is not enough: a load balancer sends it also for a client that has lost its network. Only input of the
//! client counts, after the next hop has acknowledged the data.

use std::time::Duration;

use tokio::time::Instant;

/// A single input may have been on its way already, or may come from a client that can still send but not receive. The TCP stack
/// of such a client sends nothing new after its retransmission timeout, which is shorter than this time.
const PROOF_TIME: Duration = Duration::from_secs(3);

/// Remembers the latest sent item until it has arrived. Items are identified by increasing numbers. Uses no memory
/// while nothing is being sent.
#[derive(Debug, Default)]
pub struct DeliveryTracker(Option<Box<Sent>>);

#[derive(Debug, Default)]
struct Sent {
    latest: u64,
    /// The client needs no separate copy of the items up to this one.
    included: u64,
    /// An item that has left the hub, and the time of the first input after it.
    followed: Option<(u64, Instant)>,
}

impl DeliveryTracker {
    /// Notes that the item `item` and all earlier ones were written to the stream, or will be before the stream is
    /// flushed.
    pub fn send(&mut self, item: u64) {
        let sent = self.0.get_or_insert_default();
        sent.latest = sent.latest.max(item);
    }

    /// Like [`Self::send`], for output that makes `item` and all earlier ones [redundant](Self::is_redundant).
    pub fn send_all_through(&mut self, item: u64) {
        self.send(item);
        self.0.get_or_insert_default().included = item;
    }

    /// Whether output whose arrival is not proven yet already includes `item`.
    pub fn is_redundant(&self, item: u64) -> bool {
        self.0.as_ref().is_some_and(|sent| item <= sent.included)
    }

    /// Notes input of the client, and returns the newest item whose arrival it proves. `has_left` returns whether the next hop has
    /// acknowledged all earlier output.
    #[inline]
    pub fn on_input(
        &mut self,
        now: impl FnOnce() -> Instant,
        has_left: impl FnOnce() -> bool,
    ) -> Option<u64> {
        let sent = self.0.as_mut()?;
        let now = now();
        let proven = sent.followed.take_if(|(_, since)| *since + PROOF_TIME <= now);
        let proven = proven.map(|(item, _)| item);
        if proven == Some(sent.latest) {
            self.0 = None;
        } else if sent.followed.is_none() && has_left() {
            sent.followed = Some((sent.latest, now));
        }
        proven
    }

    /// Returns the newest item that had left the hub when the client ended its session regularly. It may have crossed the goodbye.
    pub fn on_goodbye(&mut self, has_left: impl FnOnce() -> bool) -> Option<u64> {
        let sent = self.0.take()?;
        has_left().then_some(sent.latest).or(sent.followed.map(|(item, _)| item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inputs_some_time_apart_prove_an_arrival() {
        let start = Instant::now();
        let mut tracker = DeliveryTracker::default();
        // The item that is sent first, the second of the input, whether the output has left, and the proven item.
        for (item, second, has_left, proven) in [
            (None, 0, true, None),
            (Some(2), 10, false, None),
            (None, 20, true, None),
            (Some(3), 22, true, None),
            (Some(4), 23, true, Some(2)),
            (None, 60, false, Some(4)),
            (None, 90, true, None),
        ] {
            item.into_iter().for_each(|item| tracker.send(item));
            let now = || start + Duration::from_secs(second);
            assert_eq!(tracker.on_input(now, || has_left), proven, "at {second}");
        }
    }

    #[test]
    fn a_goodbye_follows_only_what_has_left() {
        for (has_left, proven) in [(true, Some(7)), (false, None)] {
            let mut tracker = DeliveryTracker::default();
            tracker.send(7);
            assert_eq!(tracker.on_goodbye(|| has_left), proven);
        }
    }
}
