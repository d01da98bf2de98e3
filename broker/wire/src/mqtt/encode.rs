//! Encodes the packets of the server.

use bytes::BufMut;

use super::packet::{Delivery, PacketId, QoS};

/// The return code of CONNACK (MQTT 3.1.1 3.2.2.3). The hub does not use codes 2 and 4, because SDKs stop reconnecting
/// after them (device-protocols.md 2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnackCode {
    Accepted = 0,
    UnacceptableProtocol = 1,
    /// Clients try again later.
    ServerUnavailable = 3,
    /// The credentials, the client id or the user name are wrong.
    NotAuthorized = 5,
}

/// Ignores `session_present` unless the code is [`ConnackCode::Accepted`] (MQTT 3.1.1 3.2.2.2).
pub fn connack(out: &mut impl BufMut, code: ConnackCode, session_present: bool) {
    let code = code as u8;
    out.put_slice(&[0x20, 2, u8::from(session_present && code == 0), code]);
}

/// Appends a CONNACK of MQTT 5 with reason code 0x84, unsupported protocol version (MQTT 5.0 3.2.2.2).
pub fn connack_v5_unsupported(out: &mut impl BufMut) {
    // Flags, reason code, length of the properties.
    out.put_slice(&[0x20, 3, 0, 0x84, 0]);
}

pub fn puback(out: &mut impl BufMut, id: PacketId) {
    let [high, low] = id.get().to_be_bytes();
    out.put_slice(&[0x40, 2, high, low]);
}

pub fn unsuback(out: &mut impl BufMut, id: PacketId) {
    let [high, low] = id.get().to_be_bytes();
    out.put_slice(&[0xb0, 2, high, low]);
}

pub fn pingresp(out: &mut impl BufMut) {
    out.put_slice(&[0xd0, 0]);
}

/// `codes` contains the granted QoS of each filter, or `None` if it is refused (0x80).
pub fn suback(out: &mut impl BufMut, id: PacketId, codes: &[Option<QoS>]) {
    out.put_u8(0x90);
    remaining_length(out, 2 + codes.len());
    out.put_u16(id.get());
    for code in codes {
        out.put_u8(code.map_or(0x80, QoS::bits));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishTooLarge {
    #[error("topic has {0} bytes, at most 65535 are allowed")]
    Topic(usize),
    #[error("packet has {0} bytes, at most {REMAINING_LENGTH_MAX} are allowed")]
    Packet(usize),
}

/// Largest remaining length (MQTT 3.1.1 2.2.3).
pub const REMAINING_LENGTH_MAX: usize = 268_435_455;

/// Appends a PUBLISH without its payload. The caller sends `payload_len` bytes of payload after it, so that large
/// payloads are not copied. Writes nothing if it returns an error.
pub fn publish_header(
    out: &mut impl BufMut,
    topic: &str,
    delivery: Delivery,
    dup: bool,
    retain: bool,
    payload_len: usize,
) -> Result<(), PublishTooLarge> {
    let topic_len = u16::try_from(topic.len()).map_err(|_| PublishTooLarge::Topic(topic.len()))?;
    let (qos, id) = match delivery {
        Delivery::AtMostOnce => (QoS::AtMostOnce, None),
        Delivery::AtLeastOnce(id) => (QoS::AtLeastOnce, Some(id)),
        Delivery::ExactlyOnce(id) => (QoS::ExactlyOnce, Some(id)),
    };
    let before = 2 + topic.len() + if id.is_some() { 2 } else { 0 };
    let length = before.saturating_add(payload_len);
    if REMAINING_LENGTH_MAX < length {
        return Err(PublishTooLarge::Packet(length));
    }
    out.put_u8(0x30 | u8::from(dup) << 3 | qos.bits() << 1 | u8::from(retain));
    remaining_length(out, length);
    out.put_u16(topic_len);
    out.put_slice(topic.as_bytes());
    if let Some(id) = id {
        out.put_u16(id.get());
    }
    Ok(())
}

/// Returns the size of the first packet in `bytes`, or the length of `bytes` if its header is incomplete.
pub fn first_packet_size(bytes: &[u8]) -> usize {
    let mut length = 0;
    for (at, byte) in bytes.iter().skip(1).take(4).enumerate() {
        length |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return 2 + at + length;
        }
    }
    bytes.len()
}

pub(super) fn remaining_length(out: &mut impl BufMut, mut length: usize) {
    while 0x80 <= length {
        out.put_u8((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    out.put_u8(length as u8);
}
