//! Executes the operations of a connection, and completes them in order.

use std::sync::Arc;

use super::allowance::Work;
use super::session::Session;
use super::{Context, RECEIVER_COST};
use crate::device::rate_limit::Volume;
use crate::device_log::{Cause, Event};
use crate::time::RunningMs;
use crate::topics::connection::shrink_if_empty;
use crate::topics::{
    DropReason, EndReason, EnvelopeContent, FilterOutcome, Goodbye, Lane, Operation, Output,
    RouteKey, Serial, TopicAction, TopicMessage, TopicSubscription, name,
};

/// The cost after which a session lets the others have their turn.
const TURN_COST: usize = 32 << 10;
/// The longest time for which a SUBSCRIBE waits for earlier messages, a SUBACK for retained ones, and deliveries for a SUBACK, in milliseconds.
const SUBSCRIBE_MS: u64 = 2000;
/// The filters that count as one message for a rate limit. All subscriptions of a device must not use up a low limit.
const FILTERS_PER_MESSAGE: usize = 16;

/// Executed operations that are not complete.
pub(super) struct Unfinished {
    /// As in [`Output::Completed`].
    count: u64,
    filters: Vec<FilterOutcome>,
    wait: Wait,
}

enum Wait {
    Nothing,
    /// After the PUBACK of a retained message, each new subscriber gets it.
    Prepared(Serial),
    /// After a SUBACK, no message is missed, and retained messages precede newer ones.
    Subscribed {
        routes: Vec<RouteKey>,
        /// The envelope that joins the last group.
        joined: (Lane, Serial),
        until: RunningMs,
    },
}

impl Session {
    pub(super) fn run_operations(&mut self, context: &mut Context) {
        let end = context.changes.cost + TURN_COST;
        self.complete_operations(context);
        while let Some((count, operation)) = self.take_operation(end, context) {
            let Some(connection) = &mut self.record.connection else { return };
            let is_new = count > connection.operations;
            connection.operations = connection.operations.max(count);
            let before = context.changes.cost;
            context.changes.cost += 64;
            let (filters, wait) = self.execute(operation, is_new, context);
            self.store(context);
            context.allowances.spend(
                Work::Requests,
                self.quota.lane,
                context.changes.cost - before,
            );
            let Some(attachment) = &mut self.attachment else { return };
            match (attachment.unfinished.back_mut(), wait) {
                (Some(last), Wait::Nothing) if last.filters.is_empty() && filters.is_empty() => {
                    last.count = count
                }
                (_, wait) => attachment.unfinished.push_back(Unfinished { count, filters, wait }),
            }
        }
        if self.complete_operations(context)
            && self.attachment.as_ref().is_some_and(|attachment| !attachment.operations.is_empty())
        {
            self.wake(context);
        }
    }

    /// Returns the next operation with its count, or arranges for the turn in which it can run.
    fn take_operation(
        &mut self,
        cost_max: usize,
        context: &mut Context,
    ) -> Option<(u64, Operation)> {
        let attachment = self.attachment.as_ref()?;
        let next = attachment.operations.front()?;
        // A client that does not wait for its SUBACK or PUBACK still expects the effects in order.
        let may_overlap = attachment.unfinished.back().is_none_or(|last| match next {
            Operation::Subscribe(_) => matches!(last.wait, Wait::Subscribed { .. }),
            Operation::Unsubscribe(_) | Operation::Close(_) => false,
            Operation::Publish { .. } | Operation::Release(_) | Operation::Receive(_) => {
                last.filters.is_empty()
            }
        });
        if !may_overlap {
            return None;
        }
        let is_publish = matches!(next, Operation::Publish { .. });
        let is_subscribe = matches!(next, Operation::Subscribe(_));
        let is_request = !matches!(next, Operation::Receive(_) | Operation::Close(_));
        let (published, until) = attachment.published;
        let is_turn_over = context.changes.cost >= cost_max;
        // The subscription would get the earlier messages of its own client.
        let is_early = is_subscribe
            && context.conditions.now < until
            && context.outbox.has_pending(self.quota.lane, published, &mut context.changes.cost);
        if is_turn_over {
            self.wake(context);
        } else if is_early {
            self.block(context);
            self.wake_at(until, context);
        } else if is_publish && !context.has_outbox_room(&self.quota) {
            self.block(context);
        } else if is_request && !context.allowances.admit(Work::Requests, self.quota.lane) {
            self.throttle.keep_place();
            self.block(context);
        } else if (is_publish || is_subscribe) && !self.passes_throttle(context) {
            self.report(Event::MessageDelayed, Cause::RateLimited, "free topics", context);
        } else {
            let attachment = self.attachment.as_mut()?;
            let next = attachment.operations.pop_front()?;
            shrink_if_empty(&mut attachment.operations);
            attachment.taken += 1;
            return Some((attachment.taken, next));
        }
        None
    }

