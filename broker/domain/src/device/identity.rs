//! Device identities (service-protocols.md 2.4). They do not contain the connection state, see
//! [`Presence`](super::Presence).

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::auth::SymmetricKeys;
use crate::ids::DeviceId;
use crate::time::UnixMs;

/// Whether a device may connect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeviceStatus {
    /// The device may connect.
    #[default]
    Enabled,
    /// The device may not connect, and its connections are closed.
    Disabled,
}

impl DeviceStatus {
    /// `enabled` or `disabled`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Disabled => "disabled",
        }
    }

    /// Parses `enabled` or `disabled`, ignoring letter case.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Enabled, Self::Disabled].into_iter().find(|s| text.eq_ignore_ascii_case(s.as_str()))
    }
}

/// Thumbprints of the certificates with which a device can authenticate: SHA-1 or SHA-256, in hexadecimal, as
/// registered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thumbprints {
    #[serde(rename = "primaryThumbprint")]
    pub primary: Option<String>,
    #[serde(rename = "secondaryThumbprint")]
    pub secondary: Option<String>,
}

/// The authentication type of a device or module, with its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authentication {
    /// `sas`: SAS tokens, signed with one of two keys.
    Sas(SymmetricKeys),
    /// `selfSigned`: a certificate with a registered thumbprint.
    SelfSigned(Thumbprints),
    /// `certificateAuthority`: a certificate that a registered authority has signed, with the device id as common name.
    CertificateAuthority,
    /// `none`: it cannot authenticate with its own credentials.
    None,
}

impl Authentication {
    /// The keys for SAS tokens. Empty for other authentication types; no token can be signed with an empty key.
    pub fn keys(&self) -> SymmetricKeys {
        match self {
            Self::Sas(keys) => keys.clone(),
            Self::SelfSigned(_) | Self::CertificateAuthority | Self::None => {
                SymmetricKeys::default()
            }
        }
    }

    /// The value of `authentication.type`.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Sas(_) => "sas",
            Self::SelfSigned(_) => "selfSigned",
            Self::CertificateAuthority => "certificateAuthority",
            Self::None => "none",
        }
    }
}

/// Stands for an enrollment group, whose devices share a limit of connections. It is shorter than the id, because the hub keeps
/// it for each connected device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GroupTag(pub u32);

impl GroupTag {
    /// The tag for a [share](crate::provisioning::EnrollmentId::share). Individual enrollments have none.
    pub fn of(share: &str) -> Option<Self> {
        let hash = Sha256::digest(share);
        (!share.is_empty()).then(|| Self(u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceIdentity {
    pub id: DeviceId,
    /// The generation id. It changes if the device is deleted and created again.
    pub generation: String,
    /// Without quotes. Changes with every update.
    pub etag: String,
    /// Whether the device may connect.
    pub status: DeviceStatus,
    /// The reason for the status, set by services.
    pub status_reason: Option<String>,
    /// The time of the last change of the status; `None` if it never changed.
    pub status_updated: Option<UnixMs>,
    /// The authentication type with the credentials.
    pub authentication: Authentication,
    /// `capabilities.iotEdge`
    pub iot_edge: bool,
    /// `deviceScope`
    pub device_scope: Option<String>,
    /// `parentScopes`
    pub parent_scopes: Vec<String>,
    pub created: UnixMs,
    /// The enrollment group that has created the device. Clients do not see it.
    pub group: Option<GroupTag>,
}

impl DeviceIdentity {
    /// An enabled device without credentials. Its other fields are empty.
    pub fn new(id: DeviceId) -> Self {
        Self {
            id,
            generation: String::new(),
            etag: String::new(),
            status: DeviceStatus::Enabled,
            status_reason: None,
            status_updated: None,
            authentication: Authentication::None,
            iot_edge: false,
            device_scope: None,
            parent_scopes: Vec::new(),
            created: UnixMs::default(),
            group: None,
        }
    }

    /// See [`Authentication::keys`].
    pub fn keys(&self) -> SymmetricKeys {
        self.authentication.keys()
    }

    /// Whether the device may connect.
    pub fn is_enabled(&self) -> bool {
        self.status == DeviceStatus::Enabled
    }

    /// The scope that the children of an edge device name. The `deviceScope` of other devices is the scope of their
    /// parent.
    pub fn own_scope(&self) -> Option<&String> {
        self.device_scope.as_ref().filter(|_| self.iot_edge)
    }

    pub fn parent_scope(&self) -> Option<&String> {
        self.parent_scopes.first()
    }
}
