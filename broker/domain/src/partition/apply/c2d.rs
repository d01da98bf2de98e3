//! Queues of cloud-to-device messages, and feedback.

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
pub(super) fn owner<R: Records + ?Sized>(
    identity: &IdentityId,
    records: &R,
) -> Result<Result<DeviceIdentity, HubError>, R::Error> {
    let Some(device) = records.device(&identity.device)? else {
        return Ok(Err(HubError::DeviceNotFound(identity.device.to_string())));
    };
    if let Some(module) = &identity.module
        && records.module(&identity.device, module)?.is_none()
    {
        return Ok(Err(HubError::ModuleNotFound(module_name(&identity.device, module))));
    }
    Ok(Ok(device))
}

/// Like [`owner`], but also refuses disabled devices. For requests of devices.
pub(super) fn enabled_owner<R: Records + ?Sized>(
    identity: &IdentityId,
    records: &R,
) -> Result<Result<DeviceIdentity, HubError>, R::Error> {
    Ok(owner(identity, records)?.and_then(|device| {
        let enabled = device.is_enabled();
        enabled.then_some(device).ok_or(HubError::DeviceDisabled(identity.device.to_string()))
    }))
}

/// Messages for disabled devices are queued, too.
pub(in crate::partition) fn enqueue<R: Records + ?Sized>(
    enqueue: &EnqueueC2d,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let EnqueueC2d { identity, message, expires, now } = enqueue;
    let device = match owner(identity, records)? {
        Ok(device) => device,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    let mut queue = records.c2d_queue(identity)?.unwrap_or_default();
    let accepted = message
        .validate()
        .and_then(|()| check_expiry(*expires, now.clock))
        .and_then(|()| queue.enqueue(message, *expires, *now));
    let (sequence, ended) = match accepted {
        Ok(accepted) => accepted,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    records.put_c2d_message(identity, sequence, message);
    store(identity, &device, &queue, ended, now.clock, records)?;
    Ok(Outcome::Enqueued(sequence))
}

pub(in crate::partition) fn lock<R: Records + ?Sized>(
    identity: &IdentityId,
    tokens: &[LockToken],
    skip: &[u64],
    holder: Holder,
    now: HubTime,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let device = match enabled_owner(identity, records)? {
        Ok(device) => device,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    let before = records.c2d_queue(identity)?.unwrap_or_default();
    let mut queue = before.clone();
    let (locked, ended) = queue.lock(tokens, skip, holder, now);
    let mut deliveries = Vec::with_capacity(locked.len());
    for entry in locked {
        let (Some(lock), Some(message)) =
            (entry.lock, records.c2d_message(identity, entry.sequence)?)
        else {
            let lost = format!("message {} of {identity} is missing in the store", entry.sequence);
            return Ok(Outcome::Refused(HubError::Internal(lost)));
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

pub(in crate::partition) fn settle<R: Records + ?Sized>(
    identity: &IdentityId,
    token: LockToken,
    settlement: Settlement,
    deliveries_max: u32,
    now: HubTime,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let device = match enabled_owner(identity, records)? {
        Ok(device) => device,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    let mut queue = records.c2d_queue(identity)?.unwrap_or_default();
    match queue.settle(token, settlement, deliveries_max, now) {
        Ok(ended) => {
            store(identity, &device, &queue, ended.into_iter().collect(), now.clock, records)?;
            Ok(Outcome::Affected(1))
        }
        Err(refusal) => Ok(Outcome::Refused(refusal)),
    }
}

/// Changes a queue. `change` returns the number of messages that stay in the queue, and the removed ones.
pub(in crate::partition) fn update_queue<R: Records + ?Sized>(
    identity: &IdentityId,
    now: UnixMs,
    records: &mut R,
    change: impl FnOnce(&mut Queue) -> (u32, Vec<RemovedMessage>),
) -> Result<Outcome, R::Error> {
    // If a queue exists, the device does, too: deleting a device deletes its queue.
    let (Some(mut queue), Ok(device)) = (records.c2d_queue(identity)?, owner(identity, records)?)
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

fn store<R: Records + ?Sized>(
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
