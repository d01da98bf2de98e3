//! Client addresses behind load balancers: the PROXY protocol, versions 1 and 2
//! (haproxy.org/download/3.2/doc/proxy-protocol.txt).

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use ipnet::IpNet;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

/// Longest header. Version 1 has at most 107 bytes; version 2 needs 52 for IPv6, and the rest is room for its
/// extensions, of which TLS details are the longest.
const HEADER_BYTES_MAX: usize = 1024;
/// Length of the shortest header, `PROXY UNKNOWN\r\n`.
const HEADER_BYTES_MIN: usize = 15;
/// Length of version 2 up to its length field.
const V2_FIXED_BYTES: usize = 16;

/// Networks whose connections begin with a PROXY protocol header. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    /// Whether connections from this address begin with a header.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(&address))
    }
}

impl FromIterator<IpNet> for TrustedProxies {
    fn from_iter<I: IntoIterator<Item = IpNet>>(networks: I) -> Self {
        Self(networks.into_iter().collect())
    }
}

/// Reads a network in CIDR notation, or a single address.
pub fn parse_network(text: &str) -> Option<IpNet> {
    let text = text.trim();
    IpNet::from_str(text).ok().or_else(|| IpAddr::from_str(text).ok().map(IpNet::from))
}

/// Why a connection from a trusted proxy cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    /// The connection ended or failed.
    #[error("failed to read the PROXY protocol header: {0}")]
    Io(#[from] io::Error),
    /// The connection does not begin with a header.
    #[error("the connection does not begin with a PROXY protocol header")]
    Malformed,
    /// The header is longer than [`HEADER_BYTES_MAX`].
    #[error("the PROXY protocol header is longer than {HEADER_BYTES_MAX} bytes")]
    TooLong,
}

/// Returns the client's address of a connection from a trusted network. Connections from this
/// machine need no header, because the command line has the same address as a proxy that runs here.
pub async fn read_client(stream: &mut TcpStream) -> Result<Option<SocketAddr>, HeaderError> {
    let peer = stream.peer_addr()?;
    if peer.ip() == stream.local_addr()?.ip() || peer.ip().to_canonical() == Ipv4Addr::LOCALHOST {
        let mut first = [0];
        // Neither TLS nor MQTT begins like a header.
        if stream.peek(&mut first).await? == 1 && !b"P\r".contains(&first[0]) {
            return Ok(Some(peer));
        }
    }
    read_header(stream).await
}

/// Reads the header, but no bytes after it. Returns the client's address. `None` for connections of the proxy itself,
/// such as health checks, and for clients whose address it does not know.
async fn read_header<S>(stream: &mut S) -> Result<Option<SocketAddr>, HeaderError>
where
    S: AsyncRead + Unpin,
{
    let mut header = [0; HEADER_BYTES_MAX];
    let mut length = 0;
    let mut missing = HEADER_BYTES_MIN;
    loop {
        let part = header.get_mut(length..length + missing).ok_or(HeaderError::TooLong)?;
        stream.read_exact(part).await?;
        length += missing;
        match ProxyHeader::parse(&header[..length], ParseConfig::default()) {
            Ok((header, _)) => {
                return Ok(header.proxied_address().map(|address| address.source));
            }
            Err(Error::BufferTooShort) => {
                missing = missing_bytes(&header[..length]).ok_or(HeaderError::Malformed)?;
            }
            Err(_) => return Err(HeaderError::Malformed),
        }
    }
}

