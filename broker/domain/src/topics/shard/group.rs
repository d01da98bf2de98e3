//! Shared subscriptions (MQTT 5.0 §4.8.2).
//!
//! A group is a session without a client, in the partition of its name. It assigns its messages to the members in turn, and keeps each
//! until that member settles it. When a member disconnects or leaves, the others get its messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use std::sync::Arc;

use super::changes::Changes;
use super::delivery::{TURN_COST, Taken};
use super::messages::{Entry, StoredMessage};
use super::queue::InFlight;
use super::quota::Quota;
use super::session::Session;
use super::subscriptions::Subscriber;
use super::{Context, TopicShard};
use crate::HubError;
use crate::topics::limits::MEMBER_WINDOW_MAX;
use crate::topics::{
    AssignmentRecord, DropReason, EnvelopeContent, GroupLock, InFlightRecord, MemberAddress,
    MemberRecord, Owner, Qos, Receiver, Serial, SessionKey, TopicMessage, TopicRow, TopicSettings,
    name,
};

/// The size of the messages of a member at which it gets no further one.
const MEMBER_BYTES_MAX: usize = 512 << 10;
/// The messages that the members share equally, so that few stay with those that hang. For a member that has recently settled a message,
/// only such members count. Those that hang therefore take nothing from its share.
const SHARED_WINDOW: usize = 4096;
/// The bytes in flight that the members share in the same way.
const SHARED_BYTES: usize = 16 * MEMBER_BYTES_MAX;
/// Members that hang must not fill a partition with a low limit, so they share at most that limit divided by this number.
const LIMIT_DIVISOR: usize = 32;
/// The number of settlements after which the count of the active members begins again.
const PERIOD_SETTLEMENTS: u64 = 2 * SHARED_WINDOW as u64;

struct Member {
    record: MemberRecord,
    /// The size of each unsettled message, in bytes.
    sizes: BTreeMap<Serial, usize>,
    bytes: usize,
    /// The period in which it last settled a message.
    period: Option<u64>,
}

/// Each join gives a member a new serial.
#[derive(Default)]
pub(super) struct Members {
    all: BTreeMap<Serial, Member>,
    by_address: BTreeMap<MemberAddress, Serial>,
    online: usize,
    /// Those with room for a message.
    available: BTreeSet<Serial>,
    last_turn: Serial,
    /// By message.
    assignments: BTreeMap<Serial, Assignment>,
    /// Messages in flight whose member is gone.
    orphans: BTreeSet<Serial>,
    settlements: u64,
    /// The members that have settled a message in this period, and in the previous one.
    active: usize,
    formerly_active: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Assignment {
    /// The key of its row. `None` if the group has dropped the message.
    pub(super) key: Option<Serial>,
    pub(super) member: Serial,
}

impl Members {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn online(&self) -> usize {
        self.online
    }

    /// The members whose serial is at least `first`.
    pub(super) fn list_from(&self, first: Serial) -> impl Iterator<Item = (Serial, MemberAddress)> {
        self.all.range(first..).map(|(serial, member)| (*serial, member.record.address))
    }

    pub(super) fn insert(&mut self, serial: Serial, record: MemberRecord) {
        self.all.insert(serial, Member { record, sizes: BTreeMap::new(), bytes: 0, period: None });
        self.by_address.insert(record.address, serial);
        self.online += usize::from(record.window > 0);
        self.available.extend((record.window > 0).then_some(serial));
    }

    fn remove(&mut self, address: MemberAddress) -> Option<Serial> {
        let serial = self.by_address.remove(&address)?;
        let member = self.all.remove(&serial)?;
        self.online -= usize::from(member.record.window > 0);
        self.available.remove(&serial);
        for message in member.sizes.into_keys() {
            if self.assignments.get(&message).is_some_and(|it| it.key.is_some()) {
                self.orphans.insert(message);
            } else {
                self.assignments.remove(&message);
            }
        }
        Some(serial)
    }

    fn next_turn(&self) -> Option<Serial> {
        self.available
            .range((Excluded(self.last_turn), Unbounded))
            .chain(&self.available)
            .next()
            .copied()
    }

