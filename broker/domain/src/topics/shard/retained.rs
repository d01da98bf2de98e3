//! Queues the retained messages for new subscriptions, page by page, as fast as their clients take them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::allowance::{Allowances, Work};
use super::session::Session;
use super::subscriptions::Subscriber;
use super::turns::Turns;
use super::{Context, TopicShard};
use crate::HubError;
use crate::clock_history::Expiry;
use crate::partition::KeyHash;
use crate::topics::{
    Lane, Receiver, Retained, RetainedPage, RetainedQuery, RouteKey, Serial, SubscriptionRecord,
    TopicMessage,
};

/// The queries of one read, and of one session in it.
const QUERIES_MAX: usize = 512;
const SESSION_QUERIES_MAX: usize = 128;
const PAGE_MESSAGES_MAX: usize = 1000;
/// A session with more waiting messages gets no further page.
const WAITING_MAX: usize = 5000;
const WAITING_BYTES_MAX: usize = 2 << 20;

struct Read {
    lane: Lane,
    session: Serial,
    subscription: Serial,
    after: String,
}

#[derive(Default)]
pub(super) struct RetainedReads {
    /// The sessions that want a page. Their owners take turns.
    turns: Turns<Serial>,
    waiting: BTreeSet<Serial>,
    running: VecDeque<Read>,
    pages: VecDeque<RetainedPage>,
    /// An envelope has filled the journal. The next room is for a page, which would otherwise wait for the end of a flood.
    pub(super) have_next_turn: bool,
    /// A time slice has begun since the last read, so the next one is also for busy lanes.
    pub(super) has_slice: bool,
    /// The subscriptions whose last page was in doubt.
    pub(super) rereading: BTreeSet<Serial>,
    /// For the sessions of the running reads: the hashes of topic and payload of the retained messages that they have got live since.
    /// A page may be older, and must not replace them.
    live: BTreeMap<Serial, BTreeMap<KeyHash, KeyHash>>,
}

impl RetainedReads {
    pub(super) fn has_pages(&self) -> bool {
        !self.pages.is_empty()
    }

    /// Whether envelopes must wait for a page.
    pub(super) fn go_first(&self) -> bool {
        self.have_next_turn && self.has_pages()
    }

    pub(super) fn note_live(&mut self, message: &TopicMessage, receivers: &[Receiver]) {
        if message.retain && !self.running.is_empty() {
            let (topic, payload) = (KeyHash::of(&message.topic), KeyHash::of(&message.payload));
            for receiver in receivers {
                self.live.get_mut(&receiver.session).map(|live| live.insert(topic, payload));
            }
        }
    }

    pub(super) fn wants_slice(&self, allowances: &Allowances) -> bool {
        !self.has_slice && self.turns.lanes().any(|lane| !allowances.remains(Work::Requests, lane))
    }

    fn take_turn(&mut self, allowances: &Allowances) -> Option<Serial> {
        let may_read = |lane| self.has_slice || allowances.remains(Work::Requests, lane);
        let (_, session) = self.turns.pop_among(may_read)?;
        self.turns.end_turn();
        self.waiting.take(&session)
    }

    fn is_superseded(&self, session: Serial, message: &TopicMessage) -> bool {
        let live = self.live.get(&session).and_then(|live| live.get(&KeyHash::of(&message.topic)));
        live.is_some_and(|payload| *payload != KeyHash::of(&message.payload))
    }
}

impl Session {
    pub(super) fn wants_retained(&self, context: &Context) -> bool {
        self.subscriptions.unread().next().is_some()
            && self.attachment.is_some()
            && self.queue.len()
                < WAITING_MAX.min(context.conditions.settings.online_messages_max / 2)
            && self.queue.waiting_bytes() < WAITING_BYTES_MAX
    }

    pub(super) fn request_retained(&mut self, context: &mut Context) {
        if self.wants_retained(context)
            && !context.retained.waiting.contains(&self.serial)
            && self.passes_throttle(context)
        {
            context.retained.waiting.insert(self.serial);
            context.retained.turns.push(self.quota.lane, self.serial);
        }
    }
}

