//! Recognizes cloud-to-device messages that a service sends again.
//!
//! If a connection breaks before the acknowledgement arrives, the SDKs send the message again, with the same message id.
//! The SDK for Python generates a UUID for each message. A message whose id is a UUID is therefore accepted, but not queued
//! again, if an identical one is in the queue or was completed recently (service-protocols.md 3.4). Applications may use
//! other ids for several messages.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Delivery, Entry, LockToken, Queue, Settlement};
use ironhub_domain::ids::{IdentityId, ModuleId, parse_uuid};
use ironhub_domain::time::{HubTime, RunningMs};

use crate::clock;
use crate::leader::context::PartitionContext;

/// Time after the completion of a message in which an identical one is a repeated request. The SDK for Node retries for four
/// minutes.
const REPEATED_MS: u64 = 5 * 60 * 1000;
/// Maximum number of deliveries that a device remembers: a full queue.
const DELIVERED_MAX: usize = 50;

/// The latest deliveries of messages whose id is a UUID, oldest first.
#[derive(Default)]
#[expect(clippy::box_collection, reason = "an idle device pays only for a pointer")]
pub(super) struct DeliveredMessages(Option<Box<VecDeque<DeliveredMessage>>>);

struct DeliveredMessage {
    module: Option<ModuleId>,
    digest: u64,
    sequence: u64,
    /// The lock that the client knows.
    lock: LockToken,
    /// The time at which the client completed it.
    completed: Option<RunningMs>,
}

impl DeliveredMessages {
    pub(super) fn add(&mut self, module: Option<&ModuleId>, delivery: &Delivery) {
        let Some(digest) = digest(&delivery.message) else { return };
        let messages = self.0.get_or_insert_default();
        if messages.len() == DELIVERED_MAX {
            messages.pop_front();
        }
        let module = module.cloned();
        let sequence = delivery.sequence;
        let lock = delivery.lock;
        messages.push_back(DeliveredMessage { module, digest, sequence, lock, completed: None });
    }

    /// Notes the outcome of a delivery. A message that the device refused may be sent again.
    pub(super) fn on_settled(&mut self, lock: LockToken, how: Settlement) {
        if how == Settlement::Complete
            && let Some(messages) = &mut self.0
            && let Some(message) = messages.iter_mut().find(|message| message.lock == lock)
        {
            message.completed = Some(clock::hub_time().running);
        }
    }

    /// The sequence number of the message if the hub has already accepted it.
    pub(super) fn find_repeated(
        &self,
        context: &PartitionContext,
        identity: &IdentityId,
        message: &C2dMessage,
        now: HubTime,
    ) -> Result<Option<u64>, HubError> {
        let Some(wanted) = digest(message) else { return Ok(None) };
        if let Some(sequence) = self.find_completed(identity.module.as_ref(), wanted, now) {
            return Ok(Some(sequence));
        }
        let queue = context.load_c2d_queue(identity)?;
        let doubtful = clock::find_doubtful(&queue);
        for entry in possible_copies(&queue, &doubtful, message, now) {
            let queued = context.load_c2d_message(identity, entry.sequence)?;
            if queued.as_ref().and_then(digest) == Some(wanted) {
                return Ok(Some(entry.sequence));
            }
        }
        Ok(None)
    }

    fn find_completed(&self, module: Option<&ModuleId>, digest: u64, now: HubTime) -> Option<u64> {
        let message = self.0.as_ref()?.iter().find(|known| {
            known.digest == digest
                && known.module.as_ref() == module
                && known
                    .completed
                    .is_some_and(|at| now.running.0.saturating_sub(at.0) < REPEATED_MS)
        })?;
        Some(message.sequence)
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
    doubtful: &'a [u64],
    message: &'a C2dMessage,
    now: HubTime,
) -> impl Iterator<Item = &'a Entry> {
    queue.entries.iter().filter(move |entry| {
        entry.message_id == message.system.message_id
            && !entry.has_expired(now)
            && !doubtful.contains(&entry.sequence)
    })
}

#[cfg(test)]
mod tests {
    use ironhub_domain::time::UnixMs;

    use super::*;

    #[test]
    fn a_message_that_may_have_expired_is_not_the_copy_of_a_new_one() {
        let mut message = C2dMessage::default();
        message.system.message_id = Some("2c1f9e1c-0d58-4c7e-9d2a-4f1f4fbb6d01".into());
        let mut queue = Queue::default();
        queue.enqueue(&message, UnixMs(1000), HubTime::at(0)).unwrap();
        queue.enqueue(&message, UnixMs(2000), HubTime::at(0)).unwrap();
        queue.enqueue(&C2dMessage::default(), UnixMs(2000), HubTime::at(0)).unwrap();
        for (now, doubtful, expected) in [
            (999, vec![], &[1, 2][..]),
            (1000, vec![], &[2]),
            (999, vec![1], &[2]),
            (999, vec![1, 2], &[]),
        ] {
            let copies = possible_copies(&queue, &doubtful, &message, HubTime::at(now))
                .map(|entry| entry.sequence);
            assert_eq!(copies.collect::<Vec<_>>(), expected, "{now} {doubtful:?}");
        }
    }
}
