//! Finds the enrollment that accepts the token or certificate of a device.

use base64::Engine as _;
use bytes::Bytes;
use hmac::{Hmac, Mac};
use percent_encoding::percent_decode_str;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::RefusalCause::{InvalidCredentials, NotEnrolled, WrongIdScope};
use super::{Attestation, EnrolledCertificate, Enrollment, Refusal, RegistrationId};
use crate::auth::symmetric_keys::BASE64;
use crate::auth::{Authority, PeerCertificate, SasToken, SymmetricKeys};
use crate::device::Thumbprints;
use crate::error::truncate;
use crate::ids::DeviceId;
use crate::registry::AuthenticationRequest;
use crate::time::UnixMs;

/// Longest text from a client in the detail of a refusal, in characters.
const ECHO_CHARS_MAX: usize = 200;

/// The id and the credentials of a device, before they are checked.
#[derive(Clone, Copy)]
pub struct Claim<'a> {
    pub id_scope: &'a str,
    pub id: &'a RegistrationId,
    pub token: Option<&'a str>,
    pub certificate: Option<&'a PeerCertificate>,
}

/// Everything that can accept a device.
#[derive(Clone, Copy)]
pub struct Enrollments<'a> {
    pub id_scope: &'a str,
    /// The enrollment with the registration id of the device.
    pub individual: Option<&'a Enrollment>,
    pub groups: &'a [Enrollment],
    pub authorities: &'a [Authority],
    /// Returns the index of the certificate in DER that is the nearest issuer in the chain of a client, after it has
    /// verified the chain up to there.
    pub find_issuer: fn(&[Bytes], &PeerCertificate, UnixMs) -> Result<usize, String>,
    /// Parses a certificate in DER.
    pub describe: fn(&[u8]) -> Option<EnrolledCertificate>,
}

/// A device that an enrollment accepts. The enrollment may be disabled.
pub struct Attested<'a> {
    pub enrollment: &'a Enrollment,
    pub credential: Credential<'a>,
    /// The credentials of a new identity for this device.
    pub authentication: AuthenticationRequest,
}

impl Attested<'_> {
    /// The spelling of `id` for which a device of a group got its credential, if it may differ from the one that the device
    /// sent: the common name of its certificate, or the lower-case form if its key is derived from that.
    pub fn find_spelling(&self, id: &RegistrationId) -> Option<DeviceId> {
        self.enrollment.id.group()?;
        match (&self.credential, &self.enrollment.attestation) {
            (Credential::Certificate(certificate), _) => {
                DeviceId::new(certificate.common_name.as_deref()?).ok()
            }
            (Credential::Key(key), Attestation::Keys(keys)) => [&keys.primary, &keys.secondary]
                .into_iter()
                .any(|group_key| derive_key(group_key, id.key().as_str()).as_ref() == Some(key))
                .then(|| id.key().clone()),
            (Credential::Key(_), _) => None,
        }
    }
}

/// The credential that a device has used.
pub enum Credential<'a> {
    /// A key in base64.
    Key(String),
    Certificate(&'a PeerCertificate),
}

/// An individual enrollment decides alone, so that a disabled one blocks a device of a group. Otherwise the group with
/// the right key decides, or the group of the nearest issuer.
pub fn attest<'a>(
    claim: Claim<'a>,
    enrollments: Enrollments<'a>,
    now: UnixMs,
) -> Result<Attested<'a>, Refusal> {
    if !claim.id_scope.eq_ignore_ascii_case(enrollments.id_scope) {
        let scope = truncate(claim.id_scope, ECHO_CHARS_MAX);
        let why = format!("the ID scope is {scope:?}, expected {:?}", enrollments.id_scope);
        return Err(WrongIdScope.because(why));
    }
    let Some(enrollment) = enrollments.individual else {
        return match claim.token {
            Some(_) => find_key_group(&read_token(claim, now)?, claim.id, enrollments.groups),
            None => find_certificate_group(read_certificate(claim)?, enrollments, now),
        };
    };
    let state = if enrollment.is_disabled { ", which is disabled" } else { "" };
    let attested = match &enrollment.attestation {
        Attestation::Keys(keys) => check_keys(&read_token(claim, now)?, enrollment, keys.clone()),
        _ => check_certificate(read_certificate(claim)?, enrollment, now),
    };
    attested.ok_or_else(|| {
        let why = format!("the credential is not a valid one of {}{state}", enrollment.id);
        InvalidCredentials.because(why)
    })
}

