//! Verifies the certificates of servers.
//!
//! webpki refuses what the usual commands of OpenSSL create: a self-signed certificate with `CA:TRUE`, one of version 1, and one that
//! has its host name only as the common name. The hub accepts these, as `psql` and `curl` do, if the operator's own file vouches for them.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Version;

use crate::client_auth::AnyClient;

/// Trusts the certificates in `outbound.ca_file`, and the authorities of the system.
#[derive(Clone, Debug)]
pub(super) struct Verifier {
    /// The certificates in the file.
    own: Arc<[CertificateDer<'static>]>,
    own_roots: Arc<RootCertStore>,
    /// These and the authorities of the system.
    all_roots: Arc<RootCertStore>,
    checks_name: bool,
}

impl Verifier {
    /// The caller has checked the file while it read `all_roots`.
    pub(super) fn new(file: &Path, all_roots: RootCertStore) -> Self {
        let pem = std::fs::read(file).unwrap_or_default();
        let own = Vec::from_iter(CertificateDer::pem_slice_iter(&pem).filter_map(Result::ok));
        let mut own_roots = RootCertStore::empty();
        own_roots.add_parsable_certificates(own.iter().cloned());
        Self {
            own: own.into(),
            own_roots: own_roots.into(),
            all_roots: all_roots.into(),
            checks_name: true,
        }
    }

    /// Accepts any name in a certificate for which the file vouches. Anybody can get a certificate from a public authority.
    pub(super) fn without_names(&self) -> Self {
        Self { checks_name: false, ..self.clone() }
    }

    /// Whether the file has this certificate, or its authority.
    fn is_own(
        &self,
        der: &CertificateDer<'_>,
        parsed: &X509Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        if self.own.iter().any(|own| own == der) {
            return true;
        }
        if parsed.version() != X509Version::V1 {
            return verify_chain(der, intermediates, &self.own_roots, now).is_ok();
        }
        let mut issuers = self.own.iter().filter_map(|own| X509Certificate::from_der(own).ok());
        issuers.any(|(_, issuer)| {
            // Only webpki applies constraints on names.
            (issuer.is_ca() || issuer.version() == X509Version::V1)
                && matches!(issuer.name_constraints(), Ok(None))
                && issuer.subject() == parsed.issuer()
                && parsed.verify_signature(Some(issuer.public_key())).is_ok()
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let check_name = || verify_server_name(&ParsedCertificate::try_from(der)?, name);
        let Err(refusal) =
            verify_chain(der, intermediates, &self.all_roots, now).and_then(|()| check_name())
        else {
            return Ok(ServerCertVerified::assertion());
        };
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        let (validity, seconds) =
            (parsed.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if seconds > validity.not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        } else if seconds < validity.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        } else if !self.is_own(der, &parsed, intermediates, now) {
            return Err(refusal);
        }
        if self.checks_name {
            let mut common_names =
                parsed.subject().iter_common_name().filter_map(|it| it.as_str().ok());
            if !matches!(parsed.subject_alternative_name(), Ok(None)) {
                check_name()?;
            } else if !common_names.any(|common| common.eq_ignore_ascii_case(&name.to_str())) {
                return Err(CertificateError::NotValidForName.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    // The signatures of a handshake are the same for both sides.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        AnyClient::new().verify_tls12_signature(message, der, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        AnyClient::new().verify_tls13_signature(message, der, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        AnyClient::new().supported_verify_schemes()
    }
}

fn verify_chain(
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<(), Error> {
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(der)?,
        roots,
        intermediates,
        now,
        algorithms,
    )
}
