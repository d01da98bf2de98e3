//! Keys of cloud-to-device queues, stored sessions, uploads and notices.

use std::ops::Range;

use ironhub_api::records::NoticeCounters;
use ironhub_cluster::GroupId;
use ironhub_domain::c2d::{C2dMessage, Queue};
use ironhub_domain::device::StoredSession;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::time::RunningMs;
use ironhub_domain::upload::UploadTicket;

use super::{Key, KeyRange, all_of, key, of_identity, split_identity};

const QUEUE: u8 = 0x30;
const MESSAGE: u8 = 0x31;
const DUE: u8 = 0x32;
const SESSION: u8 = 0x33;
const UPLOADS: u8 = 0x34;
const NOTICE_COUNTERS: u8 = 0x35;
const NOTICE: u8 = 0x36;
const FEEDBACK_OF: u8 = 0x37;

fn of(group: GroupId, kind: u8, identity: &IdentityId) -> Vec<u8> {
    of_identity(group, kind, &identity.device, identity.module.as_ref())
}

/// The index of a queue.
pub(in crate::partition) fn queue(group: GroupId, identity: &IdentityId) -> Key<Queue> {
    Key::new(of(group, QUEUE, identity))
}

/// The key range of the indexes of all queues.
pub(in crate::partition) fn queues(group: GroupId) -> KeyRange {
    all_of(group, QUEUE)
}

/// A message of a queue.
pub(in crate::partition) fn message(
    group: GroupId,
    identity: &IdentityId,
    sequence: u64,
) -> Key<C2dMessage> {
    let mut key = of(group, MESSAGE, identity);
    key.extend_from_slice(&sequence.to_be_bytes());
    Key::new(key)
}

/// An entry for a queue that is due at this time: time, identity.
pub(in crate::partition) fn due(group: GroupId, at: RunningMs, identity: &IdentityId) -> Vec<u8> {
    let mut key = of(group, DUE, identity);
    key.splice(5..5, at.0.to_be_bytes());
    key
}

/// The key range of all queues that are due at this time or earlier.
pub(in crate::partition) fn due_until(group: GroupId, at: RunningMs) -> KeyRange {
    let to = match at.0.checked_add(1) {
        Some(after) => key(group, DUE, &after.to_be_bytes()),
        None => key(group, DUE + 1, &[]),
    };
    (key(group, DUE, &[]), to)
}

/// Returns the time and the identity from a key of [`due`].
pub(in crate::partition) fn due_of(key: &[u8]) -> Option<(RunningMs, IdentityId)> {
    let (at, identity) = key.get(5..)?.split_first_chunk()?;
    Some((RunningMs(u64::from_be_bytes(*at)), split_identity(identity)?))
}

pub(in crate::partition) fn session(group: GroupId, identity: &IdentityId) -> Key<StoredSession> {
    Key::new(of(group, SESSION, identity))
}

pub(in crate::partition) fn uploads(group: GroupId, device: &DeviceId) -> Key<Vec<UploadTicket>> {
    Key::new(key(group, UPLOADS, device.as_str().as_bytes()))
}

const fn number(kind: NoticeKind) -> u8 {
    match kind {
        NoticeKind::Feedback => 1,
        NoticeKind::FileUpload => 2,
    }
}

pub(in crate::partition) fn notice_counters(
    group: GroupId,
    kind: NoticeKind,
) -> Key<NoticeCounters> {
    Key::new(key(group, NOTICE_COUNTERS, &[number(kind)]))
}

pub(in crate::partition) fn notice(group: GroupId, kind: NoticeKind, sequence: u64) -> Key<Notice> {
    let mut key = key(group, NOTICE, &[number(kind)]);
    key.extend_from_slice(&sequence.to_be_bytes());
    Key::new(key)
}

/// The key range of the notices with these sequence numbers.
pub(in crate::partition) fn notices(
    group: GroupId,
    kind: NoticeKind,
    sequences: Range<u64>,
) -> KeyRange {
    (notice(group, kind, sequences.start).bytes, notice(group, kind, sequences.end).bytes)
}

/// An index entry for the feedback of a device or one of its modules, with the sequence number of the notice.
pub(in crate::partition) fn feedback_of(
    group: GroupId,
    device: &DeviceId,
    sequence: u64,
) -> Vec<u8> {
    let mut key = of_identity(group, FEEDBACK_OF, device, None);
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

/// The key range of all [`feedback_of`] entries of a device. Sequence numbers never reach `u64::MAX`.
pub(in crate::partition) fn all_feedback_of(group: GroupId, device: &DeviceId) -> KeyRange {
    (feedback_of(group, device, 0), feedback_of(group, device, u64::MAX))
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
        let group = GroupId(3);
        let device = DeviceId::new("d").unwrap();
        let module = IdentityId::module(device.clone(), ModuleId::new("m").unwrap());
        let device = IdentityId::device(device);
        let key = |at, identity| due(group, RunningMs(at), identity);
        for (at, identity) in [(0, &device), (1 << 40, &module), (u64::MAX, &device)] {
            assert_eq!(due_of(&key(at, identity)), Some((RunningMs(at), identity.clone())));
        }
        assert!(key(255, &module) < key(256, &device));
        for (at, until, inside) in [(7, 7, true), (8, 7, false), (u64::MAX, u64::MAX, true)] {
            let (from, to) = due_until(group, RunningMs(until));
            assert_eq!((from..to).contains(&key(at, &module)), inside, "{at} {until}");
        }
        assert_eq!(due_of(b"short"), None);
    }
}
