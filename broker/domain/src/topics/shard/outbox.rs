//! Keeps envelopes until all partitions that need them have stored them.
//!
//! An envelope is stored, then prepared, then matched and forwarded. *Prepared* means that its retained message is stored, and that this
//! node has all routes from before then. A new subscriber registers its route before it reads retained messages, so it gets each message
//! in at least one of the two ways.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Included};
use std::rc::Rc;

use super::changes::Changes;
use super::quota::Quota;
use crate::ids::PartitionId;
use crate::partition::{KeyHash, PartitionLayout};
use crate::topics::limits::OWNER_SHARED_SUBSCRIPTIONS_MAX;
use crate::topics::{Envelope, EnvelopeContent, Lane, Retained, RouteTable, Serial, TopicRow};

/// The size at which a call gets no further envelope.
const CALL_BYTES: usize = 512 << 10;
/// Retained messages in one call. Every node applies them.
const CALL_RETAINED_MAX: usize = 256;
/// Retained messages of one owner that wait for such a call. All later envelopes wait behind them.
const OWNER_RETAINED_MAX: usize = 2 * CALL_RETAINED_MAX;
/// The envelopes of one owner.
const OWNER_BYTES_MAX: usize = 1 << 20;
/// Each reconnect of a member makes two joins. This is enough for several of all members of an owner.
const OWNER_JOINS_MAX: usize = 8 * OWNER_SHARED_SUBSCRIPTIONS_MAX;
/// Enough for a while without a leader of a destination.
const BYTES_MAX: usize = 32 << 20;
/// Every forward lists the lanes that wait. If there are more, all wait.
const SLOW_LANES_MAX: usize = 256;
/// The number of envelopes for one destination from which a lane has a backlog.
const BACKLOG_MIN: usize = 40;
/// The memory of an envelope in the queue of one destination.
const QUEUE_ENTRY_BYTES: usize = size_of::<(Serial, Lane)>();

/// Envelopes for another shard.
#[derive(Clone, Debug)]
pub struct Forward {
    pub source: PartitionId,
    /// Of the leader of the source.
    pub term: u64,
    /// The [round](Outbox::round) of that leader.
    pub round: u32,
    pub destination: PartitionId,
    /// The destination refuses them if it has had another number of splits: some receivers may have left it.
    pub splits: usize,
    pub envelopes: Vec<Envelope>,
    /// The lanes of which later envelopes are left out.
    pub held: Vec<Lane>,
    /// All lanes with envelopes for the destination have a backlog, so the call may wait for a time slice. When that changes, the source
    /// [asks](Outbox::take_urgent) for the reply.
    pub may_wait: bool,
}

struct Pending {
    envelope: Envelope,
    /// The number of destinations that have not confirmed it.
    remaining: usize,
    /// For limits. Includes its entries in the queues of the destinations.
    bytes: usize,
}

struct Row {
    /// The number of envelopes that have not ended.
    remaining: usize,
    /// Of all that it was written with.
    lanes: BTreeSet<Lane>,
}

impl Row {
    fn new(envelopes: &[Envelope]) -> Self {
        Self {
            remaining: envelopes.len(),
            lanes: envelopes.iter().map(|envelope| envelope.lane).collect(),
        }
    }
}

#[derive(Default)]
struct Destination {
    queue: VecDeque<(Serial, Lane)>,
    /// The envelopes in the running call of this round.
    sent: Vec<Serial>,
    /// The first large envelope for which the last call had no room.
    refused: Option<Serial>,
    /// For the lanes of which the destination has recently postponed envelopes.
    windows: BTreeMap<Lane, Window>,
    /// While the running call [may wait](Forward::may_wait): the lanes that had a backlog when it began, sorted. Otherwise empty.
    backlogs: Vec<Lane>,
}

/// Numbers of envelopes of a lane in a call.
#[derive(Default)]
struct Window {
    max: usize,
    offered: usize,
}

