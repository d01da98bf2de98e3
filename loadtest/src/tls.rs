//! TLS client configuration.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read CA certificates from {path}: {cause}")]
    Read { path: PathBuf, cause: rustls::pki_types::pem::Error },
    #[error("{0} contains no CERTIFICATE block")]
    Empty(PathBuf),
    #[error("cannot set up TLS: {0}")]
    Rustls(#[from] rustls::Error),
}

/// Returns a connector that trusts only the CA certificates in the PEM file `ca`.
///
/// Does not resume sessions, so that each connection needs a full handshake, like the first connection of a device.
pub fn connector(ca: &Path) -> Result<TlsConnector, TlsError> {
    let certificates: Vec<_> = CertificateDer::pem_file_iter(ca)
        .and_then(Iterator::collect)
        .map_err(|cause| TlsError::Read { path: ca.to_owned(), cause })?;
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate)?;
    }
    if roots.is_empty() {
        return Err(TlsError::Empty(ca.to_owned()));
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}