    pub(super) fn add_assignment(
        &mut self,
        message: &StoredMessage,
        assignment: Assignment,
        settings: &TopicSettings,
    ) {
        self.assignments.insert(message.serial, assignment);
        if let Some(member) = self.all.get_mut(&assignment.member) {
            member.sizes.insert(message.serial, message.size);
            member.bytes += message.size;
            self.update_room(assignment.member, settings);
        } else {
            self.orphans.insert(message.serial);
        }
    }

    /// Returns the key of its row.
    fn remove_assignment(&mut self, message: Serial, settings: &TopicSettings) -> Option<Serial> {
        let assignment = self.assignments.remove(&message)?;
        self.orphans.remove(&message);
        if let Some(member) = self.all.get_mut(&assignment.member) {
            member.bytes -= member.sizes.remove(&message).unwrap_or_default();
            self.update_room(assignment.member, settings);
        }
        assignment.key
    }

    /// For a dropped message. It stays in the window of its member, which would otherwise get the next one although it hangs.
    fn take_row(&mut self, message: Serial) -> Option<Serial> {
        if self.orphans.remove(&message) {
            self.assignments.remove(&message)?.key
        } else {
            self.assignments.get_mut(&message)?.key.take()
        }
    }

    fn period(&self) -> u64 {
        self.settlements / PERIOD_SETTLEMENTS
    }

    fn note_settlement(&mut self, message: Serial) -> Option<()> {
        let period = self.period();
        let member = self.all.get_mut(&self.assignments.get(&message)?.member)?;
        self.active += usize::from(member.period.replace(period) != Some(period));
        self.settlements += 1;
        if self.period() > period {
            self.formerly_active = std::mem::take(&mut self.active);
        }
        Some(())
    }

    fn update_room(&mut self, serial: Serial, settings: &TopicSettings) {
        let member = &self.all[&serial];
        let is_active = member.period.is_some_and(|last| last + 1 >= self.period());
        let active = self.active.max(self.formerly_active);
        let sharers = if is_active { active.min(self.online) } else { self.online };
        let window = SHARED_WINDOW.div_ceil(sharers.max(1)).min(member.record.window.into());
        let shared_bytes = SHARED_BYTES.min(settings.queued_bytes_max / LIMIT_DIVISOR);
        let bytes_max = shared_bytes.div_ceil(sharers.max(1)).clamp(1, MEMBER_BYTES_MAX);
        if member.sizes.len() < window && member.bytes < bytes_max {
            self.available.insert(serial);
        } else {
            self.available.remove(&serial);
        }
    }

    /// For the end of the group.
    pub(super) fn discard_assignments(&self, changes: &mut Changes) {
        self.assignments
            .values()
            .filter_map(|it| it.key)
            .for_each(|key| changes.discard(key, false));
    }
}

pub(super) fn group_key(filter: &str) -> SessionKey {
    SessionKey { owner: Owner::Group, client_id: filter.into() }
}

/// The side of the group.
impl TopicShard {
    /// Has no effect if the group exists.
    pub(super) fn found_group(&mut self, filter: &str, founder: String) {
        let key = group_key(filter);
        if !self.keys.contains_key(&key) {
            let mut session = Session::create(key, founder, &mut self.context);
            session.subscribe_unchanged(name::strip_share(filter), &mut self.context);
            self.add_session(session);
        }
    }

    /// `state` has the connection and the window of a member that stays.
    pub(super) fn change_member(
        &mut self,
        filter: &str,
        address: MemberAddress,
        state: Option<(Serial, u16)>,
    ) {
        let Some(&group) = self.keys.get(&group_key(filter)) else { return };
        let Some(session) = self.sessions.get_mut(&group) else { return };
        let (members, changes) =
            (session.members.get_or_insert_default(), &mut self.context.changes);
        if let Some(former) = members.remove(address) {
            changes.delete(former);
        }
        if let Some((connection, window)) = state {
            let (serial, record) =
                (changes.next_serial(), MemberRecord { group, address, connection, window });
            changes.put(serial, TopicRow::Member(record), 512);
            members.insert(serial, record);
        }
        session.wake(&mut self.context);
    }

