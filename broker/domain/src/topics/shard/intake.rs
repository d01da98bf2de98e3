//! Takes the envelopes of all shards, and queues each message for its subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::allowance::Work;
use super::messages::cost_of;
use super::{Forward, RECEIVER_COST, TopicShard};
use crate::HubError;
use crate::ids::PartitionId;
use crate::partition::KeyHash;
use crate::topics::limits::{DELIVERY_IDENTIFIERS_MAX, PARTITION_SESSIONS_MAX};
use crate::topics::{
    DropReason, Envelope, EnvelopeContent, Lane, Qos, Receiver, Receivers, Serial, SourcePosition,
    TopicMessage,
};

/// Identifiers of one message in addition to the first one of each session, so that it fits a command. The sessions share them equally.
const MORE_IDENTIFIERS_MAX: usize = 16_384;

/// The work for a receiver in later commits and in its frontend, which also counts for the lane of the message.
const DELIVERY_COST: usize = 60;
/// The same for a group, in addition to the size of the message: it goes to a member, and is settled.
const GROUP_COST: usize = 512;

/// One of this many forwards begins without the debts of the previous one, so that no source is always postponed.
const DEBT_FREE_ONE_IN: u32 = 32;

pub(super) struct Incoming {
    source: PartitionId,
    envelopes: std::vec::IntoIter<Envelope>,
    last: Serial,
    /// The lanes of which envelopes are missing or postponed.
    held: BTreeSet<Lane>,
    may_wait: bool,
    has_begun: bool,
    /// The lanes of which envelopes are postponed.
    stopped: BTreeSet<Lane>,
    /// The work that each lane has caused, including its debt.
    costs: BTreeMap<Lane, usize>,
    postponed: Vec<Serial>,
}

impl Incoming {
    /// Returns the next envelope that is new and whose lane has not reached this cost, and moves the position behind it. A published
    /// message also needs `has_time`.
    fn next(
        &mut self,
        position: &mut SourcePosition,
        cost_max: usize,
        mut has_time: impl FnMut(Lane) -> bool,
    ) -> Option<Envelope> {
        if !std::mem::replace(&mut self.has_begun, true) {
            for lane in &self.held {
                position.behind.entry(*lane).or_insert(position.last);
            }
        }
        for envelope in &mut self.envelopes {
            let Envelope { serial, lane, to, .. } = envelope;
            let reached = position.behind.get_mut(&lane).unwrap_or(&mut position.last);
            if serial <= *reached {
                continue;
            }
            if !self.stopped.contains(&lane)
                && (to.is_some() || has_time(lane))
                && self.costs.get(&lane).is_none_or(|cost| *cost < cost_max)
            {
                *reached = serial;
                position.last = position.last.max(serial);
                return Some(envelope);
            }
            // Later envelopes of this lane must not overtake it, even if the next commit has a larger budget.
            self.stopped.insert(lane);
            position.behind.entry(lane).or_insert(position.last);
            self.held.insert(lane);
            self.postponed.push(serial);
        }
        if self.last >= position.last {
            position.behind.retain(|lane, _| self.held.contains(lane));
        }
        None
    }
}

impl TopicShard {
    /// Whether a forward of this source waits. Another one must then be refused: a source repeats its call after each broken link, so
    /// copies would pile up in a shard that is slow.
    pub fn has_forward_from(&self, source: PartitionId) -> bool {
        self.incoming.iter().chain(&self.deferred).any(|incoming| incoming.source == source)
    }

    /// Lets the [deferred](Forward::may_wait) forward of a source run without a time slice, because other lanes wait behind it.
    pub fn hurry(&mut self, source: PartitionId) {
        let at = self.deferred.iter().position(|deferred| deferred.source == source);
        let found = at.and_then(|at| self.deferred.remove(at));
        self.incoming.extend(found.map(|deferred| Incoming { may_wait: false, ..deferred }));
    }

