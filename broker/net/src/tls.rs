//! The TLS server: ring, TLS 1.2 and 1.3, and certificates that are reloaded when their files change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use anyhow::Context;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use ring::digest;
use rustls::client::verify_server_name;
use rustls::crypto::ring as crypto;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, SignatureAlgorithm, SupportedCipherSuite};
use tokio::signal::unix::Signal;

use super::certificates::ServerCertificate;
use super::client_auth::AnyClient;
use super::sessions::TlsSessionCache;
pub use super::sessions::{TicketKey, TicketKeys};
use super::{metrics, x509};

/// How often the certificates are checked. Orchestrators mount secrets as links that change, so the hub polls
/// the files instead of watching them.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Most plaintext in a TLS record of the handshake, in bytes. The whole record then fits the 4 KB buffers of
/// microcontrollers. Smaller records would exclude clients that cannot receive a handshake message in several records.
/// After the handshake, records are [smaller](crate::handshake).
const HANDSHAKE_RECORD_MAX: usize = 4000;

/// Returns the files of the server certificates, the preferred one first. The hub's own certificates are created and
/// renewed by this call.
pub type CertificateSource = Box<dyn Fn() -> anyhow::Result<Vec<ServerCertificate>> + Send + Sync>;

/// The server certificates, the preferred one first. A change affects only later handshakes.
pub struct Certificates {
    source: CertificateSource,
    hostname: String,
    current: ArcSwap<Vec<Arc<CertifiedKey>>>,
    /// The contents of the files that were read. Locked while they are read.
    seen: Mutex<Vec<Option<Vec<u8>>>>,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("hostname", &self.hostname).finish_non_exhaustive()
    }
}

impl Certificates {
    /// Reads the certificate chains and their keys. Logs a warning if a certificate is not valid for `hostname`.
    pub fn open(source: CertificateSource, hostname: &str) -> anyhow::Result<Arc<Self>> {
        let files = source()?;
        let seen = Mutex::new(read_files(&files));
        let keys = load_all(&files)?;
        report(&keys, hostname);
        let current = ArcSwap::from_pointee(keys);
        Ok(Arc::new(Self { source, hostname: hostname.to_owned(), current, seen }))
    }

    /// Renews the certificates when necessary, and reloads them when a file changes, or after a signal. Never returns.
    pub async fn watch(self: Arc<Self>, mut signals: Signal) {
        loop {
            let is_requested = tokio::select! {
                () = tokio::time::sleep(CHECK_EVERY) => false,
                _ = signals.recv() => true,
            };
            self.check_soon(is_requested).await;
        }
    }

    /// Uses changed certificates at once.
    pub async fn reload(self: &Arc<Self>) {
        self.check_soon(true).await;
    }

    /// Identifies the certificates that are in use.
    pub fn fingerprint(&self) -> [u8; 32] {
        let mut digest = digest::Context::new(&digest::SHA256);
        self.current.load().iter().flat_map(|key| &key.cert).for_each(|cert| digest.update(cert));
        digest.finish().as_ref().try_into().unwrap_or_default()
    }

    async fn check_soon(self: &Arc<Self>, is_requested: bool) {
        let certificates = self.clone();
        // Creating a key takes a while. If it panics, the next attempt follows.
        let _ = tokio::task::spawn_blocking(move || certificates.check(is_requested)).await;
    }

    /// Loads the certificates if their files have changed, or in any case if `is_requested`. Blocks.
    pub fn check(&self, is_requested: bool) {
        let mut seen = self.seen.lock();
        let files = match (self.source)() {
            Ok(files) => files,
            Err(error) => {
                let error = format!("{error:#}");
                return tracing::error!(error, "the server certificate cannot be renewed");
            }
        };
        let now = read_files(&files);
        if now == *seen && !is_requested {
            return;
        }
        match load_all(&files) {
            Ok(keys) => {
                report(&keys, &self.hostname);
                self.current.store(Arc::new(keys));
                *seen = now;
                tracing::info!("server certificate reloaded");
            }
            // While someone replaces the files, certificate and key may not match. Keep the old pair and check again
            // later.
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, "new server certificate cannot be used, the old one stays")
            }
        }
    }
}

/// Modification times would miss a change that follows another one within a tick of the file system's clock.
fn read_files(files: &[ServerCertificate]) -> Vec<Option<Vec<u8>>> {
    let paths = files.iter().flat_map(|files| [&files.cert, &files.key]);
    paths.map(|path| fs::read(path).ok()).collect()
}

