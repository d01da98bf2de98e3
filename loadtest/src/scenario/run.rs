//! Runs scenarios from options or from a file.

use std::fs;

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;
use serde::Serialize;
use toml::{Table, Value};

use super::render::{GateArgs, OutputArgs};
use crate::coordinator::{self, Setup};
use crate::duration::{parse_fraction, parse_seconds};
use crate::plan::{Auth, Protocol, Scenario, ScenarioFile, Settlement, Stage};
use crate::results::Results;
use crate::verdict::Verdict;

const SWEEP_KEYS: [&str; 6] = ["devices", "rate", "size", "window", "protocol", "auth"];

const EXAMPLES: &str = "\
Scenarios, and the end of the measured latency:
  telemetry       a device sends a message; until the hub has acknowledged it
  consumers       Event Hubs receivers read all partitions; from the device to the receiver
  twin-read       a device reads its twin; until the answer
  twin-reported   a device patches its reported properties; until the answer
  twin-desired    a service patches desired properties; until the device has the notification
  c2d             a service sends a cloud-to-device message; until the device has settled it
  methods         a service calls a direct method; until it has the answer of the device
  uploads         a device uploads a file; until the hub has accepted the notification
  reconnect       all devices drop their connections at once; until each one is logged in again

Examples:
  Send 2,000 messages per second to a local hub, read them, and write a page with the results:
    ironhub-loadtest run telemetry consumers --rate 2000 --data-dir DIR --create --pid PID --html run.html
  Find the maximum rate of twin patches over AMQP with client certificates:
    ironhub-loadtest run twin-reported --protocol amqp --auth x509 --window 4 --data-dir DIR --create
  Fail a CI job if the hub is slow, or slower than in a stored run:
    ironhub-loadtest run telemetry --rate 2000 --data-dir DIR --baseline last.json --threshold 'p99<50ms' --threshold 'p50<1.5x'

  Plot how the cost depends on the payload:
    ironhub-loadtest run telemetry --sweep size=64,1024,16384 --rate 2000 --data-dir DIR --pid PID --svg size.svg
  Run a scenario file, whose keys are the options under \"Load\":
    ironhub-loadtest run fleet.toml --data-dir DIR --create --output fleet.json

      duration = 60

      [[load]]
      scenario = \"telemetry\"
      devices = 1000
      rate = 2000

      [[load]]
      scenario = \"reconnect\"
      start = 20        # seconds after the warm-up
      stop = 40

      [[command]]       # runs in a shell on this machine
      at = 30
      run = \"systemctl restart ironhub\"

With --rate or --every, operations start at fixed times, and latency is measured from these times (open loop).
Otherwise each device keeps --window operations unanswered (closed loop), which finds the maximum rate.";

/// Measure a hub with one scenario, several at once, or a scenario file
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct RunArgs {
    /// A TOML file, or any of telemetry, consumers, twin-read, twin-reported, twin-desired, c2d, methods, uploads and
    /// reconnect
    #[arg(required = true, value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Name of the run in reports [default: the names of its loads]
    #[arg(long)]
    name: Option<String>,
    /// Run once for each value of devices, rate, size, window, protocol or auth
    #[arg(long, value_name = "KEY=A,B,C")]
    sweep: Option<String>,
    #[command(flatten)]
    load: LoadArgs,

    #[command(flatten)]
    gate: GateArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    setup: Setup,
}

/// Options that override the keys of a scenario file.
#[derive(Debug, Clone, clap::Args, Serialize)]
#[command(next_help_heading = "Load")]
pub struct LoadArgs {
    /// Protocol of the devices; all use TLS except mqtt-tcp [default: mqtt; https for uploads, amqp for consumers]
    #[arg(long)]
    pub protocol: Option<Protocol>,
    /// Authentication of the devices; x509 uses self-signed certificates [default: sas]
    #[arg(long)]
    auth: Option<Auth>,
    /// Number of devices of each load [default: 100]
    #[arg(long, value_name = "N")]
    devices: Option<u32>,
    /// Devices that share one connection: up to 1000 over AMQP, and 10000 over gateway [default: 1; 10000 for gateway]
    #[arg(long, value_name = "N")]
    multiplex: Option<u32>,

    /// Operations per second of each load (open loop)
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Change the rate linearly, from --rate or 0, to these rates at these times: 1m=500,5m=500,6m=0
    #[arg(long, value_name = "TIME=RATE", value_delimiter = ',', value_parser = parse_stage, conflicts_with = "every")]
    ramp: Option<Vec<Stage>>,

    /// Time between bursts, in which all devices start one operation (open loop) [default for reconnect: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_fraction, conflicts_with = "rate")]
    every: Option<f64>,
    /// Unanswered operations per device [default: 16 for telemetry, otherwise 1; in an open loop 1024 and 16; over
    /// https 1, and 4 in an open loop; over gateway 64 in an open loop]
    #[arg(long, value_name = "N")]
    window: Option<u32>,
    /// Payload size in bytes [default: 256; 40 for twins, 65536 for uploads]
    #[arg(long, value_name = "BYTES")]
    size: Option<u32>,
    /// Send this JSON object as telemetry. ${id} is the device, ${1..9} a random integer, and ${a|b} a random choice
    #[arg(long, value_name = "JSON", conflicts_with = "size")]
    body: Option<String>,