impl TopicShard {
    /// Returns the queries of the next read, which must end with [`Self::end_retained_read`]. One runs at a time.
    pub fn begin_retained_read(&mut self) -> Option<Vec<RetainedQuery>> {
        let context = &mut self.context;
        if !context.retained.running.is_empty() {
            return None;
        }
        context.retained.live.clear();
        let (mut queries, messages_max) = (
            Vec::new(),
            PAGE_MESSAGES_MAX.min(context.conditions.settings.online_messages_max.div_ceil(4)),
        );
        while queries.len() < QUERIES_MAX
            && let Some(serial) = context.retained.take_turn(&context.allowances)
        {
            let Some(session) = self.sessions.get_mut(&serial) else { continue };
            if !session.wants_retained(context) {
                session.wake(context);
                continue;
            }
            let before = queries.len();
            // A page is counted only afterwards, so it has at most the allowance of six seconds.
            let messages_max = match session.quota.rate_max(&context.conditions).messages {
                0 => messages_max,
                rate => messages_max.min(rate.div_ceil(10) as usize),
            };
            for (subscription, record) in session.subscriptions.unread().take(SESSION_QUERIES_MAX) {
                let (filter, after) = (
                    record.subscription.filter.clone(),
                    record.retained_after.clone().unwrap_or_default(),
                );
                if context.routes.is_active(RouteKey::of_filter(&filter)) {
                    context.retained.running.push_back(Read {
                        lane: session.quota.lane,
                        session: serial,
                        subscription,
                        after: after.clone(),
                    });
                    queries.push(RetainedQuery { filter, after, messages_max });
                }
            }
            if queries.len() == before {
                session.block(context);
            }
            context.retained.live.entry(serial).or_default();
        }
        context.retained.has_slice = false;
        (!queries.is_empty()).then_some(queries)
    }

    /// `pages` answer the first queries. The sessions without any answer have the next turn.
    pub fn end_retained_read(&mut self, mut pages: Vec<RetainedPage>) {
        let reads = &mut self.context.retained;
        pages.truncate(reads.running.len());
        for Read { lane, session, .. } in reads.running.split_off(pages.len()).into_iter().rev() {
            if reads.running.back().is_none_or(|last| last.session != session)
                && reads.waiting.insert(session)
            {
                reads.turns.push_front(lane, session);
            }
        }
        if let Some(last) = reads.running.back() {
            reads.turns.end_turn_of(last.lane);
        }
        reads.pages = pages.into();
    }

    pub(super) fn take_retained_page(&mut self) -> Result<bool, HubError> {
        let context = &mut self.context;
        let Some(page) =
            context.retained.pages.pop_front_if(|_| !context.messages.is_journal_full())
        else {
            return Ok(false);
        };
        context.retained.have_next_turn = false;
        let Some(read) = context.retained.running.pop_front() else { return Ok(true) };
        let Some(session) = self.sessions.get_mut(&read.session) else { return Ok(true) };
        session.review(context);
        session.wake(context);
        let record = session
            .subscriptions
            .get(read.subscription)
            .filter(|record| record.retained_after.as_ref() == Some(&read.after));
        let has_room =
            session.wants_retained(context) && !session.quota.far_exceeds_rate(&context.conditions);
        let Some(record) = record.filter(|_| has_room).cloned() else {
            return Ok(true);
        };
        // A live message can also be the older one, if it was late. A second read is certain to be newer than it.
        if !context.retained.rereading.remove(&read.subscription)
            && page
                .messages
                .iter()
                .any(|it| context.retained.is_superseded(read.session, &it.message))
        {
            context.retained.rereading.insert(read.subscription);
            return Ok(true);
        }
        let subscriber = Subscriber::new(&record.subscription);
        session.store_subscription(
            read.subscription,
            SubscriptionRecord { retained_after: page.next, ..record },
            context,
        );
        let mut messages = page.messages;
        messages.retain(|Retained { message, .. }| {
            context.check_expiry(message) == Expiry::Valid
                && !context.retained.is_superseded(read.session, message)
                && session.grants.passes(&session.record.key, &message.topic)
        });
        // They are written again, so they count like published ones.
        messages.iter().for_each(|retained| session.count_rate(&retained.message, context));
        let before = context.changes.cost;
        for Retained { message, .. } in messages {
            let receiver =
                Receiver { retain: true, ..subscriber.to_receiver(read.session, &message) };
            self.enqueue(message, vec![receiver]);
        }
        self.context.allowances.spend(
            Work::Requests,
            read.lane,
            self.context.changes.cost - before,
        );
        Ok(true)
    }
}
