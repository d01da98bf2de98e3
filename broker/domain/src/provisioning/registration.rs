//! The stored result of a device's registrations, and the identities that it may change.
//!
//! A registration and its identity are in different partitions, or in different hubs, and cannot be written together.
//! The registration therefore recognizes its identity by the credentials: those that the device presents, those that it
//! wrote last, or certificates that it has issued. After any interruption, the next attempt continues.

use std::fmt;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::attestation::thumbprints;
use super::enrollment::IMPORTED;
use super::{
    Attested, Credential, EnrollmentId, JsonText, Placement, Refusal, RefusalCause, RegistrationId,
};
use crate::device::DeviceStatus;
use crate::registry::{AuthenticationRequest, DeviceRequest};
use crate::time::UnixMs;

/// Issued certificates that a registration remembers. At most two of them are valid.
const CERTIFICATES_MAX: usize = 8;

/// Certificates that a device can get in [`ISSUE_PERIOD_SECONDS`].
const ISSUE_RATE_MAX: usize = 5;

const ISSUE_PERIOD_SECONDS: u32 = 60;

/// Identities that wait for their deletion. Each interrupted move adds at most one.
const STRAYS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    pub id: RegistrationId,
    /// The enrollment that accepted the device last.
    pub enrollment: EnrollmentId,
    /// `None` until the first registration is complete.
    pub assignment: Option<Assignment>,
    /// The fingerprint of the credentials that the identity had after the last registration.
    pub fingerprint: String,
    /// These credentials come from an import or an operator, and not from the enrollment.
    pub is_adopted: bool,
    pub strays: Vec<Stray>,
    /// The newest one first.
    pub certificates: Vec<IssuedCertificate>,
    pub etag: String,
    pub created: UnixMs,
    pub updated: UnixMs,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    pub placement: Placement,
    pub substatus: Substatus,
    /// The data of the webhook, for devices that poll the result.
    pub payload: Option<JsonText>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Substatus {
    InitialAssignment,
    DataMigrated,
    DataReset,
}

/// An identity that a move has left behind, or that an unfinished registration may have created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    pub placement: Placement,
    pub fingerprint: String,
}

impl Stray {
    /// Whether this is still the same identity, and not one that somebody has created in its place.
    pub fn is(&self, identity: &DeviceRequest) -> bool {
        fingerprint(&identity.authentication) == self.fingerprint
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// In upper-case hex, like `sha256`.
    pub serial: String,
    pub sha256: String,
    pub issued: UnixMs,
    pub expires: UnixMs,
    pub status: CertificateStatus,
    /// The certificate in DER, for devices that poll the result. Only the newest one keeps it.
    pub der: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateStatus {
    Active,
    /// Two newer certificates have taken its place in the identity.
    Replaced,
    Revoked,
}

/// The authority that signs the certificates of devices, and nothing else.
#[derive(Clone)]
pub struct DeviceAuthority {
    /// In DER.
    pub certificate: Bytes,
    /// The private key in PKCS #8.
    pub key: Bytes,
    /// The certificate before a renewal, until the operator ends it. Otherwise empty.
    pub old_certificate: Bytes,
}

/// Omits the key, so that it cannot appear in logs.
impl fmt::Debug for DeviceAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeviceAuthority(..)")
    }
}

impl Registration {
    /// The registration of a device that has not registered before. It owns no identity.
    pub fn new(id: RegistrationId, enrollment: EnrollmentId, now: UnixMs) -> Self {
        Self {
            id,
            enrollment,
            assignment: None,
            fingerprint: String::new(),
            is_adopted: false,
            strays: Vec::new(),
            certificates: Vec::new(),
            etag: String::new(),
            created: now,
            updated: now,
        }
    }

    /// Checks that a device may use, change and move an existing identity. `has_authority` is true if an authority of the
    /// hub has signed its certificate for this identity.
    pub fn check_access(
        &self,
        attested: &Attested<'_>,
        identity: &DeviceRequest,
        has_authority: bool,
    ) -> Result<(), Refusal> {
        let current = &identity.authentication;
        let is_certificate = matches!(attested.credential, Credential::Certificate(_));
        let may_replace = self.enrollment == attested.enrollment.id
            && (self.has_issued(current)
                || self.fingerprint == fingerprint(current)
                    && (is_certificate || !self.is_adopted));
        let sources = self.list_sources(current);
        let takes_over = (attested.enrollment.take_over.iter())
            .any(|permitted| sources.iter().any(|source| permitted.matches(source)));
        if !may_replace && !takes_over && !accepts(current, &attested.credential, has_authority) {
            let advice = sources.first().map_or_else(
                || "they were changed after its last registration".to_owned(),
                |source| format!("it needs --take-over {source} to replace them"),
            );
            return Err(RefusalCause::DeviceConflict.because(format!(
                "device {:?} has other credentials, and {} did not set them; {advice}",
                identity.id, attested.enrollment.id
            )));
        }
        if identity.status == DeviceStatus::Disabled {
            let why = format!("device {:?} is disabled", identity.id);
            return Err(RefusalCause::DeviceDisabled.because(why));
        }
        Ok(())
    }