    /// The message waits again, behind the others.
    pub(super) fn take_return(&mut self, group: Serial, message: Arc<TopicMessage>) {
        if self.sessions.get(&group).is_some_and(|session| session.members.is_some()) {
            let (qos, retain) = (message.qos, message.retain);
            self.enqueue(message, vec![Receiver { session: group, qos, retain, details: None }]);
        } else {
            self.context.changes.count_drop(DropReason::SessionEnded);
        }
    }

    pub(super) fn take_settlement(&mut self, lock: GroupLock) {
        let Some(group) = self.sessions.get_mut(&lock.group) else { return };
        let Some(members) = &mut group.members else { return };
        members.note_settlement(lock.message);
        if let Some(key) =
            members.remove_assignment(lock.message, &self.context.conditions.settings)
            && let Some(entry) = group.take_assigned(lock.message, key, &mut self.context)
        {
            group.release(entry, &mut self.context);
        }
        group.wake(&mut self.context);
    }
}

impl Session {
    /// Removes a message in flight from a group, and deletes the row of its assignment.
    fn take_assigned(
        &mut self,
        message: Serial,
        key: Serial,
        context: &mut Context,
    ) -> Option<Entry> {
        context.changes.delete(key);
        context.changes.cost += self.queue.count_moves(message) / 16;
        Some(self.queue.remove(message)?.entry)
    }

    /// For a full partition: takes the oldest message in flight of a group whose members hold more than is waiting. The waiting messages
    /// must not pay for members that hang.
    pub(super) fn take_held(&mut self, context: &mut Context) -> Option<Entry> {
        let is_cause = self.queue.in_flight_bytes() >= self.queue.waiting_bytes();
        let message = self.queue.in_flight().front().filter(|_| is_cause)?.record.message;
        let key = self.members.as_mut()?.take_row(message)?;
        self.take_assigned(message, key, context)
    }

    pub(super) fn assign_to_members(&mut self, context: &mut Context) -> Result<(), HubError> {
        let end = context.changes.cost + TURN_COST;
        while let Some(members) = &self.members
            && let Some(member) = members.next_turn()
        {
            let orphan = members.orphans.first().copied();
            if orphan.is_none() && self.queue.waiting().is_empty() {
                break;
            } else if context.changes.cost >= end {
                self.wake(context);
                break;
            } else if !context.has_outbox_room(&self.quota) {
                self.block(context);
                break;
            } else if let Some(orphan) = orphan {
                self.assign(orphan, member, context)?;
            } else {
                match self.take_valid(context)? {
                    Taken::Valid(entry, _body) => {
                        let message = entry.message.serial;
                        self.queue.send(entry, InFlightRecord::default());
                        self.assign(message, member, context)?;
                    }
                    Taken::Dropped => {}
                    Taken::Nothing => break,
                }
            }
        }
        Ok(())
    }

    fn assign(
        &mut self,
        message: Serial,
        member: Serial,
        context: &mut Context,
    ) -> Result<(), HubError> {
        let (Some(members), Some(entry)) = (&mut self.members, self.queue.get(message)) else {
            return Err(HubError::Internal("a group has lost a message".into()));
        };
        let (changes, settings) = (&mut context.changes, &context.conditions.settings);
        let key =
            members.remove_assignment(message, settings).unwrap_or_else(|| changes.next_serial());
        let record = AssignmentRecord { group: self.serial, message, member };
        changes.put(key, TopicRow::Assignment(record), 64);
        members.add_assignment(&entry.message, Assignment { key: Some(key), member }, settings);
        members.last_turn = member;
        let MemberRecord { address, connection, .. } = members.all[&member].record;
        let lock = GroupLock {
            place: self.record.key.place(),
            group: self.serial,
            message,
            subscription: address.subscription,
        };
        let message = entry.message.load(&*context.host, &mut context.changes.cost)?;
        let content =
            EnvelopeContent::Assign { session: address.session, connection, lock, message };
        context.outbox.push(Some(address.place), content, self.quota.lane, &mut context.changes);
        self.store(context);
        Ok(())
    }
}

/// The side of a member.
impl Session {
    fn address(&self, subscription: Serial) -> MemberAddress {
        MemberAddress { place: self.record.key.place(), session: self.serial, subscription }
    }

