//! MQTT 3.1.1 packets, with the codec of rumqttc. The generator uses its own sockets, so that it can write many packets
//! with one call.

use bytes::{Buf as _, BytesMut};
use rumqttc::{Connect, Login, Packet, Publish};

pub use rumqttc::QoS as Qos;

/// Maximum length of a packet: 256 KiB of payload and the longest topic.
const PACKET_BYTES_MAX: usize = 262_144 + 65_535 + 16;

#[derive(Debug, thiserror::Error)]
pub enum MqttError {
    #[error("unexpected packet")]
    Unexpected,
    #[error(transparent)]
    Codec(#[from] rumqttc::Error),
}

/// Appends a packet to `output`.
pub fn write(packet: &Packet, output: &mut BytesMut) -> Result<(), MqttError> {
    packet.write(output, PACKET_BYTES_MAX)?;
    Ok(())
}

pub fn encode(packet: &Packet) -> Result<BytesMut, MqttError> {
    let mut output = BytesMut::new();
    write(packet, &mut output)?;
    Ok(output)
}

/// Removes the first packet from `input`. Returns `None` if it is incomplete.
pub fn read(input: &mut BytesMut) -> Result<Option<Packet>, MqttError> {
    match Packet::read(input, PACKET_BYTES_MAX) {
        Ok(packet) => Ok(Some(packet)),
        Err(rumqttc::Error::InsufficientBytes(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Removes the first packet from `input` if it is a PUBACK (MQTT 3.1.1, 3.4), and returns its identifier. Much faster
/// than [`read`].
pub fn read_puback(input: &mut BytesMut) -> Option<u16> {
    let [0x40, 2, high, low, ..] = input[..] else { return None };
    input.advance(4);
    Some(u16::from_be_bytes([high, low]))
}

/// Returns CONNECT with clean session and without a will. `keep_alive` is in seconds. An empty password is omitted.
pub fn connect(client_id: &str, login: Option<&(String, String)>, keep_alive: u16) -> Connect {
    let login = login.map(|(name, password)| Login::new(name, password));
    Connect { keep_alive, login, ..Connect::new(client_id) }
}

/// Encodes the start of PUBLISH, which is followed by the packet identifier if `qos` is 1, and by `size` bytes.
pub fn publish_header(topic: &str, qos: Qos, size: usize) -> Result<Vec<u8>, MqttError> {
    let packet = Publish { pkid: 1, ..Publish::new(topic, qos, vec![0; size]) };
    let bytes = encode(&Packet::Publish(packet))?;
    let id_bytes = if qos == Qos::AtMostOnce { 0 } else { 2 };
    Ok(bytes[..bytes.len() - size - id_bytes].to_vec())
}
