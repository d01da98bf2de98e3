//! Measures device-to-cloud telemetry: message rate, latency, and the CPU time and memory of the broker.
//!
//! This is a short form of `run telemetry`: it builds a plan, and prints a shorter report, on which scripts rely.

use anyhow::ensure;

use super::check_files;
use crate::coordinator::{self, NoConnection, Setup};
use crate::duration;
use crate::engine::{LOST, UNANSWERED, UNSENT};
use crate::hub::{GATEWAY_PORT, Hub, HubArgs};
use crate::plan::{Load, Plan, Protocol, Scenario, TELEMETRY_TOPIC};
use crate::process::Usage;
use crate::report::{D2cReport, Errors, ProcessReport};
use crate::results::{HubUsage, Run};
use crate::target::TargetArgs;

/// Must be shorter than the lifetime of SAS tokens.
const DURATION_SECONDS_MAX: u64 = 3_600;
/// Largest message that the hub accepts (device-protocols.md 6.2).
pub const SIZE_BYTES_MAX: i64 = 262_144;
/// Default number of unacknowledged messages per device in an open loop.
const OPEN_LOOP_WINDOW: u16 = 1_024;
/// Default number of unacknowledged messages per device in a closed loop.
const CLOSED_LOOP_WINDOW: u16 = 16;
/// The longest timeout of a plan, so that a message that waits for a failover is measured instead of given up.
const TIMEOUT_SECONDS: u32 = 300;
/// Time for the remaining messages at the end of a run.
const DRAIN_SECONDS: u32 = 10;

const EXAMPLES: &str = "\
Examples:
  Register 100 devices at a local hub, measure ten seconds, and include the CPU time and memory of the hub:
    ironhub-loadtest d2c --data-dir /var/lib/ironhub --create --pid $(pgrep -x ironhub)
  Use TLS:
    ironhub-loadtest d2c --tls --data-dir /var/lib/ironhub --create
  Measure the latency at a constant rate of 5,000 messages/s (open loop):
    ironhub-loadtest d2c --data-dir /var/lib/ironhub --rate 5000 --duration 30
  Distribute the devices among three nodes, and measure all three processes:
    ironhub-loadtest d2c --data-dir D1 --host 10.0.0.1,10.0.0.2,10.0.0.3 --pid 11,12,13
  Measure mosquitto on port 1884 for comparison:
    ironhub-loadtest d2c --no-auth --port 1884 --pid $(pgrep -n mosquitto)
  Measure the maximum rate of the generator itself (start `ironhub-loadtest sink --port 1885` first):
    ironhub-loadtest d2c --no-auth --port 1885

Without --rate, each device keeps --window messages unacknowledged (closed loop). With --rate, messages are
sent at fixed times, and latency is measured from the time at which a message was due (open loop). It then
includes the time for which messages wait because the broker is too slow.";

/// Publish telemetry and measure message rate and latency
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct D2cArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Number of devices; each one has its own connection
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub devices: u32,
    /// Register devices that do not exist (requires the policy iothubowner or registryReadWrite)
    #[arg(long, conflicts_with_all = ["no_auth", "devices_file"])]
    pub create: bool,
    /// HTTPS port of the hub, for --create
    #[arg(long, default_value_t = 443)]
    https_port: u16,
    /// Topic; {id} is replaced with the device id
    #[arg(long, default_value = TELEMETRY_TOPIC)]
    topic: String,
    /// QoS 1 counts acknowledged messages, QoS 0 counts messages written to the socket
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=1))]
    qos: u8,
    /// Payload size in bytes; payloads are random, so that they cannot be compressed
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=SIZE_BYTES_MAX))]
    size: u32,
    /// Unacknowledged messages per device [default: 16, or 1024 with --rate]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub window: Option<u16>,
    /// Messages per second of all devices together (open loop)
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    rate: Option<f64>,
    /// Duration of the measurement
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = duration::seconds::<u32>(1..=DURATION_SECONDS_MAX))]
    duration: u32,
    /// Duration of the warm-up before the measurement [default: 1s]
    #[arg(long, conflicts_with = "messages", value_name = "DURATION", value_parser = duration::seconds::<u32>(0..=600))]
    warmup: Option<u32>,
    /// Stop after this number of messages, or after --duration; disables the warm-up
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    messages: Option<u64>,
    /// Maximum number of new connections per second
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    connect_rate: Option<f64>,
    /// Number of threads among which the devices are distributed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    threads: u16,
    /// Connect again after about 0.5 seconds if a connection fails
    #[arg(long)]
    reconnect: bool,
    /// Process ids of the broker, separated by commas, to measure CPU time and memory
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pid: Vec<u32>,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
}

/// Parses a number of events per second.
pub fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if (0.01..=10_000_000.0).contains(&rate) => Ok(rate),
        Ok(_) | Err(_) => Err("must be a number from 0.01 to 10000000".to_owned()),
    }
}

pub fn default_window(rate: Option<f64>) -> u16 {
    if rate.is_some() { OPEN_LOOP_WINDOW } else { CLOSED_LOOP_WINDOW }
}

