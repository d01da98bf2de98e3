//! `ironhub device simulate`: simulates devices over any supported protocol.
//!
//! [`device`] contains the state of a device, without I/O. [`transport`] defines the interface to the protocols
//! ([`mqtt`], [`amqp`], [`https`]). [`run`] connects the devices, [`report`] prints events and the summary, [`fleet`]
//! selects the devices, and [`telemetry`] creates the messages.

pub mod amqp;
pub mod device;
pub mod event;
pub mod fleet;
pub mod https;
pub mod mqtt;
mod mqtt_topic;
pub mod report;
pub mod run;
pub mod telemetry;
pub mod transport;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};

use super::connection::ConnectionArgs;
use super::duration::parse_duration;
pub use run::run;

/// Maximum number of simulated devices. Each needs a socket, and the usual limit of open files is 1024.
pub const DEVICES_MAX: usize = 500;
/// Minimum interval between two messages of a device.
const INTERVAL_MIN: Duration = Duration::from_millis(1);

pub(super) const EXAMPLES: &str = "\
Simulate a device that sends a message every second until Ctrl-C. It responds to each direct
method with the payload of the call, completes all messages, and copies desired properties to
reported properties:
  ironhub device simulate dev1 --create

While it runs, try this in another terminal:
  ironhub method invoke echo dev1 --payload '{\"ping\":1}'
  ironhub c2d send dev1 hello
  ironhub twin update dev1 --desired '{\"interval\":10}'
  ironhub events

Simulate sim-1 to sim-100 over AMQP with ten messages each, and print only the summary:
  ironhub device simulate --count 100 --create --protocol amqp --messages 10 --quiet

Set the message body; {device}, {number}, {time} and {random} are replaced:
  ironhub device simulate dev1 --body '{\"t\":{random},\"n\":{number}}' --property room=kitchen

Receive for one minute without sending, and print events as JSON:
  ironhub device simulate dev1 --messages 0 --duration 1m --json

Simulate a device of any hub with its connection string:
  ironhub device simulate --connection-string \"$(ironhub device create dev2)\" --messages 1

Over https, devices support only telemetry and cloud-to-device messages. The exit code is 1 if no
message was sent or a device could not continue.";

/// Protocols of simulated devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// MQTT on port 8883
    Mqtt,
    /// MQTT over WebSocket on port 443
    MqttWs,
    /// AMQP on port 5671
    Amqp,
    /// AMQP over WebSocket on port 443
    AmqpWs,
    /// HTTPS on port 443, without twins and direct methods
    Https,
}

impl Protocol {
    /// Returns the name that is used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mqtt => "mqtt",
            Self::MqttWs => "mqtt-ws",
            Self::Amqp => "amqp",
            Self::AmqpWs => "amqp-ws",
            Self::Https => "https",
        }
    }
}

#[derive(Clone, Debug, Args)]
pub struct SimulateArgs {
    /// Device ids
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "count")]
    pub ids: Vec<String>,
    /// Number of devices, named PREFIX1, PREFIX2 …
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=DEVICES_MAX as i64))]
    pub count: Option<u16>,
    /// Prefix of the device ids for --count [default: sim-]
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<String>,
    /// Create devices that do not exist; they are not deleted at the end
    #[arg(long)]
    pub create: bool,
    /// Protocol
    #[arg(long, value_name = "PROTOCOL", default_value = "mqtt")]
    pub protocol: Protocol,
    /// Interval between two messages of a device, such as 500ms, 10s or 2m
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_interval)]
    pub interval: Duration,
    /// Number of messages per device; 0 only receives [default: until Ctrl-C]
    #[arg(long, value_name = "N")]
    pub messages: Option<u64>,
    /// Duration, such as 30s, 10m or 2h; devices that have sent all their messages continue to receive
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub duration: Option<Duration>,
    /// Message body; {device}, {number}, {time} and {random} are replaced [default: sample JSON]
    #[arg(long, alias = "template", value_name = "TEXT")]
    pub body: Option<String>,
    /// Size of the message body in bytes, instead of --body
    #[arg(long, value_name = "BYTES", conflicts_with = "body", value_parser = clap::value_parser!(u32).range(0..=telemetry::BODY_BYTES_MAX as i64))]
    pub size: Option<u32>,
    /// Application property of every message; can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = super::c2d::parse_property)]
    pub properties: Vec<(String, String)>,
    /// Print only the summary, with a progress bar on a terminal
    #[arg(long)]
    pub quiet: bool,
    /// Print each event as a JSON object on one line
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    parse_duration(text).and_then(|interval| {
        if interval < INTERVAL_MIN { Err("must be at least 1ms".into()) } else { Ok(interval) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_options;

    fn check(line: &str, expected: &str) {
        let found = match parse_options::<SimulateArgs>(line.split_whitespace()) {
            Ok(args) => format!(
                "{:?} {:?} {} {:?} {:?}",
                args.ids,
                args.count,
                args.protocol.name(),
                args.interval,
                args.messages
            ),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{line}: {found}");
    }

    #[test]
    fn options_are_parsed() {
        check("s d1 d2", r#"["d1", "d2"] None mqtt 1s None"#);
        check("s --count 3 --prefix x --protocol amqp-ws", "[] Some(3) amqp-ws 1s None");
        check("s d --interval 250ms --messages 0", "250ms Some(0)");
        check("s d --interval 0s", "at least 1ms");
        check("s d --protocol coap", "possible values: mqtt, mqtt-ws, amqp, amqp-ws, https");
        check("s d --count 3", "cannot be used with");
        check("s --count 501", "1..=500");
        check("s d --size 1 --body x", "cannot be used with");
        check("s d --size 261121", "0..=261120");
        check("s d --property a", "NAME=VALUE");
    }
}
