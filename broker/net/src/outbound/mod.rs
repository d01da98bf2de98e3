//! Requests to other servers: webhooks, databases, and containers for imports, exports and storage endpoints.
//!
//! Services choose the addresses, so a request may reach only public addresses and the networks in the setting
//! `outbound.allow`. The address is checked after the host name was resolved, and the connection goes to the checked
//! address. The client ignores redirects and the proxy settings of the environment, because both would connect to an
//! address that was not checked. All outbound requests must use [`Outbound`] as the connector of their client.

mod networks;
#[cfg(feature = "cloud-storage")]
mod objects;
#[cfg(feature = "cloud-storage")]
mod progress;
mod verifier;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::Uri;
use ironhub_client::http::{Connector, HttpError};
use ironhub_client::tls::{client_config, read_roots};
use ironhub_client::{ClientError, Stream, Trust};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub use networks::{InvalidNetwork, Networks};
#[cfg(feature = "cloud-storage")]
pub use objects::ObjectClient;
use verifier::Verifier;

/// The header `User-Agent` of outbound requests.
pub const USER_AGENT_VALUE: &str = concat!("ironhub/", env!("CARGO_PKG_VERSION"));
/// Default limit for resolving a name, connecting to it and the TLS handshake, together.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(15);
/// Time that each address of a host gets, also if there are many.
const ADDRESS_TIME_MIN: Duration = Duration::from_secs(2);
const ALPN: &[&[u8]] = &[b"http/1.1"];

/// The rules and certificate authorities of outbound requests. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Outbound {
    networks: Networks,
    /// Replaces [`CONNECT_TIME_MAX`].
    connect_time: Option<Duration>,
    /// Without a file of authorities, it is set by the first use of TLS.
    tls: Arc<OnceLock<Arc<ClientConfig>>>,
    /// Set with a file of authorities.
    verifier: Option<Arc<Verifier>>,
}

/// Why an outbound request has failed. It never contains the URL, which can have a token.
#[derive(Debug, thiserror::Error)]
pub enum OutboundError {
    /// The URL has another scheme, or no host.
    #[error("the URL must be an HTTP or HTTPS URL")]
    Url,
    /// The host has only addresses that outbound requests may not reach.
    #[error(
        "{host}: {address} is not a public address; to allow it, start the hub with --outbound-allow {address} \
         (outbound.allow)"
    )]
    Refused {
        /// The host in the URL.
        host: String,
        /// The first of its addresses.
        address: IpAddr,
    },
    /// The certificate of the server has an unknown issuer.
    #[error(
        "{host}: its certificate is not signed by a trusted authority; to trust a private one or the certificate itself, set \
         --outbound-ca-file (outbound.ca_file)"
    )]
    Untrusted {
        /// The host in the URL.
        host: String,
    },
    /// The certificate of the server is for another host.
    #[error(
        "{host}: its certificate is not valid for name {host:?}; use a host name that the certificate has"
    )]
    OtherName {
        /// The host in the URL.
        host: String,
    },
    /// The server has sent no valid response.
    #[error(transparent)]
    Http(HttpError),
    /// Resolving, connecting or the TLS handshake failed.
    #[error("{host}: {source}")]
    Io {
        /// The host in the URL.
        host: String,
        /// The cause.
        source: io::Error,
    },
}

impl OutboundError {
    /// Returns `Untrusted` or `OtherName` if that is the cause of a failed TLS handshake.
    pub fn find_distrust(host: &str, error: &io::Error) -> Option<Self> {
        let rustls::Error::InvalidCertificate(cause) = error.get_ref()?.downcast_ref()? else {
            return None;
        };
        let host = host.to_owned();
        match cause {
            // The authorities of two hubs can have the same name. Then the signature is wrong.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                Some(Self::Untrusted { host })
            }
            CertificateError::Other(other) => matches!(
                other.0.downcast_ref(),
                Some(webpki::Error::CaUsedAsEndEntity | webpki::Error::UnsupportedCertVersion)
            )
            .then_some(Self::Untrusted { host }),
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Some(Self::OtherName { host })
            }
            _ => None,
        }
    }

    fn io(host: &str, source: io::Error) -> Self {
        Self::Io { host: host.to_owned(), source }
    }
}

impl Outbound {
    /// Reads the additional certificate authorities, a PEM file.
    pub fn new(networks: Networks, ca_file: Option<PathBuf>) -> Result<Self, ClientError> {
        let Some(file) = ca_file else { return Ok(Self { networks, ..Self::default() }) };
        let trust = Trust { ca_file: Some(file.clone()) };
        let verifier = Arc::new(Verifier::new(&file, read_roots(&trust)?));
        let mut config = client_config(&trust, ALPN)?;
        config.dangerous().set_certificate_verifier(verifier.clone());
        let tls = Arc::new(OnceLock::from(Arc::new(config)));
        Ok(Self { networks, connect_time: None, tls, verifier: Some(verifier) })
    }

    /// Returns the same certificate authorities without a limit on addresses, for servers that the hub's own settings
    /// name.
    pub fn to_any_address(&self) -> Self {
        Self { networks: Networks::Any, ..self.clone() }
    }

    /// Refuses a URL whose host has only forbidden addresses. A name that does not resolve soon passes, because it may exist later.
    pub async fn check_url(&self, url: &str) -> Result<(), OutboundError> {
        let url: Uri = url.parse().map_err(|_| OutboundError::Url)?;
        self.check_host(url.host().ok_or(OutboundError::Url)?).await
    }

