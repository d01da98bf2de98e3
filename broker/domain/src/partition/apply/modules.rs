//! Modules, and the records that are deleted with an identity.

use super::ApplyError::Refused;
use super::ApplyResult;
use crate::HubError;
use crate::device::ModuleIdentity;
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::{self, IfMatch, PutModule};

pub(in crate::partition) fn put<R: Records>(
    put: &PutModule,
    records: &mut R,
) -> ApplyResult<R, Box<ModuleIdentity>> {
    let device = records.device(&put.request.device)?;
    let modules = records.modules(&put.request.device)?;
    let module = registry::put_module(device.as_ref(), &modules, put).map_err(Refused)?;
    records.put_module(&module);
    Ok(Box::new(module))
}

pub(in crate::partition) fn delete<R: Records>(
    device: &DeviceId,
    module: &ModuleId,
    precondition: &IfMatch,
    records: &mut R,
) -> ApplyResult<R> {
    let Some(existing) = records.module(device, module)? else {
        return Err(Refused(match records.device(device)? {
            Some(_) => HubError::ModuleNotFound(registry::module_name(device, module)),
            None => HubError::DeviceNotFound(device.as_str().to_owned()),
        }));
    };
    precondition.check_tag(&existing.etag).map_err(Refused)?;
    records.delete_module(device, module);
    delete_records(&IdentityId::module(device.clone(), module.clone()), records)?;
    Ok(Outcome::Deleted)
}

/// Deletes the other records of a deleted device: its modules and their records, unfinished uploads, and feedback that
/// no service has received yet (service-protocols.md 2.4, device-protocols.md 7.4).
pub(super) fn delete_device_records<R: Records>(
    device: &DeviceId,
    records: &mut R,
) -> Result<(), R::Error> {
    for module in records.modules(device)? {
        records.delete_module(device, &module.id);
        delete_records(&IdentityId::module(device.clone(), module.id), records)?;
    }
    delete_records(&IdentityId::device(device.clone()), records)?;
    records.put_uploads(device, &[]);
    records.drop_feedback_of(device)
}

/// Deletes the twin, the connection state, the session and the queue of an identity.
fn delete_records<R: Records>(identity: &IdentityId, records: &mut R) -> Result<(), R::Error> {
    records.delete_twin(identity)?;
    records.delete_presence(identity)?;
    records.delete_session(identity);
    let Some(queue) = records.c2d_queue(identity)? else {
        return Ok(());
    };
    for entry in &queue.entries {
        records.delete_c2d_message(identity, entry.sequence);
    }
    records.delete_c2d_queue(identity)
}
