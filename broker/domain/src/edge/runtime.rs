//! The modules of the IoT Edge runtime.

use super::{EDGE_AGENT, EDGE_HUB};
use crate::HubError;
use crate::device::{Authentication, DeviceIdentity, ModuleIdentity};
use crate::ids::ModuleId;
use crate::registry::Fresh;

/// `managedBy` of modules that belong to the IoT Edge runtime. The runtime deletes only these modules.
pub const MANAGED_BY: &str = "IotEdge";

/// The modules of the IoT Edge runtime that must be created for an edge device. `modules` are its existing modules. The
/// runtime updates these modules when it starts, but never creates them.
///
/// When a device `becomes_edge`, existing modules with these names are replaced, so that their old keys do not open a
/// gateway.
///
/// They have no credentials until the device sets them [choice].
pub fn runtime_modules(
    device: &DeviceIdentity,
    modules: &[ModuleIdentity],
    becomes_edge: bool,
    fresh: &Fresh,
) -> Result<Vec<ModuleIdentity>, HubError> {
    let mut created = Vec::new();
    for id in [EDGE_AGENT, EDGE_HUB] {
        let exists = modules.iter().any(|module| module.id.as_str() == id);
        if exists && !becomes_edge {
            continue;
        }
        created.push(ModuleIdentity {
            device: device.id.clone(),
            id: ModuleId::new(id)?,
            generation: fresh.generation.clone(),
            etag: fresh.etag.clone(),
            authentication: Authentication::None,
            managed_by: Some(MANAGED_BY.to_owned()),
            created: fresh.now,
        });
    }
    Ok(created)
}
