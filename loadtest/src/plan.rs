//! The description of a run: its loads and commands, from a scenario file or from options.

use std::fmt;

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

/// Must be shorter than the lifetime of SAS tokens.
const SECONDS_MAX: u32 = 5_400;
/// The start of a payload identifies the run and the message.
pub const STAMP_BYTES: usize = 16;
pub const TELEMETRY_TOPIC: &str = "devices/{id}/messages/events/";
/// Unanswered requests that the gateway API accepts from a device (gateway.md).
pub const GATEWAY_WINDOW_MAX: u16 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    Telemetry,
    TwinRead,
    TwinReported,
    TwinDesired,
    C2d,
    Methods,
    Uploads,
    Consumers,
    Reconnect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    Mqtt,
    MqttWs,
    MqttTcp,
    Amqp,
    AmqpWs,
    Https,
    Gateway,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Auth {
    Sas,
    X509,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Settlement {
    Complete,
    Reject,
    /// Abandon the first delivery, and complete the second one
    Abandon,
}

/// Returns the name of a value in options and files.
pub fn name_of(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

impl Protocol {
    pub fn is_mqtt(self) -> bool {
        matches!(self, Self::Mqtt | Self::MqttWs | Self::MqttTcp)
    }
}

impl Scenario {
    /// The protocols that support this scenario. The first one is the default.
    fn protocols(self) -> &'static [Protocol] {
        use Protocol::{Amqp, AmqpWs, Gateway, Https, Mqtt, MqttTcp, MqttWs};
        match self {
            Self::Telemetry => &[Mqtt, MqttWs, MqttTcp, Amqp, AmqpWs, Https, Gateway],
            Self::C2d | Self::Reconnect => &[Mqtt, MqttWs, MqttTcp, Amqp, AmqpWs, Https],
            Self::TwinRead | Self::TwinReported | Self::TwinDesired | Self::Methods => {
                &[Mqtt, MqttWs, MqttTcp, Amqp, AmqpWs]
            }
            Self::Uploads => &[Https],
            Self::Consumers => &[Amqp, AmqpWs],
        }
    }

    /// The default and the maximum size of a payload in bytes (device-protocols.md 6.2).
    fn sizes(self) -> (usize, usize) {
        match self {
            Self::Telemetry => (256, 262_144),
            Self::TwinReported | Self::TwinDesired => (40, 4_096),
            Self::C2d => (256, 65_536),
            Self::Methods => (256, 131_072),
            Self::Uploads => (65_536, 64 << 20),
            Self::TwinRead | Self::Consumers | Self::Reconnect => (0, usize::MAX),
        }
    }
}

/// A group of devices that all run the same scenario. `docs/operations/loadtest.md` describes the keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    pub name: String,
    pub scenario: Scenario,
    pub protocol: Protocol,
    pub auth: Auth,
    pub devices: usize,
    /// Operations per second of all devices together.
    pub rate: Option<f64>,
    /// Seconds between bursts, in which each device starts one operation.
    pub every: Option<f64>,
    /// Unanswered operations per device.
    pub window: usize,
    /// Payload size in bytes.
    pub size: usize,
    pub settle: Settlement,
    /// Seconds after the warm-up.
    pub start: Option<u32>,
    pub stop: Option<u32>,
    /// The load ends after this number of operations, including those of the warm-up.
    pub count: Option<u64>,
    /// For telemetry over MQTT. With 0, a message has succeeded when it is written to the socket.
    pub qos: u8,
    /// For telemetry over MQTT. `{id}` is replaced with the id of the device.
    pub topic: String,
    /// Limits the first connections per second.
    pub connect_rate: Option<f64>,
    /// Whether a device connects again after an error.
    pub reconnect: bool,
}

