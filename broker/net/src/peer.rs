//! The other end of an accepted connection.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::device_log::{Client, Protocol};

use super::admission::Login;
use super::raw_socket::RawSocket;

/// The client's address and certificate, and handles for its connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The client's address.
    pub addr: SocketAddr,
    /// The protocol of the listener, or that of the WebSocket connection.
    pub protocol: Protocol,
    /// The client's certificate, if it sent one.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// The TCP connection.
    pub raw_socket: RawSocket,
    /// Reports the login of this connection.
    pub login: Login,
}

impl Peer {
    /// The address and protocol, for the device log.
    pub fn client(&self) -> Client {
        Client { address: self.addr, protocol: self.protocol }
    }
}

impl From<SocketAddr> for Peer {
    fn from(addr: SocketAddr) -> Self {
        Self {
            addr,
            protocol: Protocol::Other,
            certificate: None,
            raw_socket: RawSocket::default(),
            login: Login::default(),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}
