//! Opens idle connections, and measures the connection rate and the broker's memory per connection.
//!
//! The number of open files per process is limited, so the connections are distributed among client processes. The main
//! process starts them with its own program and options, and measures the broker. It sends commands to their standard
//! input, and they write messages in JSON to their standard output:
//!
//! ```text
//! client    Ready              Tried*, Opened                    Closed, exit
//! main              go                          release
//! ```

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};

use super::{ProcessMonitor, SAMPLE_INTERVAL, bar, check_files, time_bar, wait_for_interrupt};
use crate::process::Usage;
use crate::report::{ConnectReport, Errors, Latencies};
use crate::scenario::d2c::rate;
use crate::target::TargetArgs;
use crate::{duration, registry};

mod client;

/// Memory is stable if it has changed by less than 1/500 during [`STABLE_TIME`].
const STABLE_FRACTION: u64 = 500;
const STABLE_TIME: Duration = Duration::from_secs(2);
/// If memory is not stable after this time, it is measured anyway.
const STABLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Messages from clients that can wait for the main process.
const MESSAGES_MAX: usize = 256;

const EXAMPLES: &str = "\
Examples:
  Open 10,000 idle TLS connections to a local hub, and measure its memory per connection:
    ironhub-loadtest connect --tls --data-dir /var/lib/ironhub --create --connections 10000 --pid $(pgrep -x ironhub)
  Measure mosquitto on port 1884 for comparison:
    ironhub-loadtest connect --no-auth --port 1884 --connections 10000 --pid $(pgrep -n mosquitto)
  Open 60,000 connections to three nodes, from four client processes:
    ironhub-loadtest connect --data-dir D1 --host 10.0.0.1,10.0.0.2,10.0.0.3 --connections 60000 --processes 4

Restart the broker before each run. Otherwise it reuses memory of an earlier load, which is then not measured.";

/// Open idle connections and measure the broker's memory
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ConnectArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of connections; each one is a device
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    connections: u32,
    /// Register devices that do not exist (requires the policy iothubowner or registryReadWrite)
    #[arg(long, conflicts_with_all = ["no_auth", "devices_file"])]
    create: bool,
    /// HTTPS port of the hub, for --create
    #[arg(long, default_value_t = 443)]
    https_port: u16,
    /// Time to keep the connections open
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = duration::seconds::<u64>(1..=3_600))]
    hold: u64,
    /// Keep-alive; each connection sends PINGREQ after half of this time
    #[arg(long, default_value = "240s", value_name = "DURATION", value_parser = duration::seconds::<u16>(2..=1_177))]
    keep_alive: u16,
    /// Maximum number of new connections per second
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    connect_rate: Option<f64>,
    /// Number of client processes among which the connections are distributed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=128))]
    processes: u16,
    /// Local IP addresses of the client processes, separated by commas [default: 127.0.1.x if the broker is on loopback
    /// and there are several client processes]
    #[arg(long, value_delimiter = ',', value_name = "IP")]
    source: Vec<IpAddr>,
    /// Process ids of the broker, separated by commas, to measure CPU time and memory
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pid: Vec<u32>,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    /// Run as client process N
    #[arg(long, hide = true, value_name = "N")]
    client: Option<u16>,
}

/// A message from a client process.
#[derive(Debug, Serialize, Deserialize)]
enum Message {
    /// The client waits for [`GO`].
    Ready,
    /// The number of connection attempts since the last message.
    Tried(u64),
    /// The client has tried to open all connections.
    Opened { connected: usize, latencies: Vec<(u64, u64)>, errors: Errors },
    /// The client has closed all connections.
    Closed { lost: u64, pings: u64, errors: Errors },
}

/// The command to open the connections.
const GO: &str = "go";
/// The command to close the connections. The end of the input has the same meaning.
const RELEASE: &str = "release";