impl Destination {
    /// Returns the envelopes and the held lanes of the next call. It is full at `share` bytes. A lane gets half of that, so that others can
    /// pass it. An envelope above that half is *large*, and needs room elsewhere: `admit` takes it and its size.
    fn begin_call(
        &mut self,
        pending: &BTreeMap<Serial, Pending>,
        share: usize,
        mut admit: impl FnMut(&Envelope, usize) -> bool,
    ) -> (Vec<Envelope>, Vec<Lane>) {
        let (mut envelopes, mut bytes, mut small_bytes) = (Vec::new(), 0, 0);
        let (mut lane_bytes, mut held) = (BTreeMap::new(), BTreeSet::new());
        self.windows.values_mut().for_each(|window| window.offered = 0);
        self.refused = None;
        for (serial, lane) in &self.queue {
            if let Some(window) = self.windows.get_mut(lane) {
                window.offered += 1;
                held.extend((window.offered > window.max).then_some(*lane));
            }
            if held.contains(lane) {
                continue;
            }
            let envelope = &pending[serial].envelope;
            let (size, used) = (envelope.content.size(), lane_bytes.entry(*lane).or_insert(0));
            if *used + size <= share / 2 {
                small_bytes += size;
            } else if *used > 0 || !admit(envelope, size) {
                self.refused = self.refused.or((*used == 0).then_some(*serial));
                held.insert(*lane);
                continue;
            }
            self.sent.push(envelope.serial);
            envelopes.push(envelope.clone());
            (bytes, *used) = (bytes + size, *used + size);
            if bytes >= CALL_BYTES || small_bytes > share {
                break;
            }
        }
        (envelopes, held.into_iter().collect())
    }

    /// Returns all lanes of the queue if each has many or expensive envelopes, and otherwise none.
    fn find_backlogs(&self) -> Vec<Lane> {
        let mut counts = BTreeMap::<Lane, usize>::new();
        self.queue.iter().for_each(|(_, lane)| *counts.entry(*lane).or_default() += 1);
        let are_all_busy = counts
            .iter()
            .all(|(lane, count)| *count >= BACKLOG_MIN || self.windows.contains_key(lane));
        counts.into_keys().filter(|_| are_all_busy).collect()
    }

    /// Returns whether the running call must no longer wait.
    fn push(&mut self, serial: Serial, lane: Lane) -> bool {
        self.queue.push_back((serial, lane));
        let is_urgent = !self.backlogs.is_empty() && self.backlogs.binary_search(&lane).is_err();
        if is_urgent {
            self.backlogs.clear();
        }
        is_urgent
    }

    /// Removes the confirmed envelopes. The next call has as many of a postponed lane as this one could deliver, and then the number grows.
    fn end_call(&mut self, confirmed: &[Serial], postponed: BTreeSet<Lane>) {
        self.windows.retain(|_, window| window.offered > window.max);
        self.windows.values_mut().for_each(|window| window.max += window.max.div_ceil(2));
        self.windows.extend(postponed.iter().map(|lane| (*lane, Window { max: 1, offered: 0 })));
        let mut ended = confirmed.iter().peekable();
        self.queue.retain(|(serial, lane)| {
            let has_ended = ended.next_if_eq(&serial).is_some();
            if has_ended && postponed.contains(lane) {
                self.windows.entry(*lane).or_default().max += 1;
            }
            !has_ended
        });
    }
}

