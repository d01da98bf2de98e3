//! Devices and modules (service-protocols.md 2.4), their connections, and the results of requests to them.

use ironhub_domain::device::{Authentication, DeviceStatus, Thumbprints};
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Object;
use serde::{Deserialize, Serialize};

pub type Device = Identity<DeviceDetails>;
pub type Module = Identity<ModuleDetails>;

/// A device or a module. It is also a valid request, and each type of `details` keeps the members that it does not know, so
/// that an update does not drop them. Times are texts of [`UnixMs::registry_time`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity<D = Object> {
    pub device_id: String,
    pub generation_id: String,
    pub etag: String,
    pub connection_state: ConnectionState,
    pub connection_state_updated_time: String,
    pub last_activity_time: String,
    pub cloud_to_device_message_count: u32,
    pub authentication: Credentials,
    #[serde(flatten)]
    pub details: D,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceDetails {
    pub status: DeviceStatus,
    pub status_reason: Option<String>,
    pub status_updated_time: String,
    pub capabilities: Capabilities,
    pub device_scope: Option<String>,
    /// Azure IoT Hub omits an empty list.
    #[serde(default)]
    pub parent_scopes: Vec<String>,
    #[serde(flatten)]
    pub unknown: Object,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Capabilities {
    pub iot_edge: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ModuleDetails {
    pub module_id: String,
    pub managed_by: Option<String>,
    #[serde(flatten)]
    pub unknown: Object,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum ConnectionState {
    Connected,
    #[default]
    Disconnected,
}

impl ConnectionState {
    pub fn new(is_connected: bool) -> Self {
        if is_connected { Self::Connected } else { Self::Disconnected }
    }
}

/// `authentication` of an identity. The members for other types are null.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    #[serde(rename = "type")]
    pub kind: AuthenticationType,
    pub symmetric_key: Keys,
    pub x509_thumbprint: Thumbprints,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AuthenticationType {
    #[default]
    Sas,
    SelfSigned,
    CertificateAuthority,
    None,
}

/// A key is also `None` if the caller may not read it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keys {
    pub primary_key: Option<String>,
    pub secondary_key: Option<String>,
}

impl From<&Authentication> for Credentials {
    fn from(authentication: &Authentication) -> Self {
        let mut credentials = Self::default();
        match authentication.clone() {
            Authentication::Sas(keys) => {
                credentials.symmetric_key =
                    Keys { primary_key: Some(keys.primary), secondary_key: Some(keys.secondary) };
            }
            Authentication::SelfSigned(thumbprints) => {
                credentials.kind = AuthenticationType::SelfSigned;
                credentials.x509_thumbprint = thumbprints;
            }
            Authentication::CertificateAuthority => {
                credentials.kind = AuthenticationType::CertificateAuthority
            }
            Authentication::None => credentials.kind = AuthenticationType::None,
        }
        credentials
    }
}

impl Credentials {
    /// The primary or the secondary key, unless it is empty.
    pub fn key(&self, is_secondary: bool) -> Option<&str> {
        let Keys { primary_key, secondary_key } = &self.symmetric_key;
        if is_secondary { secondary_key } else { primary_key }
            .as_deref()
            .filter(|key| !key.is_empty())
    }
}

/// `GET /connections`. Clients also read the connections of one device as a last page.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionPage {
    pub connections: Vec<Connection>,
    /// The nodes whose connections can be missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<super::MissingNode>,
    /// The token of the next page.
    pub continuation: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Connection {
    pub device_id: String,
    pub module_id: Option<String>,
    pub address: Option<String>,
    pub port: Option<u16>,
    pub protocol: Option<String>,
    pub connected_time: UnixMs,
    /// The node to which the client is connected.
    pub node: Option<NodeId>,
}

/// `POST /devices/{id}/disconnect`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DisconnectResult {
    pub was_connected: bool,
}

/// `DELETE /devices/{id}/commands`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PurgeResult {
    pub total_messages_purged: u32,
    pub device_id: String,
    /// Empty for a device.
    pub module_id: String,
}

/// The response of a device to a direct method. The hub writes it as text, so that the payload stays as the device sent it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MethodResult {
    pub status: i32,
    pub payload: serde_json::Value,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_identity_keeps_unknown_members_and_requires_known_ones() {
        let mut device = json!(Device::default());
        device["later"] = json!({"a": 1});
        assert_eq!(json!(Device::deserialize(&device).unwrap()), device);
        assert_eq!(json!(<Identity>::deserialize(&device).unwrap()), device);
        device.as_object_mut().unwrap().remove("status");
        assert!(Device::deserialize(&device).is_err());
    }

    #[test]
    fn a_missing_or_empty_key_cannot_be_used() {
        for (key, expected) in [(Some("a2s="), Some("a2s=")), (Some(""), None), (None, None)] {
            let mut credentials = Credentials::default();
            credentials.symmetric_key.primary_key = key.map(Into::into);
            assert_eq!((credentials.key(false), credentials.key(true)), (expected, None));
        }
    }
}
