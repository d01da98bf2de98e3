//! Parses certificates: those that clients send in the handshake, and authorities that operators upload.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ironhub_domain::auth::{PeerCertificate, Verification};
use ironhub_domain::limits::AUTHORITY_BYTES_MAX;
use ironhub_domain::provisioning::EnrolledCertificate;
use ironhub_domain::time::UnixMs;
use ring::digest::{self, Algorithm};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Name;

/// Longest upload, in bytes: the largest certificate in PEM, encoded in base64 once more.
const UPLOAD_BYTES_MAX: usize = 2 * AUTHORITY_BYTES_MAX;

/// Most certificates that are used from a client's chain: its own and three intermediates.
const CHAIN_MAX: usize = 4;

/// Returns the client's certificate with its sorted chain; `None` if the client sent no certificate.
pub fn peer_certificate(shown: &[CertificateDer<'_>]) -> Option<PeerCertificate> {
    let (own, others) = shown.split_first()?;
    let parsed = X509Certificate::from_der(own).ok().map(|(_, own)| own);
    Some(PeerCertificate {
        sha1: thumbprint(&digest::SHA1_FOR_LEGACY_USE_ONLY, own),
        sha256: thumbprint(&digest::SHA256, own),
        common_name: parsed.as_ref().and_then(|own| common_name(own.subject())),
        chain: std::iter::once(own)
            .chain(parsed.map(|parsed| issuers(&parsed, others)).unwrap_or_default())
            .map(|certificate| Bytes::copy_from_slice(certificate))
            .collect(),
        verification: Verification::default(),
    })
}

/// Returns the validity, as Unix time in seconds.
pub(crate) fn validity(certificate: &CertificateDer<'_>) -> Option<RangeInclusive<i64>> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let validity = parsed.validity();
    Some(validity.not_before.timestamp()..=validity.not_after.timestamp())
}

/// Returns the common name of the issuer.
pub(crate) fn issuer(certificate: &CertificateDer<'_>) -> Option<String> {
    common_name(X509Certificate::from_der(certificate).ok()?.1.issuer())
}

/// The issuer of `own`, the issuer of that issuer, and so on, as far as `others` contains them. No subject appears
/// twice: if certificates could issue each other, the verification would have to try every path.
fn issuers<'a, 'd>(
    own: &X509Certificate<'_>,
    others: &'a [CertificateDer<'d>],
) -> Vec<&'a CertificateDer<'d>> {
    let others: Vec<_> = others.iter().filter_map(|der| Some((der, parse_issuer(der)?))).collect();
    let mut subjects = vec![own.subject().as_raw()];
    let mut issuer = own.issuer().as_raw();
    let mut found = Vec::new();
    while subjects.len() < CHAIN_MAX
        && !subjects.contains(&issuer)
        && let Some((der, next)) =
            others.iter().find(|(_, candidate)| candidate.subject().as_raw() == issuer)
    {
        subjects.push(issuer);
        found.push(*der);
        issuer = next.issuer().as_raw();
    }
    found
}

/// Accepts only an encoding that both of our parsers read completely. With another one, a certificate could link a chain to its
/// root, but stay unnoticed by the disabled enrollment group to which it belongs.
fn parse_issuer<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    let Ok(([], parsed)) = X509Certificate::from_der(der) else { return None };
    webpki::anchor_from_trusted_cert(der).is_ok().then_some(parsed)
}

/// The most specific common name, as text.
pub(crate) fn common_name(name: &X509Name<'_>) -> Option<String> {
    let last = name.iter_common_name().last()?;
    last.as_str().ok().map(str::to_owned)
}

/// A very long name is reduced to its common name, because the time to format an object identifier grows with its square.
fn format_name(name: &X509Name<'_>) -> String {
    const BYTES_MAX: usize = 1024;
    if name.as_raw().len() <= BYTES_MAX {
        return name.to_string();
    }
    format!("CN={}", common_name(name).unwrap_or_default())
}

pub(crate) fn thumbprint(algorithm: &'static Algorithm, der: &[u8]) -> String {
    hex::encode_upper(digest::digest(algorithm, der))
}

/// Why an uploaded certificate authority is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
    /// The upload is longer than [`UPLOAD_BYTES_MAX`], or the certificate is longer than [`AUTHORITY_BYTES_MAX`] in
    /// DER.
    #[error("the certificate is larger than {AUTHORITY_BYTES_MAX} bytes")]
    TooLarge,
    /// The upload is neither PEM nor base64 of PEM or DER.
    #[error("the certificate must be PEM, or PEM or DER in base64")]
    Encoding,
    /// The upload contains several certificates, or none.
    #[error("the upload must contain exactly one certificate, found {0}")]
    Count(usize),
    /// The upload is not an X.509 certificate.
    #[error("this is not an X.509 certificate")]
    NotX509,
    /// The certificate does not permit signing others (RFC 5280 4.2.1.9, 4.2.1.3).
    #[error("this is not the certificate of an authority: it does not permit signing certificates")]
    NotAuthority,
    /// The certificate has expired.
    #[error("this certificate has expired")]
    Expired,
}

