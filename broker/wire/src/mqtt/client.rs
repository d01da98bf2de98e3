//! The client side of MQTT 3.1.1, with QoS 0 and 1: encodes the packets of a device and decodes those of the hub.
//!
//! PUBLISH and PUBACK are the same in both directions; use [`super::encode`] for them.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::decode::{DecodeError, Input, publish};
use super::encode::remaining_length;
use super::framer::{Frame, PACKET_BYTES_MAX, PacketType};
use super::packet::{Delivery, PacketId, QoS, Version};

/// The fields of a CONNECT without a will message.
#[derive(Clone, Copy, Debug)]
pub struct ConnectOptions<'a> {
    pub client_id: &'a str,
    /// Contains the host name of the hub, the device id and the API version (device-protocols.md 2.1).
    pub username: &'a str,
    /// A SAS token.
    pub password: &'a [u8],
    /// In seconds.
    pub keep_alive: u16,
    pub clean_session: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field has {0} bytes, at most 65535 are allowed")]
pub struct FieldTooLong(usize);

/// Appends CONNECT. Writes nothing if it returns an error.
pub fn connect(out: &mut BytesMut, login: &ConnectOptions<'_>) -> Result<(), FieldTooLong> {
    const USERNAME_AND_PASSWORD: u8 = 0xc0;
    let mut body = BytesMut::new();
    field(&mut body, b"MQTT")?;
    body.put_slice(&[4, USERNAME_AND_PASSWORD | u8::from(login.clean_session) << 1]);
    body.put_u16(login.keep_alive);
    field(&mut body, login.client_id.as_bytes())?;
    field(&mut body, login.username.as_bytes())?;
    field(&mut body, login.password)?;
    packet(out, 0x10, &body);
    Ok(())
}

/// Appends SUBSCRIBE. Writes nothing if it returns an error.
pub fn subscribe(
    out: &mut BytesMut,
    id: PacketId,
    filters: &[(&str, QoS)],
) -> Result<(), FieldTooLong> {
    let mut body = BytesMut::new();
    body.put_u16(id.get());
    for (filter, qos) in filters {
        field(&mut body, filter.as_bytes())?;
        body.put_u8(qos.bits());
    }
    packet(out, 0x82, &body);
    Ok(())
}

pub fn pingreq(out: &mut BytesMut) {
    out.put_slice(&[0xc0, 0]);
}

pub fn disconnect(out: &mut BytesMut) {
    out.put_slice(&[0xe0, 0]);
}

fn field(out: &mut BytesMut, bytes: &[u8]) -> Result<(), FieldTooLong> {
    let length = u16::try_from(bytes.len()).map_err(|_| FieldTooLong(bytes.len()))?;
    out.put_u16(length);
    out.put_slice(bytes);
    Ok(())
}

fn packet(out: &mut BytesMut, first: u8, body: &[u8]) {
    out.put_u8(first);
    remaining_length(out, body.len());
    out.put_slice(body);
}

/// A packet from the hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubPacket {
    Connack {
        session_present: bool,
        /// 0 if the connection is accepted.
        code: u8,
    },
    Publish {
        /// Includes the property bag.
        topic: String,
        delivery: Delivery,
        payload: Bytes,
    },
    Puback(PacketId),
    Suback {
        id: PacketId,
        /// The granted QoS of each filter, or 0x80 if it is refused.
        codes: Bytes,
    },
    Pingresp,
}

/// A malformed or unexpected packet from the hub. The connection must close.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HubPacketError {
    #[error("unexpected packet with first byte {0:#04x}")]
    Type(u8),
    /// MQTT 3.1.1 2.2.3.
    #[error("remaining length has more than four bytes")]
    Length,
    #[error("packet has {0} bytes, at most {PACKET_BYTES_MAX} are allowed")]
    TooLarge(usize),
    #[error("{0}")]
    Fields(#[from] DecodeError),
}

/// Removes the first packet from `buffer`. Returns `None` and leaves `buffer` unchanged if the packet is incomplete.
pub fn next_packet(buffer: &mut BytesMut) -> Result<Option<HubPacket>, HubPacketError> {
    let Some((header, length)) = header(buffer)? else { return Ok(None) };
    let first = buffer[0];
    if buffer.len() < header + length {
        return Ok(None);
    }
    buffer.advance(header);
    let body = buffer.split_to(length).freeze();
    read(first, body).map(Some)
}

/// Returns the sizes of the fixed header and of the rest of the packet.
fn header(bytes: &[u8]) -> Result<Option<(usize, usize)>, HubPacketError> {
    let mut length = 0;
    for at in 0..4 {
        let Some(&byte) = bytes.get(1 + at) else { return Ok(None) };
        length |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            let header = 2 + at;
            return if header + length <= PACKET_BYTES_MAX {
                Ok(Some((header, length)))
            } else {
                Err(HubPacketError::TooLarge(header + length))
            };
        }
    }
    Err(HubPacketError::Length)
}

fn read(first: u8, body: Bytes) -> Result<HubPacket, HubPacketError> {
    let mut input = Input(&body);
    let packet = match first {
        0x20 => {
            let flags = input.u8("connack flags")?;
            HubPacket::Connack { session_present: flags & 1 != 0, code: input.u8("return code")? }
        }
        0x30..=0x3f => {
            let frame = Frame { kind: PacketType::Publish, flags: first & 0x0f, body };
            let read = publish(&frame, Version::V311)?;
            let topic = read.topic.to_owned();
            let delivery = read.delivery;
            return Ok(HubPacket::Publish { topic, delivery, payload: read.payload });
        }
        0x40 => HubPacket::Puback(input.packet_id()?),
        0x90 => {
            let id = input.packet_id()?;
            let codes = body.slice_ref(input.0);
            return Ok(HubPacket::Suback { id, codes });
        }
        0xd0 => HubPacket::Pingresp,
        other => return Err(HubPacketError::Type(other)),
    };
    input.end()?;
    Ok(packet)
}

