//! Converts device identities from and to JSON (service-protocols.md 2.4).
//!
//! All members of Azure IoT Hub are written, and times that were never set are in the year 1.

use http::request::Parts;
use ironhub_api::replies::identities::{
    Capabilities, ConnectionState, Credentials, Device, DeviceDetails, Identity, Keys,
};
use ironhub_domain::HubError;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::{AuthenticationRequest, DeviceRequest};
use serde_json::{Value, json};

use super::request::{typed_reply, with_etag};
use crate::frontends::http::console::roles::hides_keys;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::router::request::DeviceView;

/// The schemas of the members that services set, except `authentication`.
pub(crate) fn schema() -> Value {
    json!({
        "status": {"type": "string", "enum": ["enabled", "disabled"]},
        "statusReason": {"type": "string", "nullable": true},
        "capabilities": {"type": "object", "properties": {"iotEdge": {"type": "boolean"}}},
        "deviceScope": {"type": "string", "nullable": true},
        "parentScopes": {"type": "array", "items": {"type": "string"}},
    })
}

/// Parses the body of `PUT /devices/{id}`. The registry checks the values.
pub fn read(id: DeviceId, body: &[u8]) -> Result<DeviceRequest, HttpError> {
    let body = TextFields::parse(body)?;
    if let Some(named) = body.text("deviceId")?
        && named != id.as_str()
    {
        let reason =
            format!("deviceId {named:?} in the body must match {:?} in the path", id.as_str());
        return Err(HubError::InvalidArgument(reason).into());
    }
    Ok(DeviceRequest::read(id, &body)?)
}

/// The reply for a device, including its keys.
pub fn write(device: &DeviceView) -> Device {
    let identity = device.identity.clone();
    Device {
        device_id: identity.id.to_string(),
        generation_id: identity.generation,
        etag: identity.etag,
        connection_state: ConnectionState::new(device.connected),
        connection_state_updated_time: device.connection_updated.registry_time(),
        last_activity_time: device.last_activity.registry_time(),
        cloud_to_device_message_count: device.c2d_count,
        authentication: Credentials::from(&identity.authentication),
        details: DeviceDetails {
            status: identity.status,
            status_reason: identity.status_reason,
            status_updated_time: identity.status_updated.unwrap_or_default().registry_time(),
            capabilities: Capabilities { iot_edge: identity.iot_edge },
            device_scope: identity.device_scope,
            parent_scopes: identity.parent_scopes,
            unknown: Default::default(),
        },
    }
}

/// Removes the keys if the request is from a console session that may not see them.
pub(super) fn redact<D>(mut identity: Identity<D>, head: &Parts) -> Identity<D> {
    if hides_keys(head) {
        identity.authentication.symmetric_key = Keys::default();
    }
    identity
}

/// With `sent`, the response contains only keys that the request contained. Reading keys requires `RegistryRead`, but some
/// policies have only `RegistryWrite`.
pub(super) fn identity_reply<D: serde::Serialize>(
    identity: Identity<D>,
    head: &Parts,
    sent: Option<&AuthenticationRequest>,
) -> Result<Reply, HttpError> {
    let mut identity = redact(identity, head);
    let keys = &mut identity.authentication.symmetric_key;
    match sent {
        Some(AuthenticationRequest::Sas(sent)) => {
            keys.primary_key.take_if(|key| *key != sent.primary);
            keys.secondary_key.take_if(|key| *key != sent.secondary);
        }
        Some(_) => *keys = Keys::default(),
        None => {}
    }
    Ok(with_etag(typed_reply(&identity)?, &identity.etag))
}

#[cfg(test)]
mod tests;
