//! Cloud-to-device messages from services: add them to the queue, recognize repeated ones, purge the queue.
//!
//! If a connection breaks before the acknowledgement arrives, the SDKs send the message again, with the same message id.
//! The SDK for Python generates a UUID for each message. A message whose id is a UUID is therefore accepted, but not queued
//! again, if an identical one is in the queue or was completed recently (service-protocols.md 3.4). Applications may use
//! other ids for several messages.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use ironhub_domain::HubError;
use ironhub_domain::c2d::{
    self, C2dMessage, Delivery, Entry, LockToken, Queue, QueueTime, Settlement,
};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::ids::parse_uuid;
use ironhub_domain::partition::{Command, EnqueueC2d, Outcome};
use ironhub_domain::time::UnixMs;

use super::c2d_time::expiry_in;
use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use crate::clock::now;
use crate::leader::context::unexpected_outcome;
use crate::metrics::device as meters;
use crate::partition::records;

/// Time after the completion of a message in which an identical one is a repeated request. The SDK for Node retries for four
/// minutes.
const REPEATED_MS: u64 = 5 * 60 * 1000;
/// Maximum number of deliveries that a device remembers: a full queue.
const DELIVERED_MAX: usize = 50;

/// The latest deliveries of messages whose id is a UUID, oldest first.
#[derive(Default)]
pub(super) struct DeliveredMessages(VecDeque<DeliveredMessage>);

struct DeliveredMessage {
    module: Option<ModuleId>,
    digest: u64,
    sequence: u64,
    /// The lock that the client knows.
    lock: LockToken,
    /// The time at which the client completed it.
    completed: Option<UnixMs>,
}

impl DeliveredMessages {
    pub(super) fn add(&mut self, module: Option<&ModuleId>, delivery: &Delivery) {
        let Some(digest) = digest(&delivery.message) else { return };
        if self.0.len() == DELIVERED_MAX {
            self.0.pop_front();
        }
        let module = module.cloned();
        let sequence = delivery.sequence;
        let lock = delivery.lock;
        self.0.push_back(DeliveredMessage { module, digest, sequence, lock, completed: None });
    }

    /// Notes the outcome of a delivery. A message that the device refused may be sent again.
    pub(super) fn settled(&mut self, lock: LockToken, how: Settlement) {
        if how == Settlement::Complete
            && let Some(message) = self.0.iter_mut().find(|message| message.lock == lock)
        {
            message.completed = Some(now());
        }
    }

    fn find(&self, module: Option<&ModuleId>, digest: u64) -> Option<u64> {
        let is_it = |known: &&DeliveredMessage| {
            known.digest == digest
                && known.module.as_ref() == module
                && known.completed.is_some_and(|at| now().0.saturating_sub(at.0) < REPEATED_MS)
        };
        self.0.iter().find(is_it).map(|known| known.sequence)
    }
}

/// A digest of the id and content of a message whose id is a UUID.
fn digest(message: &C2dMessage) -> Option<u64> {
    let id = parse_uuid(message.system.message_id.as_deref()?)?;
    let mut hasher = DefaultHasher::new();
    (id, &message.body).hash(&mut hasher);
    for property in &message.properties {
        (&property.name, &property.value).hash(&mut hasher);
    }
    Some(hasher.finish())
}

/// The messages of the queue that may be the same as this one. A message that may have expired does not count, because the
/// device may never get it.
fn possible_copies<'a>(
    queue: &'a Queue,
    time: &'a QueueTime,
    message: &'a C2dMessage,
) -> impl Iterator<Item = &'a Entry> {
    queue.entries.iter().filter(|entry| {
        entry.message_id == message.system.message_id
            && time.now < entry.expires
            && !time.doubtful.contains(&entry.sequence)
    })
}

