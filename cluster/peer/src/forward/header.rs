//! The signed header of a forwarded connection, in version 2 of the PROXY protocol
//! (haproxy.org/download/3.2/doc/proxy-protocol.txt).

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ironhub_cluster::NodeId;
use parking_lot::RwLock;
use proxy_header::{ParseConfig, ProxiedAddress, ProxyHeader, Tlv};
use ring::hmac;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::limits::LISTENER_NAME_MAX;
use crate::secrets::{Authority, Secrets};

/// Length of a header up to its length field.
const FIXED_BYTES: usize = 16;
/// Longest header: two IPv6 addresses and the fields below.
const HEADER_BYTES_MAX: usize = 256;
/// Length of the signature. It is the last field.
const SIGNATURE_BYTES: usize = 32;

// The range 0xE0 to 0xEF is for private use.
const LISTENER: u8 = 0xe0;
/// Sending node, receiving node and term, 8 bytes each.
const ROUTE: u8 = 0xe1;
const SIGNATURE: u8 = 0xe2;

/// The keys that sign the headers of forwarded connections. All members derive them from their authorities. Clones
/// share the keys.
#[derive(Clone, Default)]
pub struct ForwardingKeys(Arc<RwLock<Vec<hmac::Key>>>);

impl ForwardingKeys {
    /// The keys of these secrets.
    pub fn new(secrets: &Secrets) -> Self {
        let keys = Self::default();
        keys.replace(secrets);
        keys
    }

    pub(crate) fn replace(&self, secrets: &Secrets) {
        *self.0.write() = secrets.authorities.iter().map(derive_key).collect();
    }

    /// Signs with the oldest key, which every member knows, even if it missed a renewal.
    fn sign(&self, text: &[u8]) -> Option<hmac::Tag> {
        self.0.read().last().map(|key| hmac::sign(key, text))
    }

    fn verify(&self, text: &[u8], signature: &[u8]) -> bool {
        self.0.read().iter().any(|key| hmac::verify(key, text, signature).is_ok())
    }
}

fn derive_key(authority: &Authority) -> hmac::Key {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, authority.key.trim().as_bytes());
    let key = hmac::sign(&secret, b"ironhub forwarded connections");
    hmac::Key::new(hmac::HMAC_SHA256, key.as_ref())
}

impl fmt::Debug for ForwardingKeys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ForwardingKeys")
    }
}

/// Describes a forwarded connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Address of the client.
    pub(super) client: SocketAddr,
    /// Address that the client connected to.
    pub(super) local: SocketAddr,
    /// Name of the listener that the client connected to.
    pub(super) listener: String,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) term: u64,
}

pub(super) fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl Header {
    /// Encodes and signs the header. The name of the listener is truncated if it is too long.
    pub(super) fn encode(&self, keys: &ForwardingKeys) -> io::Result<Vec<u8>> {
        let (client, local) = same_family(self.client, self.local);
        let mut header = ProxyHeader::with_address(ProxiedAddress::stream(client, local));
        let listener = self.listener.as_bytes();
        let listener = &listener[..listener.len().min(LISTENER_NAME_MAX)];
        let route = [self.from.0, self.to.0, self.term].map(u64::to_be_bytes).concat();
        header.append_tlv(Tlv::Custom(LISTENER, listener.into()));
        header.append_tlv(Tlv::Custom(ROUTE, route.into()));
        header.append_tlv(Tlv::Custom(SIGNATURE, (&[0; SIGNATURE_BYTES][..]).into()));
        let mut bytes = vec![0; HEADER_BYTES_MAX];
        let length =
            header.encode_to_slice_v2(&mut bytes).map_err(|_| invalid("the header is too long"))?;
        bytes.truncate(length);
        let signed = length - SIGNATURE_BYTES;
        let signature = keys.sign(&bytes[..signed]).ok_or_else(|| invalid("there is no key"))?;
        bytes[signed..].copy_from_slice(signature.as_ref());
        Ok(bytes)
    }

    /// Checks the signature and decodes the header.
    pub(super) fn decode(bytes: &[u8], keys: &ForwardingKeys) -> Option<Self> {
        // The signature is checked first, so that only headers of members are parsed.
        let signed = bytes.len().checked_sub(SIGNATURE_BYTES)?;
        if !keys.verify(&bytes[..signed], &bytes[signed..]) {
            return None;
        }
        let (header, length) = ProxyHeader::parse(bytes, ParseConfig::default()).ok()?;
        if length != bytes.len() {
            return None;
        }
        let addresses = header.proxied_address()?;
        let route = find_field(&header, ROUTE)?;
        let ([from, to, term, ..], _) = route.as_chunks() else { return None };
        Some(Self {
            client: canonical(addresses.source),
            local: canonical(addresses.destination),
            listener: String::from_utf8(find_field(&header, LISTENER)?).ok()?,
            from: NodeId(u64::from_be_bytes(*from)),
            to: NodeId(u64::from_be_bytes(*to)),
            term: u64::from_be_bytes(*term),
        })
    }
}

