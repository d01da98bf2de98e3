//! The routes that a shard needs, and those that the other nodes know.

use std::collections::{BTreeMap, BTreeSet};

use super::turns::Turns;
use crate::time::RunningMs;
use crate::topics::{Lane, RouteChange, RouteKey};

/// Routes that one change adds, and that it removes. Every node applies them.
const CHANGE_ROUTES_MAX: usize = 2048;
/// Unused routes stay up to this time, in milliseconds, so that a client that reconnects needs no change.
const UNUSED_MS: u64 = 60_000;

#[derive(Default)]
pub struct RouteSet {
    /// The number of subscriptions for each route.
    needed: BTreeMap<RouteKey, usize>,
    /// Needed routes that are in no change yet.
    missing: BTreeSet<RouteKey>,
    /// Their order. It can also have routes that are no longer missing.
    turns: Turns<RouteKey>,
    /// Registered routes that are not needed.
    unused: BTreeSet<RouteKey>,
    removal_due: Option<RunningMs>,
    /// The routes that the running change adds.
    adding: Option<BTreeSet<RouteKey>>,
    /// A change has succeeded since the last reset.
    is_confirmed: bool,
    has_progressed: bool,
}

impl RouteSet {
    pub(super) fn add(&mut self, key: RouteKey, lane: Lane) {
        let count = self.needed.entry(key).or_default();
        *count += 1;
        if *count == 1 && !self.unused.remove(&key) {
            self.missing.insert(key);
        }
        if self.missing.contains(&key) {
            self.turns.push(lane, key);
        }
    }

    pub(super) fn remove(&mut self, key: RouteKey) {
        if let Some(count) = self.needed.get_mut(&key).filter(|count| **count > 1) {
            *count -= 1;
        } else if self.needed.remove(&key).is_some() && !self.missing.remove(&key) {
            self.unused.insert(key);
        }
        if self.missing.is_empty() {
            self.turns = Turns::default();
        }
    }

    /// Whether every node forwards the messages of a needed route from now on.
    pub fn is_active(&self, key: RouteKey) -> bool {
        self.is_confirmed
            && !self.missing.contains(&key)
            && !self.adding.as_ref().is_some_and(|adding| adding.contains(&key))
    }

    /// Whether all needed routes are active.
    fn is_settled(&self) -> bool {
        self.is_confirmed && self.missing.is_empty() && self.adding.is_none()
    }

    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progressed)
    }

    pub(super) fn due(&self) -> Option<RunningMs> {
        self.removal_due.filter(|_| self.adding.is_none())
    }

    /// Starts from the routes in the system partition, at first and after a failed change.
    pub fn reset(&mut self, stored: Vec<RouteKey>) {
        self.unused = BTreeSet::from_iter(stored);
        self.missing = self.needed.keys().copied().filter(|key| !self.unused.remove(key)).collect();
        self.turns = Turns::default();
        self.missing.iter().for_each(|key| self.turns.push(Lane::default(), *key));
        (self.adding, self.is_confirmed) = (None, false);
    }

    /// Returns the next change, without its partition and revision. It must end with [`Self::end_change`] or [`Self::reset`].
    /// It `may_remove` routes only if all commits are durable, because the next leader could otherwise still need them.
    pub fn begin_change(&mut self, now: RunningMs, may_remove: bool) -> Option<RouteChange> {
        self.removal_due = (!self.unused.is_empty())
            .then(|| self.removal_due.unwrap_or(RunningMs(now.0 + UNUSED_MS)));
        let removes = may_remove
            && (self.removal_due.is_some_and(|due| due <= now)
                || self.unused.len() > 4 * CHANGE_ROUTES_MAX);
        if self.adding.is_some() || self.is_settled() && !removes {
            return None;
        }
        let mut added = Vec::new();
        while added.len() < CHANGE_ROUTES_MAX
            && let Some(key) = self.turns.pop()
        {
            self.turns.end_turn();
            added.extend(self.missing.take(&key));
        }
        let removed = if removes { take_first(&mut self.unused) } else { Vec::new() };
        self.adding = Some(added.iter().copied().collect());
        Some(RouteChange {
            added,
            removed,
            is_complete: self.missing.is_empty(),
            ..RouteChange::default()
        })
    }

    pub fn end_change(&mut self) {
        (self.adding, self.is_confirmed, self.has_progressed) = (None, true, true);
    }
}

fn take_first(keys: &mut BTreeSet<RouteKey>) -> Vec<RouteKey> {
    std::iter::from_fn(|| keys.pop_first()).take(CHANGE_ROUTES_MAX).collect()
}
