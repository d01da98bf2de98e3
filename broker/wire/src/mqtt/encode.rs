//! Encodes the packets of the server.

use bytes::BufMut;

use super::packet::{Ack, Delivery, PacketId, Version};
use super::reason::ReasonCode;

/// Largest remaining length (MQTT 3.1.1 2.2.3).
pub const REMAINING_LENGTH_MAX: usize = 268_435_455;

/// Writes packets for one peer. For MQTT 3.1.1, which is the default, it omits properties and reason codes.
#[derive(Clone, Copy, Debug)]
pub struct Encoder {
    pub version: Version,
    /// The Maximum Packet Size of the peer.
    pub packet_bytes_max: u32,
}

impl Default for Encoder {
    fn default() -> Self {
        Self { version: Version::V311, packet_bytes_max: u32::MAX }
    }
}

/// A PUBLISH to write.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    pub topic: &'a str,
    pub delivery: Delivery,
    pub dup: bool,
    pub retain: bool,
    /// Encoded, without their length.
    pub properties: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> Outgoing<'a> {
    pub fn new(topic: &'a str, delivery: Delivery, payload: &'a [u8]) -> Self {
        Self { topic, delivery, dup: false, retain: false, properties: &[], payload }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishTooLarge {
    #[error("topic has {0} bytes, at most 65535 are allowed")]
    Topic(usize),
    #[error("packet has {0} bytes, more than the receiver accepts")]
    Packet(usize),
}

impl Encoder {
    /// Ignores `session_present` in a refusal (MQTT 3.1.1 3.2.2.2).
    pub fn connack(
        self,
        out: &mut impl BufMut,
        code: ReasonCode,
        session_present: bool,
        properties: &[u8],
    ) {
        out.put_u8(0x20);
        remaining_length(out, 2 + self.measure(properties));
        out.put_u8((session_present && !code.is_error()).into());
        out.put_u8(if self.version == Version::V5 { code.0 } else { code.return_code() });
        self.write_properties(out, properties);
    }

    #[inline]
    pub fn ack(self, out: &mut impl BufMut, Ack { kind, id, code }: Ack) {
        let [high, low] = id.get().to_be_bytes();
        if self.version == Version::V311 || code == ReasonCode::SUCCESS {
            out.put_slice(&[kind as u8, 2, high, low]);
        } else {
            out.put_slice(&[kind as u8, 3, high, low, code.0]);
        }
    }

    pub fn suback(self, out: &mut impl BufMut, id: PacketId, codes: &[ReasonCode]) {
        self.write_codes(out, 0x90, id, codes);
    }

    pub fn unsuback(self, out: &mut impl BufMut, id: PacketId, codes: &[ReasonCode]) {
        self.write_codes(out, 0xb0, id, if self.version == Version::V5 { codes } else { &[] });
    }

    fn write_codes(
        self,
        out: &mut impl BufMut,
        first_byte: u8,
        id: PacketId,
        codes: &[ReasonCode],
    ) {
        out.put_u8(first_byte);
        remaining_length(out, 2 + self.measure(&[]) + codes.len());
        out.put_u16(id.get());
        self.write_properties(out, &[]);
        for code in codes {
            out.put_u8(if self.version == Version::V5 {
                code.0
            } else {
                code.0.min(ReasonCode::UNSPECIFIED.0)
            });
        }
    }

    /// A server of MQTT 3.1.1 can only close the connection.
    pub fn disconnect(self, out: &mut impl BufMut, code: ReasonCode) {
        if self.version == Version::V5 {
            out.put_slice(&[0xe0, 1, code.0]);
        }
    }

    /// Writes nothing if it returns an error.
    #[inline]
    pub fn publish(
        self,
        out: &mut impl BufMut,
        publish: Outgoing<'_>,
    ) -> Result<(), PublishTooLarge> {
        let payload = publish.payload;
        self.publish_start(out, publish, 0)?;
        out.put_slice(payload);
        Ok(())
    }

    /// Like [`Self::publish`], but the caller must append `more_properties` bytes of properties in MQTT 5, and the payload.
    #[inline]
    pub fn publish_start(
        self,
        out: &mut impl BufMut,
        publish: Outgoing<'_>,
        more_properties: usize,
    ) -> Result<(), PublishTooLarge> {
        let Outgoing { topic, delivery, dup, retain, properties, payload } = publish;
        let topic_len =
            u16::try_from(topic.len()).map_err(|_| PublishTooLarge::Topic(topic.len()))?;
        let id = delivery.ack().map(|ack| ack.id);
        let all_properties =
            (self.version == Version::V5).then_some(properties.len() + more_properties);
        let length = 2
            + topic.len()
            + id.map_or(0, |_| 2)
            + all_properties.map_or(0, with_length)
            + payload.len();
        let size = 1 + with_length(length);
        if REMAINING_LENGTH_MAX < length || (self.packet_bytes_max as usize) < size {
            return Err(PublishTooLarge::Packet(size));
        }
        out.put_u8(0x30 | u8::from(dup) << 3 | delivery.qos().bits() << 1 | u8::from(retain));
        remaining_length(out, length);
        out.put_u16(topic_len);
        out.put_slice(topic.as_bytes());
        if let Some(id) = id {
            out.put_u16(id.get());
        }
        if let Some(length) = all_properties {
            remaining_length(out, length);
            out.put_slice(properties);
        }
        Ok(())
    }

    #[inline]
    fn measure(self, properties: &[u8]) -> usize {
        if self.version == Version::V5 { with_length(properties.len()) } else { 0 }
    }

    fn write_properties(self, out: &mut impl BufMut, properties: &[u8]) {
        if self.version == Version::V5 {
            remaining_length(out, properties.len());
            out.put_slice(properties);
        }
    }
}

/// The size of a field of these bytes together with its variable length.
#[inline]
fn with_length(bytes: usize) -> usize {
    bytes + 1 + bytes.max(1).ilog2() as usize / 7
}

pub fn pingresp(out: &mut impl BufMut) {
    out.put_slice(&[0xd0, 0]);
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
