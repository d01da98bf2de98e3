//! TLS between nodes: mutual authentication of members, and unauthenticated TLS for nodes that join.

use std::sync::Arc;

use ironhub_cluster::partition::HubId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientConnection, Resumption};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ServerConnection};
use rustls::sign::SingleCertAndKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme, SupportedProtocolVersion,
};
use tokio::sync::watch;
use webpki::{EndEntityCert, KeyUsage};

use crate::identity::{IdentityError, NodeCertificates, NodeName};
use crate::lane::Lane;
use crate::members::Members;
use crate::secrets::{Authority, subject};

/// TLS application protocol of members.
pub(crate) const NODE_PROTOCOL: &[u8] = b"ironhub-node";
/// TLS application protocol of a plain byte stream between members.
pub(crate) const STREAM_PROTOCOL: &[u8] = b"ironhub-stream";
/// TLS application protocols of the connections for Raft messages.
pub(crate) const RAFT_PROTOCOLS: [(Lane, &[u8]); 2] =
    [(Lane::Control, b"ironhub-votes"), (Lane::Append, b"ironhub-append")];
/// TLS application protocol of nodes without a hub.
pub(crate) const JOIN_PROTOCOL: &[u8] = b"ironhub-join";
/// The error for a certificate that names another hub.
pub(crate) const OTHER_HUB: CertificateError = CertificateError::ApplicationVerificationFailure;
/// Proofs of the join token depend on keys that only TLS 1.3 binds to the whole handshake.
const VERSIONS: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// TLS settings of a member.
#[derive(Clone)]
pub(crate) struct NodeTls {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
}

impl NodeTls {
    pub(crate) fn new(
        name: NodeName,
        authorities: &[Authority],
        members: watch::Receiver<Arc<Members>>,
        newer: watch::Sender<Option<NodeName>>,
    ) -> Result<Self, IdentityError> {
        let certificates = Arc::new(NodeCertificates::new(name, authorities)?);
        let provider = Arc::new(provider());
        let verifier = Arc::new(NodeVerifier::new(name.hub, authorities, members, newer)?);
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(VERSIONS)
            .map_err(IdentityError::authority)?
            .with_client_cert_verifier(Arc::clone(&verifier) as _)
            .with_cert_resolver(Arc::clone(&certificates) as _);
        disable_resumption(&mut server);
        server.alpn_protocols = vec![NODE_PROTOCOL.to_vec(), STREAM_PROTOCOL.to_vec()];
        server.alpn_protocols.extend(RAFT_PROTOCOLS.map(|(_, protocol)| protocol.to_vec()));
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(VERSIONS)
            .map_err(IdentityError::authority)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(certificates);
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        client.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }
}

/// Omits the key exchange with P-384, which would let any client cause a millisecond of computation.
fn provider() -> CryptoProvider {
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }
}

/// Disables session resumption, because a resumed session would skip the check of the certificate.
fn disable_resumption(server: &mut ServerConfig) {
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
}

/// TLS settings for nodes without a hub, which have no certificate. The join token proves who they are.
#[derive(Clone)]
pub(crate) struct JoinTls {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
}

impl JoinTls {
    pub(crate) fn new() -> Result<Self, IdentityError> {
        let provider = Arc::new(provider());
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(VERSIONS)
            .map_err(IdentityError::authority)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(crate::identity::ephemeral()?)));
        disable_resumption(&mut server);
        server.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(VERSIONS)
            .map_err(IdentityError::authority)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate {
                algorithms: provider.signature_verification_algorithms,
            }))
            .with_no_client_auth();
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        client.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }
}

/// Whether a client offers this application protocol.
pub(crate) fn offers(hello: &ClientHello<'_>, protocol: &[u8]) -> bool {
    hello.alpn().is_some_and(|mut protocols| protocols.any(|offered| offered == protocol))
}

/// The name in the handshake. Certificates of nodes name no host, so that nodes can change their address.
pub(crate) fn server_name() -> ServerName<'static> {
    ServerName::IpAddress(std::net::Ipv4Addr::UNSPECIFIED.into())
}

