//! The certificates of the hub's authorities.
//!
//! An authority keeps its key and its name for ever. If its certificate is not valid, it gets a new one. Clients that
//! trust the old certificate still accept everything that the authority signs, so nothing is lost if the clock of the
//! hub was wrong and not the certificate.

use std::fs;
use std::path::Path;

use anyhow::Context;
use ironhub_client::atomic_file::write_secret;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use time::macros::datetime;
use time::{Duration, OffsetDateTime};

use super::{CLOCK_MIN, Family};
use crate::{metrics, x509};

/// Certificates of authorities do not depend on the clock, so that they are valid even if it was wrong. They end with
/// the last year that X.509 writes with two digits, because some TLS libraries cannot read later dates.
const START: OffsetDateTime = datetime!(2000-01-01 00:00 UTC);
const END: OffsetDateTime = datetime!(2049-12-31 23:59:59 UTC);
/// A certificate is valid for at least this time.
const VALIDITY_MIN: Duration = Duration::days(3650);

/// Whether the certificate is valid at the time `now`. Always true while the clock is obviously wrong.
pub(super) fn is_valid(pem: &str, now: OffsetDateTime) -> bool {
    let validity =
        CertificateDer::from_pem_slice(pem.as_bytes()).ok().as_ref().and_then(x509::validity);
    validity.is_some_and(|validity| now < CLOCK_MIN || validity.contains(&now.unix_timestamp()))
}

/// The name of the authority.
pub(super) fn name(pem: &str) -> Option<String> {
    // Authorities issue their own certificate.
    CertificateDer::from_pem_slice(pem.as_bytes()).ok().as_ref().and_then(x509::issuer)
}

/// Shows the end of the validity in the metrics.
pub(super) fn report(key: &'static str, pem: &str) {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    if let Some(validity) = certificate.as_ref().and_then(x509::validity) {
        metrics::certificates::authority_expires(key, *validity.end());
    }
}

pub(super) fn read_key(path: &Path) -> anyhow::Result<KeyPair> {
    let key = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    KeyPair::from_pem(&key).with_context(|| {
        format!(
            "{} is not a private key. If a restart of the hub does not restore it, restore it from a backup, or delete it: the \
             hub then creates a new authority, and clients need the new ca.pem",
            path.display()
        )
    })
}

impl Family {
    /// Returns a new certificate of the authority in PEM. Creates its key if it has none. `served` is the file with the
    /// last server certificate.
    pub(super) fn issue_authority(
        &self,
        ca_key: &Path,
        served: &Path,
        hostname: &str,
        now: OffsetDateTime,
    ) -> anyhow::Result<String> {
        // The hub may have had another host name when the authority was created.
        let mut name = CertificateDer::from_pem_file(served).ok().as_ref().and_then(x509::issuer);
        if ca_key.exists() {
            tracing::warn!(
                key = self.key,
                "the certificate authority in ca.pem was not valid at this time, and got a new certificate. Clients that \
                 cannot connect need the new ca.pem"
            );
        } else {
            name = None;
            let key = (self.generate)().context("making the CA key")?;
            write_secret(ca_key, key.serialize_pem().as_bytes())?;
        }
        let name = name.unwrap_or_else(|| format!("Ironhub CA of {hostname}{}", self.label));
        certificate(name, &read_key(ca_key)?, now)
    }
}

/// Returns the certificate of an authority with this key, in PEM.
pub(super) fn certificate(
    name: String,
    key: &KeyPair,
    now: OffsetDateTime,
) -> anyhow::Result<String> {
    let mut params = CertificateParams::new(Vec::<String>::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.distinguished_name.push(DnType::OrganizationName, "Ironhub");
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages.extend([
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
    ]);
    // Some clients refuse two certificates of an authority with the same number.
    params.serial_number = Some(now.unix_timestamp().unsigned_abs().into());
    params.not_before = START;
    params.not_after = END.max(now + VALIDITY_MIN);
    let cert = params.self_signed(key).context("signing the CA certificate")?;
    Ok(cert.pem())
}