/// The certificate of an authority, as uploaded by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadedAuthority {
    /// The certificate in DER.
    pub certificate: Bytes,
    /// The subject as text: `CN=Plant CA, O=Example`.
    pub subject: String,
    /// SHA-1 of the DER form, 40 upper-case hex digits.
    pub thumbprint: String,
    /// Expiry of the certificate.
    pub expires: UnixMs,
}

impl UploadedAuthority {
    /// Parses PEM, or base64 of PEM or of DER. Tools use all of these formats for `certificate`.
    pub fn parse(text: &str, now: UnixMs) -> Result<Self, UploadError> {
        if text.len() > UPLOAD_BYTES_MAX {
            return Err(UploadError::TooLarge);
        }
        let der = der(text)?;
        let Ok(([], parsed)) = X509Certificate::from_der(&der) else {
            return Err(UploadError::NotX509);
        };
        if !may_sign(&parsed) {
            return Err(UploadError::NotAuthority);
        }
        let expires = unix_time(parsed.validity().not_after);
        if expires <= now {
            return Err(UploadError::Expired);
        }
        let subject = format_name(parsed.subject());
        let thumbprint = thumbprint(&digest::SHA1_FOR_LEGACY_USE_ONLY, &der);
        Ok(Self { subject, thumbprint, expires, certificate: der.into() })
    }
}

/// Parses the certificate of an enrollment, in the same formats. It may have expired.
pub fn parse_enrolled(text: &str) -> Result<EnrolledCertificate, UploadError> {
    describe(&der(text)?).ok_or(UploadError::NotX509)
}

/// Like [`parse_enrolled`], for a group. Old authorities have no basic constraints, so only `CA:false` is refused.
pub fn parse_signing(text: &str) -> Result<EnrolledCertificate, UploadError> {
    let enrolled = parse_enrolled(text)?;
    let is_of_device = X509Certificate::from_der(&enrolled.der).is_ok_and(|(_, parsed)| {
        matches!(parsed.basic_constraints(), Ok(Some(constraints)) if !constraints.value.ca)
    });
    if is_of_device { Err(UploadError::NotAuthority) } else { Ok(enrolled) }
}

/// Parses a certificate in DER.
pub fn describe(der: &[u8]) -> Option<EnrolledCertificate> {
    let Ok(([], parsed)) = X509Certificate::from_der(der) else { return None };
    Some(EnrolledCertificate {
        subject: format_name(parsed.subject()),
        issuer: format_name(parsed.issuer()),
        sha1: thumbprint(&digest::SHA1_FOR_LEGACY_USE_ONLY, der),
        sha256: thumbprint(&digest::SHA256, der),
        serial: hex::encode_upper(parsed.raw_serial()),
        not_before: unix_time(parsed.validity().not_before),
        not_after: unix_time(parsed.validity().not_after),
        version: parsed.version().0.saturating_add(1),
        der: Bytes::copy_from_slice(der),
    })
}

pub(crate) fn unix_time(time: ASN1Time) -> UnixMs {
    UnixMs(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000))
}

pub(crate) fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    matches!(certificate.basic_constraints(), Ok(Some(constraints)) if constraints.value.ca)
        && certificate
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

fn der(text: &str) -> Result<Vec<u8>, UploadError> {
    let bytes = if is_pem(text.as_bytes()) {
        text.as_bytes().to_vec()
    } else {
        let text: String = text.split_ascii_whitespace().collect();
        BASE64_STANDARD.decode(text).map_err(|_| UploadError::Encoding)?
    };
    let der = if is_pem(&bytes) { decode_pem(&bytes)? } else { bytes };
    if der.len() > AUTHORITY_BYTES_MAX { Err(UploadError::TooLarge) } else { Ok(der) }
}

fn is_pem(bytes: &[u8]) -> bool {
    bytes.trim_ascii_start().starts_with(b"-----BEGIN ")
}

fn decode_pem(pem: &[u8]) -> Result<Vec<u8>, UploadError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.trim_ascii()).collect();
    match found.map_err(|_| UploadError::Encoding)?.as_slice() {
        [one] => Ok(one.to_vec()),
        several => Err(UploadError::Count(several.len())),
    }
}

#[cfg(test)]
mod tests;