    /// For the start of a time slice. The deferred forwards go first, because the others need no slice.
    pub(super) fn resume_forwards(&mut self) {
        let begun = self.incoming.pop_front_if(|first| first.has_begun);
        while let Some(last) = self.deferred.pop_back() {
            self.incoming.push_front(last);
        }
        begun.into_iter().for_each(|begun| self.incoming.push_front(begun));
    }

    /// Keeps the forwards for which a time slice was too short until the next one.
    pub(super) fn defer_forwards(&mut self) {
        while let Some(at) = self.incoming.iter().position(|it| it.may_wait && !it.has_begun) {
            self.deferred.extend(self.incoming.remove(at));
        }
    }

    /// The forwards of a source take effect in the order of these calls; see [`Commit::forwards`](super::Commit::forwards).
    pub fn accept(&mut self, mut forward: Forward) {
        let round = (forward.term, forward.round);
        let newest = self.source_rounds.entry(forward.source).or_default();
        *newest = round.max(*newest);
        // An earlier round has matched with other routes, and would move the position past envelopes that the current one is sending.
        let refused =
            if round < *newest { std::mem::take(&mut forward.envelopes) } else { Vec::new() };
        let queue = if forward.may_wait { &mut self.deferred } else { &mut self.incoming };
        queue.push_back(Incoming {
            source: forward.source,
            last: forward.envelopes.last().map(|last| last.serial).unwrap_or_default(),
            held: forward.held.into_iter().collect(),
            may_wait: forward.may_wait,
            has_begun: false,
            stopped: BTreeSet::new(),
            costs: BTreeMap::new(),
            postponed: refused.iter().map(|envelope| envelope.serial).collect(),
            envelopes: forward.envelopes.into_iter(),
        });
    }

    pub(super) fn take_envelope(&mut self) -> Result<bool, HubError> {
        let cost_max = self.context.conditions.lane_cost_max / self.incoming.len().max(1);
        let must_wait = self.context.messages.is_journal_full() || self.context.retained.go_first();
        let Some(incoming) = self.incoming.front_mut().filter(|_| !must_wait) else {
            return Ok(false);
        };
        // Also without a subscriber: only the commit proves that no other leader has a newer one.
        self.are_counters_changed = true;
        let position = self.counters.positions.entry(incoming.source).or_default();
        // The rest of a backlog must leave the allowance to the forwards that cannot wait.
        let is_late = incoming.may_wait && !self.context.conditions.has_slice;
        let has_time = |lane| !is_late && self.context.allowances.admit(Work::Intake, lane);
        let Some(Envelope { lane, content, to, .. }) = incoming.next(position, cost_max, has_time)
        else {
            self.end_forward(cost_max);
            return Ok(true);
        };
        // A quarter of the bytes counts for the lane, so that a full forward fits its budget unless others wait.
        let uncounted = self.context.changes.cost + content.size() / 4 * 3;
        self.context.changes.cost += 4 * RECEIVER_COST;
        let mut later_cost = 0;
        match content {
            EnvelopeContent::Published { message, .. } => {
                let receivers = self.find_receivers(&message, &mut later_cost);
                self.context.retained.note_live(&message, &receivers);
                self.enqueue(message, receivers);
            }
            EnvelopeContent::Join { filter, owner, member, connection, window } => {
                self.found_group(&filter, owner);
                self.change_member(&filter, member, Some((connection, window)))
            }
            EnvelopeContent::Leave { filter, member } => self.change_member(&filter, member, None),
            EnvelopeContent::Assign { session, connection, lock, message } => {
                self.take_assignment(session, connection, lock, message)
            }
            EnvelopeContent::Settle(lock) => self.take_settlement(lock),
            EnvelopeContent::Return { group, message } => self.take_return(group, message),
            EnvelopeContent::Review(review) => self.review_groups(review, to),
            EnvelopeContent::Probe { filter, member } => self.take_probe(filter, member, lane),
        }
        let cost = self.context.changes.cost.saturating_sub(uncounted) + later_cost;
        *self.incoming[0].costs.entry(lane).or_default() += cost;
        if to.is_none() {
            self.context.allowances.spend(Work::Intake, lane, cost);
        }
        self.context.retained.have_next_turn = self.context.messages.is_journal_full();
        Ok(true)
    }