/// Returns true if there were no errors.
pub async fn run(args: ConnectArgs) -> anyhow::Result<bool> {
    if let Some(number) = args.client {
        return client::run(args, number).await;
    }
    let count = args.connections as usize;
    ensure!(usize::from(args.processes) <= count, "more --processes than --connections");
    check_files(count.div_ceil(args.processes.into()), "use more --processes")?;
    let fleet = args.target.access.fleet(count)?;
    let target = args.target.target(&fleet)?;
    let mut monitor = ProcessMonitor::new(&args.pid)?;
    if args.create {
        registry::create(&args.target.service(&fleet, args.https_port)?, &fleet, count).await?;
    }
    let mut clients = Clients::start(args.processes)?;
    let mut opened = clients.open(&args, &mut monitor).await?;
    let held = clients.hold(&args, &mut monitor).await;
    let closed = clients.close().await?;
    let mut errors = std::mem::take(&mut opened.errors);
    errors.merge(closed.errors);
    let processes = opened.before.zip(opened.after).map(|(before, after)| {
        let after = Usage { rss_bytes: held.end.unwrap_or(after).rss_bytes, ..after };
        monitor.report(before, after, 0)
    });
    let report = ConnectReport {
        scenario: "connect",
        target: target.to_string(),
        connections: count,
        connected: opened.connected,
        connect_seconds: opened.seconds,
        connects_per_second: opened.connected as f64 / opened.seconds.max(1e-9),
        connect_ms: opened.latencies.summary(),
        held_seconds: held.seconds,
        lost: closed.lost,
        pings: closed.pings,
        errors,
        bytes_per_connection: opened.bytes_per_connection(held.stable),
        bytes_per_connection_at_end: opened.bytes_per_connection(held.end),
        processes,
    };
    if args.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print!("{}", report.text());
    }
    Ok(report.errors.total() == 0)
}

/// Returns the local address of client `number`.
///
/// On loopback, each client gets its own address by default, because one address has only enough ports for about 30,000
/// connections to the same broker port.
fn source_address(args: &ConnectArgs, number: u16, loopback: bool) -> Option<IpAddr> {
    match args.source.len() {
        0 if loopback && args.processes > 1 => {
            let last = u8::try_from(number + 1).unwrap_or(u8::MAX);
            Some(Ipv4Addr::new(127, 0, 1, last).into())
        }
        0 => None,
        length => Some(args.source[usize::from(number) % length]),
    }
}

struct Clients {
    children: Vec<(Child, ChildStdin)>,
    /// `None` means that the output of a client has ended.
    messages: mpsc::Receiver<Option<Message>>,
}

struct OpenResult {
    connected: usize,
    seconds: f64,
    latencies: Latencies,
    errors: Errors,
    before: Option<Usage>,
    after: Option<Usage>,
}

impl OpenResult {
    fn bytes_per_connection(&self, usage: Option<Usage>) -> Option<f64> {
        let growth = usage?.rss_bytes as f64 - self.before?.rss_bytes as f64;
        (self.connected > 0).then(|| growth / self.connected as f64)
    }
}

struct HoldResult {
    seconds: f64,
    stable: Option<Usage>,
    end: Option<Usage>,
}

struct CloseResult {
    lost: u64,
    pings: u64,
    errors: Errors,
}