impl D2cArgs {
    /// Unacknowledged messages per device.
    pub fn window(&self) -> u16 {
        self.window.unwrap_or(default_window(self.rate))
    }

    pub fn plan(&self) -> anyhow::Result<Plan> {
        ensure!(
            self.target.access.no_auth || self.topic.contains("{id}"),
            "--topic must contain {{id}}, because devices may only publish to their own topics"
        );
        check_files(self.devices as usize, "run several generators with different --first")?;
        let load = Load {
            name: "d2c".to_owned(),
            protocol: match (self.target.ws, self.target.tls) {
                (true, _) => Protocol::MqttWs,
                (false, true) => Protocol::Mqtt,
                (false, false) => Protocol::MqttTcp,
            },
            devices: self.devices as usize,
            rate: self.rate,
            window: self.window().into(),
            size: self.size as usize,
            count: self.messages,
            qos: self.qos,
            topic: self.topic.clone(),
            connect_rate: self.connect_rate,
            reconnect: self.reconnect,
            ..Load::new(Scenario::Telemetry)?
        };
        let plan = Plan {
            name: load.name.clone(),
            warmup: self.warmup.unwrap_or(if self.messages.is_some() { 0 } else { 1 }),
            duration: self.duration,
            timeout: TIMEOUT_SECONDS,
            drain: Some(DRAIN_SECONDS),
            loads: vec![load],
        };
        plan.check()?;
        Ok(plan)
    }

    pub fn setup(&self) -> Setup {
        let port = self.target.port();
        let mut access = self.target.access.clone();
        // WebSockets and --create have one option in `run`, but two here.
        for host in access.host.iter_mut().filter(|host| !host.contains(':')) {
            *host = format!("{host}:{port}");
        }
        let hub = HubArgs {
            access,
            eventhub_connection_string: None,
            gateway_connection_string: None,
            mqtt_port: port,
            mqtts_port: port,
            amqps_port: port,
            https_port: self.https_port,
            gateway_host: Vec::new(),
            gateway_port: GATEWAY_PORT,
        };
        Setup {
            create: self.create,
            threads: self.threads,
            agents: Vec::new(),
            agent_wait: 0,
            pid: self.pid.clone(),
            metrics: Vec::new(),
            hub,
            quiet: true,
        }
    }
}

/// Returns true if there were no errors.
pub async fn run(args: D2cArgs) -> anyhow::Result<bool> {
    let report = measure(&args.setup(), &args.plan()?).await?;
    if args.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print!("{}", report.text());
    }
    Ok(report.errors.total() == 0)
}

/// Runs a plan of [`D2cArgs::plan`].
pub async fn measure(setup: &Setup, plan: &Plan) -> anyhow::Result<D2cReport> {
    let load = &plan.loads[0];
    let target = Hub::new(&setup.hub, plan, false)?.target(load.protocol);
    let mut report = D2cReport {
        scenario: "d2c",
        target: match load.protocol {
            Protocol::Gateway => format!("{} (gateway API)", target.address(0)),
            _ => target.to_string(),
        },
        devices: load.devices,
        qos: load.qos,
        size: load.size,
        window: load.window,
        rate: load.rate,
        warmup_seconds: plan.warmup.into(),
        ..D2cReport::default()
    };
    match coordinator::measure(setup, plan, &[]).await {
        Ok(Run { failure: Some(failure), .. }) => anyhow::bail!(failure),
        Ok(run) => add_results(&mut report, &run, &setup.pid),
        Err(error) => report.errors = error.downcast::<NoConnection>()?.errors,
    }
    Ok(report)
}

fn add_results(report: &mut D2cReport, run: &Run, pids: &[u32]) {
    let result = &run.loads[0];
    report.connected = result.connected;
    report.measured_seconds = result.seconds;
    report.acked = run.operations();
    report.acked_per_second = result.per_second;
    report.latency_ms = result.latency_ms.clone().filter(|_| report.qos > 0);
    (report.errors, report.unsent) = separate_unsent(&result.errors);
    report.processes = run.hub.as_ref().filter(|hub| hub.is_complete).map(|hub| {
        let HubUsage { cpu_seconds, rss_before, rss_peak, .. } = *hub;
        let before = Usage { cpu_seconds: 0.0, rss_bytes: rss_before };
        let rss_bytes = hub.timeline.last().map_or(rss_before, |point| point.rss_bytes);
        ProcessReport::new(pids, before, Usage { cpu_seconds, rss_bytes }, rss_peak, report.acked)
    });
    report.generator_cpu_seconds = run.generator.cpu_seconds;
}

/// Returns the errors, and the number of unsent messages, which are no errors in this report.
fn separate_unsent(all: &Errors) -> (Errors, u64) {
    let mut errors = Errors::default();
    let mut unsent = 0;
    for (kind, count) in all.iter() {
        match kind {
            UNSENT => unsent = count,
            LOST | UNANSWERED => errors.add("message sent and not acknowledged".to_owned(), count),
            _ => errors.add(kind.to_owned(), count),
        }
    }
    (errors, unsent)
}

#[cfg(test)]
mod tests;
