//! Reads the queue of an identity.

use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Entry, Queue};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::HubTime;

use crate::leader::context::PartitionContext;
use crate::partition::records;

pub(super) fn load_queue(
    context: &PartitionContext,
    identity: &IdentityId,
) -> Result<Queue, HubError> {
    context.read(|store, partition| records::c2d_queue(store, partition, identity))
}

pub(super) fn load_message(
    context: &PartitionContext,
    identity: &IdentityId,
    entry: &Entry,
) -> Result<Option<C2dMessage>, HubError> {
    context
        .read(|store, partition| records::c2d_message(store, partition, identity, entry.sequence))
}

/// Whether the message can be locked now.
pub(super) fn is_free(entry: &Entry, now: HubTime) -> bool {
    !entry.is_locked(now) && !entry.has_expired(now)
}

/// Whether an expired lock has not been released yet.
pub(super) fn has_expired_lock(queue: &Queue, now: HubTime) -> bool {
    queue.entries.iter().any(|entry| entry.lock.is_some() && !entry.is_locked(now))
}
