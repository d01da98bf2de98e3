//! Requests to other servers: webhooks, and containers for imports, exports and storage endpoints.
//!
//! Services choose the addresses, so a request may reach only public addresses and the networks in the setting
//! `outbound.allow`. The address is checked after the host name was resolved, and the connection goes to the checked
//! address. Redirects and the proxy settings of the environment are ignored, because both would connect to an address
//! that was not checked. All outbound requests must use this module.

mod networks;
#[cfg(feature = "cloud-storage")]
mod objects;
#[cfg(feature = "cloud-storage")]
mod progress;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use ironhub_client::tls::Trust;
pub use networks::{InvalidNetwork, Networks};
#[cfg(feature = "cloud-storage")]
pub use objects::ObjectClient;

/// Limit for resolving a name and connecting to it, together.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(15);

/// The rules and certificate authorities of outbound requests. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Outbound {
    networks: Networks,
    trust: Trust,
    /// The content of the PEM file in `trust`.
    authorities: Option<Arc<[u8]>>,
}

/// Why a connection could not be made.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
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
    /// Resolving or connecting failed.
    #[error("{host}: {source}")]
    Io {
        /// The host in the URL.
        host: String,
        /// The cause.
        source: io::Error,
    },
}

impl ConnectError {
    fn io(host: &str, source: io::Error) -> Self {
        Self::Io { host: host.to_owned(), source }
    }
}

impl Outbound {
    /// Reads the additional certificate authorities, a PEM file.
    pub fn new(networks: Networks, ca_file: Option<PathBuf>) -> io::Result<Self> {
        let authorities = ca_file.as_ref().map(std::fs::read).transpose()?.map(Arc::from);
        Ok(Self { networks, trust: Trust { ca_file }, authorities })
    }

    /// Returns the same certificate authorities without a limit on addresses, for servers that the hub's own settings
    /// name.
    pub fn to_any_address(&self) -> Self {
        Self { networks: Networks::Any, ..self.clone() }
    }

    /// The certificate authorities of TLS connections.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Connects to a permitted address of the host. An IPv6 address may be in brackets.
    pub async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, ConnectError> {
        let connected = timeout(CONNECT_TIME_MAX, async {
            let addresses = self.resolve(host, port).await?;
            TcpStream::connect(&*addresses).await.map_err(|source| ConnectError::io(host, source))
        });
        let stream = connected
            .await
            .map_err(|_| ConnectError::io(host, io::ErrorKind::TimedOut.into()))??;
        // Requests are small and callers wait for them, so they are sent without delay.
        let _ = stream.set_nodelay(true);
        Ok(stream)
    }

    /// The permitted addresses of a host, at least one.
    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, ConnectError> {
        let name = host.trim_start_matches('[').trim_end_matches(']');
        let found: Vec<SocketAddr> = lookup_host((name, port))
            .await
            .map_err(|source| ConnectError::io(host, source))?
            .collect();
        let permitted: Vec<SocketAddr> =
            found.iter().copied().filter(|address| self.networks.permit(address.ip())).collect();
        match found.first() {
            None => Err(ConnectError::io(host, io::ErrorKind::NotFound.into())),
            Some(first) if permitted.is_empty() => {
                Err(ConnectError::Refused { host: host.to_owned(), address: first.ip() })
            }
            Some(_) => Ok(permitted),
        }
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
        // The system resolver also treats the last three as 127.0.0.1.
        for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "127.1", "0x7f000001"] {
            let refused = allowing("").connect(host, port).await;
            assert!(matches!(refused, Err(ConnectError::Refused { .. })), "{host}: {refused:?}");
            let text = refused.unwrap_err().to_string();
            assert!(text.contains("--outbound-allow"), "{text}");
            allowing("127.0.0.0/8").connect(host, port).await.unwrap();
            allowing("10.0.0.0/8").to_any_address().connect(host, port).await.unwrap();
        }
        assert!(allowing("10.0.0.0/8").connect("127.0.0.1", port).await.is_err());
    }
}
