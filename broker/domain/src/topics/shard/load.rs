//! Builds a shard from its rows.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::changes::Changes;
use super::group::Assignment;
use super::messages::{Entry, StoredMessage};
use super::session::Session;
use super::{Conditions, Context, Host, Outbox, TopicShard};
use crate::ids::PartitionId;
use crate::partition::PartitionLayout;
use crate::topics::{AssignmentRecord, InFlightRecord, Receivers, Serial, ShardCounters, TopicRow};

/// Takes the rows of a shard in the order of their keys. A session then precedes all rows that refer to it.
pub struct ShardLoader {
    shard: TopicShard,
    layout: PartitionLayout,
    /// By session and message.
    in_flight: BTreeMap<(Serial, Serial), InFlightRecord>,
    /// By group and message.
    assignments: BTreeMap<(Serial, Serial), Assignment>,
    /// The messages that groups have taken from their queues. The row of an assignment can follow that of its message.
    taken: Vec<(Serial, Entry)>,
}

impl TopicShard {
    pub fn load(
        partition: PartitionId,
        layout: PartitionLayout,
        host: Box<dyn Host>,
    ) -> ShardLoader {
        let context = Context {
            host,
            conditions: Conditions::default(),
            changes: Changes::default(),
            messages: Default::default(),
            outbox: Outbox::new(partition),
            filters: Default::default(),
            subscription_count: 0,
            routes: Default::default(),
            quotas: Default::default(),
            allowances: Default::default(),
            retained: Default::default(),
            connections: Default::default(),
            ready: Default::default(),
            blocked: Vec::new(),
            timers: Default::default(),
            failure: None,
        };
        let shard = Self {
            partition,
            counters: ShardCounters {
                partition,
                last: Serial::default(),
                positions: BTreeMap::new(),
            },
            are_counters_changed: false,
            sessions: Default::default(),
            keys: Default::default(),
            inputs: Default::default(),
            candidates: Default::default(),
            connects: Default::default(),
            incoming: Default::default(),
            deferred: Default::default(),
            ended_forwards: 0,
            source_rounds: BTreeMap::new(),
            compaction_due: None,
            first_steps: [0; 2],
            context,
        };
        ShardLoader {
            shard,
            layout,
            in_flight: BTreeMap::new(),
            assignments: BTreeMap::new(),
            taken: Vec::new(),
        }
    }
}

impl ShardLoader {
    pub fn add(&mut self, key: Serial, row: TopicRow) {
        if self.place(key, row).is_none() {
            self.shard.context.changes.discard(key, false);
        }
    }

    /// Returns `None` if the row belongs to no session of this partition.
    fn place(&mut self, key: Serial, row: TopicRow) -> Option<()> {
        let TopicShard { partition, counters, sessions, context, .. } = &mut self.shard;
        match row {
            TopicRow::Counters(mut stored) => {
                if stored.partition != *partition {
                    // The parent may have been waiting for its own parent when it was split.
                    let mut splits = PartitionId::devices(self.layout.active)
                        .flat_map(|id| self.layout.splits_of(id));
                    let split = splits.find(|split| split.child() == *partition);
                    stored.partition = split.map_or(stored.partition, |split| split.parent);
                    context.outbox.await_parent();
                }
                (context.changes, *counters) = (Changes::new(stored.last), stored)
            }
            TopicRow::Session { record, in_flight }
                if self.layout.partition_of(record.key.place()) == *partition =>
            {
                self.in_flight
                    .extend(in_flight.into_iter().map(|sent| ((key, sent.message), sent)));
                let session = Session::new(key, *record, context);
                self.shard.add_session(session);
            }
            TopicRow::Will { session, will } => {
                sessions.get_mut(&session)?.load_will(key, will, context)
            }
            TopicRow::Subscription(record) => {
                sessions.get_mut(&record.session)?.load_subscription(key, record, context)
            }
            TopicRow::Member(record) => {
                sessions.get_mut(&record.group)?.members.as_mut()?.insert(key, record)
            }
            TopicRow::Assignment(AssignmentRecord { group, message, member }) => {
                sessions.get(&group)?;
                self.assignments.insert((group, message), Assignment { key: Some(key), member });
            }
            TopicRow::Journal(messages) => {
                let added = Vec::from_iter(messages.into_iter().map(|(body, receivers)| {
                    (context.messages.add(body, receivers.clone()), receivers)
                }));
                context.messages.end_journal_row(key, context.conditions.now);
                added
                    .into_iter()
                    .for_each(|(message, receivers)| self.enqueue(message, &receivers));
            }
            TopicRow::Message(receivers) => {
                let message = context.messages.add_spilled(&receivers);
                self.enqueue(message, &receivers);
            }
            TopicRow::Outbox { source, envelopes } if source == *partition => {
                context.outbox.load(key, envelopes)
            }
            TopicRow::Session { .. } | TopicRow::Outbox { .. } => return None,
        }
        Some(())
    }

    fn enqueue(&mut self, message: Rc<StoredMessage>, receivers: &Receivers) {
        let Context { messages, changes, .. } = &mut self.shard.context;
        let mut ended = Vec::new();
        for receiver in &receivers.list {
            let Some(session) = self.shard.sessions.get_mut(&receiver.session) else { continue };
            let entry = messages.create_entry(&message, receiver);
            match self.in_flight.remove(&(receiver.session, message.serial)) {
                Some(record) => session.queue.send(entry, record),
                None if message.serial > session.record.taken_through
                    && !session.is_obsolete(&entry) =>
                {
                    session.queue.push(entry)
                }
                None if session.members.is_some() => self.taken.push((session.serial, entry)),
                None => ended.push(entry),
            }
        }
        for entry in ended {
            messages.release(entry, changes);
        }
        messages.release_message(message, changes);
    }

    pub fn finish(mut self, conditions: Conditions) -> TopicShard {
        self.shard.await_resumes(&conditions);
        self.shard.context.conditions = conditions;
        let Context { conditions, messages, changes, .. } = &mut self.shard.context;
        for (group, entry) in self.taken {
            if let Some(assignment) = self.assignments.get(&(group, entry.message.serial))
                && let Some(session) = self.shard.sessions.get_mut(&group)
                && let Some(members) = &mut session.members
            {
                members.add_assignment(&entry.message, *assignment, &conditions.settings);
                session.queue.send(entry, InFlightRecord::default());
            } else {
                messages.release(entry, changes);
            }
        }
        self.shard
    }
}
