//! Requests to create or update devices.

use serde_json::{Value, json};

use crate::auth::SymmetricKeys;
use crate::device::{Authentication, DeviceIdentity, DeviceStatus, GroupTag, Thumbprints};
use crate::error::{HubError, refuse};
use crate::ids::DeviceId;
use crate::json::check_spelling;
use crate::limits::{PARENT_SCOPES_MAX, RECORD_TEXT_BYTES_MAX, STATUS_REASON_CHARS_MAX};
use crate::registry::create::authentication;
use crate::registry::import::item::{excerpt, inner, member, text};
use crate::registry::scope::scopes;
use crate::time::UnixMs;
use crate::twin::Object;

/// The members of a device whose default would hide a misspelled name.
pub const DEVICE_OPTIONS: [&str; 4] =
    ["status", "capabilities.iotEdge", "deviceScope", "parentScopes"];

/// The same for the credentials of a device or module.
pub const AUTHENTICATION_OPTIONS: [&str; 5] = [
    "authentication.type",
    "authentication.symmetricKey.primaryKey",
    "authentication.symmetricKey.secondaryKey",
    "authentication.x509Thumbprint.primaryThumbprint",
    "authentication.x509Thumbprint.secondaryThumbprint",
];

/// `authentication` in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthenticationRequest {
    /// `sas`, or absent. An empty key means the current key, or a generated one if there is none.
    Sas(SymmetricKeys),
    /// `selfSigned`
    SelfSigned(Thumbprints),
    /// `certificateAuthority`
    CertificateAuthority,
    /// `none`
    None,
}

impl AuthenticationRequest {
    pub fn validate(&self) -> Result<(), HubError> {
        match self {
            Self::Sas(keys) => [&keys.primary, &keys.secondary]
                .into_iter()
                .filter(|key| !key.is_empty())
                .try_for_each(|key| SymmetricKeys::check_key(key)),
            Self::SelfSigned(Thumbprints { primary: None, secondary: None }) => {
                refuse("selfSigned requires a thumbprint")
            }
            Self::SelfSigned(Thumbprints { primary, secondary }) => {
                primary.iter().chain(secondary).try_for_each(|text| check_thumbprint(text))
            }
            Self::CertificateAuthority | Self::None => Ok(()),
        }
    }
}

impl Default for AuthenticationRequest {
    fn default() -> Self {
        Self::Sas(SymmetricKeys::default())
    }
}

/// The fields of a device identity that clients can set. An update replaces all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceRequest {
    pub id: DeviceId,
    /// `status`; enabled if absent.
    pub status: DeviceStatus,
    /// `statusReason`
    pub status_reason: Option<String>,
    pub authentication: AuthenticationRequest,
    /// `capabilities.iotEdge`
    pub iot_edge: bool,
    /// `deviceScope`
    pub device_scope: Option<String>,
    /// `parentScopes`
    pub parent_scopes: Vec<String>,
    /// Only provisioning sets it, and no update changes it.
    pub group: Option<GroupTag>,
}

impl DeviceRequest {
    /// A request with only an id: an enabled device with generated keys.
    pub fn new(id: DeviceId) -> Self {
        Self {
            id,
            status: DeviceStatus::Enabled,
            status_reason: None,
            authentication: AuthenticationRequest::default(),
            iot_edge: false,
            device_scope: None,
            parent_scopes: Vec::new(),
            group: None,
        }
    }

    /// A request that does not change the device.
    pub fn from_device(device: DeviceIdentity) -> Self {
        Self {
            id: device.id,
            status: device.status,
            status_reason: device.status_reason,
            authentication: match device.authentication {
                Authentication::Sas(keys) => AuthenticationRequest::Sas(keys),
                Authentication::SelfSigned(thumbprints) => {
                    AuthenticationRequest::SelfSigned(thumbprints)
                }
                Authentication::CertificateAuthority => AuthenticationRequest::CertificateAuthority,
                Authentication::None => AuthenticationRequest::None,
            },
            iot_edge: device.iot_edge,
            device_scope: device.device_scope,
            parent_scopes: device.parent_scopes,
            group: None,
        }
    }

    /// The identity after this request.
    pub(super) fn apply(&self, existing: Option<&DeviceIdentity>, fresh: &Fresh) -> DeviceIdentity {
        let generation = existing.map_or(&fresh.generation, |device| &device.generation);
        let (device_scope, parent_scopes) = scopes(existing, self, generation);
        let current = existing.map(|device| &device.authentication);
        DeviceIdentity {
            id: self.id.clone(),
            generation: generation.clone(),
            etag: fresh.etag.clone(),
            status: self.status,
            status_reason: self.status_reason.clone(),
            status_updated: existing.and_then(|device| {
                if device.status == self.status { device.status_updated } else { Some(fresh.now) }
            }),
            authentication: authentication(current, &self.authentication, &fresh.keys),
            iot_edge: self.iot_edge,
            device_scope,
            parent_scopes,
            created: existing.map_or(fresh.now, |device| device.created),
            group: existing.map_or(self.group, |device| device.group),
        }
    }

    pub fn validate(&self) -> Result<(), HubError> {
        let reason = self.status_reason.as_deref().unwrap_or_default();
        if reason.chars().count() > STATUS_REASON_CHARS_MAX {
            return refuse(format!(
                "statusReason too long, the maximum is {STATUS_REASON_CHARS_MAX} characters"
            ));
        }
        if self.parent_scopes.len() > PARENT_SCOPES_MAX {
            return refuse(format!("parentScopes must have at most {PARENT_SCOPES_MAX} element"));
        }
        if self
            .parent_scopes
            .iter()
            .chain(&self.device_scope)
            .any(|scope| scope.len() > RECORD_TEXT_BYTES_MAX)
        {
            return refuse(format!("scope too long, the maximum is {RECORD_TEXT_BYTES_MAX} bytes"));
        }
        self.authentication.validate()
    }
}

/// The members that services set, for the REST API, twins and exports. The keys of `authentication` are not in all of these
/// documents, so it is omitted.
pub fn write_members(device: &DeviceIdentity) -> Object {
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
pub(super) fn read_members(
    object: &Object,
    id: DeviceId,
    authentication: AuthenticationRequest,
) -> Result<DeviceRequest, HubError> {
    check_spelling(object, &DEVICE_OPTIONS)?;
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
        group: None,
    })
}

/// Checks that a thumbprint is a SHA-1 or SHA-256 in hexadecimal.
fn check_thumbprint(text: &str) -> Result<(), HubError> {
    if matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(());
    }
    refuse("thumbprint must have 40 or 64 hex digits")
}

/// Random values and the time for a change. They are chosen once, when the change is proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fresh {
    /// The generation id, if an identity is created.
    pub generation: String,
    pub etag: String,
    /// Generated keys, which replace empty keys in the request.
    pub keys: SymmetricKeys,
    /// The time at which the change is proposed.
    pub now: UnixMs,
}
