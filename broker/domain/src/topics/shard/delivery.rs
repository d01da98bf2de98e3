//! Queues messages for a session, and passes them to its connection.

use std::sync::Arc;

use super::messages::Entry;
use super::queue::InFlight;
use super::session::Session;
use super::{Context, RECEIVER_COST};
use crate::HubError;
use crate::clock_history::Expiry;
use crate::device_log::{Cause, Event};
use crate::limits::C2D_SHORT_NUMBERS;
use crate::topics::limits::WATCHED_MESSAGES_MAX;
use crate::topics::{
    DropReason, InFlightRecord, Output, Owner, Qos, Serial, Stage, TopicAction, TopicDelivery,
    TopicMessage,
};

/// The cost after which a session lets the others have their turn.
pub(super) const TURN_COST: usize = 128 << 10;
/// The cost of waking a connection, and of its write. Thousands of these at once would delay all other connections of their threads.
const WRITE_COST: usize = 1024;
/// The size of the messages that a watch keeps, unless it has only one.
const WATCHED_BYTES_MAX: usize = 1 << 20;

/// The fate of the first waiting message.
pub(super) enum Taken {
    Valid(Entry, Arc<TopicMessage>),
    Dropped,
    /// The message is held back, or the queue is empty.
    Nothing,
}

impl Session {
    /// Whether somebody takes its messages now.
    pub(super) fn is_online(&self) -> bool {
        self.record.connection.is_some()
            || self.record.key.owner == Owner::Watch
            || self.members.as_ref().is_some_and(|members| members.online() > 0)
    }

    /// Drops the oldest waiting message if the queue is full.
    pub(super) fn enqueue(&mut self, entry: Entry, context: &mut Context) {
        let is_assigned = entry.lock().is_some();
        self.queue.push(entry);
        if self.record.key.owner == Owner::Watch {
            while (self.queue.len() > WATCHED_MESSAGES_MAX
                || self.queue.len() > 1 && self.queue.waiting_bytes() > WATCHED_BYTES_MAX)
                && let Some(oldest) = self.take_waiting()
            {
                self.release(oldest, context);
            }
            return;
        }
        let settings = &context.conditions.settings;
        let max = if self.is_online() {
            settings.online_messages_max
        } else {
            settings.offline_messages_max
        };
        // The window of a member limits the messages that it holds. If it hangs, they must not cause drops, here or in its group.
        let count =
            if self.members.is_some() { self.queue.waiting().len() } else { self.queue.len() };
        if count > max
            && !is_assigned
            && let Some(oldest) = self.take_waiting()
        {
            self.drop_entry(oldest, DropReason::QueueFull, context);
        }
        if self.attachment.is_some() && self.queue.has_window() || self.members.is_some() {
            self.wake(context);
        }
    }

    pub(super) fn take_waiting(&mut self) -> Option<Entry> {
        self.queue.pop().inspect(|entry| self.record.taken_through = entry.message.serial)
    }

    pub(super) fn release(&mut self, entry: Entry, context: &mut Context) {
        if context.messages.release(entry, &mut context.changes) {
            self.store_later(context);
        }
    }

    pub(super) fn drop_entry(&mut self, entry: Entry, reason: DropReason, context: &mut Context) {
        context.changes.count_drop(reason);
        self.record.dropped += 1;
        match reason {
            DropReason::QueueFull => self.report(
                Event::MessageDropped,
                Cause::QueueFull,
                "too many messages wait for the session",
                context,
            ),
            DropReason::PartitionFull => self.report(
                Event::MessageDropped,
                Cause::QueueFull,
                "too much data waits in its partition",
                context,
            ),
            _ => {}
        }
        context.settle(&entry, &self.quota);
        self.release(entry, context);
        self.store_later(context);
    }

