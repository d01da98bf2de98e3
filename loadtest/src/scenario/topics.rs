//! Measures free topics on any MQTT 3.1.1 broker. Each subscriber gets the messages of all publishers.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::value_parser;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep;

use self::client::Connector;
use self::report::TopicsReport;
use self::traffic::{STAMP_BYTES, Traffic};
use super::d2c::{SIZE_BYTES_MAX, rate};
use super::{CONCURRENT_CONNECTS_MAX, ProcessMonitor, SAMPLE_INTERVAL, check_files};
use crate::target::TargetArgs;
use crate::{duration, process};

mod account;
mod client;
mod ledger;
mod report;
mod traffic;

/// Each pair of a publisher and a subscriber needs eight bytes.
const PAIRS_MAX: u64 = 100_000_000;
/// The interval between checks for the last delivery.
const DRAIN_INTERVAL: Duration = Duration::from_millis(5);

const EXAMPLES: &str = "\
Examples:
  Saturate a local hub with 1,000 publishers and one subscriber:
    ironhub-loadtest topics --data-dir /var/lib/ironhub --create --publishers 1000 --pid $(pgrep -x ironhub)
  Measure the latency of 100 persistent sessions at 50 messages/s:
    ironhub-loadtest topics --data-dir /var/lib/ironhub --create --subscribers 100 --persistent --rate 50
  Measure another broker:
    ironhub-loadtest topics --no-auth --port 1884

Without --rate, each publisher keeps --window messages in flight (closed loop). A message is in flight until
all subscribers have it, so the broker must be able to queue --publishers times --window messages for each.";

/// Publish and subscribe on free topics, and count lost, duplicated and reordered messages
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES, mut_arg("devices_file", |arg| arg.hide(true)), mut_arg("first", |arg| arg.hide(true)))]
#[command(group(clap::ArgGroup::new("login").required(true).args(["create", "user", "no_auth"]).conflicts_with_all(["devices_file", "first"])))]
pub struct TopicsArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Create an account and its rule in the hub, and delete both after the run (requires the policy iothubowner)
    #[arg(long)]
    create: bool,
    /// HTTPS port of the hub, for --create
    #[arg(long, default_value_t = 443)]
    https_port: u16,
    /// Log in as this user, who must be allowed to publish and subscribe to loadtest/#
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Password of --user
    #[arg(long, env = "IRONHUB_LOADTEST_PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// Number of publishers; each one has its own topic
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_000_000))]
    publishers: u32,
    /// Number of subscribers; each one gets all messages
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_000_000))]
    subscribers: u32,
    /// QoS of the messages and of the subscriptions
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Use persistent sessions, and delete them after the run
    #[arg(long)]
    persistent: bool,
    /// Payload size in bytes
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(STAMP_BYTES as i64..=SIZE_BYTES_MAX))]
    size: u32,
    /// Messages in flight per publisher [default: 16, or 1024 with --rate]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    window: Option<u16>,
    /// Messages per second of all publishers together (open loop)
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    rate: Option<f64>,
    /// Time for which the publishers send
    #[arg(long, default_value = "10s", value_parser = duration::seconds::<u64>(1..=3_600))]
    duration: u64,
    /// Duration of the warm-up before the measurement
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = duration::seconds::<u64>(0..=600))]
    warmup: u64,
    /// Time after --duration at which missing messages count as lost
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = duration::seconds::<u64>(1..=300))]
    timeout: u64,
    /// Process ids of the broker, separated by commas, to measure CPU time and memory
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pid: Vec<u32>,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

impl TopicsArgs {
    fn window(&self) -> u16 {
        self.window.unwrap_or(super::d2c::default_window(self.rate))
    }

    /// Clients are numbered from 0, the publishers first.
    fn clients(&self) -> usize {
        (self.publishers + self.subscribers) as usize
    }
}

