//! Splits the input of a connection into frames.
//!
//! Invalid packet types, flags and lengths are rejected as soon as the header has arrived, so that the body of an
//! invalid packet is never buffered.

use bytes::{Buf, Bytes};

/// The largest PUBLISH: 256 KiB of payload, the longest topic, and the header (device-protocols.md 2.3).
pub const PACKET_BYTES_MAX: usize = 262_144 + 65_535 + 16;

/// The largest CONNECT. The limit is lower than for other packets, because the client is not authenticated yet: 64 KiB
/// for the will message, and 32 KiB for all other fields.
pub const CONNECT_BYTES_MAX: usize = 65_537 + 32 * 1024;

/// An invalid fixed header. The connection must close.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A reserved type (MQTT 3.1.1 2.2.1), a packet that only servers send, or AUTH, which needs an authentication method.
    #[error("packet type {0} is not allowed")]
    Type(u8),
    /// MQTT 3.1.1 2.2.2.
    #[error("invalid header flags {flags:#06b} in a packet of type {kind}")]
    Flags { kind: u8, flags: u8 },
    /// MQTT 3.1.1 2.2.3.
    #[error("remaining length has more than four bytes")]
    Length,
    #[error("packet has {size} bytes, at most {max} are allowed")]
    TooLarge { size: usize, max: usize },
}

/// The packet types that a client sends to the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketType {
    Connect,
    Publish,
    Puback,
    Pubrec,
    Pubrel,
    Pubcomp,
    Subscribe,
    Unsubscribe,
    Pingreq,
    Disconnect,
}

/// A complete packet of which only the fixed header is decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub kind: PacketType,
    /// The lower four bits of the first byte.
    pub flags: u8,
    /// The bytes after the fixed header.
    pub body: Bytes,
}

/// Returns the size of the first packet in `bytes`, as soon as its header is complete. `limit` is the largest allowed
/// size.
pub fn packet_size(bytes: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
    Ok(header(bytes, limit)?.map(|header| header.size + header.body))
}

/// Removes the first packet from `buffer`. Returns `None` and leaves `buffer` unchanged if the packet is incomplete.
pub fn next_frame(buffer: &mut Bytes, limit: usize) -> Result<Option<Frame>, FrameError> {
    let Some(header) = header(buffer, limit)? else { return Ok(None) };
    if buffer.len() < header.size + header.body {
        return Ok(None);
    }
    buffer.advance(header.size);
    let body = buffer.split_to(header.body);
    Ok(Some(Frame { kind: header.kind, flags: header.flags, body }))
}

struct Header {
    kind: PacketType,
    flags: u8,
    size: usize,
    body: usize,
}

fn header(bytes: &[u8], limit: usize) -> Result<Option<Header>, FrameError> {
    let Some(&first) = bytes.first() else { return Ok(None) };
    let (kind, flags) = first_byte(first)?;
    let mut body = 0;
    for at in 0..4 {
        let Some(&byte) = bytes.get(1 + at) else { return Ok(None) };
        body |= usize::from(byte & 0x7f) << (7 * at);
        let size = 2 + at;
        if size + body > limit {
            return Err(FrameError::TooLarge { size: size + body, max: limit });
        }
        if byte & 0x80 == 0 {
            return Ok(Some(Header { kind, flags, size, body }));
        }
    }
    Err(FrameError::Length)
}

fn first_byte(byte: u8) -> Result<(PacketType, u8), FrameError> {
    let bits = byte >> 4;
    let flags = byte & 0x0f;
    let (kind, reserved) = match bits {
        1 => (PacketType::Connect, Some(0)),
        3 => (PacketType::Publish, None),
        4 => (PacketType::Puback, Some(0)),
        5 => (PacketType::Pubrec, Some(0)),
        6 => (PacketType::Pubrel, Some(2)),
        7 => (PacketType::Pubcomp, Some(0)),
        8 => (PacketType::Subscribe, Some(2)),
        10 => (PacketType::Unsubscribe, Some(2)),
        12 => (PacketType::Pingreq, Some(0)),
        14 => (PacketType::Disconnect, Some(0)),
        other => return Err(FrameError::Type(other)),
    };
    match reserved {
        Some(expected) if expected != flags => Err(FrameError::Flags { kind: bits, flags }),
        _ => Ok((kind, flags)),
    }
}
