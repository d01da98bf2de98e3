//! The description of a run: its loads and commands, from a scenario file or from options.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::template::Template;
use crate::verdict::Threshold;

/// Three days. The results have a point for each second.
const SECONDS_MAX: u32 = 259_200;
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

/// The handling of an operation that is due while its device is disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Offline {
    /// It waits, and its latency includes the reconnect.
    Queue,
    /// It counts as unsent, without a latency.
    Skip,
}

/// The end of a stretch in which the rate changes linearly.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// Seconds after the warm-up.
    pub at: u32,
    pub rate: f64,
}

/// Returns the name of a value in options and files.
pub fn name_of(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

impl Protocol {
    /// The number of devices that can share a connection (limits.md, gateway.md).
    fn multiplex_max(self) -> usize {
        match self {
            Self::Amqp | Self::AmqpWs => 1_000,
            Self::Gateway => 10_000,
            Self::Mqtt | Self::MqttWs | Self::MqttTcp | Self::Https => 1,
        }
    }

    pub fn is_mqtt(self) -> bool {
        matches!(self, Self::Mqtt | Self::MqttWs | Self::MqttTcp)
    }
}

impl Scenario {
    /// The protocols that support this scenario. The first one is the default.
    fn protocols(self) -> &'static [Protocol] {
        use Protocol::{Amqp, AmqpWs, Gateway, Https, Mqtt, MqttTcp, MqttWs};
        match self {
            Self::Telemetry | Self::C2d => &[Mqtt, MqttWs, MqttTcp, Amqp, AmqpWs, Https, Gateway],
            Self::Reconnect => &[Mqtt, MqttWs, MqttTcp, Amqp, AmqpWs, Https],
            Self::TwinRead | Self::TwinReported | Self::TwinDesired | Self::Methods => {
                &[Mqtt, MqttWs, MqttTcp, Amqp, AmqpWs, Gateway]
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
    /// Later rates, in their order.
    #[serde(default)]
    pub ramp: Vec<Stage>,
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
    /// Limits the connections per second, at the start and after errors.
    pub connect_rate: Option<f64>,
    /// Replaces `connect_rate` after errors.
    pub reconnect_rate: Option<f64>,
    /// Whether a device connects again after an error.
    pub reconnect: bool,
    pub offline: Offline,
    /// The number of devices that share a connection.
    pub multiplex: usize,
    /// Subscribes the devices to cloud-to-device messages, methods and desired properties, in any scenario.
    #[serde(default)]
    pub subscribe: bool,
    /// For services: the load whose devices get the operations. This load then has no devices of its own.
    pub target: Option<String>,
    /// For telemetry: the [`Template`] of a JSON object, instead of random bytes.
    pub body: Option<String>,
    /// For telemetry: application properties, whose values are templates.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// For consumers: the event log, if it is not the built-in one.
    pub endpoint: Option<String>,
    /// For consumers: the consumer group, if it is not `$Default`.
    pub group: Option<String>,
    /// For consumers: the loads of which each acknowledged message must arrive. `None` means all.
    pub sources: Option<Vec<String>>,
}

impl Load {
    /// The load with all defaults.
    pub fn new(scenario: Scenario) -> anyhow::Result<Self> {
        Self::parse(Table::from_iter([("scenario".to_owned(), name_of(scenario).into())]))
    }

    fn parse(mut table: Table) -> anyhow::Result<Self> {
        let scenario = table.get("scenario").context("the key `scenario` is missing")?;
        let scenario = Scenario::deserialize(scenario.clone())?;
        let protocol = table.get("protocol").cloned().map(Protocol::deserialize).transpose()?;
        let protocol = protocol.unwrap_or(scenario.protocols()[0]);
        if table.contains_key("ramp") {
            table.entry("rate").or_insert(0.into());
        }
        if scenario == Scenario::Reconnect && !table.contains_key("rate") {
            table.entry("every").or_insert(5.into());
        }
        let is_open = table.contains_key("rate") || table.contains_key("every");
        let window: i64 = match (scenario, protocol, is_open) {
            (Scenario::Reconnect | Scenario::Consumers, ..) => 1,
            (_, Protocol::Https, true) => 4,
            (_, Protocol::Https, false) => 1,
            // Each request for a twin counts as 64 KB of the 512 KB of a device.
            (Scenario::TwinRead, Protocol::Gateway, true) => 8,
            (Scenario::Telemetry, Protocol::Gateway, true) => GATEWAY_WINDOW_MAX.into(),
            (Scenario::Telemetry, _, true) => 1_024,
            (Scenario::Telemetry, _, false) | (_, _, true) => 16,
            (_, _, false) => 1,
        };
        let target = table.get("target").and_then(Value::as_str).map(str::to_owned);
        let mut name = format!("{} {}", name_of(scenario), target.unwrap_or(name_of(protocol)));
        let multiplex = if protocol == Protocol::Gateway { protocol.multiplex_max() } else { 1 };
        if table.get("auth").and_then(Value::as_str) == Some("x509") {
            name.push_str(" x509");
        }
        let defaults: [(&str, Value); 12] = [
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
            ("offline", "queue".into()),
            ("multiplex", (multiplex as i64).into()),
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
        for (key, rate) in [
            ("rate", self.rate.filter(|_| self.ramp.is_empty())),
            ("connect_rate", self.connect_rate),
            ("reconnect_rate", self.reconnect_rate),
        ] {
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
        } else {
            let has_keys =
                self.endpoint.is_some() || self.group.is_some() || self.sources.is_some();
            ensure!(!has_keys, "endpoint, group and sources require the scenario consumers");
        }
        self.check_ramp(stop)?;
        self.check_connections()?;
        self.check_content()
    }

    fn check_ramp(&self, stop: u32) -> anyhow::Result<()> {
        let first = Stage { at: self.start.unwrap_or(0), rate: self.rate.unwrap_or(0.0) };
        let stages = [&[first], &self.ramp[..]].concat();
        ensure!(
            stages.iter().all(|stage| (0.0..=1e7).contains(&stage.rate)),
            "the rates of a ramp must be 0 to 10000000 per second"
        );
        ensure!(
            stages.iter().map(|stage| stage.at).chain([stop]).is_sorted(),
            "the times of a ramp must ascend from {} to at most {stop} seconds",
            first.at
        );
        Ok(())
    }

    fn check_connections(&self) -> anyhow::Result<()> {
        let (protocol, max) = (name_of(self.protocol), self.protocol.multiplex_max());
        ensure!(
            max > 1 || self.multiplex == 1,
            "multiplex requires the protocol amqp, amqp-ws or gateway"
        );
        ensure!((1..=max).contains(&self.multiplex), "multiplex must be 1 to {max} for {protocol}");
        let can_share = self.auth == Auth::Sas
            && !matches!(self.scenario, Scenario::Reconnect | Scenario::Consumers);
        ensure!(
            self.multiplex == 1 || can_share,
            "multiplex is not possible with x509, reconnect or consumers"
        );
        ensure!(
            !self.subscribe || self.protocol != Protocol::Https,
            "subscribe is not possible over https"
        );
        ensure!(
            self.target.is_none() || self.scenario.uses_service() && self.rate.is_some(),
            "target requires a rate, and the scenario c2d, methods or twin-desired"
        );
        Ok(())
    }

    fn check_content(&self) -> anyhow::Result<()> {
        ensure!(
            self.scenario == Scenario::Telemetry || !self.has_content(),
            "body and properties require the scenario telemetry"
        );
        if let Some(body) = &self.body {
            let example = Template::parse(body).context("body")?.render("id", &mut rand::rng());
            serde_json::from_str::<serde_json::Map<_, _>>(&example)
                .context("body must be a JSON object")?;
        }
        self.properties
            .values()
            .try_for_each(|value| Template::parse(value).map(drop).context("properties"))
    }

    /// Whether its messages are more than random bytes.
    pub fn has_content(&self) -> bool {
        self.body.is_some() || !self.properties.is_empty()
    }

    pub fn has_own_devices(&self) -> bool {
        self.scenario != Scenario::Consumers && self.target.is_none()
    }

    /// Whether its devices receive the operations of this scenario of a service.
    pub fn receives(&self, scenario: Scenario) -> bool {
        self.subscribe || self.scenario == scenario
    }

    /// Whether these consumers must receive each acknowledged message of a load.
    pub fn expects(&self, source: &Self) -> bool {
        (self.scenario, source.scenario) == (Scenario::Consumers, Scenario::Telemetry)
            && self.sources.as_ref().is_none_or(|names| names.contains(&source.name))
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
        match &self.target {
            Some(target) => write!(out, "{} for the devices of {target}", name_of(self.scenario))?,
            None => write!(out, "{} over {}", name_of(self.scenario), name_of(self.protocol))?,
        }
        if self.scenario == Scenario::Consumers {
            return write!(out, ", {} for each partition", self.devices);
        }
        let auth = if self.auth == Auth::X509 { " with X.509" } else { "" };
        if self.target.is_none() {
            write!(out, "{auth}, {} devices", self.devices)?;
        }
        if self.multiplex > 1 {
            write!(out, ", up to {} on a connection", self.multiplex)?;
        }
        if self.body.is_some() {
            write!(out, ", JSON")?;
        } else if self.scenario.sizes().0 > 0 {
            write!(out, ", {} bytes", self.size)?;
        }
        if self.qos == 0 {
            write!(out, ", QoS 0")?;
        }
        match (self.rate, self.every) {
            (Some(rate), _) => {
                let ramp =
                    String::from_iter(self.ramp.iter().map(|stage| format!(" to {}", stage.rate)));
                write!(out, ", {rate}{ramp} per second")
            }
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
            self.check_references(load).with_context(|| format!("load \"{}\"", load.name))?;
            let is_read = load.scenario == Scenario::Telemetry && self.has(Scenario::Consumers);
            ensure!(
                load.size >= STAMP_BYTES || !(is_read || load.scenario == Scenario::C2d),
                "load \"{}\": size must be at least {STAMP_BYTES} bytes, so that the receiver can identify messages",
                load.name
            );
        }
        Ok(())
    }

    fn check_references(&self, load: &Load) -> anyhow::Result<()> {
        if let Some(name) = &load.target {
            let target = self.find(name)?;
            ensure!(
                target.has_own_devices() && target.subscribe,
                "its target \"{name}\" must have devices and subscribe = true"
            );
            ensure!(
                self.active_seconds(load).end <= self.active_seconds(target).end
                    && !target.can_end_early(),
                "its target \"{name}\" must not end earlier"
            );
        }
        for name in load.sources.iter().flatten() {
            ensure!(
                self.find(name)?.scenario == Scenario::Telemetry,
                "its source \"{name}\" must send telemetry"
            );
        }
        Ok(())
    }

    fn find(&self, name: &str) -> anyhow::Result<&Load> {
        self.loads
            .iter()
            .find(|load| load.name == name)
            .with_context(|| format!("no load is named \"{name}\""))
    }

    pub fn has(&self, scenario: Scenario) -> bool {
        self.loads.iter().any(|load| load.scenario == scenario)
    }

    /// The index of the first device of a load. Loads do not share devices.
    pub fn first_device(&self, load: usize) -> usize {
        let loads = self.loads[..load].iter().filter(|load| load.has_own_devices());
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
    pub thresholds: Vec<Threshold>,
    pub load: Vec<Table>,
    pub command: Vec<Command>,
}

impl ScenarioFile {
    /// Sets keys in all loads. Consumers are changed only if there are no other loads.
    pub fn set(&mut self, keys: &Table) {
        let has_telemetry = self.load.iter().any(|load| has_scenario(load, "telemetry"));
        let only_consumers = self.load.iter().all(is_consumers);
        for load in self.load.iter_mut().filter(|load| only_consumers || !is_consumers(load)) {
            if keys.contains_key("rate") || keys.contains_key("every") {
                load.retain(|key, _| !["rate", "every", "ramp"].contains(&key));
            }
            let is_telemetry = has_scenario(load, "telemetry");
            let applies = |key: &str| {
                is_telemetry || !has_telemetry || !["body", "properties"].contains(&key)
            };
            load.extend(keys.clone().into_iter().filter(|(key, _)| applies(key)));
        }
    }

    pub fn plan(&self) -> anyhow::Result<Plan> {
        let mut loads = Vec::new();
        for (number, table) in (1..).zip(&self.load) {
            loads.push(Load::parse(table.clone()).with_context(|| format!("load {number}"))?);
        }
        // Each thread then has its share of the operations, and of their devices.
        for at in 0..loads.len() {
            if let Some(target) =
                loads.iter().find(|other| loads[at].target.as_ref() == Some(&other.name))
            {
                loads[at].devices = target.devices;
            }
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
    has_scenario(load, "consumers")
}

fn has_scenario(load: &Table, name: &str) -> bool {
    load.get("scenario").and_then(Value::as_str) == Some(name)
}

#[cfg(test)]
mod tests;