/// The node at the other end of a connection of members.
pub(crate) fn peer_name(certificates: Option<&[CertificateDer<'_>]>) -> Option<NodeName> {
    name_of(certificates?.first()?).ok()
}

/// See [`peer_name`].
pub(crate) fn server_peer(connection: &ServerConnection) -> Option<NodeName> {
    peer_name(connection.peer_certificates())
}

/// See [`peer_name`].
pub(crate) fn client_peer(connection: &ClientConnection) -> Option<NodeName> {
    peer_name(connection.peer_certificates())
}

fn name_of(certificate: &CertificateDer<'_>) -> Result<NodeName, IdentityError> {
    let certificate = EndEntityCert::try_from(certificate).map_err(|_| IdentityError::Name)?;
    let mut names = certificate.valid_uri_names();
    match (names.next(), names.next()) {
        (Some(name), None) => name.parse(),
        _ => Err(IdentityError::Name),
    }
}

/// The subject of the authority that signed the certificate of a member, in DER without the outer SEQUENCE.
pub(crate) fn issuer(connection: &ServerConnection) -> Option<Vec<u8>> {
    let certificate = connection.peer_certificates()?.first()?;
    EndEntityCert::try_from(certificate).ok().map(|parsed| parsed.issuer().to_vec())
}

/// The methods for handshake signatures, which are the same in rustls's traits for client and server certificates.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 is not offered".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

/// Accepts the certificates of the hub's nodes. As clients, it accepts only current members.
#[derive(Debug)]
struct NodeVerifier {
    hub: HubId,
    anchors: Vec<TrustAnchor<'static>>,
    /// Tells the other node which of its certificates this node accepts.
    names: Vec<DistinguishedName>,
    members: watch::Receiver<Arc<Members>>,
    newer: watch::Sender<Option<NodeName>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    fn new(
        hub: HubId,
        authorities: &[Authority],
        members: watch::Receiver<Arc<Members>>,
        newer: watch::Sender<Option<NodeName>>,
    ) -> Result<Self, IdentityError> {
        let anchors: Vec<_> =
            authorities.iter().map(Authority::anchor).collect::<Result<_, _>>()?;
        let names = anchors.iter().map(subject).collect();
        let algorithms = ring::default_provider().signature_verification_algorithms;
        Ok(Self { hub, anchors, names, members, newer, algorithms })
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<NodeName, Error> {
        // First, because another hub usually has another authority, too, and that error has another remedy.
        if name_of(certificate).is_ok_and(|name| name.hub != self.hub) {
            return Err(OTHER_HUB.into());
        }
        // The authority signs node certificates itself.
        if !intermediates.is_empty() {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let parsed = EndEntityCert::try_from(certificate)
            .map_err(|_| Error::from(CertificateError::BadEncoding))?;
        parsed
            .verify_for_usage(self.algorithms.all, &self.anchors, &[], now, usage, None, None)
            .map_err(|error| match error {
                webpki::Error::CertExpired { .. } => CertificateError::Expired,
                webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
                webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
                webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
                _ => CertificateError::InvalidPurpose,
            })?;
        Ok(name_of(certificate).map_err(|_| CertificateError::InvalidPurpose)?)
    }
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let name = self.verify(certificate, intermediates, now, KeyUsage::client_auth())?;
        let members = self.members.borrow();
        if members.contains(name.node, name.incarnation) {
            return Ok(ClientCertVerified::assertion());
        }
        if members.nodes.values().all(|member| member.incarnation < name.incarnation) {
            self.newer.send_replace(Some(name));
        }
        Err(CertificateError::Revoked.into())
    }

    signature_methods!();
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The caller checks that this is the expected member. Other nodes of the hub pass here, so that a node with
        // outdated data gets this node's certificate and notices it.
        self.verify(certificate, intermediates, now, KeyUsage::server_auth())?;
        Ok(ServerCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        Some(&self.names)
    }

    signature_methods!();
}

/// Accepts every certificate. Only for connections on which both ends prove that they know the join token.
#[derive(Debug)]
struct AnyCertificate {
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

#[cfg(test)]
mod tests {
    use std::slice;
    use std::time::{Duration, SystemTime};

    use ironhub_cluster::NodeId;

    use super::*;
    use crate::identity::NodeCertificate;
    use crate::members::Member;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn certificates_are_renewed_and_tolerate_wrong_clocks() {
        let authority = Authority::generate().unwrap();
        let hub = HubId([7; 16]);
        let name = NodeName { hub, node: NodeId(1), incarnation: 3 };
        let member = Member { address: String::new(), incarnation: 3 };
        let members = Members::from_iter([(NodeId(1), member)]);
        let (_members, receiver) = watch::channel(Arc::new(members));
        let verifier =
            NodeVerifier::new(hub, slice::from_ref(&authority), receiver, watch::Sender::new(None))
                .unwrap();
        let certificates = NodeCertificate::new(name, &authority).unwrap();
        let now = SystemTime::now();
        let mut known = Vec::new();
        // The clock of this node jumps ahead, back, and far ahead.
        for clock in [now, now + DAY * 2, now - DAY * 2, now + DAY * 400] {
            let certificate = certificates.current(clock).cert[0].clone();
            assert!(!known.contains(&certificate), "renewed");
            for other_clock in [clock, clock + DAY * 2, clock - DAY * 2] {
                let since = other_clock.duration_since(SystemTime::UNIX_EPOCH).unwrap();
                for usage in [KeyUsage::client_auth(), KeyUsage::server_auth()] {
                    let time = UnixTime::since_unix_epoch(since);
                    assert_eq!(verifier.verify(&certificate, &[], time, usage), Ok(name));
                }
            }
            assert_eq!(peer_name(Some(std::slice::from_ref(&certificate))), Some(name));
            known.push(certificate);
        }
        let same = certificates.current(now + DAY * 400 + DAY / 2).cert[0].clone();
        assert!(known.contains(&same));
    }
}
