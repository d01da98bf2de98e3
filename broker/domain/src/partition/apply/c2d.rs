//! Queues of cloud-to-device messages, and feedback.

use super::ApplyError::Refused;
use super::{ApplyResult, catch_refusal};
use crate::HubError;
use crate::c2d::{Delivery, Holder, LockToken, Queue, RemovedMessage, Settlement, check_expiry};
use crate::device::DeviceIdentity;
use crate::ids::IdentityId;
use crate::limits::C2D_LOCK_MS;
use crate::notice::Notice;
use crate::partition::outcome::Outcome;
use crate::partition::payloads::EnqueueC2d;
use crate::partition::records::Records;
use crate::registry::module_name;
use crate::time::{HubTime, UnixMs};

/// The device of an identity, or an error if the device or module does not exist.
pub(super) fn owner<R: Records>(
    identity: &IdentityId,
    records: &R,
) -> ApplyResult<R, DeviceIdentity> {
    let Some(device) = records.device(&identity.device)? else {
        return Err(Refused(HubError::DeviceNotFound(identity.device.to_string())));
    };
    if let Some(module) = &identity.module
        && records.module(&identity.device, module)?.is_none()
    {
        return Err(Refused(HubError::ModuleNotFound(module_name(&identity.device, module))));
    }
    Ok(device)
}

/// Like [`owner`], but also refuses disabled devices. For requests of devices.
pub(super) fn enabled_owner<R: Records>(
    identity: &IdentityId,
    records: &R,
) -> ApplyResult<R, DeviceIdentity> {
    let device = owner(identity, records)?;
    if !device.is_enabled() {
        return Err(Refused(HubError::DeviceDisabled(identity.device.to_string())));
    }
    Ok(device)
}

/// Messages for disabled devices are queued, too.
pub(in crate::partition) fn enqueue<R: Records>(
    enqueue: &EnqueueC2d,
    records: &mut R,
) -> ApplyResult<R> {
    let EnqueueC2d { identity, message, expires, now } = enqueue;
    let device = owner(identity, records)?;
    let mut queue = records.c2d_queue(identity)?.unwrap_or_default();
    message.validate().map_err(Refused)?;
    check_expiry(*expires, now.clock).map_err(Refused)?;
    let (sequence, ended) = queue.enqueue(message, *expires, *now).map_err(Refused)?;
    records.put_c2d_message(identity, sequence, message);
    store(identity, &device, &queue, ended, now.clock, records)?;
    Ok(Outcome::Enqueued(sequence))
}

pub(in crate::partition) fn lock<R: Records>(
    identity: &IdentityId,
    tokens: &[LockToken],
    skip: &[u64],
    holder: Holder,
    now: HubTime,
    records: &mut R,
) -> ApplyResult<R> {
    let device = enabled_owner(identity, records)?;
    let before = records.c2d_queue(identity)?.unwrap_or_default();
    let mut queue = before.clone();
    let (locked, ended) = queue.lock(tokens, skip, holder, now);
    let mut deliveries = Vec::with_capacity(locked.len());
    for entry in locked {
        let (Some(lock), Some(message)) =
            (entry.lock, records.c2d_message(identity, entry.sequence)?)
        else {
            let lost = format!("message {} of {identity} is missing in the store", entry.sequence);
            return Err(Refused(HubError::Internal(lost)));
        };
        deliveries.push(Delivery {
            sequence: entry.sequence,
            lock: lock.token,
            locked_until: UnixMs(now.clock.0.saturating_add(C2D_LOCK_MS)),
            delivery_count: entry.delivery_count,
            sent_before: entry.sent,
            enqueued: entry.enqueued,
            expires: entry.expires,
            message,
        });
    }
    if queue != before {
        store(identity, &device, &queue, ended, now.clock, records)?;
    }
    Ok(Outcome::Locked(deliveries))
}

pub(in crate::partition) fn settle<R: Records>(
    identity: &IdentityId,
    token: LockToken,
    settlement: Settlement,
    deliveries_max: u32,
    now: HubTime,
    records: &mut R,
) -> ApplyResult<R> {
    let device = enabled_owner(identity, records)?;
    let mut queue = records.c2d_queue(identity)?.unwrap_or_default();
    let ended = queue.settle(token, settlement, deliveries_max, now).map_err(Refused)?;
    store(identity, &device, &queue, ended.into_iter().collect(), now.clock, records)?;
    Ok(Outcome::Affected(1))
}

/// Changes a queue. `change` returns the number of messages that stay in the queue, and the removed ones.
pub(in crate::partition) fn update_queue<R: Records>(
    identity: &IdentityId,
    now: UnixMs,
    records: &mut R,
    change: impl FnOnce(&mut Queue) -> (u32, Vec<RemovedMessage>),
) -> ApplyResult<R> {
    // If a queue exists, the device does, too: deleting a device deletes its queue.
    let (Some(mut queue), Ok(device)) =
        (records.c2d_queue(identity)?, catch_refusal(owner(identity, records))?)
    else {
        return Ok(Outcome::Affected(0));
    };
    let (changed, ended) = change(&mut queue);
    let affected = changed + ended.len() as u32;
    if affected > 0 {
        store(identity, &device, &queue, ended, now, records)?;
    }
    Ok(Outcome::Affected(affected))
}

fn store<R: Records>(
    identity: &IdentityId,
    device: &DeviceIdentity,
    queue: &Queue,
    ended: Vec<RemovedMessage>,
    now: UnixMs,
    records: &mut R,
) -> Result<(), R::Error> {
    records.put_c2d_queue(identity, queue)?;
    for message in ended {
        records.delete_c2d_message(identity, message.sequence);
        if let Some(original_message_id) = message.feedback {
            records.push_notice(&Notice::Feedback {
                original_message_id,
                identity: identity.clone(),
                generation: device.generation.clone(),
                status: message.status,
                at: now,
            })?;
        }
    }
    Ok(())
}
