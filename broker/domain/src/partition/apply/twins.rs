//! Twins of devices and modules.

use super::ApplyError::Refused;
use super::ApplyResult;
use super::c2d::{enabled_owner, owner};
use crate::HubError;
use crate::device::DeviceIdentity;
use crate::ids::IdentityId;
use crate::partition::outcome::Outcome;
use crate::partition::payloads::{PatchReported, UpdateTwin};
use crate::partition::records::Records;
use crate::partition::restore::RestoreTime;
use crate::time::UnixMs;
use crate::twin::{Twin, TwinChange, Unconfirmed};

pub(in crate::partition) fn update<R: Records>(
    command: UpdateTwin,
    records: &mut R,
) -> ApplyResult<R> {
    let UpdateTwin { identity, update, assigned, precondition, limits, now } = command;
    let owner = owner(&identity, records)?;
    change(&identity, &owner, records, |twin| {
        let mut change = twin.update(update, &precondition, &limits, now)?;
        if let Some(assigned) = assigned {
            change.twin.assigned = assigned;
        }
        Ok(change)
    })
}

/// Devices cannot change their twins while they are disabled.
pub(in crate::partition) fn patch_reported<R: Records>(
    command: PatchReported,
    records: &mut R,
) -> ApplyResult<R> {
    let PatchReported { identity, patch, if_version, number, limits, now } = command;
    let owner = enabled_owner(&identity, records)?;
    change(&identity, &owner, records, |twin| {
        // The actor answers repetitions. It misses one only if the first attempt was still in the log.
        if number.is_some_and(|number| twin.find_patch(number).is_some()) {
            return Err(HubError::OutcomeUnknown);
        }
        let mut change = twin.patch_reported(patch, if_version, &limits, now)?;
        change.twin.note_patch(number);
        Ok(change)
    })
}

/// Ignores deleted identities, and twins that were never changed.
pub(in crate::partition) fn mark_desired_seen<R: Records>(
    identity: &IdentityId,
    version: u64,
    records: &mut R,
) -> ApplyResult<R> {
    if let Some(mut twin) = records.twin(identity)?
        && twin.mark_desired_seen(version)
    {
        records.put_twin_properties(identity, &twin);
    }
    Ok(Outcome::Done)
}

/// Ignores deleted identities, and versions that the device has received.
pub(in crate::partition) fn note_unconfirmed<R: Records>(
    identity: &IdentityId,
    unconfirmed: Unconfirmed,
    records: &mut R,
) -> ApplyResult<R> {
    if let Some(mut twin) = records.twin(identity)?
        && twin.note_unconfirmed(unconfirmed)
    {
        records.put_twin_properties(identity, &twin);
    }
    Ok(Outcome::Done)
}

/// Ignores deleted identities.
pub(in crate::partition) fn skip<R: Records>(
    identity: &IdentityId,
    time: UnixMs,
    records: &mut R,
) -> ApplyResult<R> {
    let owner = match owner(identity, records) {
        Err(Refused(_)) => return Ok(Outcome::Done),
        owner => owner?,
    };
    let mut twin = match records.twin(identity)? {
        Some(twin) => twin,
        None => first_twin(identity, &owner, records)?,
    };
    let time = RestoreTime(time);
    if let Some(time) = time.find_jump(twin.etag_counter) {
        time.raise_twin(&mut twin);
        records.put_twin(identity, &twin)?;
    }
    let mut queue = records.c2d_queue(identity)?.unwrap_or_default();
    if time.raise_once(&mut queue.next_sequence) {
        records.put_c2d_queue(identity, &queue)?;
    }
    Ok(Outcome::Done)
}

fn change<R: Records>(
    identity: &IdentityId,
    owner: &DeviceIdentity,
    records: &mut R,
    change: impl FnOnce(Twin) -> Result<TwinChange, HubError>,
) -> ApplyResult<R> {
    let twin = match records.twin(identity)? {
        Some(twin) => twin,
        None => first_twin(identity, owner, records)?,
    };
    let version = twin.version;
    let etag_counter = twin.etag_counter;
    let assigned = twin.assigned.clone();
    let change = change(twin).map_err(Refused)?;
    if change.twin.etag_counter != etag_counter {
        records.put_twin(identity, &change.twin)?;
    } else if change.twin.version != version || change.twin.assigned != assigned {
        records.put_twin_properties(identity, &change.twin);
    }
    Ok(Outcome::Twin(Box::new(change)))
}

/// The twin of an identity whose twin was never changed. Its times are those of the identity.
fn first_twin<R: Records>(
    identity: &IdentityId,
    owner: &DeviceIdentity,
    records: &R,
) -> Result<Twin, R::Error> {
    let module = match &identity.module {
        Some(module) => records.module(&identity.device, module)?,
        None => None,
    };
    Ok(Twin::new(module.map_or(owner.created, |module| module.created)))
}
