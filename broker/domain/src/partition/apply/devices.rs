//! Creates, updates and deletes devices.

use crate::edge::runtime_modules;
use crate::ids::DeviceId;
use crate::partition::apply::modules;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::{self, IfMatch, PutDevice};

pub(in crate::partition) fn put<R: Records + ?Sized>(
    put: &PutDevice,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let existing = records.device(&put.request.id)?;
    let device = match registry::put(existing.as_ref(), put) {
        Ok(device) => device,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    if device.iot_edge {
        let becomes_edge = !existing.is_some_and(|existing| existing.iot_edge);
        let modules = records.modules(&device.id)?;
        match runtime_modules(&device, &modules, becomes_edge, &put.fresh) {
            Ok(created) => created.iter().for_each(|module| records.put_module(module)),
            Err(refusal) => return Ok(Outcome::Refused(refusal)),
        }
    }
    records.put_device(&device)?;
    Ok(Outcome::Device(Box::new(device)))
}

pub(in crate::partition) fn delete<R: Records + ?Sized>(
    id: &DeviceId,
    precondition: &IfMatch,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let existing = records.device(id)?;
    Ok(match registry::delete(existing.as_ref(), id, precondition) {
        Ok(()) => {
            records.delete_device(id)?;
            modules::delete_device_records(id, records)?;
            Outcome::Deleted
        }
        Err(refusal) => Outcome::Refused(refusal),
    })
}