#[derive(Default)]
pub struct Outbox {
    source: PartitionId,
    pending: BTreeMap<Serial, Pending>,
    bytes: usize,
    lane_bytes: BTreeMap<Lane, usize>,
    /// The part of `bytes` by which owners exceed [`OWNER_BYTES_MAX`].
    excess_bytes: usize,
    /// The pending envelopes with which members join their groups.
    joins: BTreeMap<Lane, BTreeSet<Serial>>,
    /// The rows, each by its last envelope.
    rows: BTreeMap<Serial, Row>,
    /// A commit that is not durable yet has changed them.
    are_rows_changed: bool,
    /// Rows with envelopes that have ended.
    outdated: BTreeSet<Serial>,
    written_through: Serial,
    stored_through: Serial,
    /// The first row that the next leader would load.
    first_stored: Option<Serial>,
    prepared_through: Serial,
    matched_through: Serial,
    is_preparing: bool,
    /// For the retained messages that are not prepared.
    reservations: VecDeque<(Serial, Rc<Quota>, Box<dyn Any>)>,
    /// After a split, earlier envelopes of the sessions may still be in the outbox of the parent.
    awaits_parent: bool,
    /// The lanes that still have such envelopes after its answer, and those that a backup has paused. Their envelopes are not matched.
    parent_lanes: Vec<Lane>,
    paused_lanes: Vec<Lane>,
    round: u32,
    /// The number of partitions when the envelopes were matched.
    partitions: u32,
    destinations: BTreeMap<PartitionId, Destination>,
    /// The destinations with a running call, also of an earlier round, and the lanes and sizes of their [large](Destination::begin_call) envelopes.
    calls: BTreeMap<PartitionId, Vec<(Lane, usize)>>,
    /// The last matched retained message of each topic and its destinations, until it ends. Its successor follows it there even without
    /// a route, because a new subscriber could get it after the current value.
    retained: BTreeMap<(Lane, KeyHash), (Serial, Vec<PartitionId>)>,
    /// The destinations whose last call has failed.
    failing: BTreeSet<PartitionId>,
    /// The destinations that must not let their running call wait any longer.
    urgent: Vec<PartitionId>,
    has_progressed: bool,
}

impl Outbox {
    pub(super) fn new(source: PartitionId) -> Self {
        Self { source, ..Self::default() }
    }

    pub(super) fn load(&mut self, key: Serial, envelopes: Vec<Envelope>) {
        self.rows.insert(key, Row::new(&envelopes));
        self.written_through = key;
        self.note_stored();
        envelopes.into_iter().for_each(|envelope| self.insert(envelope));
    }

    pub(super) fn push(
        &mut self,
        to: Option<KeyHash>,
        content: EnvelopeContent,
        lane: Lane,
        changes: &mut Changes,
    ) -> Serial {
        let serial = changes.next_serial();
        changes.cost += content.size();
        self.insert(Envelope { serial, to, lane, content });
        serial
    }

    /// Keeps the reservation for the retained message that was just pushed.
    pub(super) fn hold_until_prepared(&mut self, reservation: Box<dyn Any>, quota: &Rc<Quota>) {
        quota.unprepared.update(|count| count + 1);
        self.reservations.push_back((self.last(), quota.clone(), reservation));
    }

    fn insert(&mut self, envelope: Envelope) {
        // Until a published message is matched, any partition may need it.
        let destinations = envelope.to.map_or(self.partitions as usize, |_| 1);
        let bytes = envelope.content.size() + destinations * QUEUE_ENTRY_BYTES;
        self.count(bytes.cast_signed(), envelope.lane);
        if let EnvelopeContent::Join { .. } = envelope.content {
            self.joins.entry(envelope.lane).or_default().insert(envelope.serial);
        }
        self.pending.insert(envelope.serial, Pending { envelope, remaining: 0, bytes });
    }

    fn remove(&mut self, serial: Serial) {
        let Some(Pending { envelope, bytes, .. }) = self.pending.remove(&serial) else { return };
        self.count(-bytes.cast_signed(), envelope.lane);
        if self
            .joins
            .get_mut(&envelope.lane)
            .is_some_and(|joins| joins.remove(&serial) && joins.is_empty())
        {
            self.joins.remove(&envelope.lane);
        }
        if let Some(key) = retained_key(&envelope)
            && self.retained.get(&key).is_some_and(|(last, _)| *last == serial)
        {
            self.retained.remove(&key);
        }
        if let Some((key, row)) = self.rows.range_mut(serial..).next() {
            row.remaining -= 1;
            self.outdated.insert(*key);
        }
    }