impl Load {
    fn parse(mut table: Table) -> anyhow::Result<Self> {
        let scenario = table.get("scenario").context("the key `scenario` is missing")?;
        let scenario = Scenario::deserialize(scenario.clone())?;
        let protocol = table.get("protocol").cloned().map(Protocol::deserialize).transpose()?;
        let protocol = protocol.unwrap_or(scenario.protocols()[0]);
        if scenario == Scenario::Reconnect && !table.contains_key("rate") {
            table.entry("every").or_insert(5.into());
        }
        let is_open = table.contains_key("rate") || table.contains_key("every");
        let window: i64 = match (scenario, protocol, is_open) {
            (Scenario::Reconnect | Scenario::Consumers, ..) => 1,
            (_, Protocol::Https, true) => 4,
            (_, Protocol::Https, false) => 1,
            (_, Protocol::Gateway, true) => GATEWAY_WINDOW_MAX.into(),
            (Scenario::Telemetry, _, true) => 1_024,
            (Scenario::Telemetry, _, false) | (_, _, true) => 16,
            (_, _, false) => 1,
        };
        let mut name = format!("{} {}", name_of(scenario), name_of(protocol));
        if table.get("auth").and_then(Value::as_str) == Some("x509") {
            name.push_str(" x509");
        }
        let defaults: [(&str, Value); 10] = [
            ("name", name.into()),
            ("protocol", name_of(protocol).into()),
            ("auth", "sas".into()),
            ("devices", if scenario == Scenario::Consumers { 1 } else { 100 }.into()),
            ("window", window.into()),
            ("size", (scenario.sizes().0 as i64).into()),
            ("settle", "complete".into()),
            ("qos", 1.into()),
            ("topic", TELEMETRY_TOPIC.into()),
            ("reconnect", true.into()),
        ];
        for (key, value) in defaults {
            table.entry(key).or_insert(value);
        }
        Ok(table.try_into()?)
    }

    fn check(&self, duration: u32) -> anyhow::Result<()> {
        let protocols = self.scenario.protocols();
        if !protocols.contains(&self.protocol) {
            let names: Vec<_> = protocols.iter().copied().map(name_of).collect();
            bail!("protocol must be one of {} for this scenario", names.join(", "));
        }
        ensure!((1..=10_000_000).contains(&self.devices), "devices must be 1 to 10000000");
        ensure!((1..=65_535).contains(&self.window), "window must be 1 to 65535");
        let size_max = self.scenario.sizes().1;
        ensure!(self.size <= size_max, "size must be at most {size_max} bytes");
        ensure!(self.rate.is_none() || self.every.is_none(), "set either rate or every");
        for (key, rate) in [("rate", self.rate), ("connect_rate", self.connect_rate)] {
            let is_valid = rate.is_none_or(|rate| (0.01..=1e7).contains(&rate));
            ensure!(is_valid, "{key} must be 0.01 to 10000000 per second");
        }
        let every = self.every.unwrap_or(1.0);
        ensure!((0.01..=3_600.0).contains(&every), "every must be 0.01 to 3600 seconds");
        let stop = self.stop.unwrap_or(duration);
        ensure!(stop <= duration, "stop must be at most the duration of {duration} seconds");
        ensure!(self.start.unwrap_or(0) < stop, "start must be less than {stop} seconds");
        ensure!(self.count != Some(0), "count must be at least 1");
        ensure!(self.qos <= 1, "qos must be 0 or 1");
        ensure!(
            (self.scenario == Scenario::Telemetry && self.protocol.is_mqtt())
                || (self.qos == 1 && self.topic == TELEMETRY_TOPIC),
            "qos and topic require telemetry over MQTT"
        );
        ensure!(
            self.topic.len() <= 4_096 && !self.topic.contains(['#', '+']),
            "topic must be a topic name: at most 4096 bytes, no wildcards"
        );
        ensure!(
            self.auth == Auth::Sas || self.protocol != Protocol::Gateway,
            "auth must be sas for the protocol gateway"
        );
        ensure!(
            !self.protocol.is_mqtt() || self.settle == Settlement::Complete,
            "MQTT can only complete messages; use amqp or https to reject or abandon them"
        );
        ensure!(
            self.auth == Auth::Sas || self.protocol != Protocol::MqttTcp,
            "x509 requires TLS; use the protocol mqtt"
        );
        if self.scenario == Scenario::Consumers {
            let is_paced = self.rate.or(self.every).is_some() || self.start.or(self.stop).is_some();
            ensure!(!is_paced, "consumers read all events; remove rate, every, start and stop");
            ensure!(self.auth == Auth::Sas, "auth must be sas for consumers");
            ensure!(!self.can_end_early(), "consumers read all events; remove count and reconnect");
        }
        Ok(())
    }

    /// Whether the devices can end before the duration has passed.
    pub fn can_end_early(&self) -> bool {
        self.count.is_some() || !self.reconnect
    }

    /// The number of operations that are scheduled per second. `None` in a closed loop.
    pub fn offered_rate(&self) -> Option<f64> {
        self.rate.or(self.every.map(|every| self.devices as f64 / every))
    }
}

