//! Reads the queue of an identity, and determines the time for its commands. This time is behind the hub's clock if the clock
//! may have been wrong.

use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Entry, Queue, QueueTime};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::C2D_TTL_MS_MAX;
use ironhub_domain::time::UnixMs;

use crate::clock;
use crate::leader::context::PartitionContext;
use crate::partition::records;

pub(super) fn load_queue(
    context: &PartitionContext,
    identity: &IdentityId,
) -> Result<Queue, HubError> {
    context.read(|store, group| records::c2d_queue(store, group, identity))
}

pub(super) fn load_message(
    context: &PartitionContext,
    identity: &IdentityId,
    entry: &Entry,
) -> Result<Option<C2dMessage>, HubError> {
    context.read(|store, group| records::c2d_message(store, group, identity, entry.sequence))
}

/// The time for commands on this queue.
pub(super) fn time_of(
    context: &PartitionContext,
    identity: &IdentityId,
    queue: &Queue,
) -> QueueTime {
    clock::queue_time(queue, |entry| {
        load_message(context, identity, entry).ok()??.system.absolute_expiry
    })
}

/// The time for commands on the queue of this identity. Reads the queue only if the clock was ever wrong. If that fails,
/// nothing expires.
pub(super) fn queue_time(context: &PartitionContext, identity: &IdentityId) -> QueueTime {
    if clock::is_even() {
        return QueueTime { now: clock::now(), doubtful: Vec::new() };
    }
    match load_queue(context, identity) {
        Ok(queue) => time_of(context, identity, &queue),
        // No message has the number 0.
        Err(_) => QueueTime { now: UnixMs(0), doubtful: vec![0] },
    }
}

/// Converts the expiry of a new message to the time of its queue, if this time is days behind the clock. Other differences do
/// no harm: the message may stay in the queue for longer.
pub(super) fn convert_expiry(
    time: &QueueTime,
    expires: UnixMs,
    now: UnixMs,
) -> Result<UnixMs, HubError> {
    if expires.0.saturating_sub(time.now.0) <= C2D_TTL_MS_MAX {
        return Ok(expires);
    }
    if !time.doubtful.is_empty() {
        // It is not known yet which messages have expired.
        return Err(HubError::Busy);
    }
    Ok(UnixMs(expires.0 - now.0.saturating_sub(time.now.0)))
}

/// The number of messages to deliver, at most `max`, and how many must be locked for this. The command locks the oldest messages,
/// so the doubtful ones before them are locked, too, but not sent. They are free again when their locks expire.
pub(super) fn count_locks(free: &[&Entry], doubtful: &[u64], max: usize) -> (usize, usize) {
    let certain =
        free.iter().enumerate().filter(|(_, entry)| !doubtful.contains(&entry.sequence)).take(max);
    certain.fold((0, 0), |(count, _), (place, _)| (count + 1, place + 1))
}

/// Whether the message can be locked now.
pub(super) fn is_free(entry: &Entry, now: UnixMs) -> bool {
    entry.lock.is_none_or(|lock| lock.until <= now) && now < entry.expires
}

/// Whether an expired lock has not been released yet.
pub(super) fn has_expired_lock(queue: &Queue, now: UnixMs) -> bool {
    queue.entries.iter().any(|entry| entry.lock.is_some_and(|lock| lock.until <= now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubtful_messages_hold_back_no_others() {
        let mut queue = Queue::default();
        for _ in 0..4 {
            queue.enqueue(&C2dMessage::default(), UnixMs(1000), UnixMs(0)).unwrap();
        }
        let free: Vec<_> = queue.entries.iter().collect();
        // The messages have the numbers 1 to 4.
        for (doubtful, max, expected) in [
            (&[][..], 2, (2, 2)),
            (&[1], 2, (2, 3)),
            (&[2, 3], 2, (2, 4)),
            (&[4], 10, (3, 3)),
            (&[1, 2, 3, 4], 1, (0, 0)),
            (&[1], 0, (0, 0)),
        ] {
            assert_eq!(count_locks(&free, doubtful, max), expected, "{doubtful:?} {max}");
        }
    }
}
