//! The members of a device that services set, in JSON: in responses of the REST API, twins, imports and exports.

use serde_json::{Value, json};

use super::import::item::{excerpt, inner, member, text};
use super::{AuthenticationRequest, DeviceRequest};
use crate::HubError;
use crate::device::{DeviceIdentity, DeviceStatus};
use crate::ids::DeviceId;
use crate::twin::Object;

/// The members except `authentication`, whose keys are not in all documents.
pub fn write(device: &DeviceIdentity) -> Object {
    let members = [
        ("status", device.status.as_str().into()),
        ("statusReason", json!(device.status_reason)),
        ("capabilities", json!({"iotEdge": device.iot_edge})),
        ("deviceScope", json!(device.device_scope)),
        ("parentScopes", json!(device.parent_scopes)),
    ];
    members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Reads the members from an import line or an item of a bulk request.
pub(super) fn read(
    object: &Object,
    id: DeviceId,
    authentication: AuthenticationRequest,
) -> Result<DeviceRequest, HubError> {
    let status = match text(object, "status")? {
        None => DeviceStatus::default(),
        Some(word) => DeviceStatus::parse(&word).ok_or_else(|| {
            HubError::Malformed(format!("status {:?} must be enabled or disabled", excerpt(&word)))
        })?,
    };
    let iot_edge = match inner(object, "capabilities")?.and_then(|c| member(c, "iotEdge")) {
        None => false,
        Some(Value::Bool(edge)) => *edge,
        Some(_) => {
            return Err(HubError::Malformed("capabilities.iotEdge must be true or false".into()));
        }
    };
    let parent_scopes = match member(object, "parentScopes") {
        None => Some(Vec::new()),
        Some(Value::Array(scopes)) => {
            scopes.iter().map(|scope| scope.as_str().map(str::to_owned)).collect()
        }
        Some(_) => None,
    };
    Ok(DeviceRequest {
        id,
        status,
        status_reason: text(object, "statusReason")?,
        authentication,
        iot_edge,
        device_scope: text(object, "deviceScope")?,
        parent_scopes: parent_scopes.ok_or_else(|| {
            HubError::Malformed("parentScopes must be an array of strings".into())
        })?,
    })
}
