//! Records the messages that clients have sent and received, and checks the guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ironhub_domain::topics::*;

use super::connection::is_shared;
use crate::values::number_of;

pub type Violation = String;

struct Publication {
    publisher: usize,
    message: Arc<TopicMessage>,
    is_stored: bool,
    /// `None` is the group. At most one matches a topic.
    receivers: BTreeSet<Option<usize>>,
}

/// A message that was published after a SUBACK, and has not arrived yet.
struct Expectation {
    message: usize,
    receiver: Option<usize>,
    filter: String,
}

/// Clients and messages are identified by their numbers.
#[derive(Default)]
pub struct History {
    publications: Vec<Publication>,
    /// From the SUBACK until the UNSUBSCRIBE.
    pub subscriptions: BTreeSet<(usize, String)>,
    expected: Vec<Expectation>,
    /// For each connected client: the last message of each publisher on this connection.
    connections: BTreeMap<usize, BTreeMap<usize, usize>>,
    /// The newest message by client and publisher, on any connection.
    newest: BTreeMap<(usize, usize), usize>,
    /// The last retained message by client and topic.
    retained: BTreeMap<(usize, String), usize>,
    /// Whether a will must be published, if that is certain.
    pub wills: BTreeMap<usize, bool>,
    pub deliveries: usize,
}

impl History {
    pub fn next_number(&self) -> usize {
        self.publications.len()
    }

    pub fn message(&self, number: usize) -> Arc<TopicMessage> {
        self.publications[number].message.clone()
    }

    pub fn add(&mut self, publisher: usize, message: TopicMessage) -> Arc<TopicMessage> {
        let number = self.next_number();
        for (client, filter) in &self.subscriptions {
            if name::matches(name::strip_share(filter), &message.topic) {
                let receiver = (!name::is_shared(filter)).then_some(*client);
                if message.qos != Qos::AtMostOnce
                    || receiver.is_some() && self.connections.contains_key(client)
                {
                    self.expected.push(Expectation {
                        message: number,
                        receiver,
                        filter: filter.clone(),
                    });
                }
            }
        }
        self.publications.push(Publication {
            publisher,
            message: Arc::new(message),
            is_stored: false,
            receivers: BTreeSet::new(),
        });
        self.message(number)
    }

    /// Returns whether the subscription existed.
    pub fn unsubscribe(&mut self, client: usize, filter: &str) -> bool {
        let existed = self.subscriptions.remove(&(client, filter.into()));
        let has_members = self.subscriptions.iter().any(|(_, other)| other == filter);
        self.expected.retain(|it| {
            it.filter != filter || it.receiver.map_or(has_members, |other| other != client)
        });
        existed
    }

    pub fn note_connected(&mut self, client: usize) {
        self.connections.insert(client, BTreeMap::new());
    }

    pub fn note_disconnected(&mut self, client: usize, ends_session: bool) {
        self.connections.remove(&client);
        self.subscriptions.retain(|(other, _)| *other != client || !ends_session);
        self.expected.retain(|it| {
            it.receiver != Some(client)
                || !ends_session && self.publications[it.message].message.qos != Qos::AtMostOnce
        });
    }

    pub fn note_stored(&mut self, number: usize) -> Result<(), Violation> {
        let was_stored = std::mem::replace(&mut self.publications[number].is_stored, true);
        self.require(!was_stored, number, "published twice")
    }

    /// Unless it `is_new`, the client has recognized the delivery by its packet id.
    pub fn note_delivered(
        &mut self,
        client: usize,
        delivery: &TopicDelivery,
        is_new: bool,
    ) -> Result<(), Violation> {
        let (number, receiver) =
            (number_of(&delivery.message.payload), (!is_shared(delivery)).then_some(client));
        self.deliveries += 1;
        if delivery.message.retain && receiver.is_some() {
            // MQTT does not order the repetitions of different QoS, so an ignored one can only correct the value.
            let known = self.retained.entry((client, delivery.message.topic.clone())).or_default();
            *known = if is_new { number } else { number.max(*known) };
        }
        // Each SUBSCRIBE gets the retained messages again.
        if delivery.retain || !is_new {
            return Ok(());
        }
        self.expected.retain(|it| (it.message, it.receiver) != (number, receiver));
        let Publication { publisher, receivers, .. } = &mut self.publications[number];
        let is_first = receivers.insert(receiver);
        if receiver.is_some() {
            let last = self.connections.entry(client).or_default().insert(*publisher, number);
            let newest =
                is_first.then(|| self.newest.insert((client, *publisher), number)).flatten();
            self.require(last.max(newest) < Some(number), number, "repeated or out of order")?;
        }
        self.require(is_first || delivery.qos == Qos::AtLeastOnce, number, "delivered twice")
    }

    pub fn check_stored(&self, number: usize) -> Result<(), Violation> {
        self.require(self.publications[number].is_stored, number, "acknowledged but not stored")
    }

    pub fn check_deliveries(&self) -> Result<(), Violation> {
        self.expected.iter().try_for_each(|Expectation { message, receiver, .. }| {
            let receiver = receiver.map_or("its group".into(), |client| format!("client {client}"));
            self.require(
                !self.publications[*message].is_stored,
                *message,
                &format!("missed by {receiver}"),
            )
        })
    }

    /// Each topic has one publisher, so its last message is known.
    pub fn check_retained(&self, store: &BTreeMap<String, Retained>) -> Result<(), Violation> {
        let all = self
            .publications
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_stored && it.message.retain);
        for (topic, last) in
            BTreeMap::from_iter(all.map(|(number, it)| (&it.message.topic, number)))
        {
            let stored = store.get(topic).map(|it| number_of(&it.message.payload));
            self.require(stored == Some(last), last, "its topic is outdated in the store")?;
            for (client, _) in
                self.subscriptions.iter().filter(|(_, filter)| name::matches(filter, topic))
            {
                let known = self.retained.get(&(*client, topic.clone()));
                self.require(
                    known == Some(&last),
                    last,
                    &format!("its topic is outdated at client {client}, which has {known:?}"),
                )?;
            }
        }
        Ok(())
    }

    pub fn check_wills(&self) -> Result<(), Violation> {
        self.wills.iter().try_for_each(|(number, is_due)| {
            let symptom = if *is_due { "will not published" } else { "published after DISCONNECT" };
            self.require(self.publications[*number].is_stored == *is_due, *number, symptom)
        })
    }

    fn require(&self, holds: bool, number: usize, symptom: &str) -> Result<(), Violation> {
        let TopicMessage { topic, qos, .. } = &*self.publications[number].message;
        if holds { Ok(()) } else { Err(format!("message {number} ({topic}, {qos:?}): {symptom}")) }
    }
}
