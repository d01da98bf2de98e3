//! The addresses that outbound requests may reach.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;

use crate::proxy::parse_network;

/// IPv4 networks that are not public: IANA's special-purpose registry (RFC 6890), multicast, and the address at which
/// Azure's virtual machines reach their host.
const INTERNAL_V4: &[(Ipv4Addr, u32)] = &[
    (Ipv4Addr::new(0, 0, 0, 0), 8),
    (Ipv4Addr::new(10, 0, 0, 0), 8),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
    (Ipv4Addr::new(127, 0, 0, 0), 8),
    (Ipv4Addr::new(168, 63, 129, 16), 32),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
    (Ipv4Addr::new(172, 16, 0, 0), 12),
    (Ipv4Addr::new(192, 0, 0, 0), 24),
    (Ipv4Addr::new(192, 0, 2, 0), 24),
    (Ipv4Addr::new(192, 88, 99, 0), 24),
    (Ipv4Addr::new(192, 168, 0, 0), 16),
    (Ipv4Addr::new(198, 18, 0, 0), 15),
    (Ipv4Addr::new(198, 51, 100, 0), 24),
    (Ipv4Addr::new(203, 0, 113, 0), 24),
    // Multicast, reserved, broadcast.
    (Ipv4Addr::new(224, 0, 0, 0), 3),
];

/// Networks inside 2000::/3 that are not public: protocol assignments with Teredo, documentation, 6to4, documentation.
const INTERNAL_V6: &[(Ipv6Addr, u32)] = &[
    (Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0), 23),
    (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0), 32),
    (Ipv6Addr::new(0x2002, 0, 0, 0, 0, 0, 0, 0), 16),
    (Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 0), 20),
];

/// The addresses to which connections are permitted. The default is public addresses only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Networks {
    /// Every address.
    Any,
    /// Public addresses and these networks.
    Public(Arc<[IpNet]>),
}

impl Default for Networks {
    fn default() -> Self {
        Self::Public(Arc::default())
    }
}

/// A text that is not a network.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or a network such as 10.0.0.0/8")]
pub struct InvalidNetwork(String);

impl Networks {
    /// Permits public addresses and these networks, such as `10.0.0.0/8`, or single addresses. Skips empty texts.
    pub fn parse<T: AsRef<str>>(
        allowed: impl IntoIterator<Item = T>,
    ) -> Result<Self, InvalidNetwork> {
        let mut networks = Vec::new();
        for text in allowed {
            let text = text.as_ref().trim();
            if !text.is_empty() {
                networks.push(parse_network(text).ok_or_else(|| InvalidNetwork(text.into()))?);
            }
        }
        Ok(Self::Public(networks.into()))
    }

    /// Returns whether connections to an address are permitted.
    pub fn permit(&self, address: IpAddr) -> bool {
        let Self::Public(allowed) = self else { return true };
        let address = destination(address);
        is_public(address) || allowed.iter().any(|network| network.contains(&address))
    }
}

/// Converts IPv6 addresses that stand for an IPv4 address: mapped (RFC 4291) or by NAT64 (RFC 6052).
fn destination(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if v6.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            let [.., a, b, c, d] = v6.octets();
            Ipv4Addr::new(a, b, c, d).into()
        }
        address => address,
    }
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !INTERNAL_V4
            .iter()
            .any(|(network, length)| (v4.to_bits() ^ network.to_bits()).leading_zeros() >= *length),
        IpAddr::V6(v6) => {
            // Only 2000::/3 is global unicast; loopback, unique local, link local and multicast are outside of it.
            v6.segments()[0] >> 13 == 1
                && !INTERNAL_V6.iter().any(|(network, length)| {
                    (v6.to_bits() ^ network.to_bits()).leading_zeros() >= *length
                })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_addresses_are_permitted_without_a_setting() {
        let networks = Networks::default();
        for public in ["1.1.1.1", "172.32.0.1", "100.128.0.1", "168.63.129.17", "2606:4700::1"] {
            assert!(networks.permit(public.parse().unwrap()), "{public}");
        }
        for internal in [
            "0.0.0.0",
            "10.1.2.3",
            "100.100.100.200",
            "127.0.0.1",
            "168.63.129.16",
            "169.254.169.254",
            "172.31.255.255",
            "192.168.1.1",
            "224.0.0.1",
            "255.255.255.255",
            "::",
            "::1",
            "::7f00:1",
            "::ffff:10.0.0.1",
            "64:ff9b::a00:1",
            "64:ff9b:1::1",
            "2002:a00:1::",
            "2001:db8::1",
            "fc00::1",
            "fd00:ec2::254",
            "fe80::1",
            "fec0::1",
            "ff02::1",
        ] {
            assert!(!networks.permit(internal.parse().unwrap()), "{internal}");
        }
        assert!(networks.permit("64:ff9b::101:101".parse().unwrap()), "1.1.1.1 by NAT64");
    }

    #[test]
    fn a_setting_allows_networks_and_single_addresses() {
        let networks = Networks::parse(["10.0.0.0/8", " 127.0.0.1", "", "fd00::/8"]).unwrap();
        for (address, expected) in [
            ("10.9.9.9", true),
            ("::ffff:10.9.9.9", true),
            ("127.0.0.1", true),
            ("127.0.0.2", false),
            ("fd00::1", true),
            ("192.168.0.1", false),
        ] {
            assert_eq!(networks.permit(address.parse().unwrap()), expected, "{address}");
        }
        for wrong in ["localhost", "10.0.0.0/33", "10.0.0"] {
            let error = Networks::parse([wrong]).unwrap_err();
            assert!(error.to_string().contains(wrong), "{error}");
        }
    }
}
