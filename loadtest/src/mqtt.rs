//! MQTT 3.1.1 packets, with the codec of rumqttc. The generator uses its own sockets, so that it can write many packets
//! with one call.

use bytes::BytesMut;
use rumqttc::{Connect, Login, Packet};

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

/// Returns CONNECT with clean session and without a will. `keep_alive` is in seconds. An empty password is omitted.
pub fn connect(client_id: &str, login: Option<&(String, String)>, keep_alive: u16) -> Connect {
    let login = login.map(|(name, password)| Login::new(name, password));
    Connect { keep_alive, login, ..Connect::new(client_id) }
}

/// An encoded PUBLISH.
pub struct Publish {
    pub bytes: BytesMut,
    /// Offset of the packet identifier. `None` with QoS 0.
    pub packet_id_at: Option<usize>,
}

/// Encodes PUBLISH. The packet identifier is 1; the caller overwrites it for each message.
pub fn publish(topic: &str, payload: &[u8], qos: Qos) -> Result<Publish, MqttError> {
    let packet = rumqttc::Publish { pkid: 1, ..rumqttc::Publish::new(topic, qos, payload) };
    let bytes = encode(&Packet::Publish(packet))?;
    let packet_id_at = (qos == Qos::AtLeastOnce).then(|| bytes.len() - payload.len() - 2);
    Ok(Publish { bytes, packet_id_at })
}
