//! The identity of a node, and the certificates that prove it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::{Envelope, HubId};
use parking_lot::Mutex;
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, SignatureScheme};

use crate::secrets::{Authority, subject};

/// A certificate is valid this long before it is signed, and after. Every member has the authority's key and can sign a
/// new one at any time, so a short validity would protect nothing; a long one allows connections between nodes whose
/// clocks differ by days.
const VALID_BEFORE: Duration = Duration::from_secs(3 * 86_400);
const VALID_AFTER: Duration = Duration::from_secs(10 * 86_400);
/// A certificate is replaced when the clock has moved this far from the time when it was signed, in either direction.
const RENEW_AFTER: Duration = Duration::from_secs(86_400);

/// A node of a hub.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    /// The hub.
    pub hub: HubId,
    /// The node.
    pub node: NodeId,
    /// Serial number that the hub assigned when the node joined with an empty disk.
    pub incarnation: u64,
}

impl Identity {
    /// The name in the node's certificate.
    pub fn name(&self) -> NodeName {
        NodeName { hub: self.hub, node: self.node, incarnation: self.incarnation }
    }
}

/// The name in a node's certificate: `ironhub://HUB/node/NODE/incarnation/INCARNATION`. It proves that a certificate
/// was issued for traffic between nodes, and not for a client or a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeName {
    /// The hub.
    pub hub: HubId,
    /// The node.
    pub node: NodeId,
    /// See [`Identity::incarnation`].
    pub incarnation: u64,
}

impl fmt::Display for NodeName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hub = u128::from_be_bytes(self.hub.0);
        write!(out, "ironhub://{hub:032x}/node/{}/incarnation/{}", self.node.0, self.incarnation)
    }
}

impl FromStr for NodeName {
    type Err = IdentityError;

    /// Accepts only the form that [`Display`](fmt::Display) writes.
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        Self::parse(text).filter(|name| name.to_string() == text).ok_or(IdentityError::Name)
    }
}

impl NodeName {
    /// Whether an envelope names this node as its sender.
    pub(crate) fn has_sent(&self, envelope: &Envelope) -> bool {
        let sender = envelope.sender;
        (sender.hub, sender.node, sender.incarnation) == (self.hub, self.node, self.incarnation)
    }

    fn parse(text: &str) -> Option<Self> {
        let (hub, rest) = text.strip_prefix("ironhub://")?.split_once("/node/")?;
        let (node, incarnation) = rest.split_once("/incarnation/")?;
        Some(Self {
            hub: HubId(u128::from_str_radix(hub, 16).ok()?.to_be_bytes()),
            node: NodeId(node.parse().ok()?),
            incarnation: incarnation.parse().ok()?,
        })
    }
}

/// Why an identity cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The certificate names no node.
    #[error("the certificate does not belong to a node of a hub")]
    Name,
    /// The authority's certificate or key is invalid.
    #[error("the certificate authority of the nodes is invalid: {0}")]
    Authority(String),
}

impl IdentityError {
    pub(crate) fn authority(error: impl fmt::Display) -> Self {
        Self::Authority(error.to_string())
    }
}

/// The certificates of this node: one from each authority, in the order of the authorities (newest first).
pub(crate) struct NodeCertificates(Vec<NodeCertificate>);

impl NodeCertificates {
    pub(crate) fn new(name: NodeName, authorities: &[Authority]) -> Result<Self, IdentityError> {
        let certificates =
            authorities.iter().map(|authority| NodeCertificate::new(name, authority));
        certificates.collect::<Result<_, _>>().map(Self)
    }

    /// The newest certificate whose issuer the other node trusts. If it names no known issuer, the oldest certificate.
    fn select(&self, is_trusted: impl Fn(&[u8]) -> bool) -> Option<Arc<CertifiedKey>> {
        let trusted =
            self.0.iter().find(|certificate| is_trusted(certificate.issuer_name.as_ref()));
        trusted.or(self.0.last()).map(|certificate| certificate.current(SystemTime::now()))
    }
}