    /// Add an application property to telemetry, with the placeholders of --body. Can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = parse_property)]
    #[serde(skip)]
    properties: Vec<(String, Value)>,

    /// QoS of telemetry over MQTT; with 0, a message has succeeded when it is written to the socket [default: 1]
    #[arg(long)]
    qos: Option<u8>,
    /// Settlement of cloud-to-device messages; MQTT can only complete [default: complete]
    #[arg(long)]
    settle: Option<Settlement>,
    /// Duration of the measurement, up to 3 days [default: 10s, or until the end of --ramp]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    #[serde(skip)]
    duration: Option<u32>,
    /// Duration of the warm-up before the measurement [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    #[serde(skip)]
    warmup: Option<u32>,
    /// Time after which an operation counts as unanswered or unsent [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    #[serde(skip)]
    timeout: Option<u32>,
}

fn parse_stage(text: &str) -> Result<Stage, String> {
    let (time, rate) = text.split_once('=').ok_or("must be TIME=RATE, such as 30s=1000")?;
    Ok(Stage {
        at: parse_seconds(time)?,
        rate: rate.parse().map_err(|_| "the rate must be a number")?,
    })
}

fn parse_property(text: &str) -> Result<(String, Value), String> {
    let (name, value) = text.split_once('=').ok_or("must be NAME=VALUE")?;
    Ok((name.to_owned(), value.into()))
}

impl LoadArgs {
    /// Reads the file or the names of scenarios, and applies the options.
    pub fn scenario_file(&self, scenarios: &[String]) -> anyhow::Result<ScenarioFile> {
        let mut file = ScenarioFile::default();
        for name in scenarios {
            if Scenario::from_str(name, false).is_ok() {
                file.load.push(Table::from_iter([("scenario".to_owned(), name.as_str().into())]));
            } else if scenarios.len() == 1 && name.contains(['.', '/']) {
                let text =
                    fs::read_to_string(name).with_context(|| format!("cannot read {name}"))?;
                file = toml::from_str(&text).with_context(|| format!("{name} is not valid"))?;
            } else {
                bail!("'{name}' is not a scenario; use one TOML file, or names from `run --help`");
            }
        }
        let mut keys = Table::try_from(self)?;
        if !self.properties.is_empty() {
            keys.insert("properties".into(), Table::from_iter(self.properties.clone()).into());
        }
        file.set(&keys);
        file.duration = self.duration.or(file.duration).or(self
            .ramp
            .iter()
            .flatten()
            .map(|stage| stage.at)
            .max());
        file.warmup = self.warmup.or(file.warmup);
        file.timeout = self.timeout.or(file.timeout);
        Ok(file)
    }
}

/// Returns true if all runs have passed.
pub async fn run(mut args: RunArgs) -> anyhow::Result<bool> {
    let mut file = args.load.scenario_file(&args.scenarios)?;
    file.name = args.name.or(file.name);
    args.output.check()?;
    // All plans are checked before the first one runs.
    let mut plans = Vec::new();
    if let Some(sweep) = &args.sweep {
        let (key, values) = sweep.split_once('=').unwrap_or_default();
        let keys = SWEEP_KEYS.join(", ");
        ensure!(SWEEP_KEYS.contains(&key), "--sweep must be KEY=A,B,C with one of the keys {keys}");
        for load in &mut file.load {
            // The default name depends on the swept keys, but reports match loads by name.
            let scenario =
                load.get("scenario").cloned().filter(|_| ["protocol", "auth"].contains(&key));
            if let Some(scenario) = scenario {
                load.entry("name").or_insert(scenario);
            }
        }
        for text in values.split(',') {
            let value = text.parse::<Value>().unwrap_or_else(|_| text.into());
            file.set(&Table::from_iter([(key.to_owned(), value)]));
            let mut plan = file.plan().with_context(|| format!("--sweep {key}={text}"))?;
            let prefix = file.name.as_ref().map(|name| format!("{name}, ")).unwrap_or_default();
            plan.name = format!("{prefix}{key} {text}");
            plans.push((plan, Some((key.to_owned(), text.to_owned()))));
        }
    } else {
        plans.push((file.plan()?, None));
    }
    args.gate.check_output(&args.output)?;
    args.gate.thresholds.append(&mut file.thresholds);
    let baselines = plans.iter().map(|(plan, _)| {
        args.gate.prepare(&plan.name, &Vec::from_iter(plan.loads.iter().map(|load| &*load.name)))
    });
    let baselines = baselines.collect::<anyhow::Result<Vec<_>>>()?;
    let mut results = Results::default();
    for ((plan, sweep), baseline) in plans.into_iter().zip(baselines) {
        let mut run = coordinator::measure(&args.setup, &plan, &file.command).await?;
        run.sweep = sweep;
        run.verdict = Verdict::new(&run, &args.gate.thresholds, baseline.as_ref());
        if !args.output.add(&mut results, run)? {
            break;
        }
    }
    args.output.finish(&results)
}
