//! A session: its turns, its timers, its will and its end.

use std::rc::Rc;
use std::sync::Arc;

use super::connections::{Attachment, Candidate};
use super::group::Members;
use super::queue::{InFlight, Queue};
use super::quota::{Quota, excess_of};
use super::subscriptions::Subscriptions;
use super::throttle::Throttle;
use super::{Context, RECEIVER_COST};
use crate::HubError;
use crate::device_log::{Cause, Event, Report};
use crate::time::RunningMs;
use crate::topics::{
    DropReason, EndReason, Goodbye, Grants, Owner, Serial, SessionKey, SessionRecord, TopicAction,
    TopicMessage, TopicRow, Will,
};

/// The memory of a session without subscriptions.
pub(super) const SESSION_MEMORY: usize = 2048;
/// Interval between the entries of a session in the device log, in milliseconds.
const REPORT_MS: u64 = 1000;

pub(super) struct Session {
    pub(super) serial: Serial,
    pub(super) record: SessionRecord,
    pub(super) quota: Rc<Quota>,
    pub(super) grants: Grants,
    /// The rules may have changed since the messages up to this one were queued.
    pub(super) unchecked_through: Serial,
    /// None of the waiting messages up to this one is valid by the current clock.
    pub(super) held_through: Serial,
    pub(super) subscriptions: Subscriptions,
    pub(super) queue: Queue,
    pub(super) attachment: Option<Box<Attachment>>,
    /// A connection that waits for the end of the current one.
    pub(super) successor: Option<Box<Candidate>>,
    /// When the connection ends, because it has not resumed or has a successor.
    pub(super) disconnect_at: Option<RunningMs>,
    /// The deliveries that end in the next turn.
    pub(super) done: Vec<Serial>,
    /// The connection is gone, and ends in the next turn.
    pub(super) aborted: Option<Goodbye>,
    pub(super) must_end: Option<EndReason>,
    /// Only in a group.
    pub(super) members: Option<Box<Members>>,
    pub(super) throttle: Throttle,

    /// With the key of its row.
    will: Option<(Serial, Will)>,
    needs_review: bool,
    is_ready: bool,
    is_blocked: bool,
    store_at: Option<RunningMs>,
    timer: Option<RunningMs>,
    report_at: RunningMs,
}

impl Session {
    pub(super) fn create(key: SessionKey, founder: String, context: &mut Context) -> Self {
        let record = SessionRecord {
            key,
            origin: None,
            connection: None,
            credential: Default::default(),
            founder,
            expiry_seconds: 0,
            offline_since: context.conditions.now,
            taken_through: Serial::default(),
            written_through: Serial::default(),
            last_packet_id: 0,
            unreleased: Default::default(),
            dropped: 0,
            replaced: Vec::new(),
        };
        let mut session = Self::new(context.changes.next_serial(), record, context);
        session.store(context);
        session
    }

    pub(super) fn new(serial: Serial, record: SessionRecord, context: &mut Context) -> Self {
        let quota = context.quotas.add_session(&record);
        context.quotas.charge(&quota, SESSION_MEMORY);
        context
            .connections
            .extend(record.connection.as_ref().map(|connection| (connection.id, serial)));
        context.ready.push(quota.lane, serial);
        Self {
            serial,
            quota,
            grants: Grants::default(),
            unchecked_through: context.changes.last(),
            held_through: Serial::default(),
            subscriptions: Subscriptions::default(),
            queue: Queue::default(),
            attachment: None,
            successor: None,
            disconnect_at: None,
            done: Vec::new(),
            aborted: None,
            must_end: None,
            members: (record.key.owner == Owner::Group).then(Box::default),
            throttle: Throttle::default(),

            will: None,
            needs_review: true,
            is_ready: true,
            is_blocked: false,
            store_at: None,
            timer: None,
            report_at: RunningMs(0),
            record,
        }
    }

    pub(super) fn to_row(&self) -> TopicRow {
        TopicRow::Session {
            record: Box::new(self.record.clone()),
            in_flight: self.list_stored_in_flight().map(|sent| sent.record).collect(),
        }
    }

    /// The messages in flight that its row contains.
    fn list_stored_in_flight(&self) -> impl ExactSizeIterator<Item = &InFlight> {
        self.queue.in_flight().iter().take(if self.members.is_some() { 0 } else { usize::MAX })
    }

    /// Adds the record to the next commit.
    pub(super) fn store(&mut self, context: &mut Context) {
        self.store_at = None;
        if context.changes.sessions.insert(self.serial) {
            let entries = self.list_stored_in_flight().len() + self.record.unreleased.len();
            context.changes.cost +=
                512 + self.record.key.client_id.len() + 2 * RECEIVER_COST * entries;
        }
    }