    /// Like [`Self::check_url`], for a host name or an IP address.
    pub async fn check_host(&self, host: &str) -> Result<(), OutboundError> {
        match timeout(ADDRESS_TIME_MIN, self.resolve(host, 0)).await {
            Ok(Err(error @ OutboundError::Refused { .. })) => Err(error),
            _ => Ok(()),
        }
    }

    /// Connects to a permitted address of the host. The addresses share `time_limit`, so that a silent one does not hide the
    /// others.
    pub async fn connect_tcp(
        &self,
        host: &str,
        port: u16,
        time_limit: Duration,
    ) -> Result<TcpStream, OutboundError> {
        let addresses = self.resolve(host, port).await?;
        let share = time_limit.div_f32(addresses.len() as f32).max(ADDRESS_TIME_MIN);
        let mut failure = io::ErrorKind::TimedOut.into();
        for address in addresses {
            match timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => {
                    // Requests are small and callers wait for them, so they are sent without delay.
                    let _ = stream.set_nodelay(true);
                    return Ok(stream);
                }
                Ok(Err(error)) => failure = error,
                Err(_) => {}
            }
        }
        Err(OutboundError::io(host, failure))
    }

    /// The TLS settings with the trusted authorities, and ALPN for HTTP. `host` is for the error.
    pub fn tls_config(&self, host: &str) -> Result<&Arc<ClientConfig>, OutboundError> {
        if let Some(config) = self.tls.get() {
            return Ok(config);
        }
        // A failure is not stored: the next request may find the authorities of the system.
        let config = client_config(&Trust::default(), ALPN)
            .map_err(|_| OutboundError::Untrusted { host: host.to_owned() })?;
        Ok(self.tls.get_or_init(|| Arc::new(config)))
    }

    /// Lets `config` accept any host name in a certificate for which the file of authorities vouches.
    pub fn ignore_private_names(&self, config: &mut ClientConfig) {
        if let Some(verifier) = &self.verifier {
            config.dangerous().set_certificate_verifier(Arc::new(verifier.without_names()));
        }
    }

    async fn start_tls(
        &self,
        host: &str,
        tcp: TcpStream,
    ) -> Result<Box<dyn Stream>, OutboundError> {
        let tls = TlsConnector::from(self.tls_config(host)?.clone());
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|error| OutboundError::io(host, io::Error::other(error)))?;
        let stream = tls.connect(name, tcp).await.map_err(|error| {
            OutboundError::find_distrust(host, &error).unwrap_or(OutboundError::io(host, error))
        })?;
        Ok(Box::new(stream))
    }

    /// The permitted addresses of a host, at least one.
    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, OutboundError> {
        let name = host.trim_start_matches('[').trim_end_matches(']');
        let found: Vec<SocketAddr> = lookup_host((name, port))
            .await
            .map_err(|source| OutboundError::io(host, source))?
            .collect();
        let permitted: Vec<SocketAddr> =
            found.iter().copied().filter(|address| self.networks.permit(address.ip())).collect();
        match found.first() {
            None => Err(OutboundError::io(host, io::ErrorKind::NotFound.into())),
            Some(first) if permitted.is_empty() => {
                Err(OutboundError::Refused { host: host.to_owned(), address: first.ip() })
            }
            Some(_) => Ok(permitted),
        }
    }
}

impl Connector for Outbound {
    type Error = OutboundError;

    async fn connect(&self, url: &Uri) -> Result<Box<dyn Stream>, OutboundError> {
        let (Some(scheme @ ("http" | "https")), Some(host)) = (url.scheme_str(), url.host()) else {
            return Err(OutboundError::Url);
        };
        let is_tls = scheme == "https";
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let time_limit = self.connect_time.unwrap_or(CONNECT_TIME_MAX);
        let connected = timeout(time_limit, async {
            let tcp = self.connect_tcp(host, port, time_limit).await?;
            if is_tls { self.start_tls(host, tcp).await } else { Ok(Box::new(tcp) as _) }
        });
        connected.await.map_err(|_| OutboundError::io(host, io::ErrorKind::TimedOut.into()))?
    }

    fn explain(&self, error: HttpError) -> OutboundError {
        OutboundError::Http(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowing(networks: &str) -> Outbound {
        let networks = Networks::parse([networks]).unwrap();
        Outbound::new(networks, None).unwrap()
    }

    #[tokio::test]
    async fn a_connection_is_checked_by_the_resolved_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let url = |host: &str| format!("http://{host}:{port}/").parse::<Uri>().unwrap();
        // The system resolver also treats the last three as 127.0.0.1.
        for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "127.1", "0x7f000001"] {
            let refused = allowing("").connect(&url(host)).await.map(drop);
            assert!(matches!(refused, Err(OutboundError::Refused { .. })), "{host}: {refused:?}");
            let text = refused.unwrap_err().to_string();
            assert!(text.contains("--outbound-allow"), "{text}");
            allowing("127.0.0.0/8").connect(&url(host)).await.unwrap();
            allowing("10.0.0.0/8").to_any_address().connect(&url(host)).await.unwrap();
        }
        assert!(allowing("10.0.0.0/8").connect(&url("127.0.0.1")).await.is_err());
    }
}
