//! The state of the messages in the queue of an identity.

use ironhub_domain::c2d::{Entry, Queue};
use ironhub_domain::time::HubTime;

/// Whether the message can be locked now.
pub(super) fn is_free(entry: &Entry, now: HubTime) -> bool {
    !entry.is_locked(now) && !entry.has_expired(now)
}

/// Whether an expired lock has not been released yet.
pub(super) fn has_expired_lock(queue: &Queue, now: HubTime) -> bool {
    queue.entries.iter().any(|entry| entry.lock.is_some() && !entry.is_locked(now))
}