    /// Unless the operation `is_new`, only its result was lost.
    fn execute(
        &mut self,
        operation: Operation,
        is_new: bool,
        context: &mut Context,
    ) -> (Vec<FilterOutcome>, Wait) {
        match operation {
            // The rules have changed since the frontend accepted it.
            Operation::Publish { message, .. }
                if is_new
                    && !self.grants.allows(
                        &self.record.key,
                        TopicAction::Publish,
                        &message.topic,
                    ) =>
            {
                self.disconnect(EndReason::NotAllowed, Goodbye::default(), context);
            }
            Operation::Publish { message, packet_id } => {
                let retain = message.retain;
                if is_new && (packet_id == 0 || !self.set_unreleased(packet_id, true)) {
                    self.publish(message, context);
                    if let Some(attachment) = &mut self.attachment {
                        attachment.published = (context.outbox.last(), context.after(SUBSCRIBE_MS));
                    }
                }
                if retain {
                    return (Vec::new(), Wait::Prepared(context.outbox.last()));
                }
            }
            Operation::Release(packet_id) if is_new => drop(self.set_unreleased(packet_id, false)),
            Operation::Release(_) => {}
            Operation::Receive(message) => self
                .queue
                .get_mut(message)
                .into_iter()
                .for_each(|sent| sent.record.is_received = true),
            Operation::Subscribe(all) => return self.subscribe_all(all, is_new, context),
            Operation::Unsubscribe(filters) if is_new => {
                return (self.unsubscribe(&filters, context), Wait::Nothing);
            }
            Operation::Unsubscribe(filters) => {
                return (vec![FilterOutcome::Done; filters.len()], Wait::Nothing);
            }
            Operation::Close(goodbye) => self.disconnect(EndReason::Closed, goodbye, context),
        }
        (Vec::new(), Wait::Nothing)
    }

    /// Returns the former value.
    fn set_unreleased(&mut self, packet_id: u16, value: bool) -> bool {
        let (index, bit) = (packet_id / 64, 1 << (packet_id % 64));
        let before = self.record.unreleased.remove(&index).unwrap_or(0);
        let after = if value { before | bit } else { before & !bit };
        self.record.unreleased.extend((after != 0).then_some((index, after)));
        before & bit != 0
    }

    /// Counts a message for the rate limit of its owner.
    pub(super) fn count_rate(&self, message: &TopicMessage, context: &Context) {
        let bytes = (message.payload.len() + message.properties.len()) as u64;
        self.quota.count_rate(Volume { messages: 1, bytes }, &context.conditions);
    }

    pub(super) fn publish(&mut self, mut message: Arc<TopicMessage>, context: &mut Context) {
        // Other messages may have taken the room since the frontend checked it.
        let reservation = message
            .retain
            .then(|| context.host.reserve_retained(&self.record.key.owner, &message))
            .flatten();
        if message.retain && reservation.is_none() {
            Arc::make_mut(&mut message).retain = false;
            context.changes.count_drop(DropReason::RetainedFull);
            let detail = format!("no room to retain the message for {:?}", message.topic);
            self.report(Event::MessageDropped, Cause::LimitExceeded, &detail, context);
        }
        let key = &self.record.key;
        let owner = if message.retain { key.owner.label() } else { String::new() };
        self.count_rate(&message, context);
        match self
            .record
            .origin
            .as_ref()
            .map_or(Ok(Vec::new()), |origin| context.host.route(origin, &key.client_id, &message))
        {
            Ok(events) => {
                context.changes.cost += events.iter().map(|(_, batch)| batch.len()).sum::<usize>();
                context.changes.commit.events.extend(events);
            }
            Err(error) => {
                context.changes.count_drop(DropReason::TooLarge);
                self.report(
                    Event::MessageRefused,
                    Cause::TooLarge,
                    &format!("{:?} was not routed: {error}", message.topic),
                    context,
                );
            }
        }
        context.changes.commit.published += 1;
        context.outbox.push(
            None,
            EnvelopeContent::Published { message, owner },
            self.quota.lane,
            &mut context.changes,
        );
        if let Some(reservation) = reservation {
            context.outbox.hold_until_prepared(reservation, &self.quota);
        }
    }

