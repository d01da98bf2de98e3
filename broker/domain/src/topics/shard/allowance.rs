//! Limits the work that an owner can cause at once.
//!
//! The shards of a thread do expensive work one after the other, each in a [time slice](super::Conditions::has_slice). Between two slices,
//! each lane has a small *allowance*. So an ordinary client never waits behind the backlogs of all shards.
//!
//! Only new work waits. Deliveries and the envelopes of groups need no allowance, because their queues would overflow with the messages
//! of many small publishers. They count for the publisher instead. An envelope of a group still follows the earlier ones of its lane.

use std::collections::BTreeMap;

use crate::topics::Lane;

/// The cost of about 40 single messages of a publisher, or of 400 receivers.
const ALLOWANCE: usize = 32 << 10;
/// The number of allowances at which the shard asks for a slice, so that it can forget them.
const COUNT_MAX: usize = 1024;

/// A lane has an allowance for each kind of work, so that none can starve another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Connects,
    /// The operations of clients, and the retained messages that they ask for.
    Requests,
    /// Published messages from the outboxes.
    Intake,
}

#[derive(Default)]
pub(super) struct Allowances {
    /// Since the last slice began. So a lane that was busy in it waits for the next one, where it works in larger batches.
    spent: BTreeMap<(Work, Lane), usize>,
    has_slice: bool,
    wants_slice: bool,
}

impl Allowances {
    /// Nothing is limited until [`Self::end_slice`].
    pub(super) fn begin_slice(&mut self) {
        // One message can cost many allowances. Its lane must not get the next one with every slice.
        self.spent.retain(|(work, _), spent| {
            *spent = spent.saturating_sub(ALLOWANCE);
            *work == Work::Intake && *spent > 0
        });
        (self.has_slice, self.wants_slice) = (true, false);
    }

    pub(super) fn end_slice(&mut self) {
        self.has_slice = false;
    }

    pub(super) fn spend(&mut self, work: Work, lane: Lane, cost: usize) {
        // A forward that must not wait can always arrive between two slices. It would get nothing if these used its allowance.
        if self.has_slice && work == Work::Intake {
            return;
        }
        let spent = self.spent.entry((work, lane)).or_default();
        *spent += cost;
        // Asks at half the allowance, so that a slow lane never runs out.
        self.wants_slice |=
            !self.has_slice && (*spent >= ALLOWANCE / 2 || self.spent.len() >= COUNT_MAX);
    }

    pub(super) fn remains(&self, work: Work, lane: Lane) -> bool {
        self.has_slice || self.spent.get(&(work, lane)).is_none_or(|spent| *spent < ALLOWANCE)
    }

    /// Like [`Self::remains`], but asks for a slice if nothing remains.
    pub(super) fn admit(&mut self, work: Work, lane: Lane) -> bool {
        let remains = self.remains(work, lane);
        self.wants_slice |= !remains;
        remains
    }

    pub(super) fn wants_slice(&self) -> bool {
        self.wants_slice
    }
}
