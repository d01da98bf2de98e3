//! Policies, consumer groups and certificate authorities, in the form of Azure Resource Manager.

use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

/// All resources of one kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ResourceList<T> {
    pub value: Vec<T>,
}

/// A shared access policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyResource {
    pub key_name: String,
    #[serde(flatten)]
    pub keys: SymmetricKeys,
    /// The permissions, separated by a comma and a space.
    pub rights: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConsumerGroupResource {
    /// The path of the group.
    pub id: String,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub etag: Option<String>,
    pub properties: ConsumerGroupProperties,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConsumerGroupProperties {
    pub name: String,
    /// The text of [`UnixMs::registry_time`].
    pub created: String,
}

/// A certificate authority for devices.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AuthorityResource {
    pub name: String,
    pub etag: String,
    pub properties: AuthorityProperties,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityProperties {
    pub subject: String,
    pub thumbprint: String,
    pub expiry: UnixMs,
    pub is_verified: bool,
    pub created: UnixMs,
    pub updated: UnixMs,
    /// In base64.
    pub certificate: String,
}
