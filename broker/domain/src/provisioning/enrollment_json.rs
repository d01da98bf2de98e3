//! Enrollments in the JSON of Azure's service API.

use serde_json::{Value, json};

use super::json_text::omit_nulls;
use super::view::{AttestationView, EnrollmentView, RecordId};
use super::{
    AllocationPolicy, AllocationWebhook, Attestation, EnrolledCertificate, Enrollment,
    EnrollmentId, EnrollmentKind, GROUPS_MAX, LINKED_HUBS_MAX, RegistrationId,
};
use crate::auth::SymmetricKeys;
use crate::error::{HubError, invalid, refuse};
use crate::ids::DeviceId;
use crate::json::{Fields, ValueFields};
use crate::limits::{TwinLimits, WEBHOOK_URL_BYTES_MAX};
use crate::registry::{AuthenticationRequest, IfMatch};
use crate::time::UnixMs;
use crate::twin::{Object, SectionChange, Twin, TwinUpdate};

/// Parses a certificate in PEM, or in base64 of PEM or DER.
pub type CertificateParser = fn(&str) -> Result<EnrolledCertificate, HubError>;

/// Whether JSON contains keys, and the query of the webhook's URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    Include,
    Omit,
}

const POLICIES: [(&str, AllocationPolicy); 4] = [
    ("hashed", AllocationPolicy::Hashed),
    ("geoLatency", AllocationPolicy::GeoLatency),
    ("static", AllocationPolicy::Static),
    ("custom", AllocationPolicy::Custom),
];

/// Optional members that restrict an enrollment or decide about its devices.
const OPTIONS: [&str; 17] = [
    "provisioningStatus",
    "maxDevices",
    "takeOver",
    "deviceId",
    "attestation.symmetricKey.primaryKey",
    "attestation.symmetricKey.secondaryKey",
    "attestation.x509.clientCertificates.secondary",
    "attestation.x509.signingCertificates.secondary",
    "attestation.x509.caReferences.secondary",
    "capabilities.iotEdge",
    "initialTwin",
    "reprovisionPolicy.updateHubAssignment",
    "reprovisionPolicy.migrateDeviceData",
    "allocationPolicy",
    "iotHubs",
    "iotHubHostName",
    "credentialPolicyName",
];

impl Enrollment {
    /// Reads a request. `path_id` is the id in its path, if there is one. [`Enrollment::complete`] adds the rest.
    pub fn from_json(
        kind: EnrollmentKind,
        path_id: Option<&str>,
        json: &Value,
        parse_certificate: CertificateParser,
    ) -> Result<Self, HubError> {
        let root = &read_root(json)?;
        root.check_spelling(&OPTIONS)?;
        if root.has("status") {
            return refuse("unknown member \"status\"; use provisioningStatus");
        }
        let id = read_id(kind, path_id, root)?;
        let device_id = root.nonempty_text("deviceId")?.filter(|_| id.group().is_none());
        let devices_max = root.number("maxDevices")?;
        if devices_max.is_some() && id.group().is_none() {
            return refuse("maxDevices is valid only for enrollment groups");
        }
        let statuses = [("enabled", false), ("disabled", true)];
        let reprovisioning = root.child("reprovisionPolicy")?;
        let policy = root.nonempty_text("credentialPolicyName")?;
        let enrollment = Self {
            id,
            device_id: device_id.as_deref().map(DeviceId::new).transpose()?,
            devices_max,
            attestation: read_attestation(kind, &root.child("attestation")?, parse_certificate)?,
            is_disabled: root.one_of("provisioningStatus", &statuses)?.unwrap_or(false),
            iot_edge: root.child("capabilities")?.flag("iotEdge")?.unwrap_or(false),
            initial_twin: read_initial_twin(
                root.object("initialTwin")?.cloned().unwrap_or_default(),
            )?,
            updates_hub: reprovisioning.flag("updateHubAssignment")?.unwrap_or(true),
            migrates_data: reprovisioning.flag("migrateDeviceData")?.unwrap_or(true),
            allocation: root.one_of("allocationPolicy", &POLICIES)?,
            hubs: read_hubs(root)?,
            hub: root.nonempty_text("iotHubHostName")?,
            webhook: read_webhook(&root.child("customAllocationDefinition")?)?,
            device_information: root.object("optionalDeviceInformation")?.cloned(),
            certificate_policy: policy.or(root.nonempty_text("certificatePolicyName")?),
            take_over: read_sources(root)?,
            etag: String::new(),
            created: UnixMs::default(),
            updated: UnixMs::default(),
        };
        if enrollment.allocation == Some(AllocationPolicy::Custom) && enrollment.webhook.is_none() {
            return refuse("allocationPolicy custom requires customAllocationDefinition");
        }
        Ok(enrollment)
    }

