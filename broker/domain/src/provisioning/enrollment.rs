//! Enrollments: the devices that may register, and their settings.

use std::fmt;

use bytes::Bytes;

use super::RegistrationId;
use crate::auth::SymmetricKeys;
use crate::document::DocumentKind;
use crate::ids::DeviceId;
use crate::registry::Fresh;
use crate::time::UnixMs;
use crate::twin::{Object, TwinUpdate};

/// The source of identities that an import or an operator has created.
pub(super) const IMPORTED: &str = "imported";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnrollmentKind {
    /// For the device with the same registration id.
    Individual,
    /// For all devices with a derived key, or with a certificate from one authority.
    Group,
}

impl EnrollmentKind {
    pub const fn document_kind(self) -> DocumentKind {
        match self {
            Self::Individual => DocumentKind::Enrollment,
            Self::Group => DocumentKind::EnrollmentGroup,
        }
    }

    /// The member with the id in JSON.
    pub const fn id_member(self) -> &'static str {
        match self {
            Self::Individual => "registrationId",
            Self::Group => "enrollmentGroupId",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnrollmentId {
    pub kind: EnrollmentKind,
    pub name: RegistrationId,
}

impl EnrollmentId {
    /// The id of the group, if this is one.
    pub fn group(&self) -> Option<&str> {
        (self.kind == EnrollmentKind::Group).then(|| self.name.as_str())
    }

    /// The name under which its devices share limits. Each group has one, and all individual enrollments have the empty
    /// one: a key of these admits only one device.
    pub fn share(&self) -> &str {
        self.group().map_or("", |_| self.name.key().as_str())
    }
}

impl fmt::Display for EnrollmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.group().is_some() { "enrollment group" } else { "enrollment" };
        write!(f, "{kind} {:?}", self.name.as_str())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Enrollment {
    pub id: EnrollmentId,
    /// Only for individual enrollments. By default, the device id is the registration id.
    pub device_id: Option<DeviceId>,
    /// Only for groups: the maximum number of their registrations.
    pub devices_max: Option<u64>,
    pub attestation: Attestation,
    pub is_disabled: bool,
    pub iot_edge: bool,
    /// The tags and desired properties of a new identity.
    pub initial_twin: TwinUpdate,
    /// Whether a device that registers again may get another hub.
    pub updates_hub: bool,
    /// Whether the twin then moves with the device.
    pub migrates_data: bool,
    /// `None` has the effect of `Hashed`.
    pub allocation: Option<AllocationPolicy>,
    /// `iotHubs`: the host names of the permitted hubs. Empty for all hubs.
    pub hubs: Vec<String>,
    /// `iotHubHostName`, which older clients send instead of `iotHubs`.
    pub hub: Option<String>,
    pub webhook: Option<AllocationWebhook>,
    /// `optionalDeviceInformation`. Only webhooks use it.
    pub device_information: Option<Object>,
    /// If set, the hub signs the certificate requests of the devices. The name itself has no effect.
    pub certificate_policy: Option<String>,
    /// The sources of the identities whose credentials this enrollment may replace: `imported`, or ids of enrollments.
    pub take_over: Vec<RegistrationId>,
    /// Without quotes.
    pub etag: String,
    pub created: UnixMs,
    pub updated: UnixMs,
}

/// The credentials that an enrollment accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attestation {
    /// The keys of the device, or those from which the keys of a group's devices are derived.
    Keys(SymmetricKeys),
    /// The certificates of the device, or those that sign the certificates of a group's devices.
    Certificates {
        primary: Option<Box<EnrolledCertificate>>,
        secondary: Option<Box<EnrolledCertificate>>,
    },
    /// The names of certificate authorities of the hub. Only for groups.
    Authorities { primary: Option<String>, secondary: Option<String> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnrolledCertificate {
    /// The certificate in DER. Empty after an import from Azure, which exports only the other fields.
    pub der: Bytes,
    pub subject: String,
    pub issuer: String,
    /// In upper-case hex, like `sha256` and `serial`.
    pub sha1: String,
    pub sha256: String,
    pub serial: String,
    pub not_before: UnixMs,
    pub not_after: UnixMs,
    /// The X.509 version, from 1.
    pub version: u32,
}

impl EnrolledCertificate {
    /// Whether both have the same issuer and serial number, or the same subject if this one was imported without those. Azure
    /// and this hub write names differently, so only the letters and digits of the common name count.
    pub(super) fn has_same_origin(&self, other: &Self) -> bool {
        fn common_name(name: &str) -> String {
            let name = name.split_once("CN=").map_or("", |(_, rest)| rest);
            name.chars()
                .take_while(|character| *character != ',')
                .filter(|character| character.is_alphanumeric())
                .collect()
        }
        if self.serial.is_empty() || self.issuer.is_empty() {
            let name = common_name(&self.subject);
            return !name.is_empty() && name == common_name(&other.subject);
        }
        let [own, others] =
            [self, other].map(|certificate| certificate.serial.trim_start_matches('0'));
        own.eq_ignore_ascii_case(others) && common_name(&self.issuer) == common_name(&other.issuer)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllocationPolicy {
    /// Spreads devices over the hubs by their weights.
    Hashed,
    /// Prefers this hub, because the device has reached it.
    GeoLatency,
    /// The hub that the enrollment names.
    Static,
    /// A webhook decides.
    Custom,
}

#[derive(Clone, PartialEq, Eq)]
pub struct AllocationWebhook {
    pub url: String,
    pub api_version: String,
}

impl AllocationWebhook {
    /// The URL without its query.
    pub fn public_url(&self) -> &str {
        self.url.split_once('?').map_or(&self.url, |(start, _)| start)
    }
}

/// Omits the URL, because its query often contains a key.
impl fmt::Debug for AllocationWebhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AllocationWebhook(..)")
    }
}

impl Enrollment {
    /// Adds what a request omits. Clients send back what they have read, which lacks the keys, the certificates
    /// and the query of the webhook's URL: those of `existing` are kept, and missing keys are generated.
    pub fn complete(mut self, existing: Option<&Self>, fresh: &Fresh) -> Self {
        let stored = existing.map(|existing| &existing.attestation);
        match &mut self.attestation {
            Attestation::Keys(keys) => {
                let defaults = match stored {
                    Some(Attestation::Keys(stored)) => stored,
                    _ => &fresh.keys,
                };
                if keys.primary.is_empty() {
                    keys.primary.clone_from(&defaults.primary);
                }
                if keys.secondary.is_empty() {
                    keys.secondary.clone_from(&defaults.secondary);
                }
            }
            Attestation::Certificates { primary, secondary } => {
                for new in [primary, secondary].into_iter().flatten() {
                    let mut known = stored.into_iter().flat_map(Attestation::certificates);
                    if new.der.is_empty()
                        && let Some(known) = known.find(|known| known.sha256 == new.sha256)
                    {
                        **new = known.clone();
                    }
                }
            }
            Attestation::Authorities { .. } => {}
        }
        if let Some(webhook) = &mut self.webhook
            && let Some(stored) = existing.and_then(|existing| existing.webhook.as_ref())
            && webhook.url == stored.public_url()
        {
            webhook.url.clone_from(&stored.url);
        }
        Self {
            // The spelling is also the device id, and must not change.
            id: existing.map_or(self.id, |existing| existing.id.clone()),
            etag: fresh.etag.clone(),
            created: existing.map_or(fresh.now, |existing| existing.created),
            updated: fresh.now,
            ..self
        }
    }

    /// The maximum number of registrations of a group, in a hub that permits `hub_max`. By default, a tenth remains for
    /// other enrollments, so that a stolen key cannot lock them out.
    pub fn registrations_max(&self, hub_max: u64) -> u64 {
        self.devices_max.unwrap_or(hub_max - hub_max / 10)
    }

    /// The host names of the permitted hubs. Empty for all hubs.
    pub fn hub_names(&self) -> &[String] {
        if self.hubs.is_empty() { self.hub.as_slice() } else { &self.hubs }
    }

    /// The webhook, if it decides about the devices of this enrollment.
    pub fn active_webhook(&self) -> Option<&AllocationWebhook> {
        self.webhook.as_ref().filter(|_| self.allocation == Some(AllocationPolicy::Custom))
    }
}

impl Attestation {
    /// The primary certificate and then the secondary one, as far as they exist.
    pub fn certificates(&self) -> impl Iterator<Item = &EnrolledCertificate> {
        let both = match self {
            Self::Certificates { primary, secondary } => [primary.as_deref(), secondary.as_deref()],
            Self::Keys(_) | Self::Authorities { .. } => [None, None],
        };
        both.into_iter().flatten()
    }
}