impl ResolvesServerCert for Certificates {
    /// Returns the first certificate that the client supports, or the first of all if it supports none.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keys = self.current.load();
        keys.iter().find(|key| suits(key, &hello)).or(keys.first()).cloned()
    }
}

/// Returns whether the client offers a cipher suite and a signature scheme for this key.
fn suits(key: &CertifiedKey, hello: &ClientHello<'_>) -> bool {
    let Some(signer) = key.key.choose_scheme(hello.signature_schemes()) else { return false };
    crypto::ALL_CIPHER_SUITES
        .iter()
        .filter(|suite| hello.cipher_suites().contains(&suite.suite()))
        .any(|suite| match suite {
            SupportedCipherSuite::Tls12(suite) => suite.sign.contains(&signer.scheme()),
            SupportedCipherSuite::Tls13(_) => true,
        })
}

fn report(keys: &[Arc<CertifiedKey>], hostname: &str) {
    for certified in keys {
        if !is_valid_for(certified, hostname) {
            tracing::warn!(
                "the server certificate is not valid for the host name {hostname}, so clients refuse it; change tls.cert or \
                 hostname"
            );
        }
        let kind = match certified.key.algorithm() {
            SignatureAlgorithm::RSA => "rsa",
            SignatureAlgorithm::ECDSA => "ecdsa",
            _ => "other",
        };
        if let Some(validity) = certified.cert.first().and_then(x509::validity) {
            metrics::certificates::valid(kind, *validity.start(), *validity.end());
        }
    }
}

fn load_all(files: &[ServerCertificate]) -> anyhow::Result<Vec<Arc<CertifiedKey>>> {
    files.iter().map(|files| load(&files.cert, &files.key).map(Arc::new)).collect()
}

/// Reads a certificate chain and its private key. Fails if they do not belong together.
pub(super) fn load(cert: &Path, key: &Path) -> anyhow::Result<CertifiedKey> {
    let chain = CertificateDer::pem_slice_iter(&read_file(cert)?)
        .collect::<Result<Vec<_>, _>>()
        .with_context(|| format!("{} is not a PEM certificate chain", cert.display()))?;
    anyhow::ensure!(!chain.is_empty(), "{} holds no certificate", cert.display());
    let secret = PrivateKeyDer::from_pem_slice(&read_file(key)?)
        .with_context(|| format!("{} is not a PEM private key", key.display()))?;
    let certified = CertifiedKey::from_der(chain, secret, &crypto::default_provider())
        .context("certificate and key do not belong together")?;
    Ok(certified)
}

fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

fn is_valid_for(certified: &CertifiedKey, hostname: &str) -> bool {
    let (Some(cert), Ok(name)) = (certified.cert.first(), ServerName::try_from(hostname)) else {
        return false;
    };
    ParsedCertificate::try_from(cert).is_ok_and(|cert| verify_server_name(&cert, &name).is_ok())
}

/// Creates the TLS settings of a listener. `alpn` is empty for protocols without ALPN.
pub fn server_config(
    certificates: Arc<Certificates>,
    tickets: Arc<TicketKeys>,
    alpn: &[&[u8]],
) -> anyhow::Result<Arc<ServerConfig>> {
    create_config(certificates, tickets, alpn, Arc::new(AnyClient::new()))
}

/// Like [`server_config`], but asks for no client certificate: a browser would make its user choose one.
pub fn browser_config(
    certificates: Arc<Certificates>,
    tickets: Arc<TicketKeys>,
    alpn: &[&[u8]],
) -> anyhow::Result<Arc<ServerConfig>> {
    create_config(certificates, tickets, alpn, Arc::new(rustls::server::NoClientAuth))
}

fn create_config(
    certificates: Arc<Certificates>,
    tickets: Arc<TicketKeys>,
    alpn: &[&[u8]],
    clients: Arc<dyn rustls::server::danger::ClientCertVerifier>,
) -> anyhow::Result<Arc<ServerConfig>> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto::default_provider()))
        .with_safe_default_protocol_versions()
        .context("TLS versions")?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(certificates.clone());
    config.max_fragment_size = Some(HANDSHAKE_RECORD_MAX);
    TlsSessionCache::install(certificates, tickets, &mut config);
    // One ticket is enough to resume a connection. A second one would only cost bytes, and memory in each idle session.
    config.send_tls13_tickets = 1;
    config.alpn_protocols = alpn.iter().map(|p| p.to_vec()).collect();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests;