    fn count(&mut self, change: isize, lane: Lane) {
        self.bytes = self.bytes.saturating_add_signed(change);
        let bytes = self.lane_bytes.entry(lane).or_default();
        self.excess_bytes -= bytes.saturating_sub(OWNER_BYTES_MAX);
        *bytes = bytes.saturating_add_signed(change);
        self.excess_bytes += bytes.saturating_sub(OWNER_BYTES_MAX);
        if *bytes == 0 {
            self.lane_bytes.remove(&lane);
        }
    }

    fn bytes_of(&self, lane: Lane) -> usize {
        self.lane_bytes.get(&lane).copied().unwrap_or_default()
    }

    /// The size that limits an owner. While it keeps to its share, the excess of others does not count.
    fn bytes_for(&self, quota: &Quota) -> usize {
        self.bytes - if self.bytes_of(quota.lane) < OWNER_BYTES_MAX { self.excess_bytes } else { 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// While a destination fails, the messages that wait for it delay no others.
    pub(super) fn has_room(&self, quota: &Quota, memory_max: usize) -> bool {
        let bytes_max = BYTES_MAX.min(memory_max);
        self.bytes_for(quota) < bytes_max
            && quota.unprepared.get() < OWNER_RETAINED_MAX
            && self.bytes_of(quota.lane)
                < if self.failing.is_empty() { OWNER_BYTES_MAX } else { bytes_max / 2 }
    }

    pub(super) fn is_prepared(&self, serial: Serial) -> bool {
        !self.awaits_parent && self.list(self.prepared_through, serial).next().is_none()
    }

    /// Wills and joins cannot wait for room, so they can exceed the limit.
    pub(super) fn is_overfull(&self, quota: &Quota) -> bool {
        self.bytes_for(quota) >= 2 * BYTES_MAX
            || self.bytes_of(quota.lane) >= BYTES_MAX / 4 * 3
            || self.joins.get(&quota.lane).is_some_and(|joins| joins.len() >= OWNER_JOINS_MAX)
    }

    /// The newest envelope that has not ended.
    pub fn last(&self) -> Serial {
        self.pending.last_key_value().map(|(last, _)| *last).unwrap_or_default()
    }

    /// Whether all envelopes up to this one have taken effect.
    pub fn is_flushed(&self, serial: Serial) -> bool {
        !self.awaits_parent
            && self.parent_lanes.is_empty()
            && self.pending.first_key_value().is_none_or(|(first, _)| *first > serial)
    }

    /// Whether an envelope of a lane up to this one has not taken effect.
    pub(super) fn has_pending(&self, lane: Lane, serial: Serial, cost: &mut usize) -> bool {
        let mut earlier = self.pending.range(..=serial).rev().inspect(|_| *cost += 1);
        self.bytes_of(lane) > 0 && earlier.any(|(_, pending)| pending.envelope.lane == lane)
    }

    /// Whether all joins of a lane up to this envelope have taken effect.
    pub(super) fn has_joined(&self, (lane, serial): (Lane, Serial)) -> bool {
        !self.awaits_parent
            && !self.parent_lanes.contains(&lane)
            && self.joins.get(&lane).and_then(BTreeSet::first).is_none_or(|first| *first > serial)
    }

    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progressed)
    }

    fn list(&self, after: Serial, through: Serial) -> impl Iterator<Item = &Envelope> {
        self.pending
            .range((Excluded(after), Included(through.max(after))))
            .map(|(_, pending)| &pending.envelope)
    }

    /// Stores the new envelopes as one row.
    pub(super) fn write(&mut self, changes: &mut Changes) {
        if self.last() > self.written_through {
            self.written_through = self.last();
            self.write_row(self.written_through, changes);
        }
    }

