//! Addresses of the listeners (design.md 8).

use std::net::{SocketAddr, ToSocketAddrs};

use serde::Deserialize;

use super::ConfigError;

/// Address of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenAddr {
    /// The listener is disabled.
    Off,
    /// The listener uses this address. With port 0, the system selects a free port.
    At(SocketAddr),
}

/// Flags and environment variables.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ListenArgs {
    /// Address for MQTT without TLS, or `off`. On a network, others can read its passwords and messages [default: 127.0.0.1:1883]
    #[arg(long, env = "IRONHUB_MQTT_LISTEN", value_name = "ADDR")]
    pub mqtt_listen: Option<String>,
    /// Address for MQTT over TLS, or `off` [default: 0.0.0.0:8883]
    #[arg(long, env = "IRONHUB_MQTTS_LISTEN", value_name = "ADDR")]
    pub mqtts_listen: Option<String>,
    /// Address for AMQP over TLS (devices, services and Event Hubs clients), or `off` [default: 0.0.0.0:5671]
    #[arg(long, env = "IRONHUB_AMQPS_LISTEN", value_name = "ADDR")]
    pub amqps_listen: Option<String>,
    /// Address for HTTPS, or `off` [default: 0.0.0.0:443]
    #[arg(long, env = "IRONHUB_HTTPS_LISTEN", value_name = "ADDR")]
    pub https_listen: Option<String>,
    /// Address for Kafka consumers (TLS), or `off` [default: 0.0.0.0:9093, if it is free]
    #[arg(long, env = "IRONHUB_KAFKA_LISTEN", value_name = "ADDR")]
    pub kafka_listen: Option<String>,
    /// Address for adapters of other protocols (gRPC over TLS), or `off` [default: off]
    #[arg(long, env = "IRONHUB_GATEWAY_LISTEN", value_name = "ADDR")]
    pub gateway_listen: Option<String>,
    /// Address for health checks and metrics over plain HTTP, or `off` [default: 127.0.0.1:9600]
    #[arg(long, env = "IRONHUB_ADMIN_LISTEN", value_name = "ADDR")]
    pub admin_listen: Option<String>,
    /// Address for traffic between nodes, or `off` [default: 0.0.0.0:7400 with --advertise, otherwise 127.0.0.1:7400]
    #[arg(long, env = "IRONHUB_CLUSTER_LISTEN", value_name = "ADDR")]
    pub cluster_listen: Option<String>,
}

/// The `[listen]` table.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListenFile {
    /// MQTT without TLS.
    pub mqtt: Option<String>,
    /// MQTT over TLS.
    pub mqtts: Option<String>,
    /// AMQP over TLS.
    pub amqps: Option<String>,
    pub https: Option<String>,
    /// Kafka over TLS.
    pub kafka: Option<String>,
    /// Adapters of other protocols.
    pub gateway: Option<String>,
    /// Health checks and metrics.
    pub admin: Option<String>,
    /// Traffic between nodes.
    pub cluster: Option<String>,
    /// The console for a browser on this machine.
    pub console: Option<String>,
    /// Networks of load balancers that send PROXY protocol headers.
    pub proxy_protocol: Option<Vec<String>>,
}

/// The checked addresses of all listeners.
#[derive(Clone, Debug)]
pub struct ListenAddresses {
    /// MQTT without TLS.
    pub mqtt: ListenAddr,
    /// MQTT over TLS.
    pub mqtts: ListenAddr,
    /// AMQP over TLS.
    pub amqps: ListenAddr,
    pub https: ListenAddr,
    /// Kafka over TLS.
    pub kafka: ListenAddr,
    /// Nobody has chosen `kafka`. Alertmanager and Kafka use the same port, which must not keep an upgraded hub from starting.
    pub is_kafka_optional: bool,
    /// Adapters of other protocols.
    pub gateway: ListenAddr,
    /// Health checks and metrics.
    pub admin: ListenAddr,
}

impl ListenAddresses {
    /// Whether MQTT without TLS accepts only clients on this machine.
    pub fn is_mqtt_local(&self) -> bool {
        matches!(self.mqtt, ListenAddr::At(address) if address.ip().is_loopback())
    }

    pub(super) fn merge(args: ListenArgs, file: ListenFile) -> Result<Self, ConfigError> {
        Ok(Self {
            mqtt: parse_or("listen.mqtt", args.mqtt_listen.or(file.mqtt), "127.0.0.1:1883")?,
            mqtts: parse_or("listen.mqtts", args.mqtts_listen.or(file.mqtts), "0.0.0.0:8883")?,
            amqps: parse_or("listen.amqps", args.amqps_listen.or(file.amqps), "0.0.0.0:5671")?,
            https: parse_or("listen.https", args.https_listen.or(file.https), "0.0.0.0:443")?,
            is_kafka_optional: args.kafka_listen.is_none() && file.kafka.is_none(),
            kafka: parse_or("listen.kafka", args.kafka_listen.or(file.kafka), "0.0.0.0:9093")?,
            gateway: parse_or("listen.gateway", args.gateway_listen.or(file.gateway), "off")?,
            admin: parse_or("listen.admin", args.admin_listen.or(file.admin), "127.0.0.1:9600")?,
        })
    }
}

fn parse_or(key: &str, given: Option<String>, default: &str) -> Result<ListenAddr, ConfigError> {
    parse(key, given.as_deref().unwrap_or(default))
}

pub(super) fn parse(key: &str, text: &str) -> Result<ListenAddr, ConfigError> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(ListenAddr::Off);
    }
    let address = text.to_socket_addrs().ok().and_then(|mut addresses| addresses.next());
    address
        .map(ListenAddr::At)
        .ok_or_else(|| ConfigError(format!("{key}: must be HOST:PORT or `off`, found {text:?}")))
}
