//! Converts module identities from and to JSON (service-protocols.md 2.4).

use ironhub_api::replies::identities::{ConnectionState, Credentials, Module, ModuleDetails};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::{AuthenticationRequest, ModuleRequest, PutMode};

use crate::frontends::http::errors::HttpError;
use crate::router::request::ModuleView;

/// Parses the body of `PUT /devices/{id}/modules/{mid}`.
pub fn read(
    device: DeviceId,
    module: ModuleId,
    mode: &PutMode,
    body: &[u8],
) -> Result<ModuleRequest, HttpError> {
    let body = TextFields::parse(body)?;
    for (field, path) in [("deviceId", device.as_str()), ("moduleId", module.as_str())] {
        if body.text(field)?.is_some_and(|named| named != path) {
            let reason = format!("{field} in the body must match {path:?} in the path");
            return Err(HubError::InvalidArgument(reason).into());
        }
    }
    let authentication = match (AuthenticationRequest::read(&body)?, mode) {
        // As in Azure IoT Hub, the new module gets keys. Version 2 of the .NET SDK sends this type by default.
        (AuthenticationRequest::None, PutMode::Create) => AuthenticationRequest::default(),
        (wanted, _) => wanted,
    };
    Ok(ModuleRequest { device, id: module, authentication, managed_by: body.text("managedBy")? })
}

/// The reply for a module, including its keys.
pub fn write(module: &ModuleView) -> Module {
    let identity = module.identity.clone();
    Module {
        device_id: identity.device.to_string(),
        generation_id: identity.generation,
        etag: identity.etag,
        connection_state: ConnectionState::new(module.connected),
        connection_state_updated_time: module.connection_updated.registry_time(),
        last_activity_time: module.last_activity.registry_time(),
        cloud_to_device_message_count: module.c2d_count,
        authentication: Credentials::from(&identity.authentication),
        details: ModuleDetails {
            module_id: identity.id.to_string(),
            managed_by: identity.managed_by,
            unknown: Default::default(),
        },
    }
}