fn find_field(header: &ProxyHeader<'_>, kind: u8) -> Option<Vec<u8>> {
    header.tlvs().find_map(|field| match field {
        Ok(Tlv::Custom(it, value)) if it == kind => Some(value.into_owned()),
        _ => None,
    })
}

/// Reads a header, but no bytes after it.
pub(super) async fn read<S>(stream: &mut S, keys: &ForwardingKeys) -> io::Result<Header>
where
    S: AsyncRead + Unpin,
{
    let mut bytes = [0; HEADER_BYTES_MAX];
    stream.read_exact(&mut bytes[..FIXED_BYTES]).await?;
    let length = FIXED_BYTES + usize::from(u16::from_be_bytes([bytes[14], bytes[15]]));
    let rest =
        bytes.get_mut(FIXED_BYTES..length).ok_or_else(|| invalid("the header is too long"))?;
    stream.read_exact(rest).await?;
    Header::decode(&bytes[..length], keys)
        .ok_or_else(|| invalid("the signature of a forwarded connection is wrong"))
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Converts two addresses to the same family, as the header requires. A load balancer may report an IPv4 client on an
/// IPv6 connection.
fn same_family(one: SocketAddr, other: SocketAddr) -> (SocketAddr, SocketAddr) {
    let one = canonical(one);
    let other = canonical(other);
    if one.is_ipv4() == other.is_ipv4() {
        return (one, other);
    }
    (to_ipv6(one), to_ipv6(other))
}

fn to_ipv6(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keys(secrets: &[&str]) -> ForwardingKeys {
        let authority =
            |key: &&str| Authority { certificate: String::new(), key: (*key).to_owned() };
        let authorities = secrets.iter().map(authority).collect();
        ForwardingKeys::new(&Secrets { authorities, tokens: Vec::new() })
    }

    fn header() -> Header {
        Header {
            client: "203.0.113.7:50000".parse().unwrap(),
            local: "10.0.0.2:8883".parse().unwrap(),
            listener: "mqtts".into(),
            from: NodeId(2),
            to: NodeId(1),
            term: 7,
        }
    }

    fn address() -> impl Strategy<Value = SocketAddr> {
        let v4 = any::<([u8; 4], u16)>().prop_map(SocketAddr::from);
        let v6 = any::<([u8; 16], u16)>().prop_map(SocketAddr::from).prop_map(canonical);
        prop_oneof![v4, v6]
    }

    #[test]
    fn every_changed_byte_is_noticed() {
        let key = keys(&["secret"]);
        let bytes = header().encode(&key).unwrap();
        assert_eq!(Header::decode(&bytes, &key), Some(header()));
        assert_eq!(Header::decode(&bytes, &keys(&["other"])), None);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(Header::decode(&changed, &key), None, "byte {at}");
        }
    }

    #[test]
    fn members_understand_each_other_during_a_renewal() {
        let before = keys(&["old"]);
        let during = keys(&["new", "old"]);
        let after = keys(&["new"]);
        for (from, to, is_valid) in [
            (&before, &during, true),
            (&during, &before, true),
            (&after, &during, true),
            (&before, &after, false),
        ] {
            let bytes = header().encode(from).unwrap();
            assert_eq!(Header::decode(&bytes, to).is_some(), is_valid);
        }
    }

    proptest! {
        #[test]
        fn headers_round_trip(
            client in address(), local in address(), listener in "[a-z/]{0,64}", numbers: [u64; 3],
        ) {
            let [from, to, term] = numbers;
            let header = Header { client, local, listener, from: NodeId(from), to: NodeId(to), term };
            let key = keys(&["secret"]);
            prop_assert_eq!(Header::decode(&header.encode(&key).unwrap(), &key), Some(header));
        }

        #[test]
        fn signed_random_bytes_cause_no_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300), fields: bool) {
            let key = keys(&["secret"]);
            if fields {
                let valid = header().encode(&key).unwrap();
                bytes.splice(0..0, valid[..FIXED_BYTES].iter().copied());
            }
            let signature = key.sign(&bytes).unwrap();
            bytes.extend(signature.as_ref());
            let _ = Header::decode(&bytes, &key);
        }
    }
}
