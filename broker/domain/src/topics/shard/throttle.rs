//! Lets the sessions of an owner above its rate limit take turns, so that a busy one does not get the whole allowance.

use std::collections::BTreeMap;

use super::Context;
use super::session::Session;
use crate::topics::Serial;

/// Interval at which the first waiting session checks the rate, in milliseconds.
const THROTTLE_MS: u64 = 100;

/// The waiting sessions of an owner, by their places.
pub(super) type Waiters = BTreeMap<u64, Serial>;

#[derive(Default)]
pub(super) struct Throttle {
    place: Option<u64>,
    /// In the current turn. A session that no longer asks gives up its place.
    was_refused: bool,
}

impl Throttle {
    /// For a turn in which the session waits for something else before it can ask.
    pub(super) fn keep_place(&mut self) {
        self.was_refused = true;
    }
}

impl Session {
    /// Whether the session may do something that counts for the rate. Otherwise it gets a turn when that may have changed.
    pub(super) fn passes_throttle(&mut self, context: &mut Context) -> bool {
        if self.quota.rate_max(&context.conditions).is_zero() {
            return true;
        }
        let mut waiters = self.quota.waiters.borrow_mut();
        let is_first = waiters.values().next().is_none_or(|first| *first == self.serial);
        let may_pass = is_first && !self.quota.exceeds_rate(&context.conditions);
        if !may_pass && self.throttle.place.is_none() {
            let place = waiters.last_key_value().map_or(0, |(last, _)| last + 1);
            waiters.insert(*self.throttle.place.insert(place), self.serial);
        }
        drop(waiters);
        self.throttle.was_refused = !may_pass;
        if may_pass {
            self.leave_throttle(context);
        } else if is_first {
            self.wake_at(context.after(THROTTLE_MS), context);
        }
        may_pass
    }

    /// For the end of a turn.
    pub(super) fn review_throttle(&mut self, context: &mut Context) {
        if !std::mem::take(&mut self.throttle.was_refused) {
            self.leave_throttle(context);
        }
    }

    pub(super) fn leave_throttle(&mut self, context: &mut Context) {
        let Some(place) = self.throttle.place.take() else { return };
        let mut waiters = self.quota.waiters.borrow_mut();
        waiters.remove(&place);
        if let Some((_, next)) = waiters.first_key_value().filter(|(first, _)| **first > place) {
            context.ready.push(self.quota.lane, *next);
        }
    }
}
