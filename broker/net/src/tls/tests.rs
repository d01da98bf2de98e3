mod streams;

use std::io::{IoSlice, Read};
use std::sync::atomic::{AtomicU64, Ordering};

use ironhub_domain::time::UnixMs;
use rustls::client::{ClientConfig, ResolvesClientCert, WantsClientCert};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    CipherSuite, ClientConnection, ConfigBuilder, HandshakeKind, RootCertStore, SignatureScheme,
    SupportedProtocolVersion, version,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::TlsConnector;

use super::*;
use crate::client_auth::{CLIENT_CHAIN_BYTES_MAX, CLIENT_CHAIN_MAX};
use crate::test_certificates::{
    TestCertificate, TestDir, authority, device, self_signed, sign, sign_version_1,
};
use crate::{certificates, handshake};

const VERSIONS: [&SupportedProtocolVersion; 2] = [&version::TLS12, &version::TLS13];

/// A server with certificates in its own directory.
struct Server {
    dir: TestDir,
    certificates: Arc<Certificates>,
    config: Arc<ServerConfig>,
}

impl Server {
    fn new(name: &str) -> Self {
        let dir = TestDir::new(&format!("tls-{name}"));
        let now = UnixMs(UnixTime::now().as_secs() * 1000);
        let created = dir.to_path_buf();
        let source = Box::new(move || certificates::ensure(&created, "localhost", now));
        let certificates = Certificates::open(source, "localhost").unwrap();
        let config = server_config(certificates.clone(), Arc::default(), &[]).unwrap();
        Self { dir, certificates, config }
    }

    /// A client that trusts the server and sends the certificate of `resolver`.
    fn client(
        &self,
        version: &'static SupportedProtocolVersion,
        resolver: Option<Arc<dyn ResolvesClientCert>>,
    ) -> ClientConfig {
        let config = self.trusting(ring::default_provider(), &[version], 1);
        match resolver {
            Some(resolver) => config.with_client_cert_resolver(resolver),
            None => config.with_no_client_auth(),
        }
    }

    /// The settings of a client that trusts this number of the server's authorities.
    fn trusting(
        &self,
        provider: CryptoProvider,
        versions: &[&'static SupportedProtocolVersion],
        authorities: usize,
    ) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let mut roots = RootCertStore::empty();
        for root in
            CertificateDer::pem_file_iter(self.dir.join("ca.pem")).unwrap().take(authorities)
        {
            roots.add(root.unwrap()).unwrap();
        }
        let config = ClientConfig::builder_with_provider(Arc::new(provider));
        config.with_protocol_versions(versions).unwrap().with_root_certificates(roots)
    }

    /// Connects. Returns the kind of handshake, and the number of certificates that the server received.
    async fn meet(&self, client: &Arc<ClientConfig>) -> std::io::Result<(HandshakeKind, usize)> {
        let (near, far) = duplex(64 * 1024);
        let name = ServerName::try_from("localhost").unwrap();
        let accepting = async {
            let (mut stream, _) = handshake::accept(far, 0, &self.config, None).await?;
            stream.write_all(b"x").await?;
            stream.flush().await?;
            let session = stream.session();
            let shown = session.peer_certificates().map_or(0, <[_]>::len);
            Ok((session.handshake_kind().unwrap(), shown))
        };
        let connecting = async {
            let mut stream = TlsConnector::from(client.clone()).connect(name, near).await?;
            // The client receives session tickets with the first data.
            stream.read_u8().await
        };
        tokio::join!(accepting, connecting).0
    }
}

/// Always sends this certificate, even if the server does not support it.
#[derive(Debug)]
struct Shows(Arc<CertifiedKey>);