#[cfg(test)]
mod tests {
    use super::super::decode::decode;
    use super::super::encode::{self, Encoder, Outgoing};
    use super::super::framer::next_frame;
    use super::super::packet::{AckKind, Packet};
    use super::super::reason::ReasonCode;
    use super::*;

    fn frame(bytes: BytesMut) -> Frame {
        match next_frame(&mut bytes.freeze(), PACKET_BYTES_MAX) {
            Ok(Some(frame)) => frame,
            other => panic!("{other:?}"),
        }
    }

    fn id(number: u16) -> PacketId {
        PacketId::new(number).unwrap()
    }

    #[test]
    fn hub_decodes_the_packets_of_a_device() {
        let login = ConnectOptions {
            client_id: "dev1",
            username: "h/dev1/?api-version=2021-04-12",
            password: b"token",
            keep_alive: 240,
            clean_session: false,
        };
        let mut out = BytesMut::new();
        connect(&mut out, &login).unwrap();
        let frame_of_connect = frame(out);
        let Ok(Packet::Connect(read)) = decode(&frame_of_connect, Version::V311) else {
            panic!("no CONNECT")
        };
        assert_eq!((read.client_id, read.username), ("dev1", Some(login.username)));
        assert_eq!((read.password, read.keep_alive), (Some(&b"token"[..]), 240));
        assert!(!read.clean_session && read.will.is_none());

        let mut out = BytesMut::new();
        subscribe(&mut out, id(7), &[("a/#", QoS::AtLeastOnce), ("b/#", QoS::AtMostOnce)]).unwrap();
        let frame_of_subscribe = frame(out);
        match decode(&frame_of_subscribe, Version::V311) {
            Ok(Packet::Subscribe { id: found, filters }) => {
                assert_eq!(found, id(7));
                let filters: Vec<_> =
                    filters.map(|(filter, options)| (filter, options.qos)).collect();
                assert_eq!(filters, [("a/#", QoS::AtLeastOnce), ("b/#", QoS::AtMostOnce)]);
            }
            other => panic!("{other:?}"),
        }
        for (write, expected) in [
            (pingreq as fn(&mut BytesMut), Packet::Pingreq),
            (disconnect, Packet::Disconnect { code: ReasonCode::SUCCESS, session_expiry: None }),
        ] {
            let mut out = BytesMut::new();
            write(&mut out);
            assert_eq!(decode(&frame(out), Version::V311), Ok(expected));
        }
    }

    #[test]
    fn rejects_a_long_password_without_writing_anything() {
        let password = vec![b'x'; 65_536];
        let login = ConnectOptions {
            client_id: "d",
            username: "u",
            password: &password,
            keep_alive: 1,
            clean_session: true,
        };
        let mut out = BytesMut::new();
        assert_eq!(connect(&mut out, &login), Err(FieldTooLong(65_536)));
        assert!(out.is_empty());
    }

    #[test]
    fn device_decodes_the_packets_of_the_hub_in_pieces_of_any_size() {
        let mut bytes = BytesMut::new();
        let encoder = Encoder::default();
        encoder.connack(&mut bytes, ReasonCode::SUCCESS, true, &[]);
        encoder.connack(&mut bytes, ReasonCode::NOT_AUTHORIZED, false, &[]);
        let codes = [ReasonCode::granted(QoS::AtLeastOnce), ReasonCode::NOT_AUTHORIZED];
        encoder.suback(&mut bytes, id(7), &codes);
        encoder.ack(&mut bytes, AckKind::Puback.of(id(513)));
        encode::pingresp(&mut bytes);
        let delivery = Delivery::AtLeastOnce(id(9));
        let repeated = Outgoing { dup: true, ..Outgoing::new("a/b", delivery, &[7; 200]) };
        encoder.publish(&mut bytes, repeated).unwrap();
        let expected = [
            HubPacket::Connack { session_present: true, code: 0 },
            HubPacket::Connack { session_present: false, code: 5 },
            HubPacket::Suback { id: id(7), codes: Bytes::from_static(&[1, 0x80]) },
            HubPacket::Puback(id(513)),
            HubPacket::Pingresp,
            HubPacket::Publish { topic: "a/b".into(), delivery, payload: vec![7; 200].into() },
        ];
        for piece in [1, 2, 3, bytes.len()] {
            let mut buffer = BytesMut::new();
            let mut found = Vec::new();
            for piece in bytes.chunks(piece) {
                buffer.extend_from_slice(piece);
                while let Some(packet) = next_packet(&mut buffer).unwrap() {
                    found.push(packet);
                }
            }
            assert_eq!(found, expected, "in pieces of {piece}");
        }
    }

    #[test]
    fn rejects_malformed_and_unexpected_packets() {
        for (bytes, part) in [
            (&b"\x10\x00"[..], "first byte 0x10"),
            (b"\x20\x01\x00", "ends inside"),
            (b"\xd0\x01\x00", "after its last field"),
            (b"\x40\x02\x00\x00", "must not be 0"),
            (b"\x30\xff\xff\xff\xff", "four bytes"),
            (b"\x30\xff\xff\xff\x7f", "at most"),
        ] {
            let error = next_packet(&mut BytesMut::from(bytes)).unwrap_err().to_string();
            assert!(error.contains(part), "{}: {error}", bytes.escape_ascii());
        }
    }
}
