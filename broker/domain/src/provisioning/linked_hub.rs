//! Other hubs to which devices can be assigned, and the JSON of their registry (service-protocols.md 2.4 to 2.6).

use std::fmt;

use serde_json::{Value, json};

use super::enrollment_json::twin_json;
use super::json_text::{parse_object, split_object};
use crate::error::{HubError, refuse};
use crate::ids::DeviceId;
use crate::json::{Fields, ValueFields};
use crate::limits::IMPORT_LINE_BYTES_MAX;
use crate::registry::{
    AuthenticationRequest, DeviceRequest, IfMatch, ImportItem, RegistryOperation, TwinImport,
};
use crate::twin::parse::{read_desired_version, take_reported};
use crate::twin::{SectionChange, TwinUpdate};

/// The highest weight, as in Azure.
pub const WEIGHT_MAX: u32 = 1000;

/// The maximum size of a response of a linked hub: a twin with its metadata.
pub const RESPONSE_BYTES_MAX: usize = IMPORT_LINE_BYTES_MAX;

/// A hub of Ironhub or Azure, and a shared access policy of it.
#[derive(Clone, PartialEq, Eq)]
pub struct LinkedHub {
    /// In lower case, without a port.
    pub host: String,
    /// The port of its HTTPS listener, if that is not 443.
    pub port: Option<u32>,
    pub policy: String,
    pub key: String,
    /// Its share of the devices whose enrollments name no hub.
    pub weight: u32,
}

/// Omits the key, so that it cannot appear in logs.
impl fmt::Debug for LinkedHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LinkedHub({:?})", self.host)
    }
}

/// Reads the body of a request that links a hub. Returns its connection string and its weight.
pub fn read_link(body: &[u8]) -> Result<(String, u32), HubError> {
    let fields = split_object(body)?;
    fields.allow_only(&["connectionString", "weight", "hostName"])?;
    let weight = u32::try_from(fields.number("weight")?.unwrap_or(0)).unwrap_or(u32::MAX);
    if weight > WEIGHT_MAX {
        return refuse(format!("weight must be between 0 and {WEIGHT_MAX}"));
    }
    Ok((fields.require("connectionString", Fields::nonempty_text)?, weight))
}

/// Reads the response to `GET /devices/{id}`. Returns the identity and its ETag.
pub fn read_identity(device: &DeviceId, body: &[u8]) -> Result<(DeviceRequest, String), HubError> {
    let mut json = parse_object(body, RESPONSE_BYTES_MAX)?;
    let etag = ValueFields::new(&json).require("etag", Fields::nonempty_text)?;
    // An item of an import differs only in the name of the id.
    json.insert("id".into(), device.as_str().into());
    match ImportItem::from_object(json).map_err(|fault| fault.error)?.operation {
        RegistryOperation::PutDevice { request, .. } => Ok((request, etag)),
        _ => refuse("the body must be a device"),
    }
}

/// Reads the response to `GET /twins/{id}`.
pub fn read_twin(body: &[u8]) -> Result<TwinImport, HubError> {
    let mut json = parse_object(body, RESPONSE_BYTES_MAX)?;
    let desired_version = read_desired_version(&json);
    let update = TwinUpdate::take(&mut json, SectionChange::Replace)?;
    let reported = take_reported(&mut json)?;
    Ok(TwinImport { update, precondition: IfMatch::Any, reported, desired_version })
}

/// Whether a refused request can succeed when the registration is repeated. A bulk request has the status 400 for all errors
/// of its items, also for conflicts with other changes and for outages.
pub fn is_temporary(status: u16, body: &[u8]) -> bool {
    const CODES: [&str; 7] = [
        "DeviceAlreadyExists",
        "DeviceNotFound",
        "PreconditionFailed",
        "ThrottlingException",
        "ServiceUnavailable",
        "GenericTimeout",
        "ServerError",
    ];
    matches!(status, 409 | 412)
        || first_error_code(body).is_some_and(|code| CODES.contains(&&*code))
}

fn first_error_code(body: &[u8]) -> Option<String> {
    let json = parse_object(body, RESPONSE_BYTES_MAX).ok()?;
    let first = ValueFields::new(&json).list("errors").ok()?.first()?;
    ValueFields::new(first.as_object()?).text("errorCode").ok()?
}

/// The body of a bulk request that creates an identity, or updates the one with this ETag. No other request sets
/// reported properties.
pub fn write_identity(
    device: &DeviceRequest,
    etag: Option<&str>,
    twin: Option<&TwinImport>,
) -> Value {
    let mut item = twin.map_or_else(|| json!({}), |twin| twin_json(&twin.update));
    if let Some(reported) = twin.and_then(|twin| twin.reported.clone()) {
        item["properties"]["reported"] = reported.into();
    }
    if let Some(version) = twin.and_then(|twin| twin.desired_version) {
        item["properties"]["desired"]["$version"] = version.into();
    }
    item["id"] = device.id.as_str().into();
    item["importMode"] = if etag.is_some() { "updateIfMatchETag" } else { "create" }.into();
    item["eTag"] = json!(etag);
    item["status"] = device.status.as_str().into();
    item["statusReason"] = json!(device.status_reason);
    item["capabilities"] = json!({ "iotEdge": device.iot_edge });
    item["deviceScope"] = json!(device.device_scope);
    item["parentScopes"] = json!(device.parent_scopes);
    item["authentication"] = authentication_json(&device.authentication);
    json!([item])
}

fn authentication_json(authentication: &AuthenticationRequest) -> Value {
    match authentication {
        AuthenticationRequest::Sas(keys) => json!({
            "type": "sas",
            "symmetricKey": { "primaryKey": keys.primary, "secondaryKey": keys.secondary },
        }),
        AuthenticationRequest::SelfSigned(thumbprints) => json!({
            "type": "selfSigned",
            "x509Thumbprint": {
                "primaryThumbprint": thumbprints.primary,
                "secondaryThumbprint": thumbprints.secondary,
            },
        }),
        AuthenticationRequest::CertificateAuthority => json!({ "type": "certificateAuthority" }),
        AuthenticationRequest::None => json!({ "type": "none" }),
    }
}
