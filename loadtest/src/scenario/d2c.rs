//! Measures device-to-cloud telemetry: message rate, latency, and the CPU time and memory of the broker.
//!
//! The devices are distributed among worker threads. The main thread starts and stops them and measures the broker. A
//! run has four phases: connect, warm up, measure, drain. Start reading at [`controller`], then [`publisher`].

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::sync::watch;

use self::controller::Counters;
use self::pool::{Worker, WorkerPool};
use self::worker::{Phase, WorkerConfig};
use super::{ProcessMonitor, check_files};
use crate::gateway_api::GatewayLogin;
use crate::mqtt::Qos;
use crate::report::D2cReport;
use crate::target::TargetArgs;
use crate::{duration, registry};

mod adapter;
mod controller;
mod pool;
mod publisher;
mod worker;

/// Must be shorter than the lifetime of SAS tokens.
const DURATION_SECONDS_MAX: u64 = 3_600;
/// Largest message that the hub accepts (device-protocols.md 6.2).
const SIZE_BYTES_MAX: i64 = 262_144;
/// Default number of unacknowledged messages per device in an open loop.
const OPEN_LOOP_WINDOW: u16 = 1_024;
/// Default number of unacknowledged messages per device in a closed loop.
const CLOSED_LOOP_WINDOW: u16 = 16;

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
    #[arg(long, default_value = "devices/{id}/messages/events/")]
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
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = duration::seconds::<u64>(1..=DURATION_SECONDS_MAX))]
    duration: u64,
    /// Duration of the warm-up before the measurement [default: 1s]
    #[arg(long, conflicts_with = "messages", value_name = "DURATION", value_parser = duration::seconds::<u64>(0..=600))]
    warmup: Option<u64>,
    /// Stop after this number of messages, or after --duration; disables the warm-up
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    messages: Option<u64>,
    /// Maximum number of new connections per second
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    connect_rate: Option<f64>,
    /// Number of threads among which the devices are distributed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    threads: u16,
    /// Reconnect every 0.5 seconds if the broker closes a connection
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

impl D2cArgs {
    /// Unacknowledged messages per device.
    pub fn window(&self) -> u16 {
        self.window.unwrap_or(if self.rate.is_some() {
            OPEN_LOOP_WINDOW
        } else {
            CLOSED_LOOP_WINDOW
        })
    }

    fn warmup_time(&self) -> Duration {
        let default = if self.messages.is_some() { 0 } else { 1 };
        Duration::from_secs(self.warmup.unwrap_or(default))
    }

    fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.target.access.no_auth || self.topic.contains("{id}"),
            "--topic must contain {{id}}, because devices may only publish to their own topics"
        );
        ensure!(
            self.topic.len() <= 4_096 && !self.topic.contains(['#', '+']),
            "--topic must be a topic name: at most 4096 bytes, no wildcards"
        );
        if let Some(rate) = self.rate {
            // Publishers send no PINGREQ, so each device must send messages more often than its keep-alive.
            let gap = f64::from(self.devices) / rate;
            ensure!(
                gap <= 600.0,
                "--rate is too low: each device would send one message every {gap:.0} s, at most 600 s are allowed"
            );
        }
        check_files(self.devices as usize, "run several generators with different --first")?;
        Ok(())
    }
}

/// Returns true if there were no errors.
pub async fn run(args: D2cArgs) -> anyhow::Result<bool> {
    let report = measure(&args, None).await?;
    if args.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print!("{}", report.text());
    }
    Ok(report.errors.total() == 0)
}

/// Sends telemetry over MQTT, or through the gateway API.
pub async fn measure(
    args: &D2cArgs,
    gateway: Option<Arc<GatewayLogin>>,
) -> anyhow::Result<D2cReport> {
    args.check()?;
    let devices = args.devices as usize;
    let fleet = Arc::new(args.target.access.fleet(devices)?);
    let target = Arc::new(args.target.target(&fleet)?);
    let mut monitor = ProcessMonitor::new(&args.pid)?;
    if args.create {
        let service = args.target.service(&fleet, args.https_port)?;
        registry::create(&service, &fleet, devices).await?;
    }
    let threads = usize::from(args.threads).min(devices);
    let (control, phase) = watch::channel(Phase::Connect);
    let mut workers = Vec::new();
    for thread in 0..threads {
        let config = WorkerConfig {
            target: target.clone(),
            gateway: gateway.clone(),
            fleet: fleet.clone(),
            devices: (thread..devices).step_by(threads).collect(),
            total_devices: devices,
            topic: args.topic.clone(),
            size: args.size as usize,
            qos: if args.qos == 0 { Qos::AtMostOnce } else { Qos::AtLeastOnce },
            window: args.window(),
            rate: args.rate,
            messages: args.messages,
            connect_rate: args.connect_rate,
            reconnect: args.reconnect,
            counters: Arc::new(Counters::default()),
        };
        let counters = config.counters.clone();
        let phase = phase.clone();
        let handle = std::thread::Builder::new()
            .name(format!("devices-{thread}"))
            .spawn(move || worker::run(config, phase))
            .context("cannot start a thread")?;
        workers.push(Worker { handle, counters });
    }
    let pool = WorkerPool { workers, control };
    let measured = pool.run(args, &mut monitor).await?;
    let connected = pool.connected_count();
    let (latencies, errors, unsent, last_ack) = pool.join().await?;
    let seconds = match (args.messages, measured.interrupted) {
        // With --messages, the run ended at the last acknowledgement, which the main thread noticed later.
        (Some(_), false) if last_ack > 0 => Duration::from_nanos(last_ack).as_secs_f64(),
        _ => measured.seconds,
    };
    let processes =
        measured.usage.map(|(before, after)| monitor.report(before, after, measured.acked));
    Ok(D2cReport {
        scenario: "d2c",
        target: gateway.map_or_else(|| target.to_string(), |gateway| gateway.to_string()),
        devices,
        connected,
        qos: args.qos,
        size: args.size as usize,
        window: args.window(),
        rate: args.rate,
        warmup_seconds: args.warmup_time().as_secs_f64(),
        measured_seconds: seconds,
        acked: measured.acked,
        acked_per_second: if seconds > 0.0 { measured.acked as f64 / seconds } else { 0.0 },
        latency_ms: if args.qos == 0 { None } else { latencies.summary() },
        unsent,
        errors,
        processes,
        generator_cpu_seconds: measured.own_cpu_seconds,
    })
}

#[cfg(test)]
mod tests;
