//! A network that loses, delays, duplicates and reorders messages, and that can be partitioned.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng;
use rand::rngs::StdRng;

use crate::machine::NodeId;

/// Shortest delay of a message, in microseconds.
const DELAY_MIN: u64 = 50;
/// Usual longest delay.
const DELAY_USUAL: u64 = 3_000;
/// Longest delay of a late message.
const DELAY_MAX: u64 = 800_000;

/// The links between nodes.
#[derive(Clone, Debug, Default)]
pub struct Network {
    /// Directions in which nothing passes.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Chance that a message is lost.
    pub loss: f64,
    /// Chance that a message arrives twice.
    pub duplication: f64,
    /// Chance that a message is delayed for long, so that later ones overtake it.
    pub late: f64,
    /// Bytes that may be in flight from one node to another; `None` is no limit. Further messages are dropped, and the
    /// sender is notified.
    pub capacity: Option<usize>,
    /// A node whose messages with log entries are lost, while its heartbeats arrive.
    pub loses_appends: Option<NodeId>,
    /// A group whose messages with log entries do not arrive, as if they waited behind those of other groups.
    pub starved_group: Option<crate::GroupId>,
    in_flight: BTreeMap<(NodeId, NodeId), usize>,
}

impl Network {
    /// Drops all messages from `from` to `to`.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Drops all messages between two nodes.
    pub fn separate(&mut self, one: NodeId, other: NodeId) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Ends all network partitions. Losses and delays continue.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// Ends all faults of the network.
    pub fn end_faults(&mut self) {
        self.cut.clear();
        (self.loss, self.duplication, self.late, self.capacity) = (0.0, 0.0, 0.0, None);
    }

    /// Whether the link has room for a message. A message on an idle link always passes.
    pub fn has_room(&self, from: NodeId, to: NodeId, bytes: usize) -> bool {
        let in_flight = self.in_flight.get(&(from, to)).copied().unwrap_or(0);
        self.capacity.is_none_or(|capacity| in_flight == 0 || in_flight + bytes <= capacity)
    }

    /// Sends a message. Returns the delay of each copy in microseconds; there is no copy if the message is lost.
    pub fn deliveries(
        &mut self,
        from: NodeId,
        to: NodeId,
        bytes: usize,
        rng: &mut StdRng,
    ) -> Vec<u64> {
        if self.cut.contains(&(from, to)) || rng.random_bool(self.loss) {
            return Vec::new();
        }
        let copies = if rng.random_bool(self.duplication) { 2 } else { 1 };
        *self.in_flight.entry((from, to)).or_default() += bytes * copies;
        (0..copies)
            .map(|_| {
                let longest = if rng.random_bool(self.late) { DELAY_MAX } else { DELAY_USUAL };
                rng.random_range(DELAY_MIN..=longest)
            })
            .collect()
    }

    /// Frees the capacity that a copy of a message has used.
    pub fn on_arrived(&mut self, from: NodeId, to: NodeId, bytes: usize) {
        if let Some(in_flight) = self.in_flight.get_mut(&(from, to)) {
            *in_flight -= bytes;
        }
    }
}
