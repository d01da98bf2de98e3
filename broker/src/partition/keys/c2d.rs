//! Keys of cloud-to-device queues, stored sessions, uploads and notices.

use std::ops::Range;

use ironhub_api::records::NoticeCounters;
use ironhub_domain::c2d::{C2dMessage, Queue};
use ironhub_domain::device::StoredSession;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::time::RunningMs;
use ironhub_domain::upload::UploadTicket;

use super::kind::*;
use super::{Key, KeyRange, all_of, key, of_identity, split_identity};

fn of(partition: PartitionId, kind: Kind, identity: &IdentityId) -> Vec<u8> {
    of_identity(partition, kind, &identity.device, identity.module.as_ref())
}

/// The index of a queue.
pub(in crate::partition) fn queue(partition: PartitionId, identity: &IdentityId) -> Key<Queue> {
    Key::new(of(partition, QUEUE, identity))
}

/// The key range of the indexes of all queues.
pub(in crate::partition) fn queues(partition: PartitionId) -> KeyRange {
    all_of(partition, QUEUE)
}

/// A message of a queue.
pub(in crate::partition) fn message(
    partition: PartitionId,
    identity: &IdentityId,
    sequence: u64,
) -> Key<C2dMessage> {
    let mut key = of(partition, MESSAGE, identity);
    key.extend_from_slice(&sequence.to_be_bytes());
    Key::new(key)
}

/// An entry for a queue that is due at this time: time, identity.
pub(in crate::partition) fn due(
    partition: PartitionId,
    at: RunningMs,
    identity: &IdentityId,
) -> Vec<u8> {
    let mut key = of(partition, DUE, identity);
    key.splice(5..5, at.0.to_be_bytes());
    key
}

/// The key range of all queues that are due at this time or earlier.
pub(in crate::partition) fn due_until(partition: PartitionId, at: RunningMs) -> KeyRange {
    let to = match at.0.checked_add(1) {
        Some(after) => key(partition, DUE, &after.to_be_bytes()),
        None => all_of(partition, DUE).1,
    };
    (key(partition, DUE, &[]), to)
}

/// Returns the time and the identity from a key of [`due`].
pub(in crate::partition) fn due_of(key: &[u8]) -> Option<(RunningMs, IdentityId)> {
    let (at, identity) = key.get(5..)?.split_first_chunk()?;
    Some((RunningMs(u64::from_be_bytes(*at)), split_identity(identity)?))
}

pub(in crate::partition) fn session(
    partition: PartitionId,
    identity: &IdentityId,
) -> Key<StoredSession> {
    Key::new(of(partition, SESSION, identity))
}

pub(in crate::partition) fn uploads(
    partition: PartitionId,
    device: &DeviceId,
) -> Key<Vec<UploadTicket>> {
    Key::new(key(partition, UPLOADS, device.as_str().as_bytes()))
}

const fn number(kind: NoticeKind) -> u8 {
    match kind {
        NoticeKind::Feedback => 1,
        NoticeKind::FileUpload => 2,
    }
}

pub(in crate::partition) fn notice_counters(
    partition: PartitionId,
    kind: NoticeKind,
) -> Key<NoticeCounters> {
    Key::new(key(partition, NOTICE_COUNTERS, &[number(kind)]))
}

pub(in crate::partition) fn notice(
    partition: PartitionId,
    kind: NoticeKind,
    sequence: u64,
) -> Key<Notice> {
    let mut key = key(partition, NOTICE, &[number(kind)]);
    key.extend_from_slice(&sequence.to_be_bytes());
    Key::new(key)
}

/// The key range of the notices with these sequence numbers.
pub(in crate::partition) fn notices(
    partition: PartitionId,
    kind: NoticeKind,
    sequences: Range<u64>,
) -> KeyRange {
    (notice(partition, kind, sequences.start).bytes, notice(partition, kind, sequences.end).bytes)
}

/// An index entry for the feedback of a device or one of its modules, with the sequence number of the notice.
pub(in crate::partition) fn feedback_of(
    partition: PartitionId,
    device: &DeviceId,
    sequence: u64,
) -> Vec<u8> {
    let mut key = of_identity(partition, FEEDBACK_OF, device, None);
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

/// The key range of all [`feedback_of`] entries of a device. Sequence numbers never reach `u64::MAX`.
pub(in crate::partition) fn all_feedback_of(partition: PartitionId, device: &DeviceId) -> KeyRange {
    (feedback_of(partition, device, 0), feedback_of(partition, device, u64::MAX))
}

/// Returns the sequence number at the end of a [`notice`] or [`feedback_of`] key.
pub(in crate::partition) fn sequence_of(key: &[u8]) -> Option<u64> {
    key.last_chunk().copied().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::ModuleId;

    use super::*;

    #[test]
    fn due_keys_are_sorted_by_time_and_contain_the_identity() {
        let partition = PartitionId::Device(2);
        let device = DeviceId::new("d").unwrap();
        let module = IdentityId::module(device.clone(), ModuleId::new("m").unwrap());
        let device = IdentityId::device(device);
        let key = |at, identity| due(partition, RunningMs(at), identity);
        for (at, identity) in [(0, &device), (1 << 40, &module), (u64::MAX, &device)] {
            assert_eq!(due_of(&key(at, identity)), Some((RunningMs(at), identity.clone())));
        }
        assert!(key(255, &module) < key(256, &device));
        for (at, until, inside) in [(7, 7, true), (8, 7, false), (u64::MAX, u64::MAX, true)] {
            let (from, to) = due_until(partition, RunningMs(until));
            assert_eq!((from..to).contains(&key(at, &module)), inside, "{at} {until}");
        }
        assert_eq!(due_of(b"short"), None);
    }
}
