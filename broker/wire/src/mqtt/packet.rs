//! The packets that a client may send. They borrow from the frame.

use std::num::NonZeroU16;

use bytes::Bytes;

use super::decode::Filters;
use super::properties::Properties;
use super::reason::ReasonCode;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    #[default]
    V311,
    V5,
}

/// Must not be 0 (MQTT 3.1.1 2.3.1).
pub type PacketId = NonZeroU16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QoS {
    /// QoS 0.
    AtMostOnce = 0,
    /// QoS 1.
    AtLeastOnce = 1,
    /// QoS 2, which only free topics support (device-protocols.md 2.7).
    ExactlyOnce = 2,
}

impl QoS {
    /// Returns `None` for 3, which is malformed (MQTT 3.1.1 3.3.1.2).
    pub fn from_bits(bits: u8) -> Option<Self> {
        match bits {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }

    pub fn bits(self) -> u8 {
        self as u8
    }
}

/// A packet from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet<'a> {
    Connect(Connect<'a>),
    /// CONNECT of MQTT 3.1. The hub refuses it with code 5 if the credentials are wrong, and otherwise with code 1
    /// (MQTT 3.1.1 3.1.2.2).
    ConnectV31(Connect<'a>),
    /// CONNECT with this unknown protocol level, or a malformed one of MQTT 3.1. Reply with code 1 (MQTT 3.1.1 3.1.2.2).
    UnsupportedVersion(u8),
    Publish(Publish<'a>),
    Ack(Ack),
    Subscribe {
        id: PacketId,
        /// At least one filter, with its options.
        filters: Filters<'a>,
    },
    Unsubscribe {
        id: PacketId,
        /// At least one filter. The options have no meaning.
        filters: Filters<'a>,
    },
    Pingreq,
    Disconnect {
        /// With any other code than success, the will is published.
        code: ReasonCode,
        session_expiry: Option<u32>,
    },
}

/// The same in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub kind: AckKind,
    pub id: PacketId,
    pub code: ReasonCode,
}

/// Its value is the first byte of the packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckKind {
    Puback = 0x40,
    Pubrec = 0x50,
    Pubrel = 0x62,
    Pubcomp = 0x70,
}

impl AckKind {
    /// The packet for a success.
    pub fn of(self, id: PacketId) -> Ack {
        Ack { kind: self, id, code: ReasonCode::SUCCESS }
    }
}

/// MQTT 5.0 §3.8.3.1. MQTT 3.1.1 has only the QoS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterOptions {
    pub qos: QoS,
    pub no_local: bool,
    pub retain_as_published: bool,
    /// 0, 1 or 2.
    pub retain_handling: u8,
    pub identifier: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect<'a> {
    pub version: Version,
    pub properties: Properties<'a>,
    /// Clean Start in MQTT 5.
    pub clean_session: bool,
    /// In seconds. 0 turns it off.
    pub keep_alive: u16,
    /// Only an account may leave it empty.
    pub client_id: &'a str,
    pub will: Option<Will<'a>>,
    pub username: Option<&'a str>,
    pub password: Option<&'a [u8]>,
}

/// The will message, which is published when the connection ends without DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will<'a> {
    pub properties: Properties<'a>,
    pub topic: &'a str,
    /// At most 65535 bytes.
    pub payload: Bytes,
    pub qos: QoS,
    pub retain: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish<'a> {
    /// The client has sent this message before. Never set with QoS 0 (MQTT 3.1.1 3.3.1.1).
    pub dup: bool,
    pub retain: bool,
    pub delivery: Delivery,
    pub properties: Properties<'a>,
    /// Empty only with a topic alias. May contain `+` and `#`. MQTT forbids them in topic names, but they occur in device ids and in
    /// property values that some SDKs do not encode (device-protocols.md 1.1, 2.6).
    pub topic: &'a str,
    /// A slice of the frame.
    pub payload: Bytes,
}

/// The QoS and the packet identifier of a PUBLISH. There is no identifier with QoS 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    AtMostOnce,
    AtLeastOnce(PacketId),
    ExactlyOnce(PacketId),
}

impl Delivery {
    pub fn qos(self) -> QoS {
        match self {
            Self::AtMostOnce => QoS::AtMostOnce,
            Self::AtLeastOnce(_) => QoS::AtLeastOnce,
            Self::ExactlyOnce(_) => QoS::ExactlyOnce,
        }
    }

    /// The packet with which the receiver answers.
    #[inline]
    pub fn ack(self) -> Option<Ack> {
        match self {
            Self::AtMostOnce => None,
            Self::AtLeastOnce(id) => Some(AckKind::Puback.of(id)),
            Self::ExactlyOnce(id) => Some(AckKind::Pubrec.of(id)),
        }
    }
}