    pub(super) fn store_later(&mut self, context: &mut Context) {
        if self.store_at.is_none() {
            let due = *self.store_at.insert(context.after(super::LAZY_MS));
            self.wake_at(due, context);
        }
    }

    /// Gives the session a turn.
    pub(super) fn wake(&mut self, context: &mut Context) {
        if !std::mem::replace(&mut self.is_ready, true) {
            context.ready.push(self.quota.lane, self.serial);
        }
    }

    /// Gives it a turn at this time at the latest. That turn must ask for later ones again.
    pub(super) fn wake_at(&mut self, due: RunningMs, context: &mut Context) {
        if self.timer.is_none_or(|timer| due < timer) {
            self.cancel_timer(context);
            context.timers.insert((*self.timer.insert(due), self.serial));
        }
    }

    fn cancel_timer(&mut self, context: &mut Context) {
        if let Some(timer) = self.timer.take() {
            context.timers.remove(&(timer, self.serial));
        }
    }

    pub(super) fn on_timer(&mut self, context: &mut Context) {
        self.timer = None;
        self.wake(context);
    }

    /// Gives it a turn when the outbox or the routes have made progress, a time slice begins, or the disk may have room again.
    pub(super) fn block(&mut self, context: &mut Context) {
        if !std::mem::replace(&mut self.is_blocked, true) {
            context.blocked.push(self.serial);
        }
        if context.conditions.is_disk_full {
            self.wake_at(context.after(super::LAZY_MS), context);
        }
    }

    pub(super) fn unblock(&mut self, context: &mut Context) {
        self.is_blocked = false;
        self.wake(context);
    }

    /// One turn.
    pub(super) fn run(&mut self, context: &mut Context) -> Result<(), HubError> {
        let now = context.conditions.now;
        self.is_ready = false;
        context.changes.cost += RECEIVER_COST;
        self.end_done_deliveries(context);
        self.review(context);
        if let Some(reason) = self.must_end {
            self.disconnect(reason, Goodbye::default(), context);
        } else if let Some(goodbye) = self.aborted {
            self.disconnect(EndReason::Closed, goodbye, context);
        } else if self.disconnect_at.is_some_and(|due| due <= now) {
            self.disconnect(
                if self.successor.is_some() { EndReason::TakenOver } else { EndReason::Lost },
                Goodbye::default(),
                context,
            );
        }
        // Under a rate limit, later messages of the client must not always go first.
        self.request_retained(context);
        self.run_operations(context);
        self.deliver(context)?;
        self.assign_to_members(context)?;
        self.request_retained(context);
        self.review_throttle(context);
        if self.will_due().is_some_and(|due| due <= now) {
            self.publish_will(context);
        }
        if self.store_at.is_some_and(|due| due <= now) {
            self.store(context);
        }
        if let Some(due) = [self.disconnect_at, self.will_due(), self.expires(), self.store_at]
            .into_iter()
            .flatten()
            .min()
        {
            self.wake_at(due, context);
        }
        Ok(())
    }

    pub(super) fn request_review(&mut self, context: &mut Context) {
        self.needs_review = true;
        self.wake(context);
    }

    /// Applies changed rules and accounts.
    pub(super) fn review(&mut self, context: &mut Context) {
        let SessionRecord { key, origin, credential, .. } = &self.record;
        if !std::mem::take(&mut self.needs_review) || !key.owner.is_client() {
            return;
        }
        context.changes.cost += 8 * RECEIVER_COST;
        let access = context.conditions.access.clone();
        let grants = access.grants(&key.owner);
        let (exists, has_credential) = match &key.owner {
            Owner::Account(name) => access.accounts().get(name).map_or((false, false), |account| {
                let is_same =
                    origin.as_ref().is_some_and(|origin| origin.generation == account.generation);
                (is_same, *credential == account.credential())
            }),
            // A device also uses its connection for the topics of the hub, so its session ends only afterwards.
            _ => (!grants.is_empty() || self.record.connection.is_some(), true),
        };
        if !exists || !has_credential {
            if let Some(will) = self.set_will(None, context) {
                self.refuse_will(&will, context);
            }
            self.disconnect(EndReason::NotAllowed, Goodbye::default(), context);
            self.must_end = self.must_end.or((!exists).then_some(EndReason::NotAllowed));
        }
        let former = std::mem::replace(&mut self.grants, grants);
        if former != self.grants || self.grants.is_empty() {
            self.unchecked_through = context.changes.last();
            self.review_subscriptions(&former, context);
        }
    }

