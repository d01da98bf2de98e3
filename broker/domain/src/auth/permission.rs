//! Permissions of shared access policies (service-protocols.md 1.1).

use std::fmt;
use std::ops::BitOr;

use crate::error::{HubError, truncate};

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Permissions(u8);

impl Permissions {
    pub const NONE: Self = Self(0);
    /// Read identities.
    pub const REGISTRY_READ: Self = Self(1);
    /// Create, change and delete identities.
    pub const REGISTRY_WRITE: Self = Self(2);
    /// Use the endpoints for services: events, twins, direct methods and C2D messages.
    pub const SERVICE_CONNECT: Self = Self(4);
    /// Connect as any device.
    pub const DEVICE_CONNECT: Self = Self(8);
    /// The permissions of Azure IoT Hub, which the owner's policy always has.
    pub const ALL: Self = Self(15);
    /// Connect as an adapter (gateway.md 3). Not among [`ALL`](Self::ALL), so no policy has it unless an operator adds it.
    pub const GATEWAY_CONNECT: Self = Self(16);

    const KNOWN_BITS: u8 = 31;

    /// The stored form. Bit 0: RegistryRead, 1: RegistryWrite, 2: ServiceConnect, 3: DeviceConnect, 4: GatewayConnect.
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// Reads the stored form and ignores unknown bits.
    pub const fn from_bits(bits: u8) -> Self {
        Self(bits & Self::KNOWN_BITS)
    }

    /// Whether this set contains all permissions of `wanted`.
    pub const fn contains(self, wanted: Self) -> bool {
        self.0 & wanted.0 == wanted.0
    }

    /// Parses permission names separated by commas. Letter case and order do not matter.
    pub fn parse(text: &str) -> Result<Self, HubError> {
        text.split(',').map(str::trim).try_fold(Self::NONE, |all, name| {
            let known = Self::NAMES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
            let excerpt = truncate(name, 64);
            let (flag, _) = known.ok_or_else(|| {
                HubError::InvalidArgument(format!(
                    "permission {excerpt:?} must be one of: RegistryRead, RegistryWrite, ServiceConnect, DeviceConnect, \
                     GatewayConnect"
                ))
            })?;
            Ok(all | *flag)
        })
    }

    const NAMES: [(Self, &'static str); 5] = [
        (Self::REGISTRY_READ, "RegistryRead"),
        (Self::REGISTRY_WRITE, "RegistryWrite"),
        (Self::SERVICE_CONNECT, "ServiceConnect"),
        (Self::DEVICE_CONNECT, "DeviceConnect"),
        (Self::GATEWAY_CONNECT, "GatewayConnect"),
    ];
}

impl BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The names separated by `, `, or `nothing` for the empty set.
impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> =
            Self::NAMES.iter().filter(|(flag, _)| self.contains(*flag)).map(|(_, n)| *n).collect();
        f.write_str(if names.is_empty() { "nothing".into() } else { names.join(", ") }.as_str())
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Permissions({self})")
    }
}
