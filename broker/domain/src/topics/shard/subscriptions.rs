//! The subscriptions of a session.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::session::Session;
use super::{Context, RECEIVER_COST};
use crate::device_log::{Cause, Event};
use crate::topics::limits::{
    DEVICE_SUBSCRIPTIONS_MAX, OWNER_SHARED_SUBSCRIPTIONS_MAX, SHARED_SUBSCRIPTIONS_MAX,
    WILDCARD_PATTERNS_MAX,
};
use crate::topics::{
    FilterOutcome, Grants, Owner, Qos, Receiver, ReceiverDetails, RetainHandling, RouteKey, Serial,
    SubscriptionRecord, TopicMessage, TopicRow, TopicSubscription, name,
};

/// A subscription in the tree of filters.
pub(super) struct Subscriber {
    qos: Qos,
    pub(super) no_local: bool,
    retain_as_published: bool,
    details: Option<Arc<ReceiverDetails>>,
}

impl Subscriber {
    pub(super) fn new(subscription: &TopicSubscription) -> Self {
        let TopicSubscription { qos, no_local, retain_as_published, identifier, .. } =
            *subscription;
        let details = identifier.map(|identifier| {
            Arc::new(ReceiverDetails { identifiers: vec![identifier], lock: None })
        });
        Self { qos, no_local, retain_as_published, details }
    }

    pub(super) fn to_receiver(&self, session: Serial, message: &TopicMessage) -> Receiver {
        Receiver {
            session,
            qos: self.qos.min(message.qos),
            retain: self.retain_as_published && message.retain,
            details: self.details.clone(),
        }
    }
}

#[derive(Default)]
pub(super) struct Subscriptions {
    records: BTreeMap<Serial, Box<SubscriptionRecord>>,
    by_filter: BTreeMap<Box<str>, Serial>,
    shared: BTreeSet<Serial>,
    /// Those that have not got all their retained messages.
    unread: BTreeSet<Serial>,
}

impl Subscriptions {
    pub(super) fn contains(&self, filter: &str) -> bool {
        self.by_filter.contains_key(filter)
    }

    pub(super) fn get(&self, serial: Serial) -> Option<&SubscriptionRecord> {
        self.records.get(&serial).map(|record| &**record)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &TopicSubscription> {
        self.records.values().map(|record| &record.subscription)
    }

    pub(super) fn shared(&self) -> impl Iterator<Item = (Serial, &str)> {
        self.shared
            .iter()
            .map(|serial| (*serial, self.records[serial].subscription.filter.as_str()))
    }

    pub(super) fn unread(&self) -> impl Iterator<Item = (Serial, &SubscriptionRecord)> {
        self.unread.iter().map(|serial| (*serial, &*self.records[serial]))
    }
}

/// Assumes that each level needs a node of the tree. A member also pays for its group.
fn memory_of(filter: &str) -> usize {
    let own = 256 + 3 * filter.len() + 256 * filter.split('/').count();
    if name::is_shared(filter) { own + 8192 } else { own }
}

/// A bit for each level with `+`.
fn pattern_of(filter: &str) -> u32 {
    name::strip_share(filter).rsplit('/').fold(0, |bits, level| bits << 1 | u32::from(level == "+"))
}

impl Session {
    pub(super) fn has_room_for(&self, filter: &str, context: &Context) -> bool {
        let max = match self.record.key.owner {
            Owner::Device(_) => DEVICE_SUBSCRIPTIONS_MAX,
            _ => context.conditions.settings.subscriptions_max,
        };
        let patterns = self.quota.patterns.borrow();
        self.subscriptions.records.len() < max
            && (patterns.len() < WILDCARD_PATTERNS_MAX
                || patterns.contains_key(&pattern_of(filter)))
            && (!name::is_shared(filter)
                || self.subscriptions.shared.len() < SHARED_SUBSCRIPTIONS_MAX
                    && self.quota.shared_subscriptions.get() < OWNER_SHARED_SUBSCRIPTIONS_MAX)
            && context.has_memory(&self.quota, memory_of(filter))
    }

    /// Adds or replaces a subscription.
    pub(super) fn subscribe(&mut self, subscription: TopicSubscription, context: &mut Context) {
        let existing = self.subscriptions.by_filter.get(subscription.filter.as_str()).copied();
        let serial = existing.unwrap_or_else(|| context.changes.next_serial());
        let is_shared = name::is_shared(&subscription.filter);
        if is_shared && existing.is_none() {
            self.join_group(serial, &subscription.filter, context);
        }
        let retained_after = match (subscription.retain_handling, self.subscriptions.get(serial)) {
            (RetainHandling::Always, _) | (RetainHandling::IfNew, None) if !is_shared => {
                Some(String::new())
            }
            (_, former) => former.and_then(|former| former.retained_after.clone()),
        };
        self.store_subscription(
            serial,
            SubscriptionRecord { session: self.serial, subscription, retained_after },
            context,
        );
    }