    pub(super) fn deliver(&mut self, context: &mut Context) -> Result<(), HubError> {
        if self.subscribing_until(context).is_some() {
            return Ok(());
        }
        let Some(attachment) = &mut self.attachment else { return Ok(()) };
        let mut deliveries = attachment
            .resend_after
            .take()
            .map_or(Ok(Vec::new()), |after| self.resend(after, context))?;
        let end = context.changes.cost + TURN_COST;
        // Ids are assigned in a cycle, so only the oldest one can be in the way.
        let mut oldest_id = None;
        while self.queue.has_window()
            && context.has_flight_room(self.queue.in_flight().len())
            && let Some(qos) = self.queue.waiting().front().map(|next| next.qos)
        {
            let packet_id = if qos == Qos::AtMostOnce { 0 } else { self.next_packet_id() };
            if packet_id != 0
                && *oldest_id.get_or_insert_with(|| self.oldest_packet_id()) == Some(packet_id)
            {
                break;
            }
            if context.changes.cost >= end {
                self.wake(context);
                break;
            }
            let (entry, message) = match self.take_valid(context)? {
                Taken::Valid(entry, message) => (entry, message),
                Taken::Dropped => continue,
                Taken::Nothing => break,
            };
            let record = InFlightRecord { packet_id, ..InFlightRecord::default() };
            deliveries.push(to_delivery(&entry, packet_id, Stage::New, message));
            // After a failure, the message must neither get another id nor go to another member of its group.
            if qos == Qos::ExactlyOnce || qos == Qos::AtMostOnce && entry.lock().is_some() {
                self.store(context);
            }
            self.put_in_flight(entry, record);
        }
        if !deliveries.is_empty() {
            context.changes.cost += WRITE_COST;
            self.send(Output::Deliveries(deliveries), context);
        }
        Ok(())
    }

    pub(super) fn take_valid(&mut self, context: &mut Context) -> Result<Taken, HubError> {
        let Some(first) = self.queue.waiting().front() else { return Ok(Taken::Nothing) };
        context.changes.cost += RECEIVER_COST;
        let message = first.message.load(&*context.host, &mut context.changes.cost)?;
        let expiry = context.check_expiry(&message);
        if self.must_hold(expiry, context)? {
            return Ok(Taken::Nothing);
        }
        let Some(entry) = self.take_waiting() else { return Ok(Taken::Nothing) };
        if expiry != Expiry::Valid {
            self.drop_entry(entry, DropReason::Expired, context);
        } else if self.is_forbidden(&entry, &message) {
            self.drop_entry(entry, DropReason::NotAllowed, context);
        } else {
            return Ok(Taken::Valid(entry, message));
        }
        Ok(Taken::Dropped)
    }

    fn is_forbidden(&self, entry: &Entry, message: &TopicMessage) -> bool {
        let key = &self.record.key;
        entry.message.serial <= self.unchecked_through
            && key.owner.is_client()
            && !self.grants.allows(key, TopicAction::Subscribe, &message.topic)
    }

    fn resend(
        &mut self,
        after: Serial,
        context: &mut Context,
    ) -> Result<Vec<TopicDelivery>, HubError> {
        let (mut deliveries, mut forbidden) = (Vec::new(), Vec::new());
        for InFlight { record, entry } in
            self.queue.in_flight().iter().filter(|sent| sent.record.message > after)
        {
            let stage = match record {
                InFlightRecord { is_received: true, .. } => Stage::Received,
                InFlightRecord { message, .. } if *message <= self.record.written_through => {
                    Stage::Repeated
                }
                _ => Stage::New,
            };
            context.changes.cost += RECEIVER_COST;
            let message = entry.message.load(&*context.host, &mut context.changes.cost)?;
            if stage == Stage::New && self.is_forbidden(entry, &message) {
                forbidden.push(record.message);
            } else {
                deliveries.push(to_delivery(entry, record.packet_id, stage, message));
            }
        }
        for message in forbidden {
            self.queue
                .remove(message)
                .into_iter()
                .for_each(|sent| self.drop_entry(sent.entry, DropReason::NotAllowed, context));
        }
        Ok(deliveries)
    }

    /// The lower ids of a device belong to its cloud-to-device messages.
    fn next_packet_id(&self) -> u16 {
        let first = if let Owner::Device(_) = self.record.key.owner {
            C2D_SHORT_NUMBERS as u16 + 1
        } else {
            1
        };
        self.record.last_packet_id.wrapping_add(1).max(first)
    }

    fn oldest_packet_id(&self) -> Option<u16> {
        self.queue.in_flight().iter().map(|sent| sent.record.packet_id).find(|id| *id != 0)
    }

    fn put_in_flight(&mut self, entry: Entry, record: InFlightRecord) {
        if record.packet_id != 0 {
            self.record.last_packet_id = record.packet_id;
        }
        self.queue.send(entry, record);
    }

