//! Requests to create or update devices.

use serde_json::json;

use crate::auth::SymmetricKeys;
use crate::device::{Authentication, DeviceIdentity, DeviceStatus, GroupTag, Thumbprints};
use crate::error::{HubError, check_chars, refuse, truncate};
use crate::ids::DeviceId;
use crate::json::{Fields, Members};
use crate::limits::{PARENT_SCOPES_MAX, RECORD_TEXT_BYTES_MAX, STATUS_REASON_CHARS_MAX};
use crate::registry::scope::scopes;
use crate::time::UnixMs;
use crate::twin::Object;

/// The members of a device whose default would hide a misspelled name.
const DEVICE_OPTIONS: [&str; 4] = ["status", "capabilities.iotEdge", "deviceScope", "parentScopes"];

/// The same for the credentials of a device or module.
const AUTHENTICATION_OPTIONS: [&str; 5] = [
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
    /// Reads the member `authentication` of a device or module.
    pub fn read<M: Members>(identity: &Fields<M>) -> Result<Self, HubError> {
        identity.check_spelling(&AUTHENTICATION_OPTIONS)?;
        let fields = identity.child("authentication")?;
        let keys = fields.child("symmetricKey")?;
        let keys = SymmetricKeys {
            primary: keys.text("primaryKey")?.unwrap_or_default(),
            secondary: keys.text("secondaryKey")?.unwrap_or_default(),
        };
        // In older export files, `x509Thumbprint` is called `thumbprint`.
        let (current, older) = (fields.child("x509Thumbprint")?, fields.child("thumbprint")?);
        let [primary, secondary] = ["primaryThumbprint", "secondaryThumbprint"]
            .map(|name| if current.has(name) { &current } else { &older }.nonempty_text(name));
        let thumbprints = Thumbprints { primary: primary?, secondary: secondary? };
        let Some(kind) = fields.text("type")? else {
            // Clients with the oldest API versions omit the type, so it is derived from the other members.
            let has_thumbprint = thumbprints != Thumbprints::default();
            return Ok(if has_thumbprint {
                Self::SelfSigned(thumbprints)
            } else {
                Self::Sas(keys)
            });
        };
        match kind.to_ascii_lowercase().as_str() {
            "sas" => Ok(Self::Sas(keys)),
            "selfsigned" => Ok(Self::SelfSigned(thumbprints)),
            "certificateauthority" => Ok(Self::CertificateAuthority),
            "none" => Ok(Self::None),
            _ => {
                let found = truncate(&kind, 64);
                let why = format!(
                    "must be one of: sas, selfSigned, certificateAuthority, none; found {found:?}"
                );
                fields.refuse("authentication.type", &why)
            }
        }
    }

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

    /// The authentication of an identity after a request. Empty keys are replaced with the current ones, or with new
    /// ones if there are none: the Node SDK sends empty keys when it changes only the status.
    pub(super) fn apply(
        &self,
        current: Option<&Authentication>,
        fresh: &SymmetricKeys,
    ) -> Authentication {
        match self {
            Self::Sas(keys) => {
                let defaults =
                    if let Some(Authentication::Sas(keys)) = current { keys } else { fresh };
                Authentication::Sas(SymmetricKeys {
                    primary: key_or(&keys.primary, &defaults.primary),
                    secondary: key_or(&keys.secondary, &defaults.secondary),
                })
            }
            Self::SelfSigned(thumbprints) => Authentication::SelfSigned(thumbprints.clone()),
            Self::CertificateAuthority => Authentication::CertificateAuthority,
            Self::None => Authentication::None,
        }
    }
}

fn key_or(key: &str, default: &str) -> String {
    if key.is_empty() { default } else { key }.to_owned()
}

/// The request that keeps these credentials.
impl From<Authentication> for AuthenticationRequest {
    fn from(authentication: Authentication) -> Self {
        match authentication {
            Authentication::Sas(keys) => Self::Sas(keys),
            Authentication::SelfSigned(thumbprints) => Self::SelfSigned(thumbprints),
            Authentication::CertificateAuthority => Self::CertificateAuthority,
            Authentication::None => Self::None,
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
    /// Reads the body of a request, a line of an import or an item of a bulk request.
    pub fn read<M: Members>(id: DeviceId, fields: &Fields<M>) -> Result<Self, HubError> {
        fields.check_spelling(&DEVICE_OPTIONS)?;
        let status = match fields.text("status")? {
            None => DeviceStatus::default(),
            Some(word) => match DeviceStatus::parse(&word) {
                Some(status) => status,
                None => {
                    return fields.refuse(
                        "status",
                        &format!("must be enabled or disabled; found {:?}", truncate(&word, 64)),
                    );
                }
            },
        };
        Ok(Self {
            id,
            status,
            status_reason: fields.text("statusReason")?,
            authentication: AuthenticationRequest::read(fields)?,
            iot_edge: fields.child("capabilities")?.flag("iotEdge")?.unwrap_or(false),
            device_scope: fields.text("deviceScope")?,
            parent_scopes: fields.texts("parentScopes")?,
            group: None,
        })
    }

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
            authentication: device.authentication.into(),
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
            authentication: self.authentication.apply(current, &fresh.keys),
            iot_edge: self.iot_edge,
            device_scope,
            parent_scopes,
            created: existing.map_or(fresh.now, |device| device.created),
            group: existing.map_or(self.group, |device| device.group),
        }
    }

    pub fn validate(&self) -> Result<(), HubError> {
        let reason = self.status_reason.as_deref().unwrap_or_default();
        check_chars("statusReason", reason, STATUS_REASON_CHARS_MAX)?;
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