    fn write_row(&mut self, key: Serial, changes: &mut Changes) {
        self.are_rows_changed = true;
        let after =
            self.rows.range(..key).next_back().map(|(previous, _)| *previous).unwrap_or_default();
        let envelopes = Vec::from_iter(self.list(after, key).cloned());
        if envelopes.is_empty() {
            self.rows.remove(&key);
            return changes.delete(key);
        }
        self.rows.insert(key, Row::new(&envelopes));
        let cost = envelopes.iter().map(|envelope| envelope.content.size()).sum();
        changes.put(key, TopicRow::Outbox { source: self.source, envelopes }, cost);
    }

    pub(super) fn has_outdated_rows(&self) -> bool {
        !self.outdated.is_empty()
    }

    /// Deletes the rows in which no envelope remains. An older row must go first, because the next leader would otherwise send a replaced
    /// retained message to a new subscriber without its replacement.
    pub(super) fn trim(&mut self, changes: &mut Changes) {
        while self
            .outdated
            .first()
            .is_some_and(|key| self.rows.get(key).is_some_and(|row| row.remaining == 0))
        {
            self.compact(changes);
        }
    }

    /// Writes an outdated row again. Returns `false` if no row is outdated.
    pub(super) fn compact(&mut self, changes: &mut Changes) -> bool {
        self.outdated.pop_first().inspect(|key| self.write_row(*key, changes)).is_some()
    }

    /// Notes that the last commit is durable.
    pub fn note_stored(&mut self) {
        (self.stored_through, self.are_rows_changed) = (self.written_through, false);
        self.first_stored = self.rows.keys().next().copied();
    }

    /// Returns the last of the next envelopes to prepare, and their retained messages. One call runs at a time.
    pub fn begin_preparing(&mut self) -> Option<(Serial, Vec<(Serial, Retained)>)> {
        if self.is_preparing || self.awaits_parent {
            return None;
        }
        let (mut last, mut retained, mut bytes) = (None, Vec::new(), 0);
        for envelope in self.list(self.prepared_through, self.stored_through) {
            if let EnvelopeContent::Published { message, owner, .. } = &envelope.content
                && message.retain
            {
                retained.push((
                    envelope.serial,
                    Retained { message: message.clone(), owner: owner.clone() },
                ));
            }
            (last, bytes) = (Some(envelope.serial), bytes + envelope.content.size());
            if bytes >= CALL_BYTES || retained.len() == CALL_RETAINED_MAX {
                break;
            }
        }
        self.is_preparing = last.is_some();
        Some((last?, retained))
    }

    pub fn end_preparing(&mut self, last: Serial) {
        (self.prepared_through, self.is_preparing, self.has_progressed) = (last, false, true);
        while let Some((_, quota, _)) =
            self.reservations.pop_front_if(|(serial, ..)| *serial <= last)
        {
            quota.unprepared.update(|count| count - 1);
        }
    }

