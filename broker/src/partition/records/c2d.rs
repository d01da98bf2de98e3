//! Reads C2D queues, stored sessions, uploads and notices.

use std::ops::ControlFlow;

use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::c2d::{C2dMessage, Queue};
use ironhub_domain::device::StoredSession;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::limits::NOTICES_MAX;
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::time::{RunningMs, UnixMs};
use ironhub_domain::upload::UploadTicket;

use crate::partition::keys::{KeyRange, c2d as keys};
use crate::partition::record_source::{RecordSource, damage_error, decode};

/// Returns the index of an identity's queue. It is empty if the queue never contained a message.
pub fn c2d_queue(
    store: &dyn StateStore,
    partition: PartitionId,
    identity: &IdentityId,
) -> Result<Queue, StorageError> {
    Ok(store.read(&keys::queue(partition, identity))?.unwrap_or_default())
}

/// Returns a message of a queue.
pub fn c2d_message(
    store: &dyn StateStore,
    partition: PartitionId,
    identity: &IdentityId,
    sequence: u64,
) -> Result<Option<C2dMessage>, StorageError> {
    store.read(&keys::message(partition, identity, sequence))
}

/// Returns up to `max` queues with an expired lock or message, the most overdue first. Continues after the queue `last`, and
/// replaces it: some queues stay due, and must not hold back the others. After the end, it is `None`.
pub fn c2d_due(
    store: &dyn StateStore,
    partition: PartitionId,
    now: RunningMs,
    last: &mut Option<(RunningMs, IdentityId)>,
    max: usize,
) -> Result<Vec<IdentityId>, StorageError> {
    let (mut from, to) = keys::due_until(partition, now);
    if let Some((at, identity)) = last {
        from = keys::due(partition, *at, identity);
        from.push(0);
    }
    let found = if from < to { list_due(store, &(from, to), max)? } else { Vec::new() };
    *last = found.last().filter(|_| found.len() == max).cloned();
    Ok(found.into_iter().map(|(_, identity)| identity).collect())
}

/// Returns the number of messages in all queues of the partition. Reads the index of each queue.
pub fn count_c2d_queued(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<u64, StorageError> {
    let mut count = 0;
    store.try_scan(&keys::queues(partition), |_, value| {
        count += decode::<Queue>(value)?.entries.len() as u64;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(count)
}

fn list_due(
    store: &dyn StateStore,
    range: &KeyRange,
    max: usize,
) -> Result<Vec<(RunningMs, IdentityId)>, StorageError> {
    store.list(range, max, |key, _| {
        let due = keys::due_of(key).map(Some);
        due.ok_or_else(|| damage_error("key of a queue that is due", "not an identity"))
    })
}

/// Returns the stored MQTT session of an identity.
pub fn session(
    store: &dyn StateStore,
    partition: PartitionId,
    identity: &IdentityId,
) -> Result<Option<StoredSession>, StorageError> {
    store.read(&keys::session(partition, identity))
}

/// Returns the open uploads of a device, the oldest first. Some of them may have expired.
pub fn uploads(
    store: &dyn StateStore,
    partition: PartitionId,
    device: &DeviceId,
) -> Result<Vec<UploadTicket>, StorageError> {
    Ok(store.read(&keys::uploads(partition, device))?.unwrap_or_default())
}

/// Returns up to `max` notices with their sequence numbers, starting at `from_sequence`.
pub fn notices(
    store: &dyn StateStore,
    partition: PartitionId,
    kind: NoticeKind,
    from_sequence: u64,
    max: usize,
) -> Result<Vec<(u64, Notice)>, StorageError> {
    let counters = store.read(&keys::notice_counters(partition, kind))?.unwrap_or_default();
    let range = keys::notices(partition, kind, from_sequence.max(counters.first)..u64::MAX);
    store.list(&range, max, |key, value| {
        let sequence =
            keys::sequence_of(key).ok_or_else(|| damage_error("key of a notice", "too short"))?;
        Ok(Some((sequence, decode(value)?)))
    })
}

/// Whether a device must wait with its next upload, so that it cannot fill the disk with notifications: half of
/// [`NOTICES_MAX`] are newer than `expired`, and the device has a large part of the newest ones.
pub fn crowds_notices(
    store: &dyn StateStore,
    partition: PartitionId,
    device: &DeviceId,
    expired: UnixMs,
) -> Result<bool, StorageError> {
    const NEWEST: u64 = 200;
    const OWN_MAX: usize = 20;
    let kind = NoticeKind::FileUpload;
    let counters = store.read(&keys::notice_counters(partition, kind))?.unwrap_or_default();
    if counters.count < NOTICES_MAX / 2 {
        return Ok(false);
    }
    let read =
        |back: u64, max| notices(store, partition, kind, counters.next.saturating_sub(back), max);
    if read(NOTICES_MAX / 2, 1)?.first().is_none_or(|(_, notice)| notice.at() < expired) {
        return Ok(false);
    }
    let newest = read(NEWEST, NEWEST as usize)?.into_iter();
    let own = newest.filter(
        |(_, notice)| matches!(notice, Notice::FileUpload { device: own, .. } if own == device),
    );
    Ok(own.count() > OWN_MAX)
}

/// Returns those of the sequence numbers that have no notice.
pub fn deleted_notices(
    store: &dyn StateStore,
    partition: PartitionId,
    kind: NoticeKind,
    sequences: Vec<u64>,
) -> Result<Vec<u64>, StorageError> {
    let mut deleted = Vec::new();
    for sequence in sequences {
        if store.get_bytes(&keys::notice(partition, kind, sequence).bytes)?.is_none() {
            deleted.push(sequence);
        }
    }
    Ok(deleted)
}
