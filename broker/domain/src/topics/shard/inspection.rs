//! Shows sessions and messages to operators.

use std::ops::Bound::{Excluded, Included, Unbounded};

use super::TopicShard;
use super::session::Session;
use crate::error::{HubError, refuse};
use crate::time::RunningMs;
use crate::topics::limits::WATCHES_MAX;
use crate::topics::{
    EndReason, Owner, Serial, SessionKey, SessionView, ShardFigures, SubscriptionView, WatchPage,
};

/// Time after the last request at which a watch ends.
const WATCH_SECONDS: u32 = 30;
/// The subscriptions of each session in a list.
const LISTED_SUBSCRIPTIONS_MAX: usize = 5;

impl TopicShard {
    pub fn figures(&self) -> ShardFigures {
        let context = &self.context;
        let watches =
            self.keys.range(SessionKey { owner: Owner::Watch, client_id: String::new() }..);
        let watched: usize = watches.map(|(_, serial)| self.sessions[serial].queue.len()).sum();
        ShardFigures {
            sessions: context.quotas.clients(),
            connections: context.connections.len(),
            subscriptions: context.subscription_count,
            queued_messages: context.messages.entries() - watched,
            undistributed_messages: context.outbox.len(),
        }
    }

    pub fn has_session(&self, key: &SessionKey) -> bool {
        self.keys.contains_key(key)
    }

    pub fn describe_session(&self, key: &SessionKey, now: RunningMs) -> Option<SessionView> {
        Some(self.describe(self.sessions.get(self.keys.get(key)?)?, usize::MAX, now))
    }

    /// Lists sessions in the order of their keys. `first` is the lowest key of an owner, and selects its sessions.
    pub fn list_sessions(
        &self,
        first: Option<&SessionKey>,
        after: Option<&SessionKey>,
        max: usize,
        now: RunningMs,
    ) -> Vec<(SessionKey, SessionView)> {
        let start = after.map(Excluded).or(first.map(Included)).unwrap_or(Unbounded);
        let wanted = self.keys.range((start, Unbounded)).take_while(|(key, _)| {
            key.owner != Owner::Watch
                && first.is_none_or(|first| first.owner.label() == key.owner.label())
        });
        wanted
            .take(max)
            .map(|(key, serial)| {
                (key.clone(), self.describe(&self.sessions[serial], LISTED_SUBSCRIPTIONS_MAX, now))
            })
            .collect()
    }

    fn describe(&self, session: &Session, subscriptions_max: usize, now: RunningMs) -> SessionView {
        let (record, subscriptions) = (&session.record, session.subscriptions.iter());
        SessionView {
            owner: record.key.owner.label(),
            client_id: record.key.client_id.clone(),
            partition: self.partition.number().unwrap_or_default(),
            connected: session.is_online(),
            address: record.connection.as_ref().map(|connection| connection.address.clone()),
            expiry_seconds: session.expires().map_or(record.expiry_seconds.into(), |expires| {
                expires.0.saturating_sub(now.0) / 1000
            }),
            queued_messages: session.queue.len(),
            dropped_messages: record.dropped,
            will_topic: session.will().map(|will| will.message.topic.clone()),
            members: session.members.as_ref().map(|members| members.len()),
            subscription_count: subscriptions.len(),
            subscriptions: subscriptions
                .take(subscriptions_max)
                .map(|it| SubscriptionView { filter: it.filter.clone(), qos: it.qos as u8 })
                .collect(),
        }
    }

    /// Ends the session of a client in one of the next commits. Returns whether it exists.
    pub fn delete_session(&mut self, key: &SessionKey) -> bool {
        let Some(session) = self
            .keys
            .get(key)
            .filter(|_| key.owner.is_client())
            .and_then(|serial| self.sessions.get_mut(serial))
        else {
            return false;
        };
        session.must_end = Some(EndReason::Operator);
        self.context.ready.push_front(session.quota.lane, session.serial);
        true
    }

    /// Returns the messages of a valid filter since the last request. The first one starts to collect them.
    pub fn watch(
        &mut self,
        key: SessionKey,
        after: Option<Serial>,
        now: RunningMs,
    ) -> Result<WatchPage, HubError> {
        let serial = match self.keys.get(&key) {
            Some(serial) => *serial,
            None if self.context.quotas.find(&key.owner).sessions.get() >= WATCHES_MAX => {
                return refuse(format!(
                    "too many filters are being watched; retry in {WATCH_SECONDS} s"
                ));
            }
            None => {
                let mut session = Session::create(key.clone(), String::new(), &mut self.context);
                session.subscribe_unchanged(&key.client_id, &mut self.context);
                self.add_session(session)
            }
        };
        let session = self.sessions.get_mut(&serial).ok_or(HubError::Busy)?;
        (session.record.offline_since, session.record.expiry_seconds) = (now, WATCH_SECONDS);
        let last = self.context.changes.last();
        let after = after.unwrap_or(last);
        let newer = session.queue.iter().filter(|entry| entry.message.serial > after);
        let value = newer
            .map(|entry| Ok((&*entry.message.load(&*self.context.host, &mut 0)?).into()))
            .collect::<Result<_, HubError>>()?;
        Ok(WatchPage {
            value,
            next: last.0.to_string(),
            has_gap: after < session.record.taken_through.max(serial),
        })
    }
}