    /// The values of `take_over` that cover an identity with these credentials. There are none if somebody has changed
    /// them since the last registration, perhaps to lock the device out.
    fn list_sources(&self, current: &AuthenticationRequest) -> Vec<&str> {
        let is_registered = self.has_issued(current) || self.fingerprint == fingerprint(current);
        let is_imported = if is_registered { self.is_adopted } else { self.assignment.is_none() };
        let last = self.enrollment.name.as_str();
        let last = (is_registered && !self.enrollment.name.matches(IMPORTED)).then_some(last);
        is_imported.then_some(IMPORTED).into_iter().chain(last).collect()
    }

    /// The credentials of the identity after a registration without a certificate request. The device has access to the
    /// `current` ones. They follow the enrollment only if they came from it.
    pub fn choose_authentication(
        &self,
        attested: &Attested<'_>,
        current: Option<&AuthenticationRequest>,
        has_authority: bool,
    ) -> AuthenticationRequest {
        let kept = current.filter(|current| {
            let is_foreign = self.is_adopted || self.fingerprint != fingerprint(current);
            // Devices register at each start, and ask for a certificate only when they need one.
            attested.enrollment.certificate_policy.is_some() && self.has_issued(current)
                || is_foreign && accepts(current, &attested.credential, has_authority)
        });
        kept.unwrap_or(&attested.authentication).clone()
    }

    /// Stores the result of a registration.
    pub fn assign(
        &mut self,
        assignment: Assignment,
        authentication: &AuthenticationRequest,
        attested: &Attested<'_>,
    ) {
        self.strays.retain(|stray| stray.placement != assignment.placement);
        self.assignment = Some(assignment);
        self.enrollment.clone_from(&attested.enrollment.id);
        self.fingerprint = fingerprint(authentication);
        self.is_adopted =
            *authentication != attested.authentication && !self.has_issued(authentication);
    }

    /// Remembers an identity that must be deleted unless it becomes the assigned one.
    pub fn add_stray(&mut self, placement: Placement, authentication: &AuthenticationRequest) {
        self.strays.retain(|stray| stray.placement != placement);
        self.strays.insert(0, Stray { placement, fingerprint: fingerprint(authentication) });
        self.strays.truncate(STRAYS_MAX);
    }

    /// Refuses a device that asks for certificates in a loop.
    pub fn check_issue_rate(&self, now: UnixMs) -> Result<(), Refusal> {
        let period = u64::from(ISSUE_PERIOD_SECONDS) * 1000;
        let recent =
            self.certificates.iter().filter(|issued| issued.issued.0.abs_diff(now.0) < period);
        if recent.count() < ISSUE_RATE_MAX {
            return Ok(());
        }
        let why = format!("the device got {ISSUE_RATE_MAX} certificates within a minute");
        let refusal = RefusalCause::Throttled.because(why);
        Err(Refusal { retry_seconds: Some(ISSUE_PERIOD_SECONDS), ..refusal })
    }

    /// Adds a certificate, and returns the credentials of the identity with it. One of the `current` certificates stays
    /// valid, in case the device never receives the new one: `in_use`, or else the newest one.
    pub fn add_certificate(
        &mut self,
        new: IssuedCertificate,
        current: Option<&AuthenticationRequest>,
        in_use: Option<&str>,
    ) -> AuthenticationRequest {
        let current = current.map(list_thumbprints).unwrap_or_default();
        let kept = self.certificates.iter().find(|issued| {
            issued.status != CertificateStatus::Revoked
                && current.contains(&issued.sha256.as_str())
                && in_use.is_none_or(|in_use| issued.sha256 == in_use)
        });
        let kept = kept.unwrap_or(&new).sha256.clone();
        for old in &mut self.certificates {
            old.der = Bytes::new();
            if old.status != CertificateStatus::Revoked {
                let is_kept = old.sha256 == kept;
                old.status =
                    if is_kept { CertificateStatus::Active } else { CertificateStatus::Replaced };
            }
        }
        // The identity has the current ones until it is updated, which may fail.
        if self.certificates.len() >= CERTIFICATES_MAX
            && let Some(oldest) = self
                .certificates
                .iter()
                .rposition(|issued| !current.contains(&issued.sha256.as_str()))
        {
            self.certificates.remove(oldest);
        }
        let authentication = thumbprints(&new.sha256, &kept);
        self.certificates.insert(0, new);
        authentication
    }