/// The key of a device in a group, in base64. Returns `None` if the key of the group is not base64.
pub fn derive_key(group_key: &str, registration_id: &str) -> Option<String> {
    Some(BASE64.encode(sign(group_key, &[registration_id])?))
}

fn sign(key: &str, parts: &[&str]) -> Option<[u8; 32]> {
    let key = BASE64.decode(key).ok().filter(|key| !key.is_empty())?;
    let mut mac = Hmac::<Sha256>::new_from_slice(&key).ok()?;
    parts.iter().for_each(|part| mac.update(part.as_bytes()));
    Some(mac.finalize().into_bytes().into())
}

/// SDKs differ in the encoding and letter case of the resource, and in `skn`, which is ignored.
fn read_token(claim: Claim<'_>, now: UnixMs) -> Result<SasToken, Refusal> {
    let text = claim.token.ok_or_else(|| InvalidCredentials.because("the device sent no token"))?;
    let token =
        SasToken::parse(text).map_err(|error| InvalidCredentials.because(error.to_string()))?;
    let resource = percent_decode_str(token.resource_raw()).decode_utf8_lossy();
    let expected = format!("{}/registrations/{}", claim.id_scope, claim.id);
    if !resource.eq_ignore_ascii_case(&expected) {
        let resource = truncate(&resource, ECHO_CHARS_MAX);
        let why = format!("the token is for {resource:?}, expected {expected:?}");
        return Err(InvalidCredentials.because(why));
    }
    if token.is_expired(now) {
        let why = format!("the token expired at {}", token.expires().iso8601());
        return Err(InvalidCredentials.because(why));
    }
    Ok(token)
}

fn check_keys<'a>(
    token: &SasToken,
    enrollment: &'a Enrollment,
    keys: SymmetricKeys,
) -> Option<Attested<'a>> {
    let text = [token.resource_raw(), "\n", token.expiry_raw()];
    let key = [&keys.primary, &keys.secondary]
        .into_iter()
        .find(|key| sign(key, &text).is_some_and(|mac| mac.ct_eq(token.signature()).into()))?;
    let credential = Credential::Key(key.clone());
    Some(Attested { enrollment, credential, authentication: AuthenticationRequest::Sas(keys) })
}

/// Factories derive keys from the id as the device sends it, or from its lower-case form.
fn find_key_group<'a>(
    token: &SasToken,
    id: &RegistrationId,
    groups: &'a [Enrollment],
) -> Result<Attested<'a>, Refusal> {
    let mut spellings = vec![id.as_str(), id.key().as_str()];
    spellings.dedup();
    let mut count = 0;
    for group in groups {
        let Attestation::Keys(keys) = &group.attestation else { continue };
        count += 1;
        for spelling in &spellings {
            let derived = SymmetricKeys {
                primary: derive_key(&keys.primary, spelling).unwrap_or_default(),
                secondary: derive_key(&keys.secondary, spelling).unwrap_or_default(),
            };
            if let Some(attested) = check_keys(token, group, derived) {
                return Ok(attested);
            }
        }
    }
    Err(NotEnrolled.because(format!(
        "no enrollment has this id, and the key is not derived from a group (groups with keys: {count})"
    )))
}

fn read_certificate(claim: Claim<'_>) -> Result<&PeerCertificate, Refusal> {
    let certificate = claim.certificate.ok_or_else(|| {
        InvalidCredentials.because("the device sent no client certificate; a TPM is not supported")
    })?;
    let name = certificate.common_name.as_deref().unwrap_or_default();
    if !claim.id.matches(name) {
        let name = truncate(name, ECHO_CHARS_MAX);
        let why =
            format!("the common name of the certificate is {name:?}, not the registration id");
        return Err(InvalidCredentials.because(why));
    }
    Ok(certificate)
}

fn check_certificate<'a>(
    certificate: &'a PeerCertificate,
    enrollment: &'a Enrollment,
    now: UnixMs,
) -> Option<Attested<'a>> {
    let enrolled: Vec<_> = enrollment.attestation.certificates().collect();
    enrolled.iter().find(|enrolled| {
        enrolled.sha256 == certificate.sha256
            && (enrolled.not_before..=enrolled.not_after).contains(&now)
    })?;
    let authentication = thumbprints(&enrolled.first()?.sha256, &enrolled.last()?.sha256);
    Some(Attested { enrollment, credential: Credential::Certificate(certificate), authentication })
}

