//! The limits on which a client and the hub agree with CONNECT and CONNACK (MQTT 5.0 §3.1.2.11, §3.2.2.3).

use ironhub_domain::hub_settings::HubSettings;
use ironhub_wire::mqtt::encode::Encoder;
use ironhub_wire::mqtt::framer::PACKET_BYTES_MAX;
use ironhub_wire::mqtt::packet::{Connect, Version};
use ironhub_wire::mqtt::properties::{Property, Value};
use ironhub_wire::mqtt::reason::ReasonCode;

use super::aliases::ALIASES_MAX;
use super::connect::Refusal;
use super::write_buffer::WriteBuffer;

/// Unacknowledged messages to a client of MQTT 3.1.1, which cannot name its own limit.
const SEND_MAXIMUM_OF_V311: u16 = 1000;

/// The topics that a client may use when it connects.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reach {
    Hub,
    Free,
    Both,
}

#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) reach: Reach,
    /// 0 if the session ends with the connection.
    pub(super) expiry_seconds: u32,
    pub(super) keep_alive_seconds: u16,
    /// The Receive Maximum of the client, and that of the hub.
    pub(super) send_maximum: u16,
    pub(super) receive_maximum: u16,
    /// The aliases that the hub may assign.
    pub(super) aliases_max: u16,
    /// Of the packets from the client.
    pub(super) packet_bytes_max: u32,
}

impl Terms {
    pub(super) fn new(connect: &Connect<'_>, reach: Reach, settings: &HubSettings) -> Self {
        let of_v311 = Self {
            reach,
            expiry_seconds: if connect.clean_session {
                0
            } else {
                settings.mqtt_session_seconds_max
            },
            keep_alive_seconds: connect.keep_alive,
            send_maximum: SEND_MAXIMUM_OF_V311,
            receive_maximum: u16::MAX,
            aliases_max: 0,
            packet_bytes_max: match reach {
                Reach::Hub => PACKET_BYTES_MAX as u32,
                Reach::Free => settings.mqtt_packet_bytes_max,
                Reach::Both => settings.mqtt_packet_bytes_max.max(PACKET_BYTES_MAX as u32),
            },
        };
        if connect.version == Version::V311 {
            return of_v311;
        }
        let (properties, keep_alive_max) =
            (connect.properties, settings.mqtt_keep_alive_seconds_max);
        Self {
            expiry_seconds: properties
                .number(Property::SessionExpiry)
                .unwrap_or(0)
                .min(settings.mqtt_session_seconds_max),
            keep_alive_seconds: if connect.keep_alive == 0 {
                keep_alive_max
            } else {
                connect.keep_alive.min(keep_alive_max)
            },
            send_maximum: properties
                .number(Property::ReceiveMaximum)
                .map_or(u16::MAX, |number| number as u16),
            receive_maximum: settings.mqtt_receive_maximum,
            aliases_max: properties
                .number(Property::TopicAliasMaximum)
                .map_or(0, |number| ALIASES_MAX.min(number as u16)),
            ..of_v311
        }
    }

    /// The hub must not send a packet above the maximum of the client, not even a refusal (MQTT 5.0 §3.1.2.11.4).
    pub(super) fn check_connack(
        self,
        connect: &Connect<'_>,
        client_id: &str,
    ) -> Result<(), Refusal> {
        match connect.properties.number(Property::MaximumPacketSize) {
            Some(max) if (max as usize) < self.accept(connect, client_id, false).bytes() => {
                Err(Refusal::NotMqtt(format!(
                    "a Maximum Packet Size of {max} is too small for the CONNACK"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the buffer of the connection, with its CONNACK.
    pub(super) fn accept(
        self,
        connect: &Connect<'_>,
        client_id: &str,
        session_present: bool,
    ) -> WriteBuffer {
        let packet_bytes_max =
            connect.properties.number(Property::MaximumPacketSize).unwrap_or(u32::MAX);
        let encoder = Encoder { version: connect.version, packet_bytes_max };
        let properties = if connect.version == Version::V5 {
            self.encode(connect, client_id)
        } else {
            Vec::new()
        };
        let mut write_buffer = WriteBuffer::new(encoder);
        encoder.connack(write_buffer.end(), ReasonCode::SUCCESS, session_present, &properties);
        write_buffer
    }

    fn encode(self, connect: &Connect<'_>, client_id: &str) -> Vec<u8> {
        let requested_expiry = connect.properties.number(Property::SessionExpiry).unwrap_or(0);
        let all = [
            (Property::TopicAliasMaximum, Value::Number(ALIASES_MAX.into()), true),
            (
                Property::ServerKeepAlive,
                Value::Number(self.keep_alive_seconds.into()),
                self.keep_alive_seconds != connect.keep_alive,
            ),
            (Property::AssignedClientId, Value::Text(client_id), connect.client_id.is_empty()),
            (
                Property::SessionExpiry,
                Value::Number(self.expiry_seconds),
                self.expiry_seconds != requested_expiry,
            ),
            (Property::MaximumPacketSize, Value::Number(self.packet_bytes_max), true),
            (Property::ReceiveMaximum, Value::Number(self.receive_maximum.into()), true),
            (Property::MaximumQos, Value::Number(1), self.reach == Reach::Hub),
        ];
        let mut out = Vec::new();
        all.into_iter()
            .filter(|(.., is_needed)| *is_needed)
            .for_each(|(property, value, _)| property.write(value, &mut out));
        out
    }
}
