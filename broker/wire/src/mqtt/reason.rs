//! The reason codes of MQTT 5.0 §2.4. [`Encoder`](super::encode::Encoder) translates them for MQTT 3.1.1.

use super::packet::QoS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReasonCode(pub u8);

impl ReasonCode {
    pub const SUCCESS: Self = Self(0x00);
    pub const NO_SUBSCRIPTION: Self = Self(0x11);
    pub const UNSPECIFIED: Self = Self(0x80);
    pub const MALFORMED: Self = Self(0x81);
    pub const PROTOCOL_ERROR: Self = Self(0x82);
    /// The packet is valid, but the hub does not accept it.
    pub const IMPLEMENTATION_SPECIFIC: Self = Self(0x83);
    pub const UNSUPPORTED_VERSION: Self = Self(0x84);
    pub const INVALID_CLIENT_ID: Self = Self(0x85);
    pub const BAD_PASSWORD: Self = Self(0x86);
    pub const NOT_AUTHORIZED: Self = Self(0x87);
    pub const UNAVAILABLE: Self = Self(0x88);
    pub const BUSY: Self = Self(0x89);
    pub const SHUTTING_DOWN: Self = Self(0x8b);
    pub const BAD_AUTHENTICATION_METHOD: Self = Self(0x8c);
    pub const KEEP_ALIVE_TIMEOUT: Self = Self(0x8d);
    pub const TAKEN_OVER: Self = Self(0x8e);
    pub const INVALID_FILTER: Self = Self(0x8f);
    pub const INVALID_TOPIC: Self = Self(0x90);
    pub const UNKNOWN_PACKET_ID: Self = Self(0x92);
    pub const RECEIVE_MAXIMUM_EXCEEDED: Self = Self(0x93);
    pub const INVALID_ALIAS: Self = Self(0x94);
    pub const TOO_LARGE: Self = Self(0x95);
    pub const QUOTA_EXCEEDED: Self = Self(0x97);
    pub const ADMINISTRATIVE_ACTION: Self = Self(0x98);
    pub const INVALID_PAYLOAD_FORMAT: Self = Self(0x99);
    pub const UNSUPPORTED_QOS: Self = Self(0x9b);
    pub const MAXIMUM_CONNECT_TIME: Self = Self(0xa0);

    /// In a SUBACK.
    pub fn granted(qos: QoS) -> Self {
        Self(qos.bits())
    }

    pub fn is_error(self) -> bool {
        self.0 >= 0x80
    }

    /// The code in a CONNACK of MQTT 3.1.1 (§3.2.2.3). It is never 4, after which SDKs stop reconnecting (device-protocols.md 2.2).
    pub fn return_code(self) -> u8 {
        match self {
            Self::SUCCESS => 0,
            Self::UNSUPPORTED_VERSION => 1,
            Self::INVALID_CLIENT_ID => 2,
            Self::UNAVAILABLE | Self::BUSY | Self::QUOTA_EXCEEDED => 3,
            _ => 5,
        }
    }
}