impl Clients {
    fn start(count: u16) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let (sender, messages) = mpsc::channel(MESSAGES_MAX);
        let mut clients = Self { children: Vec::new(), messages };
        for number in 0..count {
            let mut child = Command::new(&program)
                .args(std::env::args_os().skip(1))
                .args(["--client", &number.to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .context("cannot start a client process")?;
            let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
                bail!("a client process has no pipes");
            };
            clients.children.push((child, input));
            let sender = sender.clone();
            std::thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    let message = serde_json::from_str(&line).ok();
                    if message.is_none() || sender.blocking_send(message).is_err() {
                        break;
                    }
                }
                // Fails if the receiver no longer exists, which can be ignored.
                let _ = sender.blocking_send(None);
            });
        }
        Ok(clients)
    }

    fn send_all(&mut self, command: &str) {
        for (_, input) in &mut self.children {
            // If a client has ended, its output has also ended, which the caller notices.
            let _ = writeln!(input, "{command}");
        }
    }

    async fn receive(&mut self) -> anyhow::Result<Message> {
        tokio::select! {
            message = self.messages.recv() => {
                message.flatten().context("a client process ended unexpectedly")
            }
            () = wait_for_interrupt() => bail!("interrupted"),
        }
    }

    async fn open(
        &mut self,
        args: &ConnectArgs,
        monitor: &mut ProcessMonitor,
    ) -> anyhow::Result<OpenResult> {
        let count = self.children.len();
        for _ in 0..count {
            let message = self.receive().await?;
            ensure!(
                matches!(message, Message::Ready),
                "unexpected first message of a client process: {message:?}"
            );
        }
        monitor.reset_peak();
        let before = monitor.sample();
        let connecting = bar(args.connections.into(), "connecting");
        let start = Instant::now();
        self.send_all(GO);
        let mut latencies = Latencies::new();
        let mut errors = Errors::default();
        let mut connected = 0;
        let mut open = 0;
        while open < count {
            match self.receive().await? {
                Message::Ready => bail!("a client process sent Ready twice"),
                Message::Tried(more) => connecting.inc(more),
                Message::Opened { connected: some, latencies: pairs, errors: failed } => {
                    latencies.add_pairs(&pairs);
                    errors.merge(failed);
                    connected += some;
                    open += 1;
                }
                Message::Closed { .. } => bail!("a client process ended unexpectedly"),
            }
        }
        let seconds = start.elapsed().as_secs_f64();
        let after = monitor.sample();
        connecting.finish_and_clear();
        Ok(OpenResult { connected, seconds, latencies, errors, before, after })
    }

    /// Keeps the connections open until the time has passed or the user presses Ctrl-C.
    async fn hold(&mut self, args: &ConnectArgs, monitor: &mut ProcessMonitor) -> HoldResult {
        let start = Instant::now();
        let length = Duration::from_secs(args.hold);
        let bar = time_bar(length);
        // The last significant change of memory: its value and time.
        let mut stable = None;
        let mut last_change = (0u64, start);
        loop {
            tokio::select! {
                () = sleep_until((start + length).into()) => break,
                () = wait_for_interrupt() => break,
                () = sleep(SAMPLE_INTERVAL) => {}
            }
            bar.set_position(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX));
            let Some(usage) = monitor.sample().filter(|_| stable.is_none()) else {
                continue;
            };
            if usage.rss_bytes.abs_diff(last_change.0) > last_change.0 / STABLE_FRACTION {
                last_change = (usage.rss_bytes, Instant::now());
            }
            if last_change.1.elapsed() >= STABLE_TIME || start.elapsed() >= STABLE_TIMEOUT {
                stable = Some(usage);
                bar.set_message("memory is stable");
            }
        }
        bar.finish_and_clear();
        let end = monitor.sample();
        HoldResult { seconds: start.elapsed().as_secs_f64(), stable: stable.or(end), end }
    }

    async fn close(mut self) -> anyhow::Result<CloseResult> {
        self.send_all(RELEASE);
        let mut all = CloseResult { lost: 0, pings: 0, errors: Errors::default() };
        for _ in 0..self.children.len() {
            loop {
                match self.messages.recv().await.flatten() {
                    Some(Message::Closed { lost, pings, errors }) => {
                        all.lost += lost;
                        all.pings += pings;
                        all.errors.merge(errors);
                        break;
                    }
                    // The output of a client that has already sent `Closed`.
                    None if self.children.iter_mut().any(|(child, _)| has_succeeded(child)) => {}
                    Some(Message::Ready | Message::Tried(_) | Message::Opened { .. }) | None => {
                        bail!("a client process ended unexpectedly");
                    }
                }
            }
        }
        for (child, _) in &mut self.children {
            child.wait().context("cannot wait for a client process")?;
        }
        Ok(all)
    }
}

/// Waits for the end of the process.
fn has_succeeded(child: &mut Child) -> bool {
    child.wait().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests;