    pub fn view(&self, secrets: Secrets) -> EnrollmentView {
        let policy = POLICIES.iter().find(|(_, policy)| Some(*policy) == self.allocation);
        let webhook = self.webhook.as_ref().map(|webhook| {
            let url = if secrets == Secrets::Omit { webhook.public_url() } else { &webhook.url };
            json!({ "webhookUrl": url, "apiVersion": webhook.api_version })
        });
        let sources: Vec<&str> = self.take_over.iter().map(RegistrationId::as_str).collect();
        let has_twin = self.initial_twin != TwinUpdate::default();
        let others = omit_nulls(json!({
            "deviceId": self.device_id.as_ref().map(DeviceId::as_str),
            "maxDevices": self.devices_max,
            "capabilities": { "iotEdge": self.iot_edge },
            "initialTwin": has_twin.then(|| twin_json(&self.initial_twin)),
            "reprovisionPolicy": {
                "updateHubAssignment": self.updates_hub,
                "migrateDeviceData": self.migrates_data,
            },
            "iotHubs": (!self.hubs.is_empty()).then_some(&self.hubs),
            "iotHubHostName": self.hub,
            "customAllocationDefinition": webhook,
            "optionalDeviceInformation": self.device_information,
            "takeOver": (!sources.is_empty()).then_some(sources),
            "createdDateTimeUtc": self.created.iso8601(),
            "lastUpdatedDateTimeUtc": self.updated.iso8601(),
        }));
        EnrollmentView {
            id: RecordId::new(self.id.kind, self.id.name.as_str()),
            attestation: self.attestation_view(secrets),
            provisioning_status: if self.is_disabled { "disabled" } else { "enabled" }.into(),
            allocation_policy: policy.map(|(name, _)| (*name).into()),
            credential_policy_name: self.certificate_policy.clone(),
            registration_state: None,
            // Azure's ETags of enrollments contain their quotes.
            etag: format!("\"{}\"", self.etag),
            others,
        }
    }

    /// The member `attestation`. Certificates appear only with their `info`, as in Azure.
    pub fn attestation_view(&self, secrets: Secrets) -> AttestationView {
        let x509 = match &self.attestation {
            Attestation::Keys(keys) => {
                let keys = if secrets == Secrets::Omit { &SymmetricKeys::default() } else { keys };
                return AttestationView::SymmetricKey { symmetric_key: keys.clone() };
            }
            Attestation::Certificates { primary, secondary } => {
                let both = json!({
                    "primary": primary.as_deref().map(certificate_json),
                    "secondary": secondary.as_deref().map(certificate_json),
                });
                json!({ certificates_member(self.id.kind): omit_nulls(both) })
            }
            Attestation::Authorities { primary, secondary } => {
                let both = json!({ "primary": primary, "secondary": secondary });
                json!({ "caReferences": omit_nulls(both) })
            }
        };
        AttestationView::X509 { x509 }
    }
}

pub(super) fn read_root(json: &Value) -> Result<ValueFields<'_>, HubError> {
    json.as_object().map(ValueFields::new).ok_or_else(|| invalid("the body must be an object"))
}

pub(super) fn read_id(
    kind: EnrollmentKind,
    path_id: Option<&str>,
    root: &ValueFields<'_>,
) -> Result<EnrollmentId, HubError> {
    let member = kind.id_member();
    let name = match path_id {
        Some(id) => RegistrationId::new(id)?,
        None => RegistrationId::new(&root.require(member, Fields::nonempty_text)?)?,
    };
    if root.nonempty_text(member)?.is_some_and(|id| !name.matches(&id)) {
        return root.refuse(member, "must be the id in the path");
    }
    Ok(EnrollmentId { kind, name })
}

/// Also checks the sizes, so that the operator sees the error and not each device.
pub(super) fn read_initial_twin(mut twin: Object) -> Result<TwinUpdate, HubError> {
    let twin = TwinUpdate::take(&mut twin, SectionChange::Replace)?;
    let time = UnixMs::default();
    Twin::new(time).update(twin.clone(), &IfMatch::Any, &TwinLimits::DEFAULT, time)?;
    Ok(twin)
}

/// `tags` and `properties.desired`.
pub(super) fn twin_json(twin: &TwinUpdate) -> Value {
    json!({ "tags": section(&twin.tags), "properties": { "desired": section(&twin.desired) } })
}

fn section(change: &Option<SectionChange>) -> Object {
    match change {
        Some(SectionChange::Replace(values) | SectionChange::Patch(values)) => values.clone(),
        None => Object::new(),
    }
}

fn read_hubs(root: &ValueFields<'_>) -> Result<Vec<String>, HubError> {
    // This hub counts too.
    let max = LINKED_HUBS_MAX + 1;
    let why = format!("must be at most {max} host names");
    let hubs: Vec<String> = root.read("iotHubs", &why)?.unwrap_or_default();
    if hubs.len() > max { root.refuse("iotHubs", &why) } else { Ok(hubs) }
}

fn read_sources(root: &ValueFields<'_>) -> Result<Vec<RegistrationId>, HubError> {
    let sources: Option<Vec<RegistrationId>> = root
        .list("takeOver")?
        .iter()
        .map(|source| RegistrationId::new(source.as_str()?).ok())
        .collect();
    sources.filter(|sources| sources.len() <= GROUPS_MAX).ok_or_else(|| {
        invalid(format!(
            "takeOver must be at most {GROUPS_MAX} ids of enrollments, or \"imported\""
        ))
    })
}

