use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::MessageKind;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};

use crate::hub::{PATIENCE, TOKEN, TestHub, authority, eventually, listener, secrets};

#[test]
fn foreign_and_former_nodes_are_refused() {
    let hub = TestHub::new();
    let one = hub.start(1);
    hub.admit(2, 5, "127.0.0.1:1");
    let foreign = hub.seen_with(secrets(vec![authority()], &[TOKEN]));
    let other_hub = TestHub { id: ironhub_cluster::partition::HubId([8; 16]), ..hub.clone() };
    for (case, hub, incarnation) in [
        ("a certificate of another authority", foreign, 5),
        ("another hub", other_hub, 5),
        ("a former incarnation", hub.clone(), 4),
    ] {
        // The node believes that it is a member.
        let view = TestHub { members: Default::default(), ..hub };
        view.admit(1, 1, one.address());
        view.admit(2, incarnation, "127.0.0.1:1");
        let rejected = view.start_on(listener().0, view.identity(2, incarnation));
        std::thread::sleep(Duration::from_millis(300));
        rejected.send(1, MessageKind::Control, "let me in");
        assert!(!rejected.port.peers().is_connected(NodeId(1)), "{case}");
        assert!(one.engine.received.lock().is_empty(), "{case}");
    }
}

/// A node with an old copy of its data knows fewer members, and may have an identity that the hub has replaced.
#[test]
fn a_node_with_old_data_learns_of_newer_members() {
    for incarnation in [0, 3] {
        let hub = TestHub::new();
        let old = TestHub { members: Default::default(), ..hub.clone() };
        let (listener, address) = listener();
        old.admit(1, 0, address);
        let one = old.start_on(listener, old.identity(1, 0));
        assert_eq!(*one.port.newer_member().borrow(), None);
        hub.admit(1, incarnation, address);
        let two = hub.start(2);
        eventually("the newer member is noticed", || {
            *one.port.newer_member().borrow() == Some(two.identity.name())
        });
        assert!(!two.port.peers().is_connected(NodeId(1)));
    }
}

/// Accepts every server.
#[derive(Debug)]
struct Anyone(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        unreachable!("only TLS 1.3 is offered")
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// A TLS client with any certificate and application protocol.
pub fn tls(
    hub: &TestHub,
    address: SocketAddr,
    names: Vec<SanType>,
    protocol: &[u8],
) -> StreamOwned<ClientConnection, TcpStream> {
    let authority = hub.secrets.borrow().authorities[0].clone();
    let key = KeyPair::from_pem(&authority.key).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate, key).unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names = names;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Arc::new(Anyone(provider.signature_verification_algorithms));
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![protocol.to_vec()];
    let name = ServerName::try_from("localhost").unwrap();
    let client = ClientConnection::new(Arc::new(config), name).unwrap();
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    StreamOwned::new(client, stream)
}

/// HTTP/2 connection preface with empty settings.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[test]
fn only_certificates_of_nodes_open_the_service() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let uri = |text: String| SanType::URI(text.try_into().unwrap());
    let own = hub.identity(1, 1).name().to_string();
    let answer = |hub: &TestHub, names| {
        let mut stream = tls(hub, one.address(), names, b"ironhub-node");
        let mut answer = [0; 9];
        stream.write_all(HTTP2).and_then(|()| stream.read_exact(&mut answer)).is_ok()
    };
    assert!(answer(&hub, vec![uri(own.clone())]), "a member is served");
    let server = SanType::DnsName("hub.example".try_into().unwrap());
    assert!(!answer(&hub, vec![server]), "the hub's server certificate");
    assert!(!answer(&hub, vec![]), "a client certificate");
    assert!(!answer(&hub, vec![uri(own.clone()), uri(own.clone())]), "two names");
    assert!(!answer(&hub, vec![uri(format!("{own}0"))]), "another incarnation");
    let foreign = hub.seen_with(secrets(vec![authority()], &[TOKEN]));
    assert!(!answer(&foreign, vec![uri(own)]), "another authority");
}

#[test]
fn connections_that_send_garbage_are_closed() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let two = hub.start(2);
    let random: Vec<u8> = (0..100_000).map(|_| rand::random()).collect();
    let hello = b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03";
    let forged = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x01\x7f\0\0\x01\0\x01\0\x01";
    let endless = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xff";
    let cases: [&[u8]; 8] = [
        &random,
        &[&hello[..], &random].concat(),
        &[0x16],
        hello,
        HTTP2,
        b"GET / HTTP/1.1\r\nHost: hub\r\n\r\n",
        forged,
        &[&endless[..], &random].concat(),
    ];
    for garbage in cases {
        let mut stream = TcpStream::connect(one.address()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        // Fails if the node has closed the connection already.
        let _ = stream.write_all(garbage);
        let mut answer = Vec::new();
        let ended = stream.read_to_end(&mut answer);
        let reset = |error: std::io::Error| error.kind() != std::io::ErrorKind::WouldBlock;
        assert!(
            ended.map_or_else(reset, |_| true),
            "closed: {:?}",
            &garbage[..garbage.len().min(20)]
        );
        assert!(answer.len() < 100, "at most a TLS alert");
    }
    // TLS works, but the messages are invalid.
    for garbage in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x03abc", b"\0\0\0\0", &random[..]] {
        let mut stream = tls(&hub, one.address(), vec![], b"ironhub-join");
        let _ = stream.write_all(garbage);
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        assert!(answer.len() < 200, "{answer:?}");
    }
    // A member that sends invalid HTTP/2.
    let name = hub.identity(2, 1).name().to_string();
    for garbage in [&random[..], &[HTTP2, &random].concat()] {
        let names = vec![SanType::URI(name.clone().try_into().unwrap())];
        let mut stream = tls(&hub, one.address(), names, b"ironhub-node");
        let _ = stream.write_all(garbage);
        let _ = stream.read_to_end(&mut Vec::new());
    }
    one.reaches(&two);
    two.reaches(&one);
}

#[test]
fn a_flood_of_silent_connections_does_not_keep_members_out() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let flood: Vec<_> = (0..1500).filter_map(|_| TcpStream::connect(one.address()).ok()).collect();
    let two = hub.start(2);
    two.reaches(&one);
    drop(flood);
    eventually("the node works", || one.port.peers().is_connected(NodeId(2)));
}
