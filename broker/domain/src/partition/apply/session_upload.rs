//! Persistent MQTT sessions and file uploads.

use super::ApplyError::Refused;
use super::ApplyResult;
use crate::device::StoredSession;
use crate::ids::{DeviceId, IdentityId};
use crate::partition::apply::c2d::enabled_owner;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::time::UnixMs;
use crate::upload::{self, UploadResult, UploadTicket};

pub(in crate::partition) fn put_session<R: Records>(
    identity: &IdentityId,
    session: Option<&StoredSession>,
    records: &mut R,
) -> ApplyResult<R> {
    let Some(session) = session else {
        records.delete_session(identity);
        if let Some(mut queue) = records.c2d_queue(identity)?
            && queue.clear_sent()
        {
            records.put_c2d_queue(identity, &queue)?;
        }
        return Ok(Outcome::Done);
    };
    enabled_owner(identity, records)?;
    session.validate().map_err(Refused)?;
    records.put_session(identity, session);
    Ok(Outcome::Done)
}

pub(in crate::partition) fn open<R: Records>(
    device: &DeviceId,
    ticket: UploadTicket,
    now: UnixMs,
    records: &mut R,
) -> ApplyResult<R> {
    enabled_owner(&device.clone().into(), records)?;
    let tickets = upload::open(records.uploads(device)?, ticket, now).map_err(Refused)?;
    records.put_uploads(device, &tickets);
    Ok(Outcome::Done)
}

pub(in crate::partition) fn close<R: Records>(
    device: &DeviceId,
    correlation_id: &str,
    result: UploadResult,
    notify: bool,
    now: UnixMs,
    records: &mut R,
) -> ApplyResult<R> {
    enabled_owner(&device.clone().into(), records)?;
    let closed = upload::close(records.uploads(device)?, device, correlation_id, result, now);
    let (tickets, notice) = closed.map_err(Refused)?;
    records.put_uploads(device, &tickets);
    if let Some(notice) = notice.filter(|_| notify) {
        records.push_notice(&notice)?;
    }
    Ok(Outcome::Done)
}