    /// Matches the prepared envelopes, and returns the calls to start. Each must end with [`Self::end_forward`].
    ///
    /// Every call has its own copies, and all shards can call all others at once. So the destinations share `bytes_max`. Large envelopes
    /// get the same amount again, and wait while it is in use. A lane gets half of that, or one envelope.
    pub fn begin_forwards(
        &mut self,
        routes: &RouteTable,
        layout: &PartitionLayout,
        term: u64,
        bytes_max: usize,
    ) -> Vec<Forward> {
        if std::mem::replace(&mut self.partitions, layout.active) != layout.active {
            self.begin_round();
        }
        self.match_prepared(routes, layout);
        let share = bytes_max / self.destinations.len().max(1);
        let (mut large_bytes, mut by_lane) = (0, BTreeMap::<Lane, usize>::new());
        for (lane, size) in self.calls.values().flatten() {
            large_bytes += size;
            *by_lane.entry(*lane).or_default() += size;
        }
        let healthy = self.destinations.iter().filter(|(id, _)| !self.failing.contains(id));
        let oldest_refused = healthy.filter_map(|(_, destination)| destination.refused).min();
        let oldest_lane =
            oldest_refused.and_then(|serial| Some(self.pending.get(&serial)?.envelope.lane));
        let forwards = self.destinations.iter_mut().filter_map(|(id, destination)| {
            if self.calls.contains_key(id) {
                return None;
            }
            // A destination that fails would keep the room from the others. It must answer a small or empty call first.
            let (is_failing, mut large) = (self.failing.contains(id), Vec::new());
            let (envelopes, mut held) = destination.begin_call(
                &self.pending,
                share,
                |&Envelope { serial, lane, .. }, size| {
                    // Only the oldest one can exceed the limit, so later ones never take all its room.
                    let is_oldest = oldest_refused.is_none_or(|oldest| serial <= oldest);
                    let needed = if is_oldest { large_bytes } else { large_bytes + size };
                    let own = by_lane.entry(lane).or_default();
                    let is_next_of_lane = is_oldest || oldest_lane != Some(lane);
                    let has_own_room =
                        is_next_of_lane && (*own == 0 || *own + size <= bytes_max / 2);
                    let fits = !is_failing && needed <= bytes_max && has_own_room;
                    if fits {
                        (large_bytes, *own) = (large_bytes + size, *own + size);
                        large.push((lane, size));
                    }
                    fits
                },
            );
            if envelopes.is_empty() && !is_failing {
                return None;
            }
            self.calls.insert(*id, large);
            // The envelopes of groups use no allowance.
            if !is_failing && envelopes.iter().all(|envelope| envelope.to.is_none()) {
                destination.backlogs = destination.find_backlogs();
            }
            held.extend(self.parent_lanes.iter().chain(&self.paused_lanes));
            Some(Forward {
                source: self.source,
                term,
                round: self.round,
                destination: *id,
                splits: layout.count_splits(*id),
                envelopes,
                held,
                may_wait: !destination.backlogs.is_empty(),
            })
        });
        forwards.collect()
    }

    /// Returns the destinations that must [hurry](super::TopicShard::hurry). If one is not told, that only costs time.
    pub fn take_urgent(&mut self) -> Vec<PartitionId> {
        std::mem::take(&mut self.urgent)
    }

    /// Matches everything again. The destinations ignore what they already have.
    fn begin_round(&mut self) {
        let former = std::mem::take(&mut self.destinations).into_iter();
        self.urgent.extend(former.filter(|(_, it)| !it.backlogs.is_empty()).map(|(id, _)| id));
        self.failing.clear();
        (self.matched_through, self.round) = (Serial::default(), self.round + 1);
    }

    /// Changes when the replies to the running forwards lose their meaning.
    pub fn round(&self) -> u32 {
        self.round
    }

    fn match_prepared(&mut self, routes: &RouteTable, layout: &PartitionLayout) {
        let after = std::mem::replace(&mut self.matched_through, self.prepared_through);
        let (mut found, mut unwanted) = (Vec::new(), Vec::new());
        let mut growth = BTreeMap::<Lane, isize>::new();
        for (serial, pending) in
            self.pending.range_mut((Excluded(after), Included(self.prepared_through)))
        {
            let lane = pending.envelope.lane;
            if self.parent_lanes.contains(&lane) || self.paused_lanes.contains(&lane) {
                continue;
            }
            match &pending.envelope.content {
                EnvelopeContent::Published { message, .. } => {
                    routes.find(&message.topic, layout.active, &mut found)
                }
                _ => {
                    found =
                        Vec::from_iter(pending.envelope.to.map(|place| layout.partition_of(place)))
                }
            }
            if let Some(key) = retained_key(&pending.envelope) {
                let (last, destinations) = self.retained.entry(key).or_default();
                found.append(destinations);
                found.sort_unstable();
                found.dedup();
                (*last, *destinations) = (*serial, found.clone());
            }
            let bytes = pending.envelope.content.size() + found.len() * QUEUE_ENTRY_BYTES;
            *growth.entry(lane).or_default() += bytes.cast_signed() - pending.bytes.cast_signed();
            (pending.remaining, pending.bytes) = (found.len(), bytes);
            unwanted.extend(found.is_empty().then_some(*serial));
            for id in &found {
                if self.destinations.entry(*id).or_default().push(*serial, lane) {
                    self.urgent.push(*id);
                }
            }
            self.has_progressed = true;
        }
        growth.into_iter().for_each(|(lane, change)| self.count(change, lane));
        unwanted.into_iter().for_each(|serial| self.remove(serial));
    }

