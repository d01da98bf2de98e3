//! Creates, updates and deletes devices.

use super::ApplyError::Refused;
use super::ApplyResult;
use crate::device::DeviceIdentity;
use crate::edge::runtime_modules;
use crate::ids::DeviceId;
use crate::partition::apply::modules;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::{self, IfMatch, PutDevice};

pub(in crate::partition) fn put<R: Records>(
    put: &PutDevice,
    records: &mut R,
) -> ApplyResult<R, Box<DeviceIdentity>> {
    let existing = records.device(&put.request.id)?;
    let device = registry::put(existing.as_ref(), put).map_err(Refused)?;
    if device.iot_edge {
        let becomes_edge = !existing.is_some_and(|existing| existing.iot_edge);
        let modules = records.modules(&device.id)?;
        let created = runtime_modules(&device, &modules, becomes_edge, &put.fresh);
        created.map_err(Refused)?.iter().for_each(|module| records.put_module(module));
    }
    records.put_device(&device)?;
    Ok(Box::new(device))
}

pub(in crate::partition) fn delete<R: Records>(
    id: &DeviceId,
    precondition: &IfMatch,
    records: &mut R,
) -> ApplyResult<R> {
    let existing = records.device(id)?;
    registry::delete(existing.as_ref(), id, precondition).map_err(Refused)?;
    records.delete_device(id)?;
    modules::delete_device_records(id, records)?;
    Ok(Outcome::Deleted)
}
