//! The address and protocol of a client.

use core::net::SocketAddr;

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The address of the client itself, also behind a trusted proxy or another node.
    pub address: SocketAddr,
    pub protocol: Protocol,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// Not a protocol of devices, such as that of the admin listener.
    #[default]
    Other,
    Mqtt,
    /// MQTT without TLS.
    MqttPlain,
    MqttWebSocket,
    Amqp,
    AmqpWebSocket,
    Https,
    Gateway,
}

impl Protocol {
    /// The protocol of the listener with this name in `listeners.json`.
    pub fn of_listener(name: &str) -> Self {
        match name {
            "mqtts" => Self::Mqtt,
            "mqtt" => Self::MqttPlain,
            "amqps" => Self::Amqp,
            "https" => Self::Https,
            "gateway" => Self::Gateway,
            _ => Self::Other,
        }
    }

    /// The stable name in the REST API.
    pub fn label(self) -> &'static str {
        match self {
            Self::Other => "other",
            Self::Mqtt => "mqtt",
            Self::MqttPlain => "mqtt-plain",
            Self::MqttWebSocket => "mqtt-ws",
            Self::Amqp => "amqp",
            Self::AmqpWebSocket => "amqp-ws",
            Self::Https => "https",
            Self::Gateway => "gateway",
        }
    }
}