impl DeviceActor {
    /// The sequence number of the message if the hub has already accepted it.
    fn find_repeated(
        &self,
        module: Option<&ModuleId>,
        message: &C2dMessage,
        time: &QueueTime,
    ) -> Result<Option<u64>, HubError> {
        let Some(wanted) = digest(message) else { return Ok(None) };
        if let Some(sequence) = self.delivered_c2d.find(module, wanted) {
            return Ok(Some(sequence));
        }
        let identity = self.identity_id(module);
        let queue =
            self.context.read(|store, group| records::c2d_queue(store, group, &identity))?;
        for entry in possible_copies(&queue, time, message) {
            let read =
                |store: &_, group| records::c2d_message(store, group, &identity, entry.sequence);
            if self.context.read(read)?.as_ref().and_then(digest) == Some(wanted) {
                return Ok(Some(entry.sequence));
            }
        }
        Ok(None)
    }

    /// Adds a message to the queue, and returns its sequence number when it is durable.
    pub(crate) fn enqueue_c2d(
        &mut self,
        module: Option<ModuleId>,
        message: C2dMessage,
        reply: Reply<u64>,
        ctx: &mut Ctx,
    ) {
        let now = now();
        let ttl_ms = self.context.facts().settings.load().c2d_ttl_seconds.saturating_mul(1000);
        let checked = self
            .check_registered(module.as_ref())
            .and_then(|()| message.validate())
            .and_then(|()| c2d::expiry(&message, now, ttl_ms));
        let expires = match checked {
            Ok(expires) => expires,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let identity = self.identity_id(module.as_ref());
        let time = self.context.queue_time(&identity);
        match self.find_repeated(module.as_ref(), &message, &time) {
            Ok(None) => {}
            found => return drop(reply.send(found.map(Option::unwrap_or_default))),
        }
        let expires = match expiry_in(&time, expires, now) {
            Ok(expires) => expires,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let enqueue = EnqueueC2d { identity, message, expires, now: time.now };
        self.propose(&Command::EnqueueC2d(Box::new(enqueue)), ctx, move |actor, outcome, ctx| {
            let sequence = outcome.and_then(|outcome| match outcome {
                Outcome::Enqueued(sequence) => Ok(sequence),
                other => Err(unexpected_outcome(&other)),
            });
            if sequence.is_ok() {
                meters::c2d_enqueued();
            }
            let _ = reply.send(sequence);
            // Also if the outcome is unknown, because the message may be in the queue.
            actor.deliver_c2d(module.as_ref(), ctx);
        });
    }

    /// Removes all messages, and returns their number.
    pub(crate) fn purge_c2d(&self, module: Option<ModuleId>, reply: Reply<u32>) {
        if let Err(error) = self.check_registered(module.as_ref()) {
            let _ = reply.send(Err(error));
            return;
        }
        let identity = self.identity_id(module.as_ref());
        self.context.propose(&Command::PurgeC2d { identity, now: now() }, move |outcome| {
            let count = outcome.and_then(|outcome| match outcome {
                Outcome::Affected(count) => Ok(count),
                other => Err(unexpected_outcome(&other)),
            });
            let _ = reply.send(count);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_may_have_expired_is_not_the_copy_of_a_new_one() {
        let mut message = C2dMessage::default();
        message.system.message_id = Some("2c1f9e1c-0d58-4c7e-9d2a-4f1f4fbb6d01".into());
        let mut queue = Queue::default();
        queue.enqueue(&message, UnixMs(1000), UnixMs(0)).unwrap();
        queue.enqueue(&message, UnixMs(2000), UnixMs(0)).unwrap();
        queue.enqueue(&C2dMessage::default(), UnixMs(2000), UnixMs(0)).unwrap();
        for (now, doubtful, expected) in [
            (999, vec![], &[1, 2][..]),
            (1000, vec![], &[2]),
            (999, vec![1], &[2]),
            (999, vec![1, 2], &[]),
        ] {
            let time = QueueTime { now: UnixMs(now), doubtful };
            let copies = possible_copies(&queue, &time, &message).map(|entry| entry.sequence);
            assert_eq!(copies.collect::<Vec<_>>(), expected, "{time:?}");
        }
    }
}
