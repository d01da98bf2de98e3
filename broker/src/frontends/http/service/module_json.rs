//! Converts module identities from and to JSON (service-protocols.md 2.4).

use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::registry::{
    AUTHENTICATION_OPTIONS, AuthenticationRequest, ModuleRequest, PutMode,
};
use ironhub_domain::{HubError, json};
use serde::Deserialize;
use serde_json::{Value, json};

use super::device_json::{AuthenticationBody, authentication, authentication_json, moment};
use crate::frontends::http::errors::HttpError;
use crate::frontends::http::object::Object;
use crate::router::request::ModuleView;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ModuleBody {
    device_id: Option<String>,
    module_id: Option<String>,
    authentication: Option<Object<AuthenticationBody>>,
    managed_by: Option<String>,
}

/// Parses the body of `PUT /devices/{id}/modules/{mid}`.
pub fn read(
    device: DeviceId,
    module: ModuleId,
    mode: &PutMode,
    body: &[u8],
) -> Result<ModuleRequest, HttpError> {
    json::check_spelling_in_text(body, &AUTHENTICATION_OPTIONS)?;
    let Object(body): Object<ModuleBody> = json::read(body, |body| serde_json::from_slice(body))
        .map_err(|error| HttpError::Json(format!("the body is not a valid module: {error}")))?;
    let named = [
        ("deviceId", body.device_id, device.as_str()),
        ("moduleId", body.module_id, module.as_str()),
    ];
    for (field, named, path) in named {
        if named.as_deref().is_some_and(|named| named != path) {
            let reason = format!("{field} in the body must match {path:?} in the path");
            return Err(HubError::InvalidArgument(reason).into());
        }
    }
    let authentication = match (authentication(body.authentication.unwrap_or_default().0)?, mode) {
        // As in Azure IoT Hub, the new module gets keys. Version 2 of the .NET SDK sends this type by default.
        (AuthenticationRequest::None, PutMode::Create) => AuthenticationRequest::default(),
        (wanted, _) => wanted,
    };
    Ok(ModuleRequest { device, id: module, authentication, managed_by: body.managed_by })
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
