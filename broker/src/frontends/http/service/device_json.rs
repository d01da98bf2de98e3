//! Converts device identities from and to JSON (service-protocols.md 2.4).
//!
//! Reading: null means absent, and unknown members are ignored, because clients send whole responses back. A wrong type
//! is an error with its position. Writing: all members of Azure IoT Hub are present, and times that were never set are
//! in the year 1.

use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::device::{Authentication, DeviceStatus, Thumbprints};
use ironhub_domain::ids::DeviceId;
use ironhub_domain::registry::{
    AUTHENTICATION_OPTIONS, AuthenticationRequest, DEVICE_OPTIONS, DeviceRequest, write_members,
};
use ironhub_domain::time::UnixMs;
use ironhub_domain::{HubError, json};
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::frontends::http::errors::HttpError;
use crate::frontends::http::object::Object;
use crate::router::request::DeviceView;

/// The time for "never".
const NEVER: &str = "0001-01-01T00:00:00Z";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeviceBody {
    device_id: Option<String>,
    status: Option<String>,
    status_reason: Option<String>,
    authentication: Option<Object<AuthenticationBody>>,
    capabilities: Option<Object<CapabilitiesBody>>,
    device_scope: Option<String>,
    parent_scopes: Option<Vec<String>>,
}

/// `authentication` of a device or module.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AuthenticationBody {
    r#type: Option<String>,
    symmetric_key: Option<Object<KeysBody>>,
    x509_thumbprint: Option<Object<ThumbprintsBody>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeysBody {
    primary_key: Option<String>,
    secondary_key: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ThumbprintsBody {
    primary_thumbprint: Option<String>,
    secondary_thumbprint: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CapabilitiesBody {
    iot_edge: Option<bool>,
}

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
    json::check_spelling_in_text(body, &[&DEVICE_OPTIONS[..], &AUTHENTICATION_OPTIONS].concat())?;
    let Object(body): Object<DeviceBody> = json::read(body, |body| serde_json::from_slice(body))
        .map_err(|error| HttpError::Json(format!("the body is not a valid device: {error}")))?;
    if let Some(named) = &body.device_id
        && named != id.as_str()
    {
        let reason =
            format!("deviceId {named:?} in the body must match {:?} in the path", id.as_str());
        return Err(HubError::InvalidArgument(reason).into());
    }
    let status = match body.status.as_deref() {
        None => DeviceStatus::default(),
        Some(text) => DeviceStatus::parse(text).ok_or_else(|| {
            HubError::InvalidArgument(format!("status must be enabled or disabled; found {text:?}"))
        })?,
    };
    Ok(DeviceRequest {
        id,
        status,
        status_reason: body.status_reason,
        authentication: authentication(body.authentication.unwrap_or_default().0)?,
        iot_edge: body.capabilities.and_then(|c| c.0.iot_edge).unwrap_or(false),
        device_scope: body.device_scope,
        parent_scopes: body.parent_scopes.unwrap_or_default(),
        group: None,
    })
}

pub(super) fn authentication(body: AuthenticationBody) -> Result<AuthenticationRequest, HubError> {
    let keys = body.symmetric_key.unwrap_or_default().0;
    let keys = SymmetricKeys {
        primary: keys.primary_key.unwrap_or_default(),
        secondary: keys.secondary_key.unwrap_or_default(),
    };
    let thumbprints = body.x509_thumbprint.unwrap_or_default().0;
    let thumbprints = Thumbprints {
        primary: thumbprints.primary_thumbprint.filter(|text| !text.is_empty()),
        secondary: thumbprints.secondary_thumbprint.filter(|text| !text.is_empty()),
    };
    let Some(kind) = body.r#type else {
        // Clients with the oldest API versions omit the type, so it is derived from the other members.
        return Ok(if thumbprints == Thumbprints::default() {
            AuthenticationRequest::Sas(keys)
        } else {
            AuthenticationRequest::SelfSigned(thumbprints)
        });
    };
    match kind.to_ascii_lowercase().as_str() {
        "sas" => Ok(AuthenticationRequest::Sas(keys)),
        "selfsigned" => Ok(AuthenticationRequest::SelfSigned(thumbprints)),
        "certificateauthority" => Ok(AuthenticationRequest::CertificateAuthority),
        "none" => Ok(AuthenticationRequest::None),
        _ => Err(HubError::InvalidArgument(format!(
            "authentication.type must be one of: sas, selfSigned, certificateAuthority, none; found {kind:?}"
        ))),
    }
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