/// Returns true if each message arrived once and in order.
pub async fn run(mut args: TopicsArgs) -> anyhow::Result<bool> {
    let pairs = u64::from(args.publishers) * u64::from(args.subscribers);
    ensure!(pairs <= PAIRS_MAX, "--publishers times --subscribers must be at most {PAIRS_MAX}");
    check_files(args.clients(), "use fewer clients")?;
    // Only --create needs a policy.
    args.target.access.no_auth = !args.create;
    let fleet = args.target.access.fleet(0)?;
    let service = args.create.then(|| args.target.service(&fleet, args.https_port)).transpose()?;
    // Runs share no topics, sessions or accounts.
    let name = format!("{}{:08x}", args.target.access.id_prefix, rand::random::<u32>());
    let target = args.target.target(&fleet)?;
    let login = match &service {
        Some(service) => Some((name.clone(), account::create(service, &name).await?)),
        None => args.user.clone().map(|user| (user, args.password.clone().unwrap_or_default())),
    };
    let connector = Connector { target, name, login };
    let work = async {
        if let Some(service) = &service {
            account::allow(service, &connector.name, &connector.topic("+")).await?;
        }
        let report = LocalSet::new().run_until(connect_and_measure(&args, &connector)).await?;
        if args.json {
            println!("{}", serde_json::to_string(&report)?);
        } else {
            print!("{}", report.text());
        }
        Ok(report.is_success())
    };
    let result = tokio::select! {
        result = work => result,
        () = super::wait_for_interrupt() => Err(anyhow::anyhow!("interrupted")),
    };
    let clean_up = async {
        match &service {
            Some(service) => account::delete(service, &connector.name).await,
            None if args.persistent => connector.delete_sessions(args.clients()).await,
            None => Ok(()),
        }
    };
    tokio::select! {
        cleaned = clean_up => result.and_then(|is_success| cleaned.map(|()| is_success)),
        never = super::second_interrupt() => match never {},
    }
}

async fn connect_and_measure(
    args: &TopicsArgs,
    connector: &Connector,
) -> anyhow::Result<TopicsReport> {
    let monitor = ProcessMonitor::new(&args.pid)?;
    let traffic = Rc::new(Traffic::new(args, connector)?);
    let bar = super::bar(args.clients() as u64, "connecting");
    let mut opened = stream::iter(0..args.clients())
        .map(async |client| connector.open(args, client).await.map(|stream| (client, stream)))
        .buffer_unordered(CONCURRENT_CONNECTS_MAX);
    let mut clients = JoinSet::new();
    while let Some((client, stream)) = opened.try_next().await? {
        clients.spawn_local(client::drive(stream, client, traffic.clone()));
        bar.inc(1);
    }
    bar.finish_and_clear();
    tokio::select! {
        report = measure(args, connector, &traffic, monitor) => report,
        Some(ended) = clients.join_next() => {
            let Err(error) = ended?;
            bail!("a connection failed: {error:#}")
        }
    }
}

/// No message is in flight at the start or at the end, so the CPU time belongs to the counted deliveries.
async fn measure(
    args: &TopicsArgs,
    connector: &Connector,
    traffic: &Traffic,
    mut monitor: ProcessMonitor,
) -> anyhow::Result<TopicsReport> {
    if args.warmup > 0 {
        run_phase(args, traffic, args.warmup, &mut monitor).await?;
    }
    // scripts/costs waits for this line and the next one.
    eprintln!("warm-up ended");
    traffic.take_latencies();
    let warmup = traffic.counts();
    let (start, before, own_before) = (Instant::now(), monitor.sample(), process::thread_times().0);
    run_phase(args, traffic, args.duration, &mut monitor).await?;
    let (measured_seconds, after) = (start.elapsed().as_secs_f64(), monitor.sample());
    eprintln!("measurement ended");
    let mut counts = traffic.counts();
    counts.published -= warmup.published;
    counts.delivered -= warmup.delivered;
    let due = args.rate.map_or(0, |rate| traffic::count_due(rate, args.duration));
    Ok(TopicsReport {
        scenario: "topics",
        target: connector.target.to_string(),
        publishers: args.publishers,
        subscribers: args.subscribers,
        qos: args.qos,
        persistent: args.persistent,
        size: args.size,
        window: args.window(),
        rate: args.rate,
        measured_seconds,
        counts,
        unsent: due.saturating_sub(counts.published),
        delivered_per_second: counts.delivered as f64 / measured_seconds,
        latency_ms: traffic.take_latencies().summary(),
        processes: before
            .zip(after)
            .map(|(before, after)| monitor.report(before, after, counts.delivered)),
        generator_cpu_seconds: process::thread_times().0 - own_before,
    })
}

/// Publishes for `seconds`, and waits for the remaining deliveries.
async fn run_phase(
    args: &TopicsArgs,
    traffic: &Traffic,
    seconds: u64,
    monitor: &mut ProcessMonitor,
) -> anyhow::Result<()> {
    let work = async {
        match args.rate {
            Some(rate) => traffic.pace(rate, seconds).await.context("timer")?,
            None => traffic.saturate(seconds).await,
        }
        while !traffic.counts().is_complete() {
            sleep(DRAIN_INTERVAL).await;
        }
        Ok(())
    };
    let deadline = Instant::now() + Duration::from_secs(seconds + args.timeout);
    let sample = async {
        while Instant::now() < deadline {
            sleep(SAMPLE_INTERVAL).await;
            monitor.sample();
        }
    };
    tokio::select! {
        biased;
        result = work => result,
        () = sample => Ok(()),
    }
}