/// The number of bytes of an incomplete header that can be read without reading beyond its end. `None` if the header is
/// complete but invalid. Version 1 ends with a line feed, and version 2 contains its length.
fn missing_bytes(header: &[u8]) -> Option<usize> {
    match header {
        [b'\r', ..] if header.len() < V2_FIXED_BYTES => Some(V2_FIXED_BYTES - header.len()),
        [b'\r', .., high, low] if header.len() == V2_FIXED_BYTES => {
            let length = u16::from_be_bytes([*high, *low]);
            (length > 0).then_some(usize::from(length))
        }
        [b'\r', ..] => None,
        _ => Some(1),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    fn v2(rest: &[&[u8]]) -> Vec<u8> {
        [&[V2], rest].concat().concat()
    }

    /// Returns the client's address and the bytes after the header, or the error text.
    async fn read(header: &[u8]) -> Result<(Option<String>, String), String> {
        let mut stream = Cursor::new([header, b"\x10first packet"].concat());
        let address = read_header(&mut stream).await.map_err(|error| error.to_string())?;
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.unwrap();
        Ok((address.map(|address| address.to_string()), rest))
    }

    #[tokio::test]
    async fn the_header_names_the_client_and_nothing_behind_it_is_read() {
        let extension = [&[0x05, 0, 200][..], &[7; 200]].concat();
        for (header, address) in [
            (b"PROXY TCP4 203.0.113.7 10.0.0.1 52953 8883\r\n".to_vec(), Some("203.0.113.7:52953")),
            (b"PROXY TCP6 2001:db8::7 ::1 52953 443\r\n".to_vec(), Some("[2001:db8::7]:52953")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ffff::1 ffff::2 1 2\r\n".to_vec(), None),
            (
                v2(&[&[0x21, 0x11, 0, 12, 203, 0, 113, 7, 10, 0, 0, 1, 1, 0, 2, 0]]),
                Some("203.0.113.7:256"),
            ),
            (
                v2(&[&[0x21, 0x11, 0, 215, 203, 0, 113, 7, 10, 0, 0, 1, 1, 0, 2, 0], &extension]),
                Some("203.0.113.7:256"),
            ),
            (v2(&[&[0x20, 0, 0, 0]]), None),
            (v2(&[&[0x20, 0, 0, 3, 4, 0, 0]]), None),
        ] {
            let expected = (address.map(str::to_owned), "\x10first packet".to_owned());
            assert_eq!(read(&header).await, Ok(expected), "{header:?}");
        }
    }

    #[tokio::test]
    async fn anything_else_is_refused_within_the_bound() {
        for (header, why) in [
            (b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03".to_vec(), "does not begin"),
            (b"PROXY TCP4 203.0.113.7 10.0.0.1 99999 8883\r\n".to_vec(), "does not begin"),
            ([&b"PROXY TCP4 "[..], &[b'1'; 200]].concat(), "does not begin"),
            (v2(&[&[0x21, 0x11, 0xff, 0xff], &[0; 2000]]), "longer than 1024"),
            (v2(&[&[0x21, 0x11, 0, 4, 1, 2, 3, 4]]), "does not begin"),
            (v2(&[&[0x21, 0x11, 0, 0]]), "does not begin"),
        ] {
            let outcome = read(&header).await;
            assert!(
                outcome.as_ref().is_err_and(|text| text.contains(why)),
                "{header:?} {outcome:?}"
            );
        }
        let cut = read_header(&mut Cursor::new(b"PROXY TCP4 203")).await;
        assert!(matches!(cut, Err(HeaderError::Io(_))), "{cut:?}");
    }

    #[test]
    fn networks_are_cidr_or_single_addresses() {
        let networks =
            ["10.0.0.0/8", "192.0.2.1", "2001:db8::/32"].map(|t| parse_network(t).unwrap());
        let proxies = TrustedProxies::from_iter(networks);
        for (address, trusted) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("11.0.0.1", false),
            ("192.0.2.1", true),
            ("192.0.2.2", false),
            ("2001:db8:1::1", true),
            ("::1", false),
        ] {
            assert_eq!(proxies.contains(address.parse().unwrap()), trusted, "{address}");
        }
        assert_eq!(parse_network("10.0.0.0/33"), None);
        assert_eq!(parse_network("balancer"), None);
    }
}
