//! A queue in which the owners take turns, so that one with much work does not hold up the others.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};

use crate::topics::Lane;

/// The cost after which the next owner has its turn.
const TURN_COST: usize = 128 << 10;

pub(super) struct Turns<T> {
    /// None of these is empty.
    queues: BTreeMap<Lane, VecDeque<T>>,
    current: Lane,
    has_turn_ended: bool,
    /// Since it last reached [`TURN_COST`].
    cost: usize,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), current: Lane::default(), has_turn_ended: false, cost: 0 }
    }
}

impl<T> Turns<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Those with items.
    pub(super) fn lanes(&self) -> impl Iterator<Item = Lane> {
        self.queues.keys().copied()
    }

    pub(super) fn push(&mut self, lane: Lane, item: T) {
        self.queues.entry(lane).or_default().push_back(item);
    }

    /// Makes this the next item.
    pub(super) fn push_front(&mut self, lane: Lane, item: T) {
        self.queues.entry(lane).or_default().push_front(item);
        (self.current, self.has_turn_ended) = (lane, false);
    }

    /// Takes from the same lane until it is empty or its turn has ended.
    pub(super) fn pop(&mut self) -> Option<T> {
        self.pop_among(|_| true).map(|(_, item)| item)
    }

    /// Like [`Self::pop`], but skips the lanes that do not meet a condition.
    pub(super) fn pop_among(&mut self, condition: impl Fn(Lane) -> bool) -> Option<(Lane, T)> {
        let start = if std::mem::take(&mut self.has_turn_ended) {
            Excluded(self.current)
        } else {
            Included(self.current)
        };
        let lanes = self.queues.range((start, Unbounded)).chain(&self.queues);
        self.current = lanes.map(|(lane, _)| *lane).find(|lane| condition(*lane))?;
        let queue = self.queues.get_mut(&self.current)?;
        let item = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&self.current);
        }
        Some((self.current, item?))
    }

    /// Counts the work for the last item, which can end the turn.
    pub(super) fn spend(&mut self, cost: usize) {
        self.cost += cost;
        if self.cost >= TURN_COST {
            self.cost = 0;
            self.end_turn();
        }
    }

    pub(super) fn end_turn(&mut self) {
        self.end_turn_of(self.current);
    }

    /// Continues with the lane after this one.
    pub(super) fn end_turn_of(&mut self, lane: Lane) {
        (self.current, self.has_turn_ended) = (lane, true);
    }
}
