//! Converts module identities from and to JSON (service-protocols.md 2.4).

use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::{AuthenticationRequest, ModuleRequest, PutMode};
use serde_json::{Value, json};

use super::device_json::{authentication_json, moment};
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

/// Converts a module to JSON.
pub fn write(module: &ModuleView) -> Value {
    let identity = &module.identity;
    json!({
        "moduleId": identity.id.as_str(),
        "deviceId": identity.device.as_str(),
        "managedBy": identity.managed_by,
        "generationId": identity.generation,
        "etag": identity.etag,
        "connectionState": if module.connected { "Connected" } else { "Disconnected" },
        "connectionStateUpdatedTime": moment(module.connection_updated),
        "lastActivityTime": moment(module.last_activity),
        "cloudToDeviceMessageCount": module.c2d_count,
        "authentication": authentication_json(&identity.authentication),
    })
}