    /// `round` is [that](Self::round) in which the call began. `postponed` is its reply, or `None` if it has failed.
    pub fn end_forward(&mut self, id: PartitionId, round: u32, postponed: Option<Vec<Serial>>) {
        self.calls.remove(&id);
        let Some(destination) = self.destinations.get_mut(&id).filter(|_| round == self.round)
        else {
            return;
        };
        let mut confirmed = std::mem::take(&mut destination.sent);
        destination.backlogs.clear();
        self.has_progressed = true;
        let Some(postponed) = postponed else {
            self.failing.insert(id);
            return;
        };
        self.failing.remove(&id);
        confirmed.retain(|serial| postponed.binary_search(serial).is_err());
        let lanes =
            postponed.iter().filter_map(|serial| Some(self.pending.get(serial)?.envelope.lane));
        destination.end_call(&confirmed, lanes.collect());
        if destination.queue.is_empty() {
            self.destinations.remove(&id);
        }
        for serial in confirmed {
            match self.pending.get_mut(&serial) {
                Some(pending) if pending.remaining > 1 => pending.remaining -= 1,
                _ => self.remove(serial),
            }
        }
    }
}

fn retained_key(envelope: &Envelope) -> Option<(Lane, KeyHash)> {
    let EnvelopeContent::Published { message, .. } = &envelope.content else { return None };
    message.retain.then(|| (envelope.lane, KeyHash::of(&message.topic)))
}

/// For splits and backups, which wait for the earlier envelopes. Those of an owner with expensive messages can take many minutes.
impl Outbox {
    /// The newest envelope, even if it has ended.
    pub fn last_written(&self) -> Serial {
        self.written_through
    }

    /// Whether the envelopes up to [`Self::last_written`] have taken effect, and no later leader will match them with newer routes.
    pub fn is_deleted(&self, last: Serial) -> bool {
        self.is_flushed(last) && self.first_stored.is_none_or(|first| first > last)
    }

    /// The lanes for which [`Self::is_deleted`] does not hold. Their envelopes are prepared. Returns `None` if the caller must ask again.
    pub fn find_slow_lanes(&self, last: Serial) -> Option<Vec<Lane>> {
        if self.are_rows_changed || !self.is_prepared(last) {
            return None;
        }
        let mut lanes = BTreeSet::from_iter(self.parent_lanes.iter().copied());
        for lane in self.rows.range(..=last).flat_map(|(_, row)| &row.lanes) {
            if lanes.insert(*lane) && lanes.len() > SLOW_LANES_MAX {
                return None;
            }
        }
        Some(lanes.into_iter().collect())
    }

    /// Keeps all envelopes of these lanes in the rows, until a call without them.
    pub fn pause(&mut self, lanes: Vec<Lane>) {
        if std::mem::replace(&mut self.paused_lanes, lanes) != self.paused_lanes {
            self.begin_round();
        }
    }

    pub(super) fn await_parent(&mut self) {
        self.awaits_parent = true;
    }

    pub(super) fn note_parent_flushed(&mut self, slow_lanes: Vec<Lane>) {
        (self.awaits_parent, self.has_progressed) = (false, true);
        if std::mem::replace(&mut self.parent_lanes, slow_lanes) != self.parent_lanes {
            self.begin_round();
        }
    }
}