/// Signs the certificate of this node, and replaces it before it expires.
pub(crate) struct NodeCertificate {
    name: NodeName,
    issuer: Issuer<'static, KeyPair>,
    issuer_name: DistinguishedName,
    current: Mutex<(Arc<CertifiedKey>, SystemTime)>,
}

impl NodeCertificate {
    pub(crate) fn new(name: NodeName, authority: &Authority) -> Result<Self, IdentityError> {
        let key = KeyPair::from_pem(&authority.key).map_err(IdentityError::authority)?;
        let issuer = Issuer::from_ca_cert_pem(&authority.certificate, key)
            .map_err(IdentityError::authority)?;
        let issuer_name = subject(&authority.anchor()?);
        let now = SystemTime::now();
        let first = sign(name, &issuer, now)?;
        Ok(Self { name, issuer, issuer_name, current: Mutex::new((first, now)) })
    }

    /// The certificate to use at this time.
    pub(crate) fn current(&self, now: SystemTime) -> Arc<CertifiedKey> {
        let mut current = self.current.lock();
        let (certificate, signed_at) = &mut *current;
        let distance =
            now.duration_since(*signed_at).unwrap_or_else(|jumped_back| jumped_back.duration());
        if distance > RENEW_AFTER {
            match sign(self.name, &self.issuer, now) {
                Ok(renewed) => (*certificate, *signed_at) = (renewed, now),
                Err(error) => tracing::error!(%error, "the node's certificate cannot be renewed"),
            }
        }
        Arc::clone(certificate)
    }
}

fn sign(
    name: NodeName,
    issuer: &Issuer<'static, KeyPair>,
    now: SystemTime,
) -> Result<Arc<CertifiedKey>, IdentityError> {
    let mut params = CertificateParams::default();
    let uri = name.to_string().try_into().map_err(IdentityError::authority)?;
    params.subject_alt_names.push(SanType::URI(uri));
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("Ironhub node {}", name.node.0));
    params.use_authority_key_identifier_extension = true;
    params.key_usages.push(KeyUsagePurpose::DigitalSignature);
    params
        .extended_key_usages
        .extend([ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]);
    params.not_before = (now - VALID_BEFORE).into();
    params.not_after = (now + VALID_AFTER).into();
    let key = KeyPair::generate().map_err(IdentityError::authority)?;
    let certificate = params.signed_by(&key, issuer).map_err(IdentityError::authority)?;
    certify_key(certificate.der().clone(), &key)
}

/// A self-signed certificate, for nodes without a hub.
pub(crate) fn ephemeral() -> Result<Arc<CertifiedKey>, IdentityError> {
    let key = KeyPair::generate().map_err(IdentityError::authority)?;
    let certificate =
        CertificateParams::default().self_signed(&key).map_err(IdentityError::authority)?;
    certify_key(certificate.der().clone(), &key)
}

fn certify_key(
    certificate: CertificateDer<'static>,
    key: &KeyPair,
) -> Result<Arc<CertifiedKey>, IdentityError> {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let key = any_ecdsa_type(&key).map_err(IdentityError::authority)?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate], key)))
}

impl fmt::Debug for NodeCertificates {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "NodeCertificates({})", self.0.len())
    }
}

impl ResolvesServerCert for NodeCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let trusted = hello.certificate_authorities().unwrap_or_default();
        self.select(|issuer| trusted.iter().any(|name| name.as_ref() == issuer))
    }
}

impl ResolvesClientCert for NodeCertificates {
    fn resolve(&self, trusted: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.select(|issuer| trusted.contains(&issuer))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn names_round_trip(hub: [u8; 16], node: u64, incarnation: u64) {
            let name = NodeName { hub: HubId(hub), node: NodeId(node), incarnation };
            prop_assert_eq!(name.to_string().parse::<NodeName>().unwrap(), name);
        }

        #[test]
        fn only_the_canonical_form_is_parsed(
            text in "(ironhub://)?[0-9a-f+]{0,33}(/node/)?[0-9+]{0,3}(/incarnation/)?[0-9 ]{0,3}",
        ) {
            if let Ok(name) = text.parse::<NodeName>() {
                prop_assert_eq!(name.to_string(), text);
            }
        }
    }
}