fn read_webhook(fields: &ValueFields<'_>) -> Result<Option<AllocationWebhook>, HubError> {
    let Some(url) = fields.nonempty_text("webhookUrl")? else { return Ok(None) };
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    if rest.is_none_or(str::is_empty) || url.len() > WEBHOOK_URL_BYTES_MAX {
        let why = format!("must be an http or https URL of at most {WEBHOOK_URL_BYTES_MAX} bytes");
        return fields.refuse("webhookUrl", &why);
    }
    let api_version = fields.nonempty_text("apiVersion")?.unwrap_or_else(|| "2021-10-01".into());
    Ok(Some(AllocationWebhook { url, api_version }))
}

fn read_attestation(
    kind: EnrollmentKind,
    fields: &ValueFields<'_>,
    parse_certificate: CertificateParser,
) -> Result<Attestation, HubError> {
    match fields.text("type")?.map(|word| word.to_ascii_lowercase()).as_deref() {
        Some("symmetrickey") => {
            let keys = fields.child("symmetricKey")?;
            let keys = SymmetricKeys {
                primary: keys.text("primaryKey")?.unwrap_or_default(),
                secondary: keys.text("secondaryKey")?.unwrap_or_default(),
            };
            AuthenticationRequest::Sas(keys.clone()).validate()?;
            Ok(Attestation::Keys(keys))
        }
        Some("x509") => read_x509(kind, &fields.child("x509")?, parse_certificate),
        Some("tpm") => refuse("TPM attestation is not supported; use symmetricKey or x509"),
        _ => refuse("attestation.type must be symmetricKey or x509"),
    }
}

fn read_x509(
    kind: EnrollmentKind,
    fields: &ValueFields<'_>,
    parse_certificate: CertificateParser,
) -> Result<Attestation, HubError> {
    let certificates = fields.child(certificates_member(kind))?;
    let primary = read_certificate(&certificates.child("primary")?, parse_certificate)?;
    let secondary = read_certificate(&certificates.child("secondary")?, parse_certificate)?;
    let references = fields.child("caReferences")?;
    let first = references.nonempty_text("primary")?;
    let second = references.nonempty_text("secondary")?;
    match (primary.is_some() || secondary.is_some(), first.is_some() || second.is_some(), kind) {
        (true, false, _) => Ok(Attestation::Certificates { primary, secondary }),
        (false, true, EnrollmentKind::Group) => {
            Ok(Attestation::Authorities { primary: first, secondary: second })
        }
        (_, _, EnrollmentKind::Individual) => refuse("x509 must contain only clientCertificates"),
        (_, _, EnrollmentKind::Group) => {
            refuse("x509 must contain either signingCertificates or caReferences")
        }
    }
}

const fn certificates_member(kind: EnrollmentKind) -> &'static str {
    match kind {
        EnrollmentKind::Individual => "clientCertificates",
        EnrollmentKind::Group => "signingCertificates",
    }
}

fn read_certificate(
    fields: &ValueFields<'_>,
    parse_certificate: CertificateParser,
) -> Result<Option<Box<EnrolledCertificate>>, HubError> {
    if let Some(text) = fields.nonempty_text("certificate")? {
        return parse_certificate(&text).map(|certificate| Some(Box::new(certificate)));
    }
    if !fields.has("info") {
        return Ok(None);
    }
    let info = fields.child("info")?;
    let sha256 = info.require("sha256Thumbprint", Fields::nonempty_text)?.to_ascii_uppercase();
    if !hex::decode(&sha256).is_ok_and(|bytes| bytes.len() == 32) {
        return refuse("sha256Thumbprint must have 64 hex digits");
    }
    let version = info.number("version")?.unwrap_or(3);
    Ok(Some(Box::new(EnrolledCertificate {
        der: Default::default(),
        subject: info.text("subjectName")?.unwrap_or_default(),
        issuer: info.text("issuerName")?.unwrap_or_default(),
        sha1: info.text("sha1Thumbprint")?.unwrap_or_default().to_ascii_uppercase(),
        sha256,
        serial: info.text("serialNumber")?.unwrap_or_default(),
        not_before: read_time(&info, "notBeforeUtc")?,
        not_after: read_time(&info, "notAfterUtc")?,
        version: version.try_into().map_err(|_| invalid("version must be 1, 2 or 3"))?,
    })))
}

fn read_time(fields: &ValueFields<'_>, name: &str) -> Result<UnixMs, HubError> {
    let time = UnixMs::parse_iso8601(&fields.require(name, Fields::nonempty_text)?);
    time.map_or_else(|| fields.refuse(name, "must be an ISO 8601 time"), Ok)
}

fn certificate_json(certificate: &EnrolledCertificate) -> Value {
    json!({ "info": {
        "subjectName": certificate.subject,
        "issuerName": certificate.issuer,
        "sha1Thumbprint": certificate.sha1,
        "sha256Thumbprint": certificate.sha256,
        "serialNumber": certificate.serial,
        "notBeforeUtc": certificate.not_before.iso8601(),
        "notAfterUtc": certificate.not_after.iso8601(),
        "version": certificate.version,
    }})
}
