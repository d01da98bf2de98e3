//! The replies of `/provisioning` (docs/features/provisioning.md). Enrollments and registrations are in
//! [`ironhub_domain::provisioning::view`].

use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::MissingNode;

/// `GET /provisioning`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProvisioningStatus {
    pub enabled: bool,
    pub id_scope: String,
    pub host_name: String,
    pub enrollments: u64,
    pub enrollment_groups: u64,
    pub registrations: u64,
    pub linked_hubs: Vec<String>,
}

/// `GET /provisioning/log`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttemptLog {
    /// Newest first.
    pub entries: Vec<Attempt>,
    pub missing_nodes: Vec<MissingNode>,
}

/// An attempt of a device to register.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    pub time: UnixMs,
    pub node: NodeId,
    pub registration_id: Option<String>,
    /// `assigned`, or the cause of the refusal.
    pub result: String,
    pub problem: bool,
    pub message: String,
    pub fix: Option<String>,
    pub address: Option<String>,
    pub protocol: Option<String>,
}

/// `GET /provisioning/authority`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuthorityPem {
    pub certificate: String,
}

/// A linked hub, without its key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubLink {
    pub host_name: String,
    pub policy: String,
    pub weight: u32,
}
