//! Converts device identities from and to JSON (service-protocols.md 2.4).
//!
//! All members of Azure IoT Hub are written, and times that were never set are in the year 1.

use ironhub_domain::HubError;
use ironhub_domain::device::{Authentication, Thumbprints};
use ironhub_domain::ids::DeviceId;
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::{AuthenticationRequest, DeviceRequest, write_members};
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::frontends::http::errors::HttpError;
use crate::router::request::DeviceView;

/// The time for "never".
const NEVER: &str = "0001-01-01T00:00:00Z";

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

/// Converts an identity to JSON.
pub fn write(device: &DeviceView) -> Value {
    let identity = &device.identity;
    let mut document = write_members(identity);
    let others = json!({
        "deviceId": identity.id.as_str(),
        "generationId": identity.generation,
        "etag": identity.etag,
        "connectionState": if device.connected { "Connected" } else { "Disconnected" },
        "connectionStateUpdatedTime": moment(device.connection_updated),
        "statusUpdatedTime": moment(identity.status_updated.unwrap_or_default()),
        "lastActivityTime": moment(device.last_activity),
        "cloudToDeviceMessageCount": device.c2d_count,
        "authentication": authentication_json(&identity.authentication),
    });
    if let Value::Object(others) = others {
        document.extend(others);
    }
    document.into()
}

/// `authentication` of a device or module, including its keys.
pub(crate) fn authentication_json(authentication: &Authentication) -> Value {
    let (primary_key, secondary_key, thumbprints) = match authentication {
        Authentication::Sas(keys) => {
            (Some(&keys.primary), Some(&keys.secondary), Thumbprints::default())
        }
        Authentication::SelfSigned(thumbprints) => (None, None, thumbprints.clone()),
        Authentication::CertificateAuthority | Authentication::None => {
            (None, None, Thumbprints::default())
        }
    };
    json!({
        "symmetricKey": {"primaryKey": primary_key, "secondaryKey": secondary_key},
        "x509Thumbprint": {
            "primaryThumbprint": thumbprints.primary,
            "secondaryThumbprint": thumbprints.secondary,
        },
        "type": authentication.type_name(),
    })
}

/// Removes the keys that the request did not contain from the response. Reading keys requires `RegistryRead`, but some
/// policies have only `RegistryWrite`.
pub(super) fn hide_keys(answer: &mut Value, sent: &AuthenticationRequest) {
    let sent = match sent {
        AuthenticationRequest::Sas(keys) => [keys.primary.as_str(), &keys.secondary],
        _ => [""; 2],
    };
    let keys = &mut answer["authentication"]["symmetricKey"];
    for (name, sent) in ["primaryKey", "secondaryKey"].into_iter().zip(sent) {
        if keys[name] != sent {
            keys[name] = Value::Null;
        }
    }
}

/// ISO 8601 in UTC with seven decimals, as in Azure IoT Hub. Zero means never.
pub(super) fn moment(at: UnixMs) -> String {
    if at == UnixMs::default() {
        return NEVER.to_owned();
    }
    let nanoseconds = i128::from(at.0) * 1_000_000;
    let format =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:7]Z");
    OffsetDateTime::from_unix_timestamp_nanos(nanoseconds)
        .ok()
        .and_then(|at| at.format(format).ok())
        .unwrap_or_else(|| NEVER.to_owned())
}

#[cfg(test)]
mod tests;