fn find_certificate_group<'a>(
    certificate: &'a PeerCertificate,
    enrollments: Enrollments<'a>,
    now: UnixMs,
) -> Result<Attested<'a>, Refusal> {
    let sent: Vec<(String, &Bytes)> = (certificate.chain.iter().skip(1))
        .map(|der| (hex::encode_upper(Sha256::digest(der)), der))
        .collect();
    let mut groups = Vec::new();
    let mut issuers = Vec::new();
    for group in enrollments.groups {
        issuers.extend(list_issuers(group, &sent, enrollments.authorities, now));
        groups.resize(issuers.len(), group);
    }
    let mut index = (enrollments.find_issuer)(&issuers, certificate, now).map_err(|why| {
        NotEnrolled.because(format!(
            "no enrollment has this id, and no group accepts the certificate {}: {why}",
            certificate.sha256
        ))
    })?;
    // Anybody can change the thumbprint of a certificate without making its signature invalid, and would so get from a
    // disabled group to that of the root. Anybody can also forge such a copy, so it can only refuse a device.
    let genuine = issuers.len();
    for (group, copy) in list_copies(certificate, enrollments) {
        groups.push(group);
        issuers.push(copy.der);
    }
    if issuers.len() > genuine {
        index = (enrollments.find_issuer)(&issuers, certificate, now).unwrap_or(index);
    }
    if index >= genuine && !groups[index].is_disabled {
        let why =
            format!("the chain has an altered copy of the certificate of {}", groups[index].id);
        return Err(InvalidCredentials.because(why));
    }
    Ok(Attested {
        enrollment: groups[index],
        credential: Credential::Certificate(certificate),
        authentication: thumbprints(&certificate.sha256, &certificate.sha256),
    })
}

/// The valid signing certificates of a group. An imported group has only their thumbprints, so the certificate itself
/// must be one that the device has `sent`, or an authority of the hub.
fn list_issuers(
    group: &Enrollment,
    sent: &[(String, &Bytes)],
    authorities: &[Authority],
    now: UnixMs,
) -> Vec<Bytes> {
    let authorities =
        authorities.iter().filter(|authority| authority.verified && now < authority.expires);
    if let Attestation::Authorities { primary, secondary } = &group.attestation {
        let names = primary.iter().chain(secondary);
        let named =
            authorities.filter(|authority| names.clone().any(|name| authority.is_named(name)));
        return named.map(|authority| authority.certificate.clone()).collect();
    }
    let enrolled = group.attestation.certificates().filter(|enrolled| now <= enrolled.not_after);
    let found = enrolled.filter_map(|enrolled| {
        let own = Some(&enrolled.der).filter(|der| !der.is_empty());
        let sent = sent.iter().find(|(sha256, _)| *sha256 == enrolled.sha256);
        let authority = authorities.clone().find(|authority| authority.thumbprint == enrolled.sha1);
        own.or(sent.map(|(_, der)| *der))
            .or(authority.map(|authority| &authority.certificate))
            .cloned()
    });
    found.collect()
}

/// The certificates in the chain of a device that have the issuer and serial number of an imported one, but another thumbprint.
fn list_copies<'a>(
    certificate: &PeerCertificate,
    enrollments: Enrollments<'a>,
) -> Vec<(&'a Enrollment, EnrolledCertificate)> {
    let mut enrolled = enrollments.groups.iter().flat_map(|group| group.attestation.certificates());
    if enrolled.all(|certificate| !certificate.der.is_empty()) {
        return Vec::new();
    }
    let sent = certificate.chain.iter().skip(1).filter_map(|der| (enrollments.describe)(der));
    let mut copies = Vec::new();
    for sent in sent {
        let groups = enrollments.groups.iter().filter(|group| {
            let mut imported =
                group.attestation.certificates().filter(|certificate| certificate.der.is_empty());
            imported.any(|known| known.sha256 != sent.sha256 && known.has_same_origin(&sent))
        });
        copies.extend(groups.map(|group| (group, sent.clone())));
    }
    copies
}

pub(super) fn thumbprints(primary: &str, secondary: &str) -> AuthenticationRequest {
    AuthenticationRequest::SelfSigned(Thumbprints {
        primary: Some(primary.to_owned()),
        secondary: Some(secondary.to_owned()),
    })
}
