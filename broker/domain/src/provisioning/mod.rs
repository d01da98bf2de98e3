//! The rules of device provisioning, compatible with Azure's Device Provisioning Service (docs/features/provisioning.md).
//!
//! An operator creates an [`Enrollment`] for one device or for a group. A device proves that an enrollment covers it
//! ([`attest`]), gets a hub ([`Hubs`]) and an identity there. Its [`Registration`] stores the result, and decides which
//! identities it may change.

mod allocation;
mod attestation;
pub mod device_api;
mod enrollment;
mod enrollment_json;
mod id;
mod json_text;
pub mod linked_hub;
mod refusal;
mod registration;
pub mod service_api;
#[cfg(test)]
mod tests;
mod throttle;
pub mod view;
pub mod webhook;

pub use allocation::{Allocation, HubName, Hubs, Placement};
pub use attestation::{Attested, Claim, Credential, Enrollments, attest, derive_key};
pub use enrollment::{
    AllocationPolicy, AllocationWebhook, Attestation, EnrolledCertificate, Enrollment,
    EnrollmentId, EnrollmentKind,
};
pub use enrollment_json::{CertificateParser, Secrets};
pub use id::RegistrationId;
pub use json_text::JsonText;
pub use linked_hub::LinkedHub;
pub use refusal::{Refusal, RefusalCause};
pub use registration::{
    Assignment, CertificateStatus, DeviceAuthority, IssuedCertificate, Registration, Stray,
    Substatus,
};
pub use throttle::Throttle;

/// Enrollment groups of a hub. A token does not name its group, so a registration tries the keys of all of them. Azure
/// permits 100 with keys and 100 with certificates.
pub const GROUPS_MAX: usize = 200;

/// Linked hubs, as in Azure.
pub const LINKED_HUBS_MAX: usize = 50;

/// Bytes of a request of a device, and of the response of an allocation webhook.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Bytes of an enrollment as JSON: two certificates and a twin.
pub const ENROLLMENT_BYTES_MAX: usize = 256 * 1024;
