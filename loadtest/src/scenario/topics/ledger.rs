//! Finds lost, duplicated and reordered messages by their sequence numbers, and limits the messages in flight.

use std::collections::{BTreeSet, VecDeque};

use serde::Serialize;

/// Limits the memory for a broker that drops messages. Further late messages count as lost and as duplicated.
const SKIPPED_MAX: usize = 10_000_000;

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Counts {
    pub published: u64,
    /// Messages without PUBACK or PUBCOMP.
    pub unacknowledged: u64,
    /// Counts each message once for each subscriber.
    pub delivered: u64,
    /// Deliveries that are still missing.
    pub lost: u64,
    pub duplicated: u64,
    /// Deliveries after a later message of the same publisher.
    pub reordered: u64,
}

impl Counts {
    pub fn is_complete(&self) -> bool {
        self.lost == 0 && self.unacknowledged == 0
    }
}

#[derive(Clone, Default)]
struct Publisher {
    /// The sequence number of the first message in `in_flight`.
    first: u64,
    /// For each message, the number of subscribers that have neither received nor skipped it.
    in_flight: VecDeque<usize>,
    unacknowledged: usize,
    /// The next sequence number of each subscriber.
    expected: Vec<u64>,
}

pub struct Ledger {
    window: usize,
    publishers: Vec<Publisher>,
    /// Publisher, subscriber and sequence number.
    skipped: BTreeSet<(usize, usize, u64)>,
    counts: Counts,
}

impl Ledger {
    pub fn new(publishers: usize, subscribers: usize, window: usize) -> Self {
        let publisher = Publisher { expected: vec![0; subscribers], ..Publisher::default() };
        Self {
            window,
            publishers: vec![publisher; publishers],
            skipped: BTreeSet::new(),
            counts: Counts::default(),
        }
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the sequence number of a new message, or `None` if the window is full.
    pub fn publish(&mut self, publisher: usize, needs_ack: bool) -> Option<u64> {
        let Publisher { first, in_flight, unacknowledged, expected } =
            &mut self.publishers[publisher];
        if in_flight.len().max(*unacknowledged) >= self.window {
            return None;
        }
        in_flight.push_back(expected.len());
        *unacknowledged += usize::from(needs_ack);
        self.counts.unacknowledged += u64::from(needs_ack);
        self.counts.published += 1;
        self.counts.lost += expected.len() as u64;
        Some(*first + in_flight.len() as u64 - 1)
    }

    /// Returns `None` if the publisher has no unacknowledged message.
    pub fn acknowledge(&mut self, publisher: usize) -> Option<()> {
        let publisher = self.publishers.get_mut(publisher)?;
        publisher.unacknowledged = publisher.unacknowledged.checked_sub(1)?;
        self.counts.unacknowledged -= 1;
        Some(())
    }

    /// Returns false for a duplicate, and `None` for a message that was not published.
    pub fn receive(&mut self, publisher: usize, subscriber: usize, sequence: u64) -> Option<bool> {
        let Publisher { first, in_flight, expected, .. } = self.publishers.get_mut(publisher)?;
        if sequence >= *first + in_flight.len() as u64 {
            return None;
        }
        if sequence >= expected[subscriber] {
            // Skipped messages leave the window too, so that a loss does not stop the publisher.
            for number in expected[subscriber]..=sequence {
                in_flight[(number - *first) as usize] -= 1;
                if number < sequence && self.skipped.len() < SKIPPED_MAX {
                    self.skipped.insert((publisher, subscriber, number));
                }
            }
            expected[subscriber] = sequence + 1;
            while in_flight.front() == Some(&0) {
                in_flight.pop_front();
                *first += 1;
            }
        } else if self.skipped.remove(&(publisher, subscriber, sequence)) {
            self.counts.reordered += 1;
        } else {
            self.counts.duplicated += 1;
            return Some(false);
        }
        self.counts.delivered += 1;
        self.counts.lost -= 1;
        Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_lost_duplicated_and_reordered_messages() {
        for (arrivals, expected) in [
            (&[0, 1, 2][..], (0, 0, 0)),
            (&[0, 2], (1, 0, 0)),
            (&[0], (2, 0, 0)),
            (&[0, 0, 2], (1, 1, 0)),
            (&[2, 0, 1], (0, 0, 2)),
            (&[1, 0, 0, 2], (0, 1, 1)),
        ] {
            let mut ledger = Ledger::new(1, 1, 3);
            while ledger.publish(0, false).is_some() {}
            for &sequence in arrivals {
                ledger.receive(0, 0, sequence).unwrap();
            }
            assert_eq!(ledger.receive(0, 0, 3), None);
            let Counts { lost, duplicated, reordered, .. } = ledger.counts();
            assert_eq!((lost, duplicated, reordered), expected, "{arrivals:?}");
        }
    }

    #[test]
    fn the_window_waits_for_all_subscribers_and_the_acknowledgement() {
        for steps in [[None, Some(0), Some(1)], [Some(1), Some(0), None]] {
            let mut ledger = Ledger::new(1, 2, 1);
            assert_eq!(ledger.publish(0, true), Some(0));
            for step in steps {
                assert_eq!(ledger.publish(0, true), None);
                match step {
                    Some(subscriber) => assert_eq!(ledger.receive(0, subscriber, 0), Some(true)),
                    None => ledger.acknowledge(0).unwrap(),
                }
            }
            assert_eq!(ledger.publish(0, true), Some(1));
        }
    }
}