    /// For a group or a watch: gets the messages as they were published.
    pub(super) fn subscribe_unchanged(&mut self, filter: &str, context: &mut Context) {
        let subscription = TopicSubscription {
            filter: filter.into(),
            qos: Qos::ExactlyOnce,
            retain_as_published: true,
            retain_handling: RetainHandling::Never,
            ..TopicSubscription::default()
        };
        self.subscribe(subscription, context);
    }

    pub(super) fn store_subscription(
        &mut self,
        serial: Serial,
        record: SubscriptionRecord,
        context: &mut Context,
    ) {
        let cost = 512
            + record.subscription.filter.len()
            + record.retained_after.as_ref().map_or(0, String::len);
        context.changes.put(serial, TopicRow::Subscription(record.clone()), cost);
        self.load_subscription(serial, record, context);
    }

    pub(super) fn load_subscription(
        &mut self,
        serial: Serial,
        record: SubscriptionRecord,
        context: &mut Context,
    ) {
        let (all, filter) = (&mut self.subscriptions, record.subscription.filter.as_str());
        let is_new = all.by_filter.insert(filter.into(), serial).is_none();
        if is_new {
            context.quotas.charge(&self.quota, memory_of(filter));
            *self.quota.patterns.borrow_mut().entry(pattern_of(filter)).or_default() += 1;
            context.subscription_count += usize::from(self.record.key.owner.is_client());
        }
        if name::is_shared(filter) {
            all.shared.insert(serial);
            self.quota.shared_subscriptions.update(|count| count + usize::from(is_new));
        } else {
            context.filters.insert(filter, self, Subscriber::new(&record.subscription));
            if is_new {
                context.routes.add(RouteKey::of_filter(filter), self.quota.lane);
            }
        }
        let all = &mut self.subscriptions;
        all.unread.remove(&serial);
        all.unread.extend(record.retained_after.is_some().then_some(serial));
        all.records.insert(serial, Box::new(record));
    }

    pub(super) fn unsubscribe(
        &mut self,
        filters: &[String],
        context: &mut Context,
    ) -> Vec<FilterOutcome> {
        let groups = self.subscriptions.shared.len();
        let outcomes = Vec::from_iter(filters.iter().map(|filter| {
            context.changes.cost += RECEIVER_COST;
            let Some(serial) = self.subscriptions.by_filter.remove(filter.as_str()) else {
                return FilterOutcome::NotSubscribed;
            };
            self.unload_subscription(serial, filter, context);
            context.changes.delete(serial);
            FilterOutcome::Done
        }));
        if self.subscriptions.shared.len() < groups {
            self.remove_obsolete(context);
        }
        outcomes
    }

    fn unload_subscription(&mut self, serial: Serial, filter: &str, context: &mut Context) {
        self.subscriptions.records.remove(&serial);
        self.subscriptions.unread.remove(&serial);
        context.retained.rereading.remove(&serial);
        context.quotas.refund(&self.quota, memory_of(filter));
        if let Entry::Occupied(mut count) =
            self.quota.patterns.borrow_mut().entry(pattern_of(filter))
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        context.subscription_count -= usize::from(self.record.key.owner.is_client());
        context.changes.cost += 8 * RECEIVER_COST;
        if self.subscriptions.shared.remove(&serial) {
            self.quota.shared_subscriptions.update(|count| count - 1);
            self.leave_group(serial, filter, context);
        } else {
            context.filters.remove(filter, self);
            context.routes.remove(RouteKey::of_filter(filter));
        }
    }

    /// For the end of the session.
    pub(super) fn discard_subscriptions(&mut self, context: &mut Context) {
        for (filter, serial) in std::mem::take(&mut self.subscriptions.by_filter) {
            self.unload_subscription(serial, &filter, context);
            context.changes.discard(serial, false);
        }
    }

    /// Applies changed rules.
    pub(super) fn review_subscriptions(&mut self, former: &Grants, context: &mut Context) {
        let key = &self.record.key;
        for subscription in self.subscriptions.iter().filter(|it| !name::is_shared(&it.filter)) {
            let filter = &subscription.filter;
            if former.is_wide(key, filter) || self.grants.is_wide(key, filter) {
                context.filters.remove(filter, self);
                context.filters.insert(filter, self, Subscriber::new(subscription));
            }
        }
        let filters = self.subscriptions.by_filter.keys();
        context.changes.cost += RECEIVER_COST * filters.len();
        let forbidden = filters.filter(|filter| !self.grants.admits(&self.record.key, filter));
        let forbidden = Vec::from_iter(forbidden.map(ToString::to_string));
        self.unsubscribe(&forbidden, context);
        for filter in forbidden {
            self.report(
                Event::RequestRefused,
                Cause::TopicNotAllowed,
                &format!("the subscription to {filter:?} has ended"),
                context,
            );
        }
    }
}