    pub(super) fn join_group(&self, subscription: Serial, filter: &str, context: &mut Context) {
        let (connection, window) = self
            .record
            .connection
            .as_ref()
            .map(|connection| (connection.since, connection.receive_maximum.min(MEMBER_WINDOW_MAX)))
            .unwrap_or_default();
        let content = EnvelopeContent::Join {
            owner: self.record.key.owner.label(),
            filter: filter.into(),
            member: self.address(subscription),
            connection,
            window,
        };
        context.outbox.push(
            Some(group_key(filter).place()),
            content,
            self.quota.lane,
            &mut context.changes,
        );
    }

    /// Tells the groups that the connection has changed.
    pub(super) fn rejoin_groups(&self, context: &mut Context) {
        self.subscriptions
            .shared()
            .for_each(|(subscription, filter)| self.join_group(subscription, filter, context));
    }

    /// The subscription is already removed. The caller must remove the waiting messages of the group.
    pub(super) fn leave_group(
        &mut self,
        subscription: Serial,
        filter: &str,
        context: &mut Context,
    ) {
        self.keep_group_messages(
            |sent| sent.entry.lock().is_some_and(|lock| lock.subscription == subscription),
            context,
        );
        context.changes.cost += self.queue.in_flight().len();
        let content =
            EnvelopeContent::Leave { filter: filter.into(), member: self.address(subscription) };
        context.outbox.push(
            Some(group_key(filter).place()),
            content,
            self.quota.lane,
            &mut context.changes,
        );
        self.store(context);
    }

    /// For the end of the session. Returns the messages with QoS 1 that it has kept after leaving their groups (MQTT 5.0 §4.8.2).
    pub(super) fn return_group_messages(&mut self, context: &mut Context) -> Result<(), HubError> {
        for serial in self.queue.select(|sent| sent.entry.qos == Qos::AtLeastOnce) {
            if let Some(entry) = self.queue.get(serial)
                && let Some(lock) = entry.lock()
                && context.has_outbox_room(&self.quota)
                && let message = entry.message.load(&*context.host, &mut context.changes.cost)?
                && let Some(sent) = self.queue.remove(serial)
            {
                let content = EnvelopeContent::Return { group: lock.group, message };
                context.outbox.push(
                    Some(lock.place),
                    content,
                    self.quota.lane,
                    &mut context.changes,
                );
                context.messages.release(sent.entry, &mut context.changes);
            }
        }
        Ok(())
    }

    /// Settles messages in flight, which this session then delivers like its own.
    pub(super) fn keep_group_messages(
        &mut self,
        condition: impl Fn(&InFlight) -> bool,
        context: &mut Context,
    ) {
        for message in self.queue.select(|sent| {
            sent.entry.lock().is_some() && !sent.record.is_settled && condition(sent)
        }) {
            if let Some(sent) = self.queue.get_mut(message) {
                sent.record.is_settled = true;
                context.settle(&sent.entry, &self.quota);
            }
        }
    }
}

impl TopicShard {
    /// Ignores a message for an earlier connection or subscription. The group learns of its end, and takes the message back.
    pub(super) fn take_assignment(
        &mut self,
        session: Serial,
        connection: Serial,
        lock: GroupLock,
        message: Arc<TopicMessage>,
    ) {
        if let Some(member) = self.sessions.get(&session)
            && member.record.connection.as_ref().is_some_and(|current| current.since == connection)
            && let Some(record) = member.subscriptions.get(lock.subscription)
        {
            let mut receiver = Subscriber::new(&record.subscription).to_receiver(session, &message);
            Arc::make_mut(receiver.details.get_or_insert_default()).lock = Some(lock);
            self.enqueue(message, vec![receiver]);
        }
    }
}

impl Context {
    /// Has no effect unless the message is that of a group.
    pub(super) fn settle(&mut self, entry: &Entry, quota: &Quota) {
        if let Some(lock) = entry.lock() {
            self.outbox.push(
                Some(lock.place),
                EnvelopeContent::Settle(lock),
                quota.lane,
                &mut self.changes,
            );
        }
    }
}