    fn subscribe_all(
        &mut self,
        all: Vec<TopicSubscription>,
        is_new: bool,
        context: &mut Context,
    ) -> (Vec<FilterOutcome>, Wait) {
        let (shared, own): (Vec<_>, Vec<_>) = all
            .iter()
            .map(|subscription| &subscription.filter)
            .partition(|filter| name::is_shared(filter));
        let (has_shared, routes) = (
            !shared.is_empty(),
            own.into_iter().map(|filter| RouteKey::of_filter(filter)).collect(),
        );
        // Also for those that are refused.
        context.changes.cost += 8 * RECEIVER_COST * all.len();
        if is_new {
            let messages = all.len().div_ceil(FILTERS_PER_MESSAGE) as u64;
            self.quota.count_rate(Volume { messages, bytes: 0 }, &context.conditions);
        }
        let outcomes = Vec::from_iter(all.into_iter().map(|subscription| {
            if !self.grants.admits(&self.record.key, &subscription.filter) {
                FilterOutcome::NotAllowed
            } else if self.subscriptions.contains(&subscription.filter)
                || is_new && self.has_room_for(&subscription.filter, context)
            {
                if is_new {
                    self.subscribe(subscription, context);
                }
                FilterOutcome::Done
            } else {
                FilterOutcome::OverQuota
            }
        }));
        let joined = if has_shared { context.outbox.last() } else { Serial::default() };
        (
            outcomes,
            Wait::Subscribed {
                routes,
                joined: (self.quota.lane, joined),
                until: context.after(SUBSCRIBE_MS),
            },
        )
    }

    /// Returns whether an operation has completed.
    fn complete_operations(&mut self, context: &mut Context) -> bool {
        let awaits_retained = self.wants_retained(context);
        let Some(attachment) = &mut self.attachment else { return false };
        let before = attachment.unfinished.len();
        while let Some(Unfinished { count, filters, .. }) =
            attachment.unfinished.pop_front_if(|first| first.wait.is_over(awaits_retained, context))
        {
            context.send(
                attachment.channel,
                attachment.connection,
                Output::Completed { count, filters },
            );
        }
        shrink_if_empty(&mut attachment.unfinished);
        let remaining = attachment.unfinished.len();
        if remaining > 0 {
            self.block(context);
        }
        if let Some(until) = self.subscribing_until(context) {
            self.wake_at(until, context);
        }
        remaining < before
    }

    /// The time until which deliveries wait for a SUBACK. Some clients do not expect the messages of a subscription before it.
    pub(super) fn subscribing_until(&self, context: &Context) -> Option<RunningMs> {
        match self.attachment.as_ref()?.unfinished.front()?.wait {
            Wait::Subscribed { until, .. } if context.conditions.now < until => Some(until),
            _ => None,
        }
    }
}

impl Wait {
    fn is_over(&mut self, awaits_retained: bool, context: &Context) -> bool {
        match self {
            Self::Nothing => true,
            Self::Prepared(serial) => context.outbox.is_prepared(*serial),
            Self::Subscribed { routes, joined, until } => {
                while routes.pop_if(|key| context.routes.is_active(*key)).is_some() {}
                routes.is_empty()
                    && context.outbox.has_joined(*joined)
                    && (!awaits_retained || *until <= context.conditions.now)
            }
        }
    }
}