    /// One envelope can cost many budgets. The excess is the *debt* of its lane, which the waiting forwards pay.
    fn end_forward(&mut self, cost_max: usize) {
        let Some(ended) = self.incoming.pop_front() else { return };
        self.context.changes.commit.forwards.push((ended.source, ended.postponed));
        self.ended_forwards += 1;
        // Sources often arrive in a fixed order, so a plain count could always choose the same one.
        let draw = KeyHash::of(self.ended_forwards.to_le_bytes()).high_bits();
        if let Some(next) =
            self.incoming.front_mut().filter(|_| !draw.is_multiple_of(DEBT_FREE_ONE_IN))
        {
            let debts = ended.costs.into_iter().filter(|(_, cost)| *cost > cost_max);
            next.costs = debts.map(|(lane, cost)| (lane, cost - cost_max)).collect();
        }
    }

    /// A session with several matching subscriptions gets one copy, with the highest QoS (MQTT 5.0 §3.3.4). Adds the work for the
    /// deliveries to `later_cost`.
    fn find_receivers(&mut self, message: &TopicMessage, later_cost: &mut usize) -> Vec<Receiver> {
        let (changes, mut found) = (&mut self.context.changes, Vec::new());
        changes.cost += 4 * (self.context.filters.find(&message.topic, &mut found) + found.len());
        found.sort_by_key(|(session, _)| *session);
        let (mut receivers, sessions) = (Vec::new(), found.chunk_by(|one, next| one.0 == next.0));
        let share = MORE_IDENTIFIERS_MAX
            / sessions.clone().filter(|matches| matches.len() > 1).count().max(1);
        for matches in sessions {
            let mut identifiers_left = share.min(DELIVERY_IDENTIFIERS_MAX - 1);
            let session = &self.sessions[&matches[0].0];
            let is_own = matches.iter().any(|(_, subscriber)| subscriber.no_local)
                && session.record.key.fingerprint() == message.publisher;
            let wanted = matches.iter().filter(|(_, subscriber)| !(is_own && subscriber.no_local));
            let copies =
                wanted.map(|(session, subscriber)| subscriber.to_receiver(*session, message));
            match copies.reduce(|first, other| merge(first, other, &mut identifiers_left)) {
                Some(_) if !session.grants.passes(&session.record.key, &message.topic) => {}
                Some(receiver) if receiver.qos == Qos::AtMostOnce && !session.is_online() => {
                    changes.count_drop(DropReason::Offline)
                }
                // Only groups can exceed the limit of sessions.
                Some(_) if receivers.len() == PARTITION_SESSIONS_MAX => {
                    changes.count_drop(DropReason::PartitionFull)
                }
                Some(receiver) => {
                    *later_cost += if session.members.is_some() {
                        GROUP_COST + message.size()
                    } else {
                        DELIVERY_COST
                    };
                    receivers.push(receiver)
                }
                None => {}
            }
        }
        receivers
    }

    pub(super) fn enqueue(&mut self, message: Arc<TopicMessage>, list: Vec<Receiver>) {
        if list.is_empty() {
            return;
        }
        let context = &mut self.context;
        let receivers = Arc::new(Receivers {
            message: context.changes.next_serial(),
            size: message.size(),
            list,
        });
        context.changes.cost += cost_of(&receivers);
        let stored = context.messages.add(message, receivers.clone());
        for receiver in &receivers.list {
            if let Some(session) = self.sessions.get_mut(&receiver.session) {
                session.enqueue(context.messages.create_entry(&stored, receiver), context);
            }
        }
    }
}

fn merge(mut first: Receiver, other: Receiver, identifiers_left: &mut usize) -> Receiver {
    (first.qos, first.retain) = (first.qos.max(other.qos), first.retain || other.retain);
    match (&mut first.details, other.details) {
        (None, details) => first.details = details,
        (Some(details), Some(more)) if *identifiers_left > 0 => {
            *identifiers_left -= 1;
            Arc::make_mut(details).identifiers.extend(&more.identifiers);
        }
        (Some(_), _) => {}
    }
    first
}