impl fmt::Display for Load {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} over {}", name_of(self.scenario), name_of(self.protocol))?;
        if self.scenario == Scenario::Consumers {
            return write!(out, ", {} for each partition", self.devices);
        }
        let auth = if self.auth == Auth::X509 { " with X.509" } else { "" };
        write!(out, "{auth}, {} devices", self.devices)?;
        if self.scenario.sizes().0 > 0 {
            write!(out, ", {} bytes", self.size)?;
        }
        if self.qos == 0 {
            write!(out, ", QoS 0")?;
        }
        match (self.rate, self.every) {
            (Some(rate), _) => write!(out, ", {rate} per second"),
            (_, Some(every)) => write!(out, ", all at once every {every} s"),
            (None, None) => write!(out, ", closed loop with window {}", self.window),
        }
    }
}

/// The part of a run that agents receive. It cannot contain commands.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub name: String,
    /// Seconds.
    pub warmup: u32,
    pub duration: u32,
    pub timeout: u32,
    /// Limits the seconds for which the last operations can continue after the end of all loads.
    pub drain: Option<u32>,
    pub loads: Vec<Load>,
}

impl Plan {
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(self.duration > 0, "duration must be at least 1 second");
        let total = self.warmup.saturating_add(self.duration);
        ensure!(total <= SECONDS_MAX, "warmup and duration must add up to at most {SECONDS_MAX} s");
        ensure!((1..=300).contains(&self.timeout), "timeout must be 1 to 300 seconds");
        ensure!(!self.loads.is_empty(), "the scenario file must contain a [[load]]");
        for (number, load) in self.loads.iter().enumerate() {
            load.check(self.duration).with_context(|| format!("load \"{}\"", load.name))?;
            ensure!(
                self.loads[..number].iter().all(|other| other.name != load.name),
                "two loads are named \"{}\"; set `name` in one of them",
                load.name
            );
            let is_read = load.scenario == Scenario::Telemetry && self.has(Scenario::Consumers);
            ensure!(
                load.size >= STAMP_BYTES || !(is_read || load.scenario == Scenario::C2d),
                "load \"{}\": size must be at least {STAMP_BYTES} bytes, so that the receiver can identify messages",
                load.name
            );
        }
        Ok(())
    }

    pub fn has(&self, scenario: Scenario) -> bool {
        self.loads.iter().any(|load| load.scenario == scenario)
    }

    /// The index of the first device of a load. Loads do not share devices.
    pub fn first_device(&self, load: usize) -> usize {
        let loads = self.loads[..load].iter().filter(|load| load.scenario != Scenario::Consumers);
        loads.map(|load| load.devices).sum()
    }

    /// The seconds since the start of the warm-up in which a load starts operations.
    pub fn active_seconds(&self, load: &Load) -> std::ops::Range<u32> {
        let from = load.start.map_or(0, |start| self.warmup + start);
        from..self.warmup + load.stop.unwrap_or(self.duration)
    }
}

/// A shell command that the coordinator runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// Seconds after the warm-up.
    pub at: u32,
    pub run: String,
}

/// A scenario file, before defaults are applied.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScenarioFile {
    pub name: Option<String>,
    pub warmup: Option<u32>,
    pub duration: Option<u32>,
    pub timeout: Option<u32>,
    pub drain: Option<u32>,
    pub load: Vec<Table>,
    pub command: Vec<Command>,
}

impl ScenarioFile {
    /// Sets keys in all loads. Consumers are changed only if there are no other loads.
    pub fn set(&mut self, keys: &Table) {
        let only_consumers = self.load.iter().all(is_consumers);
        for load in self.load.iter_mut().filter(|load| only_consumers || !is_consumers(load)) {
            if keys.contains_key("rate") || keys.contains_key("every") {
                load.retain(|key, _| key != "rate" && key != "every");
            }
            load.extend(keys.clone());
        }
    }

    pub fn plan(&self) -> anyhow::Result<Plan> {
        let mut loads = Vec::new();
        for (number, table) in (1..).zip(&self.load) {
            loads.push(Load::parse(table.clone()).with_context(|| format!("load {number}"))?);
        }
        let names: Vec<_> = loads.iter().map(|load| load.name.as_str()).collect();
        let plan = Plan {
            name: self.name.clone().unwrap_or_else(|| match names.len() {
                ..=3 => names.join(", "),
                count => format!("{count} loads"),
            }),
            warmup: self.warmup.unwrap_or(2),
            duration: self.duration.unwrap_or(10),
            timeout: self.timeout.unwrap_or(10),
            drain: self.drain,
            loads,
        };
        plan.check()?;
        for Command { at, run } in &self.command {
            let duration = plan.duration;
            ensure!(*at < duration, "command \"{run}\": `at` must be less than {duration} seconds");
        }
        Ok(plan)
    }
}

fn is_consumers(load: &Table) -> bool {
    load.get("scenario").and_then(Value::as_str) == Some("consumers")
}

#[cfg(test)]
mod tests;