impl ResolvesClientCert for Shows {
    fn resolve(&self, hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        assert!(hints.is_empty(), "clients would leave out what is not named");
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn shows(chain: &[&TestCertificate], key: &TestCertificate) -> Option<Arc<dyn ResolvesClientCert>> {
    let key = PrivateKeyDer::try_from(key.key.serialize_der()).unwrap();
    let key = ring::sign::any_supported_type(&key).unwrap();
    let chain = chain.iter().map(|made| made.der.clone()).collect();
    Some(Arc::new(Shows(Arc::new(CertifiedKey::new(chain, key)))))
}

#[tokio::test]
async fn a_client_may_show_a_certificate_or_none() {
    let server = Server::new("shown");
    let root = self_signed(authority("CA"));
    let alone = self_signed(device("dev1"));
    let leaf = sign(device("dev1"), &root);
    for version in VERSIONS {
        for (resolver, expected) in
            [(None, 0), (shows(&[&alone], &alone), 1), (shows(&[&leaf, &root], &leaf), 2)]
        {
            let client = Arc::new(server.client(version, resolver));
            let (_, shown) = server.meet(&client).await.unwrap();
            assert_eq!(shown, expected, "{version:?}");
        }
    }
}

#[tokio::test]
async fn a_resumed_session_keeps_what_was_shown() {
    let server = Server::new("resumed");
    let own = self_signed(device("dev1"));
    for version in VERSIONS {
        for (resolver, expected) in [(None, 0), (shows(&[&own], &own), 1)] {
            let client = Arc::new(server.client(version, resolver));
            let (first, _) = server.meet(&client).await.unwrap();
            assert_eq!(first, HandshakeKind::Full);
            assert_eq!(server.meet(&client).await.unwrap(), (HandshakeKind::Resumed, expected));
        }
    }
}

#[tokio::test]
async fn a_certificate_without_its_key_is_refused() {
    let server = Server::new("forged");
    let own = self_signed(device("dev1"));
    let other = self_signed(device("dev1"));
    for version in VERSIONS {
        let client = Arc::new(server.client(version, shows(&[&own], &other)));
        let error = server.meet(&client).await.unwrap_err();
        assert!(error.to_string().contains("BadSignature"), "{error}");
    }
}

#[tokio::test]
async fn what_is_no_certificate_and_endless_chains_are_refused() {
    let server = Server::new("malformed");
    let own = self_signed(device("dev1"));
    let mut broken = self_signed(device("dev1"));
    broken.der = CertificateDer::from(own.der[..50].to_vec());
    for version in VERSIONS {
        let client = Arc::new(server.client(version, shows(&[&broken], &own)));
        assert!(server.meet(&client).await.is_err());
        let many: Vec<_> = [&own; CLIENT_CHAIN_MAX + 1].into();
        let client = Arc::new(server.client(version, shows(&many, &own)));
        let error = server.meet(&client).await.unwrap_err();
        assert!(error.to_string().contains("too long"), "{error}");
        let large = self_signed(device(&"x".repeat(CLIENT_CHAIN_BYTES_MAX / 2)));
        let client = Arc::new(server.client(version, shows(&[&own, &large], &own)));
        let error = server.meet(&client).await.unwrap_err();
        assert!(error.to_string().contains("too long"), "{error}");
        let client = Arc::new(server.client(version, shows(&many[1..], &own)));
        assert_eq!(server.meet(&client).await.unwrap().1, CLIENT_CHAIN_MAX);
    }
}

#[tokio::test]
async fn a_client_may_show_a_certificate_of_version_1() {
    let server = Server::new("version-1");
    let made = sign_version_1("dev1", &self_signed(authority("root")));
    for version in VERSIONS {
        let client = Arc::new(server.client(version, shows(&[&made], &made)));
        assert_eq!(server.meet(&client).await.unwrap().1, 1, "{version:?}");
    }
}

#[tokio::test]
async fn a_client_with_a_single_cipher_suite_finds_a_certificate_for_it() {
    let server = Server::new("suites");
    for suite in [
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS13_AES_128_GCM_SHA256,
    ] {
        let mut provider: CryptoProvider = ring::default_provider();
        provider.cipher_suites.retain(|known| known.suite() == suite);
        let client = server.trusting(provider, rustls::DEFAULT_VERSIONS, 2).with_no_client_auth();
        let met = server.meet(&Arc::new(client)).await;
        assert!(met.is_ok(), "{suite:?}: {met:?}");
    }
}

#[tokio::test]
async fn records_have_at_most_2_kb() {
    let server = Server::new("records");
    for version in VERSIONS {
        let (mut near, far) = duplex(64 * 1024);
        let sending = async {
            let (mut stream, _) = handshake::accept(far, 0, &server.config, None).await.unwrap();
            stream.write_all(&[0; 20_000]).await.unwrap();
            let parts = [IoSlice::new(&[1; 300]), IoSlice::new(&[2; 5000])];
            assert_eq!(stream.write_vectored(&parts).await.unwrap(), 5300);
            stream.shutdown().await.unwrap();
        };
        let receiving = async {
            let config = Arc::new(server.client(version, None));
            let name = ServerName::try_from("localhost").unwrap();
            let mut client = ClientConnection::new(config, name).unwrap();
            let mut received = Vec::new();
            let mut data = Vec::new();
            loop {
                let mut sent = Vec::new();
                while client.wants_write() {
                    client.write_tls(&mut sent).unwrap();
                }
                near.write_all(&sent).await.unwrap();
                let known = received.len();
                if near.read_buf(&mut received).await.unwrap() == 0 {
                    return (received, data);
                }
                let mut new = &received[known..];
                while !new.is_empty() {
                    client.read_tls(&mut new).unwrap();
                    client.process_new_packets().unwrap();
                    let _ = client.reader().read_to_end(&mut data);
                }
            }
        };
        let ((), (received, data)) = tokio::join!(sending, receiving);
        assert_eq!(data, [vec![0; 20_000], vec![1; 300], vec![2; 5000]].concat());
        let mut rest = received.as_slice();
        while let Some((header, record)) = rest.split_first_chunk::<5>() {
            let length = usize::from(u16::from_be_bytes([header[3], header[4]]));
            assert!(header.len() + length <= 2048, "{version:?}: {length}");
            rest = &record[length..];
        }
    }
}

#[tokio::test]
async fn clients_verify_a_changed_certificate_instead_of_resuming() {
    let server = Server::new("changed");
    for version in VERSIONS {
        let client = Arc::new(server.client(version, None));
        server.meet(&client).await.unwrap();
        server.certificates.check(true);
        assert_eq!(server.meet(&client).await.unwrap().0, HandshakeKind::Resumed, "{version:?}");
        fs::remove_file(server.dir.join("server.names")).unwrap();
        server.certificates.check(false);
        assert_eq!(server.meet(&client).await.unwrap().0, HandshakeKind::Full, "{version:?}");
    }
}

#[tokio::test]
async fn a_ticket_works_on_another_node_until_its_key_was_renewed_twice() {
    let mut server = Server::new("tickets");
    for (version, renewals) in
        VERSIONS.into_iter().flat_map(|version| [0, 1, 2].map(|n| (version, n)))
    {
        let [first, second] = [(); 2].map(|()| Arc::new(TicketKeys::default()));
        let client = Arc::new(server.client(version, None));
        server.config = server_config(server.certificates.clone(), first.clone(), &[]).unwrap();
        server.meet(&client).await.unwrap();
        for day in 1..=renewals {
            first.renew(std::time::Instant::now() + day * Duration::from_secs(86_400));
        }
        second.adopt(first.current());
        server.config = server_config(server.certificates.clone(), second, &[]).unwrap();
        let expected = if renewals < 2 { HandshakeKind::Resumed } else { HandshakeKind::Full };
        assert_eq!(server.meet(&client).await.unwrap().0, expected, "{version:?} {renewals}");
    }
}

#[test]
fn a_change_is_noticed_although_the_files_keep_their_times() {
    let server = Server::new("times");
    let files = ["server.pem", "server.key"].map(|name| server.dir.join(name));
    let times = files.clone().map(|file| fs::metadata(file).unwrap().modified().unwrap());
    let before = server.certificates.fingerprint();
    fs::remove_file(server.dir.join("server.names")).unwrap();
    (server.certificates.source)().unwrap();
    for (file, time) in files.iter().zip(times) {
        fs::File::open(file).unwrap().set_modified(time).unwrap();
    }
    server.certificates.check(false);
    assert_ne!(server.certificates.fingerprint(), before);
}

#[test]
fn certificates_are_valid_only_for_their_host_names() {
    let server = Server::new("names");
    let certified = load(&server.dir.join("server.pem"), &server.dir.join("server.key")).unwrap();
    let names = ["localhost", "hub.example", "a..b"];
    assert_eq!(names.map(|name| is_valid_for(&certified, name)), [true, false, false]);
}

#[test]
fn certificates_are_replaced_when_the_clock_changes() {
    let server = Server::new("clock");
    let dir = server.dir.to_path_buf();
    let now = UnixTime::now().as_secs() * 1000;
    let clock = Arc::new(AtomicU64::new(now));
    let read = clock.clone();
    let source = Box::new(move || {
        certificates::ensure(&dir, "localhost", UnixMs(read.load(Ordering::Relaxed)))
    });
    let certificates = Certificates::open(source, "localhost").unwrap();
    let served = || certificates.current.load()[0].cert[0].clone();
    let first = served();
    certificates.check(false);
    assert_eq!(served(), first);
    // Two years ahead.
    clock.store(now + 2 * 365 * 86_400_000, Ordering::Relaxed);
    certificates.check(false);
    let ahead = served();
    assert_ne!(ahead, first);
    clock.store(now, Ordering::Relaxed);
    certificates.check(false);
    assert_ne!(served(), ahead);
}

#[test]
fn a_file_that_cannot_be_read_is_not_called_invalid() {
    let server = Server::new("unreadable");
    let error = load(&server.dir.join("server.pem"), &server.dir).unwrap_err();
    let text = format!("{error:#}");
    assert!(text.starts_with("cannot read") && text.contains("Is a directory"), "{text}");
}
