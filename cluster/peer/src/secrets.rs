//! The secrets that all members share. Each can be renewed: the new one and the old one are both valid until the
//! operator retires the old one.

use std::fmt;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use rustls::DistinguishedName;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use time::OffsetDateTime;
use time::macros::datetime;

use crate::identity::IdentityError;
use crate::join::JoinToken;

const START: OffsetDateTime = datetime!(2000-01-01 00:00 UTC);
const END: OffsetDateTime = datetime!(2049-12-31 23:59:59 UTC);

/// A certificate authority for nodes. Every member has its key.
#[derive(Clone, PartialEq, Eq)]
pub struct Authority {
    /// The certificate in PEM.
    pub certificate: String,
    /// Its private key in PEM (PKCS #8). Must be an ECDSA key.
    pub key: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Authority")
    }
}

impl Authority {
    /// Creates a new authority with a name of its own.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn generate() -> Result<Self, IdentityError> {
        let key = KeyPair::generate().map_err(IdentityError::authority)?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.distinguished_name = rcgen::DistinguishedName::new();
        let name = format!("Ironhub nodes {:08x}", rand::random::<u32>());
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages.push(KeyUsagePurpose::KeyCertSign);
        // The clocks of nodes may be wrong. An authority is valid until the operator retires it.
        (params.not_before, params.not_after) = (START, END);
        let certificate = params.self_signed(&key).map_err(IdentityError::authority)?.pem();
        Ok(Self { certificate, key: key.serialize_pem() })
    }

    pub(crate) fn anchor(&self) -> Result<TrustAnchor<'static>, IdentityError> {
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes())
            .map_err(IdentityError::authority)?;
        let anchor =
            webpki::anchor_from_trusted_cert(&certificate).map_err(IdentityError::authority)?;
        Ok(anchor.to_owned())
    }
}

/// The subject of an authority, as TLS messages contain it.
pub(crate) fn subject(anchor: &TrustAnchor<'_>) -> DistinguishedName {
    DistinguishedName::in_sequence(anchor.subject.as_ref())
}

/// The secrets of a hub, the newest of each kind first. Neither list may be empty. Authorities need different names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secrets {
    /// The authorities that sign the certificates of all members. A node uses the newest one that the other node
    /// trusts, so that a node can return after it missed a renewal.
    pub authorities: Vec<Authority>,
    /// The tokens that admit new nodes.
    pub tokens: Vec<JoinToken>,
}

impl Secrets {
    /// Whether an authority with this subject (in DER, without the outer SEQUENCE) is still valid.
    pub(crate) fn trusts(&self, issuer: &[u8]) -> bool {
        let anchors = self.authorities.iter().filter_map(|authority| authority.anchor().ok());
        anchors.into_iter().any(|anchor| anchor.subject.as_ref() == issuer)
    }
}
