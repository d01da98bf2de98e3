//! Enrollments in the JSON of Azure's service API.

use serde_json::{Value, json};

use super::field::{Field, omit_nulls};
use super::{
    AllocationPolicy, AllocationWebhook, Attestation, EnrolledCertificate, Enrollment,
    EnrollmentId, EnrollmentKind, GROUPS_MAX, LINKED_HUBS_MAX, RegistrationId,
};
use crate::auth::SymmetricKeys;
use crate::error::{HubError, invalid, refuse};
use crate::ids::DeviceId;
use crate::json::check_spelling;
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
        let root = Field::root(json);
        root.object()?.map_or(Ok(()), |members| check_spelling(members, &OPTIONS))?;
        if root.get("status")?.value().is_some() {
            return refuse("unknown member \"status\"; use provisioningStatus");
        }
        let id = read_id(kind, path_id, root)?;
        let device_id = root.get("deviceId")?.text()?.filter(|_| id.group().is_none());
        let devices_max = root.get("maxDevices")?.number()?;
        if devices_max.is_some() && id.group().is_none() {
            return refuse("maxDevices is valid only for enrollment groups");
        }
        let statuses = [("enabled", false), ("disabled", true)];
        let reprovisioning = root.get("reprovisionPolicy")?;
        let policy = root.get("credentialPolicyName")?.text()?;
        let enrollment = Self {
            id,
            device_id: device_id.map(DeviceId::new).transpose()?,
            devices_max,
            attestation: read_attestation(kind, root.get("attestation")?, parse_certificate)?,
            is_disabled: root.get("provisioningStatus")?.one_of(&statuses)?.unwrap_or(false),
            iot_edge: root.get("capabilities")?.get("iotEdge")?.flag()?.unwrap_or(false),
            initial_twin: read_initial_twin(root.get("initialTwin")?)?,
            updates_hub: reprovisioning.get("updateHubAssignment")?.flag()?.unwrap_or(true),
            migrates_data: reprovisioning.get("migrateDeviceData")?.flag()?.unwrap_or(true),
            allocation: root.get("allocationPolicy")?.one_of(&POLICIES)?,
            hubs: read_hubs(root.get("iotHubs")?)?,
            hub: root.get("iotHubHostName")?.text()?.map(str::to_owned),
            webhook: read_webhook(root.get("customAllocationDefinition")?)?,
            device_information: root.get("optionalDeviceInformation")?.object()?.cloned(),
            certificate_policy: policy
                .or(root.get("certificatePolicyName")?.text()?)
                .map(str::to_owned),
            take_over: read_sources(root.get("takeOver")?)?,
            etag: String::new(),
            created: UnixMs::default(),
            updated: UnixMs::default(),
        };
        if enrollment.allocation == Some(AllocationPolicy::Custom) && enrollment.webhook.is_none() {
            return refuse("allocationPolicy custom requires customAllocationDefinition");
        }
        Ok(enrollment)
    }

    pub fn to_json(&self, secrets: Secrets) -> Value {
        let policy = POLICIES.iter().find(|(_, policy)| Some(*policy) == self.allocation);
        let webhook = self.webhook.as_ref().map(|webhook| {
            let url = if secrets == Secrets::Omit { webhook.public_url() } else { &webhook.url };
            json!({ "webhookUrl": url, "apiVersion": webhook.api_version })
        });
        let sources: Vec<&str> = self.take_over.iter().map(RegistrationId::as_str).collect();
        let has_twin = self.initial_twin != TwinUpdate::default();
        omit_nulls(json!({
            self.id.kind.id_member(): self.id.name.as_str(),
            "deviceId": self.device_id.as_ref().map(DeviceId::as_str),
            "maxDevices": self.devices_max,
            "attestation": self.attestation_json(secrets),
            "provisioningStatus": if self.is_disabled { "disabled" } else { "enabled" },
            "capabilities": { "iotEdge": self.iot_edge },
            "initialTwin": has_twin.then(|| twin_json(&self.initial_twin)),
            "reprovisionPolicy": {
                "updateHubAssignment": self.updates_hub,
                "migrateDeviceData": self.migrates_data,
            },
            "allocationPolicy": policy.map(|(name, _)| name),
            "iotHubs": (!self.hubs.is_empty()).then_some(&self.hubs),
            "iotHubHostName": self.hub,
            "customAllocationDefinition": webhook,
            "optionalDeviceInformation": self.device_information,
            "credentialPolicyName": self.certificate_policy,
            "takeOver": (!sources.is_empty()).then_some(sources),
            // Azure's ETags of enrollments contain their quotes.
            "etag": format!("\"{}\"", self.etag),
            "createdDateTimeUtc": self.created.iso8601(),
            "lastUpdatedDateTimeUtc": self.updated.iso8601(),
        }))
    }

    /// The member `attestation`. Certificates appear only with their `info`, as in Azure.
    pub fn attestation_json(&self, secrets: Secrets) -> Value {
        let x509 = match &self.attestation {
            Attestation::Keys(keys) => {
                let keys = if secrets == Secrets::Omit { &SymmetricKeys::default() } else { keys };
                let keys = json!({ "primaryKey": keys.primary, "secondaryKey": keys.secondary });
                return json!({ "type": "symmetricKey", "symmetricKey": keys });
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
        json!({ "type": "x509", "x509": x509 })
    }
}

pub(super) fn read_id(
    kind: EnrollmentKind,
    path_id: Option<&str>,
    root: Field<'_>,
) -> Result<EnrollmentId, HubError> {
    let member = root.get(kind.id_member())?;
    let name = RegistrationId::new(path_id.map_or_else(|| member.required_text(), Ok)?)?;
    if member.text()?.is_some_and(|id| !name.matches(id)) {
        return Err(member.error("the id in the path"));
    }
    Ok(EnrollmentId { kind, name })
}

/// Also checks the sizes, so that the operator sees the error and not each device.
pub(super) fn read_initial_twin(field: Field<'_>) -> Result<TwinUpdate, HubError> {
    let twin = field.twin()?;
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

fn read_hubs(field: Field<'_>) -> Result<Vec<String>, HubError> {
    let hubs: Option<Vec<String>> =
        field.list()?.iter().map(|hub| hub.as_str().map(str::to_owned)).collect();
    // This hub counts too.
    let hubs = hubs.filter(|hubs| hubs.len() <= LINKED_HUBS_MAX + 1);
    hubs.ok_or_else(|| field.error(&format!("at most {} host names", LINKED_HUBS_MAX + 1)))
}

fn read_sources(field: Field<'_>) -> Result<Vec<RegistrationId>, HubError> {
    let sources: Option<Vec<RegistrationId>> =
        field.list()?.iter().map(|source| RegistrationId::new(source.as_str()?).ok()).collect();
    sources.filter(|sources| sources.len() <= GROUPS_MAX).ok_or_else(|| {
        field.error(&format!("at most {GROUPS_MAX} ids of enrollments, or \"imported\""))
    })
}

fn read_webhook(field: Field<'_>) -> Result<Option<AllocationWebhook>, HubError> {
    let member = field.get("webhookUrl")?;
    let Some(url) = member.text()? else { return Ok(None) };
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    if rest.is_none_or(str::is_empty) || url.len() > WEBHOOK_URL_BYTES_MAX {
        let expected = format!("an http or https URL of at most {WEBHOOK_URL_BYTES_MAX} bytes");
        return Err(member.error(&expected));
    }
    let api_version = field.get("apiVersion")?.text()?.unwrap_or("2021-10-01").to_owned();
    Ok(Some(AllocationWebhook { url: url.to_owned(), api_version }))
}

fn read_attestation(
    kind: EnrollmentKind,
    field: Field<'_>,
    parse_certificate: CertificateParser,
) -> Result<Attestation, HubError> {
    let member = field.get("type")?;
    match member.text()?.map(str::to_ascii_lowercase).as_deref() {
        Some("symmetrickey") => {
            let keys = field.get("symmetricKey")?;
            let keys = SymmetricKeys {
                primary: keys.get("primaryKey")?.text()?.unwrap_or_default().to_owned(),
                secondary: keys.get("secondaryKey")?.text()?.unwrap_or_default().to_owned(),
            };
            AuthenticationRequest::Sas(keys.clone()).validate()?;
            Ok(Attestation::Keys(keys))
        }
        Some("x509") => read_x509(kind, field.get("x509")?, parse_certificate),
        Some("tpm") => refuse("TPM attestation is not supported; use symmetricKey or x509"),
        _ => refuse("attestation.type must be symmetricKey or x509"),
    }
}

fn read_x509(
    kind: EnrollmentKind,
    field: Field<'_>,
    parse_certificate: CertificateParser,
) -> Result<Attestation, HubError> {
    let certificates = field.get(certificates_member(kind))?;
    let primary = read_certificate(certificates.get("primary")?, parse_certificate)?;
    let secondary = read_certificate(certificates.get("secondary")?, parse_certificate)?;
    let references = field.get("caReferences")?;
    let first = references.get("primary")?.text()?.map(str::to_owned);
    let second = references.get("secondary")?.text()?.map(str::to_owned);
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
    field: Field<'_>,
    parse_certificate: CertificateParser,
) -> Result<Option<Box<EnrolledCertificate>>, HubError> {
    if let Some(text) = field.get("certificate")?.text()? {
        return parse_certificate(text).map(|certificate| Some(Box::new(certificate)));
    }
    let info = field.get("info")?;
    if info.value().is_none() {
        return Ok(None);
    }
    let sha256 = info.get("sha256Thumbprint")?.required_text()?.to_ascii_uppercase();
    if !hex::decode(&sha256).is_ok_and(|bytes| bytes.len() == 32) {
        return refuse("sha256Thumbprint must have 64 hex digits");
    }
    let version = info.get("version")?.number()?.unwrap_or(3);
    Ok(Some(Box::new(EnrolledCertificate {
        der: Default::default(),
        subject: info.get("subjectName")?.text()?.unwrap_or_default().to_owned(),
        issuer: info.get("issuerName")?.text()?.unwrap_or_default().to_owned(),
        sha1: info.get("sha1Thumbprint")?.text()?.unwrap_or_default().to_ascii_uppercase(),
        sha256,
        serial: info.get("serialNumber")?.text()?.unwrap_or_default().to_owned(),
        not_before: read_time(info.get("notBeforeUtc")?)?,
        not_after: read_time(info.get("notAfterUtc")?)?,
        version: version.try_into().map_err(|_| invalid("version must be 1, 2 or 3"))?,
    })))
}

fn read_time(field: Field<'_>) -> Result<UnixMs, HubError> {
    UnixMs::parse_iso8601(field.required_text()?).ok_or_else(|| field.error("an ISO 8601 time"))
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
