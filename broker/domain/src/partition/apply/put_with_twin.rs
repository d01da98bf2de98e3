//! Creates or updates an identity together with its twin, for bulk requests and imports.

use super::ApplyError::Refused;
use super::{ApplyResult, devices, modules};
use crate::ids::IdentityId;
use crate::partition::outcome::Outcome;
use crate::partition::payloads::{IdentityPut, PutWithTwin};
use crate::partition::records::Records;
use crate::registry;
use crate::twin::Twin;

/// Computes the twin first, because a stored identity cannot be undone if the twin is refused.
pub(in crate::partition) fn put<R: Records>(put: PutWithTwin, records: &mut R) -> ApplyResult<R> {
    let PutWithTwin { identity: put, twin, limits } = put;
    let (identity, created, now) = match &put {
        IdentityPut::Device(put) => {
            let existing = records.device(&put.request.id)?;
            registry::put(existing.as_ref(), put).map_err(Refused)?;
            (put.request.id.clone().into(), existing.map(|device| device.created), put.fresh.now)
        }
        IdentityPut::Module(put) => {
            let device = records.device(&put.request.device)?;
            let modules = records.modules(&put.request.device)?;
            registry::put_module(device.as_ref(), &modules, put).map_err(Refused)?;
            let existing = modules.into_iter().find(|module| module.id == put.request.id);
            let identity = IdentityId::module(put.request.device.clone(), put.request.id.clone());
            (identity, existing.map(|module| module.created), put.fresh.now)
        }
    };
    let change = match created {
        None => twin.create(now, &limits),
        Some(created) => {
            let current = records.twin(&identity)?.unwrap_or_else(|| Twin::new(created));
            twin.update(current, &limits, now)
        }
    };
    let change = Box::new(change.map_err(Refused)?);
    Ok(match &put {
        IdentityPut::Device(put) => {
            let device = devices::put(put, records)?;
            records.put_twin(&identity, &change.twin)?;
            Outcome::DeviceWithTwin(device, change)
        }
        IdentityPut::Module(put) => {
            let module = modules::put(put, records)?;
            records.put_twin(&identity, &change.twin)?;
            Outcome::ModuleWithTwin(module, change)
        }
    })
}