    /// Whether a device with this certificate may ask for the next one.
    pub fn may_renew(&self, sha256: &str, identity: &DeviceRequest) -> bool {
        identity.status == DeviceStatus::Enabled
            && list_thumbprints(&identity.authentication).contains(&sha256)
            && self.is_valid(sha256)
    }

    /// Whether this registration has issued a certificate, and has not revoked it.
    pub fn is_valid(&self, sha256: &str) -> bool {
        self.find_status(sha256).is_some_and(|status| status != CertificateStatus::Revoked)
    }

    /// Revokes the certificate with this serial number, or all. Returns the number of certificates that match.
    pub fn revoke(&mut self, serial: Option<&str>) -> usize {
        let matching = self.certificates.iter_mut();
        let matching = matching.filter(|issued| {
            serial.is_none_or(|serial| issued.serial.eq_ignore_ascii_case(serial))
        });
        matching.map(|issued| issued.status = CertificateStatus::Revoked).count()
    }

    /// The credentials without the revoked certificates, or `None` if they contain none.
    pub fn remove_revoked(&self, current: &AuthenticationRequest) -> Option<AuthenticationRequest> {
        let (revoked, valid): (Vec<&str>, Vec<&str>) = (list_thumbprints(current).into_iter())
            .partition(|thumbprint| {
                self.find_status(thumbprint) == Some(CertificateStatus::Revoked)
            });
        let rest = valid
            .first()
            .map_or(AuthenticationRequest::None, |thumbprint| thumbprints(thumbprint, thumbprint));
        (!revoked.is_empty()).then_some(rest)
    }

    fn find_status(&self, sha256: &str) -> Option<CertificateStatus> {
        self.certificates.iter().find(|issued| issued.sha256 == sha256).map(|issued| issued.status)
    }

    /// Whether these credentials are certificates of this registration, or their replacement after a revocation.
    fn has_issued(&self, authentication: &AuthenticationRequest) -> bool {
        match authentication {
            AuthenticationRequest::SelfSigned(_) => list_thumbprints(authentication)
                .iter()
                .all(|thumbprint| self.find_status(thumbprint).is_some()),
            AuthenticationRequest::None => {
                self.certificates.iter().any(|issued| issued.status == CertificateStatus::Revoked)
            }
            AuthenticationRequest::Sas(_) | AuthenticationRequest::CertificateAuthority => false,
        }
    }
}

/// Whether the credential of a device is valid for an identity as it is.
fn accepts(
    current: &AuthenticationRequest,
    credential: &Credential<'_>,
    has_authority: bool,
) -> bool {
    match (current, credential) {
        (AuthenticationRequest::Sas(keys), Credential::Key(key)) => {
            // Padding is optional.
            let key = key.trim_end_matches('=');
            [&keys.primary, &keys.secondary].iter().any(|known| known.trim_end_matches('=') == key)
        }
        (AuthenticationRequest::SelfSigned(_), Credential::Certificate(certificate)) => {
            list_thumbprints(current).iter().any(|thumbprint| {
                thumbprint.eq_ignore_ascii_case(&certificate.sha256)
                    || thumbprint.eq_ignore_ascii_case(&certificate.sha1)
            })
        }
        (AuthenticationRequest::CertificateAuthority, Credential::Certificate(_)) => has_authority,
        _ => false,
    }
}

fn list_thumbprints(authentication: &AuthenticationRequest) -> Vec<&str> {
    let AuthenticationRequest::SelfSigned(both) = authentication else { return Vec::new() };
    both.primary.iter().chain(&both.secondary).map(String::as_str).collect()
}

/// Stored in registrations, so it must not change between versions.
fn fingerprint(authentication: &AuthenticationRequest) -> String {
    let text = match authentication {
        AuthenticationRequest::Sas(keys) => format!("sas {} {}", keys.primary, keys.secondary),
        AuthenticationRequest::SelfSigned(_) => list_thumbprints(authentication).join(" "),
        AuthenticationRequest::CertificateAuthority => "authority".to_owned(),
        AuthenticationRequest::None => "none".to_owned(),
    };
    hex::encode(&Sha256::digest(text)[..16])
}
