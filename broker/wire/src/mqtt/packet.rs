//! The packets that a client may send. They borrow from the frame.

use std::num::NonZeroU16;

use bytes::Bytes;

use super::decode::Filters;

/// Must not be 0 (MQTT 3.1.1 2.3.1).
pub type PacketId = NonZeroU16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QoS {
    /// QoS 0.
    AtMostOnce = 0,
    /// QoS 1.
    AtLeastOnce = 1,
    /// QoS 2, which the hub does not support (device-protocols.md 2.7).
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

/// A packet from a client. PUBREC, PUBREL and PUBCOMP are rejected, because the hub does not support QoS 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet<'a> {
    Connect(Connect<'a>),
    /// CONNECT of MQTT 3.1. The hub refuses it with code 5 if the credentials are wrong, and otherwise with code 1
    /// (MQTT 3.1.1 3.1.2.2).
    ConnectV31(Connect<'a>),
    /// CONNECT of another version. The fields after the protocol level are ignored.
    UnsupportedVersion(UnsupportedVersion),
    Publish(Publish<'a>),
    Puback(PacketId),
    Subscribe {
        id: PacketId,
        /// At least one filter, with the requested QoS.
        filters: Filters<'a>,
    },
    Unsubscribe {
        id: PacketId,
        /// At least one filter. The QoS has no meaning.
        filters: Filters<'a>,
    },
    Pingreq,
    Disconnect,
}

/// An unsupported protocol version. It determines the format of the CONNACK that refuses the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsupportedVersion {
    /// An unknown protocol level, or a malformed CONNECT of MQTT 3.1. Reply with code 1 (MQTT 3.1.1 3.1.2.2).
    Level(u8),
    /// Reply with a CONNACK of MQTT 5 with reason code 0x84 (device-protocols.md 2.14).
    Five,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect<'a> {
    pub clean_session: bool,
    /// In seconds. 0 turns it off.
    pub keep_alive: u16,
    /// MQTT allows an empty client id, but the hub refuses it.
    pub client_id: &'a str,
    pub will: Option<Will<'a>>,
    pub username: Option<&'a str>,
    pub password: Option<&'a [u8]>,
}

/// The will message, which is published when the connection ends without DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will<'a> {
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
    /// Not empty. May contain `+` and `#`. MQTT forbids them in topic names, but they occur in device ids and in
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
