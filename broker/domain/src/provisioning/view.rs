//! The JSON of enrollments and registrations. The hub writes these types, and the command line reads them.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::EnrollmentKind;
use crate::auth::SymmetricKeys;
use crate::time::UnixMs;

/// An enrollment or a group. It is also a valid request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EnrollmentView {
    #[serde(flatten)]
    pub id: RecordId,
    pub attestation: AttestationView,
    /// `enabled` or `disabled`.
    pub provisioning_status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocation_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential_policy_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registration_state: Option<RegistrationView>,
    pub etag: String,
    /// The members that the command line only prints and sends back.
    #[serde(flatten)]
    pub others: Value,
}

/// The member with the id, whose name depends on the kind of enrollment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RecordId {
    RegistrationId(String),
    EnrollmentGroupId(String),
}

impl RecordId {
    pub fn new(kind: EnrollmentKind, id: &str) -> Self {
        match kind {
            EnrollmentKind::Individual => Self::RegistrationId(id.into()),
            EnrollmentKind::Group => Self::EnrollmentGroupId(id.into()),
        }
    }

    pub fn as_str(&self) -> &str {
        let (Self::RegistrationId(id) | Self::EnrollmentGroupId(id)) = self;
        id
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum AttestationView {
    SymmetricKey { symmetric_key: SymmetricKeys },
    X509 { x509: Value },
}

/// The state of a registration. Devices get only the members up to the times.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RegistrationView {
    pub registration_id: String,
    pub status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub substatus: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assigned_hub: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device_id: Option<String>,
    pub etag: String,
    pub created_date_time_utc: UnixMs,
    pub last_updated_date_time_utc: UnixMs,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enrollment_group_id: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issued_certificates: Vec<IssuedView>,
}

/// A certificate that the hub has issued to a device.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuedView {
    pub serial_number: String,
    pub sha256_thumbprint: String,
    pub issued_date_time_utc: UnixMs,
    pub not_after_utc: UnixMs,
    pub status: IssuedStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IssuedStatus {
    Active,
    Expired,
    Replaced,
    Revoked,
}

/// The response to a bulk request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BulkResult {
    pub is_successful: bool,
    pub errors: Vec<BulkError>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BulkError {
    #[serde(flatten)]
    pub id: RecordId,
    pub error_code: u32,
    pub error_status: String,
}