    /// The time that is this long after the disconnect of a session without a connection.
    fn after_disconnect(&self, seconds: u32) -> Option<RunningMs> {
        self.record
            .connection
            .is_none()
            .then(|| RunningMs(self.record.offline_since.0 + u64::from(seconds) * 1000))
    }

    pub(super) fn expires(&self) -> Option<RunningMs> {
        self.after_disconnect(self.record.expiry_seconds).filter(|_| self.members.is_none())
    }

    pub(super) fn is_over(&self, context: &Context) -> bool {
        let has_expired = self.expires().is_some_and(|expires| {
            self.record.expiry_seconds == 0 || expires <= context.conditions.now
        });
        has_expired
            || self.must_end.is_some()
            || self.members.as_ref().is_some_and(|members| members.len() == 0)
    }

    pub(super) fn will(&self) -> Option<&Will> {
        self.will.as_ref().map(|(_, will)| will)
    }

    fn will_due(&self) -> Option<RunningMs> {
        self.after_disconnect(self.will()?.delay_seconds)
    }

    pub(super) fn load_will(&mut self, key: Serial, will: Will, context: &mut Context) {
        context.quotas.charge(&self.quota, will.message.size());
        self.quota.will_bytes.update(|bytes| bytes + excess_of(&will));
        self.will = Some((key, will));
    }

    /// Returns the former will.
    pub(super) fn set_will(&mut self, will: Option<Will>, context: &mut Context) -> Option<Will> {
        let former = self.will.take();
        if let Some(will) = will {
            let key = context.changes.next_serial();
            context.changes.put(
                key,
                TopicRow::Will { session: self.serial, will: will.clone() },
                will.message.size(),
            );
            self.load_will(key, will, context);
        }
        let (key, former) = former?;
        context.changes.delete(key);
        context.quotas.refund(&self.quota, former.message.size());
        self.quota.will_bytes.update(|bytes| bytes - excess_of(&former));
        Some(former)
    }

    /// The same commit deletes the will, so it is published once.
    pub(super) fn publish_will(&mut self, context: &mut Context) {
        let Some(will) = self.set_will(None, context) else { return };
        let key = &self.record.key;
        let is_revoked = matches!(&key.owner, Owner::Device(identity) if context.host.find_generation(identity).is_ok_and(|current| current.as_ref() != self.record.origin.as_ref().map(|origin| &origin.generation)));
        if is_revoked || !self.grants.allows(key, TopicAction::Publish, &will.message.topic) {
            return self.refuse_will(&will, context);
        }
        let expires = will.expiry_seconds.map(|seconds| context.after(u64::from(seconds) * 1000));
        let expiry_run = expires.map_or(0, |_| context.conditions.run);
        self.publish(
            Arc::new(TopicMessage { expires, expiry_run, ..Arc::unwrap_or_clone(will.message) }),
            context,
        );
    }

    fn refuse_will(&mut self, will: &Will, context: &mut Context) {
        context.changes.count_drop(DropReason::NotAllowed);
        let subject = format!("will for {:?}", will.message.topic);
        self.report(Event::MessageRefused, Cause::TopicNotAllowed, &subject, context);
    }

    /// Deletes a session without a connection.
    pub(super) fn end(mut self, context: &mut Context) {
        self.publish_will(context);
        self.refuse_successor(context);
        self.discard_subscriptions(context);
        if let Err(error) = self.return_group_messages(context) {
            context.failure = Some(error);
        }
        self.cancel_timer(context);
        self.leave_throttle(context);
        self.members.iter().for_each(|members| members.discard_assignments(&mut context.changes));
        for entry in self.queue.into_entries() {
            if self.record.key.owner != Owner::Watch {
                context.changes.count_drop(DropReason::SessionEnded);
            }
            context.messages.release(entry, &mut context.changes);
        }
        context.quotas.refund(&self.quota, SESSION_MEMORY);
        context.quotas.remove_session(&self.record.key.owner, &self.quota);
        context.changes.delete(self.serial);
    }

    pub(super) fn report(
        &mut self,
        event: Event,
        cause: Cause,
        detail: &str,
        context: &mut Context,
    ) {
        if self.report_at <= context.conditions.now {
            self.report_at = context.after(REPORT_MS);
            let SessionKey { owner, client_id } = &self.record.key;
            context.changes.commit.reports.push(
                Report::new(event, cause, &format!("client {client_id:?}: {detail}"))
                    .with_identity(owner.identity()),
            );
        }
    }
}
