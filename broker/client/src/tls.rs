//! TLS connections to the hub. Trusts the certificate authority of the hub and those of the system.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::ClientError;
use super::http::{Connector, HttpError};

/// Time limit for the TCP connection, and for the TLS handshake.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(15);

/// Certificate bundles of common systems. The first existing file is used, unless `SSL_CERT_FILE` is set.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Trusted certificate authorities: that of the hub, if there is a file, and those of the system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// PEM file with the certificate authority of the hub.
    pub ca_file: Option<PathBuf>,
}

/// Address of a listener, and the host name in its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Host name for SNI and for checking the certificate.
    pub host: String,
    /// Address to connect to: `host:port` or `ip:port`.
    pub connect_to: String,
}

/// Connects and performs the TLS handshake. `alpn` can be empty.
pub async fn connect(
    address: &Address,
    trust: &Trust,
    alpn: &[&[u8]],
) -> Result<TlsStream<TcpStream>, ClientError> {
    let tcp = timeout(CONNECT_TIME_MAX, TcpStream::connect(&address.connect_to))
        .await
        .map_err(|_| ClientError::timeout(&address.connect_to, CONNECT_TIME_MAX))?
        .map_err(|source| ClientError::Connect { address: address.connect_to.clone(), source })?;
    // Requests are small and wait for a response, so Nagle's algorithm would only delay them.
    let _ = tcp.set_nodelay(true);
    let host = &address.host;
    let tls = TlsConnector::from(Arc::new(client_config(trust, alpn)?));
    let name = ServerName::try_from(host.clone())
        .map_err(|_| ClientError::ConnectionString(format!("{host:?} is not a host name")))?;
    let peer = tcp.peer_addr().map_or_else(|_| host.clone(), |peer| peer.to_string());
    timeout(CONNECT_TIME_MAX, tls.connect(name, tcp))
        .await
        .map_err(|_| ClientError::timeout(&peer, CONNECT_TIME_MAX))?
        .map_err(|error| ClientError::Tls {
            host: host.clone(),
            address: peer,
            reason: explain(&error, trust),
        })
}

/// The HTTPS listener of a hub. Requests to it have a path instead of a URL.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpsListener {
    address: Address,
    trust: Trust,
}

impl HttpsListener {
    pub(crate) fn new(address: &Address, trust: &Trust) -> Self {
        Self { address: address.clone(), trust: trust.clone() }
    }

    pub(crate) fn bad_reply(&self, reason: impl ToString) -> ClientError {
        ClientError::bad_reply(&self.address.connect_to, reason)
    }
}

impl Connector for HttpsListener {
    type Error = ClientError;

    async fn connect(&self, _: &Uri) -> Result<Box<dyn Stream>, ClientError> {
        Ok(Box::new(connect(&self.address, &self.trust, &[b"http/1.1"]).await?))
    }

    fn explain(&self, error: HttpError) -> ClientError {
        ClientError::http(&self.address.connect_to, error)
    }
}

/// Reads the certificate authorities of the file and of the system.
pub fn read_roots(trust: &Trust) -> Result<RootCertStore, ClientError> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = &trust.ca_file {
        let added = add_pem(&mut roots, path)
            .map_err(|reason| ClientError::Ca { path: path.clone(), reason })?;
        if added == 0 {
            let reason = "file contains no valid certificate".to_owned();
            return Err(ClientError::Ca { path: path.clone(), reason });
        }
    }
    let custom = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    if let Some(bundle) =
        custom.or_else(|| SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists()))
    {
        // Ignore errors, because the certificate authority of the hub may be sufficient.
        let _ = add_pem(&mut roots, &bundle);
    }
    if roots.is_empty() {
        return Err(ClientError::NoTrust);
    }
    Ok(roots)
}

/// Reads the certificate authorities. `alpn` can be empty.
pub fn client_config(trust: &Trust, alpn: &[&[u8]]) -> Result<ClientConfig, ClientError> {
    let roots = read_roots(trust)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| ClientError::Tls {
            host: String::new(),
            address: String::new(),
            reason: error.to_string(),
        })?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

fn add_pem(roots: &mut RootCertStore, path: &Path) -> Result<usize, String> {
    let pem = std::fs::read(path).map_err(|error| error.to_string())?;
    let certificates = CertificateDer::pem_slice_iter(&pem).filter_map(Result::ok);
    let (added, _) = roots.add_parsable_certificates(certificates);
    Ok(added)
}

/// Returns an error text for a failed handshake, with the solution.
fn explain(error: &std::io::Error, trust: &Trust) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        // The authorities of two hubs can have the same name. Then the signature is wrong.
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            match &trust.ca_file {
                Some(file) => format!(
                    "its certificate is not signed by the authority in {}, so this is probably another hub. \
                     `ironhub profile show` shows which hub commands use, and why. If the hub is right, set its \
                     certificate authority with --ca-file",
                    file.display()
                ),
                None => "its certificate is not signed by a trusted authority. `ironhub profile show` shows which hub \
                         commands use, and why. If the hub is right, select it with --data-dir DIR, or set its \
                         certificate authority with --ca-file DIR/ca.pem"
                    .to_owned(),
            }
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => "its certificate is for another host name; start the hub with `--hostname` and the name in the \
               connection string"
            .to_owned(),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => "its certificate has expired".to_owned(),
        Some(rustls::Error::InvalidMessage(_)) => {
            "the server does not support TLS; check that this is the port of a listener with TLS".to_owned()
        }
        Some(_) | None => error.to_string(),
    }
}