    pub(super) fn end_done_deliveries(&mut self, context: &mut Context) {
        for message in std::mem::take(&mut self.done) {
            self.end_delivery(message, context);
        }
    }

    fn end_delivery(&mut self, message: Serial, context: &mut Context) {
        if let Some(InFlight { entry, .. }) = self.queue.remove(message) {
            // Its row can outlive that of a newer retained message, so the next leader would repeat only the older one.
            let must_store = entry.message.may_be_retained
                && entry.qos != Qos::AtMostOnce
                && context.messages.is_spilled(&entry);
            context.settle(&entry, &self.quota);
            self.release(entry, context);
            if must_store {
                self.store(context);
            }
        }
    }

    /// Takes over the deliveries of a connection that resumes. The record can be older than they are.
    pub(super) fn adopt_deliveries(
        &mut self,
        received_through: Serial,
        open: &[(Serial, u16)],
        context: &mut Context,
    ) {
        let find = |message| {
            open.binary_search_by_key(&message, |(serial, _)| *serial).ok().map(|at| open[at].1)
        };

        while self
            .queue
            .waiting()
            .front()
            .is_some_and(|next| next.message.serial <= received_through)
            && let Some(entry) = self.take_waiting()
        {
            let packet_id = find(entry.message.serial).unwrap_or(0);
            self.queue.send(entry, InFlightRecord { packet_id, ..InFlightRecord::default() });
        }
        for message in self.queue.select(|sent| {
            sent.record.message <= received_through && find(sent.record.message).is_none()
        }) {
            self.end_delivery(message, context);
        }
        if self.queue.in_flight().back().is_none_or(|last| last.record.message <= received_through)
            && let Some((_, newest)) = open.iter().rfind(|(_, packet_id)| *packet_id != 0)
        {
            self.record.last_packet_id = *newest;
        }
    }

    /// Removes the messages that do not wait for the next connection: those with QoS 0, and those of groups.
    pub(super) fn suspend_deliveries(&mut self, context: &mut Context) {
        // The client may have these, so no other member must get them (MQTT 5.0 §4.8.2).
        let written_through = self.record.written_through;
        self.keep_group_messages(
            |sent| sent.entry.qos != Qos::AtLeastOnce && sent.record.message <= written_through,
            context,
        );
        for message in self.queue.select(|sent| {
            sent.entry.qos == Qos::AtMostOnce
                || sent.entry.lock().is_some() && !sent.record.is_settled
        }) {
            self.queue
                .remove(message)
                .into_iter()
                .for_each(|sent| self.abandon(sent.entry, sent.record.is_settled, context));
        }
        self.remove_obsolete(context);
    }

    /// Whether a waiting message belonged to an earlier connection, or to a group that the session has left.
    pub(super) fn is_obsolete(&self, entry: &Entry) -> bool {
        let is_old = self.record.key.owner.is_client()
            && self
                .record
                .connection
                .as_ref()
                .is_none_or(|connection| entry.message.serial < connection.since);
        entry.lock().map_or(is_old && entry.qos == Qos::AtMostOnce, |lock| {
            is_old || self.subscriptions.get(lock.subscription).is_none()
        })
    }

    pub(super) fn remove_obsolete(&mut self, context: &mut Context) {
        let mut queue = std::mem::take(&mut self.queue);
        let obsolete = queue.extract_waiting(|entry| self.is_obsolete(entry));
        context.changes.cost += queue.len();
        self.queue = queue;
        obsolete.into_iter().for_each(|entry| self.abandon(entry, false, context));
    }

    fn abandon(&mut self, entry: Entry, is_settled: bool, context: &mut Context) {
        // Otherwise, the group assigns its message again.
        if entry.lock().is_none() || is_settled {
            context.changes.count_drop(DropReason::Offline);
        }
        self.release(entry, context);
    }
}

fn to_delivery(
    entry: &Entry,
    packet_id: u16,
    stage: Stage,
    message: Arc<TopicMessage>,
) -> TopicDelivery {
    TopicDelivery {
        serial: entry.message.serial,
        message,
        qos: entry.qos,
        retain: entry.retain,
        packet_id,
        stage,
        details: entry.details.clone(),
    }
}
