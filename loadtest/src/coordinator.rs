//! Runs a plan on threads of this process or on agents, and collects the results.

use std::cell::RefCell;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail};
use futures_util::future::try_join_all;
use tokio::sync::{mpsc, watch};

use self::merge::Merger;
pub use self::merge::NoConnection;
use self::remote::RemoteAgent;
use self::resources::Monitor;
use crate::channel;
use crate::duration::parse_seconds;
use crate::engine::{self, Event, Job, Phase};
use crate::hub::{Hub, HubArgs};
use crate::plan::{Command, Load, Plan};
use crate::results::{CommandResult, Run};
use crate::scenario::{
    SAMPLE_INTERVAL, bar, is_terminated, second_interrupt, time_bar, wait_for_interrupt,
};
use crate::verdict::Verdict;

mod ledger;
mod merge;
mod remote;
mod resources;

/// Time for the start signal to reach all agents.
const START_DELAY: Duration = Duration::from_millis(250);
/// Time between lines of progress while the devices connect, if standard error is no terminal.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// Options that determine where load is generated, and which processes are measured.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Measurement")]
pub struct Setup {
    /// Register devices that do not exist (requires the policy iothubowner or registryReadWrite)
    #[arg(long, conflicts_with_all = ["no_auth", "devices_file"])]
    pub create: bool,
    /// Number of threads among which the devices are distributed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// Generate the load on these agents instead of this machine; see `agent --help`
    #[arg(long, value_delimiter = ',', value_name = "HOST[:PORT]", conflicts_with = "threads")]
    pub agents: Vec<String>,

    /// Wait up to this time for agents that do not listen yet
    #[arg(long, default_value = "0", value_name = "DURATION", value_parser = parse_seconds)]
    pub agent_wait: u32,
    /// Process ids of a local hub, separated by commas, to measure CPU time, memory and disk writes
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pub pid: Vec<u32>,
    /// Admin listeners of a remote hub, separated by commas, to read CPU time, memory and disk usage from /metrics
    /// [default port: 9600]
    #[arg(long, value_delimiter = ',', value_name = "HOST[:PORT]", conflicts_with = "pid")]
    pub metrics: Vec<String>,
    #[command(flatten)]
    pub hub: HubArgs,
    /// Whether progress is shown only on a terminal.
    #[arg(skip)]
    pub quiet: bool,
}

struct Coordinator<'a> {
    plan: &'a Plan,
    shares: usize,
    /// Dropping it stops all threads.
    control: watch::Sender<Phase>,
    events: mpsc::UnboundedReceiver<Event>,
    merger: Merger<'a>,
    /// The commands, each with its process after it has started.
    commands: Vec<(&'a Command, Option<Child>)>,
    failure: Option<String>,
    hub_version: Option<String>,
}

pub async fn measure(setup: &Setup, plan: &Plan, commands: &[Command]) -> anyhow::Result<Run> {
    let monitor = Monitor::new(&setup.pid, &setup.metrics).await?;
    let (control, phase) = watch::channel(Phase::Connect);
    let (sender, events) = mpsc::unbounded_channel();
    let threads = setup.threads.into();
    let id = rand::random_range(1 << 46..1 << 47);
    let mut job = Job {
        plan: plan.clone(),
        id,
        create: setup.create,
        first_share: 0,
        threads,
        shares: threads,
    };
    let mut hosts = setup.hub.access.host.join(",");
    if setup.agents.is_empty() {
        engine::start(&job, Hub::new(&setup.hub, plan, setup.create)?, &phase, &sender)?;
    } else {
        let secret = channel::read_secret()?;
        let deadline = Instant::now() + Duration::from_secs(setup.agent_wait.into());
        for address in &setup.agents {
            RemoteAgent::wait(address, deadline).await;
        }
        let agents = setup.agents.iter().map(|address| RemoteAgent::connect(address, &secret));
        let agents = try_join_all(agents).await?;
        job.shares = agents.iter().map(|agent| agent.threads).sum();
        hosts.clone_from(&agents[0].hosts);
        for agent in agents {
            job.threads = agent.threads;
            agent.start(job.clone(), phase.clone(), sender.clone());
            job.first_share += job.threads;
        }
    }
    drop(sender);
    let shares = job.shares;
    let merger = Merger::new(plan, shares);
    let commands = commands.iter().map(|command| (command, None)).collect();
    let mut coordinator = Coordinator {
        plan,
        shares,
        control,
        events,
        merger,
        commands,
        failure: None,
        hub_version: None,
    };
    tokio::select! {
        result = coordinator.wait_until_ready() => result?,
        () = wait_for_interrupt() => bail!("interrupted while connecting"),
    }
    let started = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let epoch = Instant::now() + START_DELAY;
    coordinator.control.send_replace(Phase::Run(epoch));
    let readings = RefCell::default();
    let (end, interrupted) = tokio::select! {
        end = coordinator.follow(epoch, &readings, setup.quiet) => end?,
        never = monitor.record(epoch, &readings) => match never {},
    };
    let mut readings = readings.into_inner();
    if readings.len() == end as usize {
        // The run has ended within its last second.
        readings.push(monitor.read().await);
    }
    let commands = coordinator.end_commands(interrupted).await;
    let (loads, generator) = coordinator.merger.finish(end, !interrupted, setup.agents.len());
    let mut run = Run {
        verdict: Verdict::default(),
        command: describe_command(),
        hub_version: coordinator.hub_version,
        name: plan.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started,
        hosts,
        warmup_seconds: plan.warmup,
        measured_seconds: end.saturating_sub(plan.warmup),
        interrupted,
        failure: coordinator.failure.or_else(|| is_terminated().then(|| "ended by SIGTERM".into())),
        sweep: None,
        loads,
        generator,
        hub: None,
        commands,
    };
    run.hub = resources::summarize(&readings, &run, !setup.metrics.is_empty());
    run.verdict = Verdict::new(&run, &[], None);
    Ok(run)
}

/// The command line for a shell. Reports get passed around, so it has no keys.
fn describe_command() -> String {
    let arguments = std::env::args_os().skip(1).map(|argument| {
        let text = argument.to_string_lossy();
        let text = match text.to_ascii_lowercase().find("sharedaccesskey=") {
            Some(at) => format!("{}SharedAccessKey=...", &text[..at]),
            None => text.into_owned(),
        };
        let is_plain =
            !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "-_=,./:".contains(c));
        if is_plain { format!(" {text}") } else { format!(" '{}'", text.replace('\'', r"'\''")) }
    });
    format!("ironhub-loadtest{}", String::from_iter(arguments))
}

impl Coordinator<'_> {
    async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let devices = self.plan.first_device(self.plan.loads.len()) as u64;
        let bar = bar(devices, "connecting");
        bar.enable_steady_tick(SAMPLE_INTERVAL);
        let (mut ready, mut printed) = (0, Instant::now());
        while ready < self.shares {
            match self.events.recv().await.context("the generator has ended early")? {
                Event::Connecting(count) => bar.inc(count),
                Event::Ready { loads, hub_version } => {
                    ready += 1;
                    self.merger.add_connections(loads);
                    self.hub_version = self.hub_version.take().or(hub_version);
                }
                Event::Failed(error) => bail!(error),
                Event::Sample(_) | Event::Idle | Event::Done => bail!("unexpected event"),
            }
            if bar.is_hidden() && printed.elapsed() >= PRINT_INTERVAL {
                printed = Instant::now();
                eprintln!("connecting: {} of {devices} devices", bar.position());
            }
        }
        bar.finish_and_clear();
        Ok(self.merger.check_connections()?)
    }

    /// Collects samples until all threads have ended. Returns the second at which the measurement ended, and whether the
    /// user or a failure has interrupted it.
    async fn follow(
        &mut self,
        epoch: Instant,
        readings: &RefCell<resources::Readings>,
        quiet: bool,
    ) -> anyhow::Result<(u32, bool)> {
        let mut end = self.plan.warmup + self.plan.duration;
        let bar = time_bar(Duration::from_secs(end.into()));
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        let mut interrupt = std::pin::pin!(wait_for_interrupt());
        let mut is_interrupted = false;
        let mut idle = 0;
        // The second in which the last operation ended.
        let mut last_second = 0;
        let mut done = 0;
        while done < self.shares {
            tokio::select! {
                event = self.events.recv() => match event.context("the generator has ended early")? {
                    Event::Sample(sample) => match self.merger.add(sample) {
                        Some(line) if bar.is_hidden() && !quiet => eprintln!("{line}"),
                        Some(line) => bar.println(line),
                        None => {}
                    },
                    Event::Idle => {
                        idle += 1;
                        last_second = epoch.elapsed().as_secs() as u32;
                    }
                    Event::Done => done += 1,
                    Event::Failed(error) => {
                        self.failure = Some(error);
                        is_interrupted = true;
                        self.merger.discard_incomplete_seconds();
                        end = end.min(self.merger.seconds());
                        self.control.send_replace(Phase::Stop);
                        break;
                    }
                    Event::Connecting(_) | Event::Ready { .. } => bail!("unexpected event"),
                },
                _ = ticks.tick() => bar.set_position(epoch.elapsed().as_millis() as u64),
                () = &mut interrupt, if !is_interrupted => {
                    is_interrupted = true;
                    end = end.min(epoch.elapsed().as_secs() as u32);
                    self.control.send_replace(Phase::Stop);
                    tokio::spawn(second_interrupt());
                }
            }
            if matches!(*self.control.borrow(), Phase::Stop) {
                continue;
            }
            self.start_commands(epoch)?;
            let is_measured =
                self.merger.seconds() >= end && readings.borrow().len() > end as usize;
            let is_early = last_second < end && self.plan.loads.iter().all(Load::can_end_early);
            if (is_measured || is_early)
                && idle == self.shares
                && !self.merger.awaits_events(last_second)
            {
                if is_early {
                    end = last_second + 1;
                }
                self.control.send_replace(Phase::Stop);
            }
        }
        bar.finish_and_clear();
        Ok((end, is_interrupted))
    }

    fn start_commands(&mut self, epoch: Instant) -> anyhow::Result<()> {
        for (Command { at, run }, process) in &mut self.commands {
            let due = epoch + Duration::from_secs((self.plan.warmup + at).into());
            if process.is_none() && Instant::now() >= due {
                let mut shell = std::process::Command::new("sh");
                // Ctrl-C must not end a command halfway, for example while the hub is paused.
                shell.process_group(0);
                // Standard output is reserved for the report.
                shell.arg("-c").arg(run).stdin(Stdio::null()).stdout(std::io::stderr());
                *process = Some(shell.spawn().with_context(|| format!("cannot run \"{run}\""))?);
            }
        }
        Ok(())
    }

    /// Waits for the commands, at most for the timeout of the plan.
    async fn end_commands(&mut self, is_interrupted: bool) -> Vec<CommandResult> {
        let deadline = Instant::now() + Duration::from_secs(self.plan.timeout.into());
        let mut results = Vec::new();
        for (Command { at, run }, process) in &mut self.commands {
            let Some(process) = process else {
                let status = "not started, because the run had ended".to_owned();
                results.extend((!is_interrupted).then(|| CommandResult {
                    at: *at,
                    run: run.clone(),
                    status,
                    failed: true,
                }));
                continue;
            };
            while matches!(process.try_wait(), Ok(None)) && Instant::now() < deadline {
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
            let status = process.try_wait().ok().flatten();
            results.push(CommandResult {
                at: *at,
                run: run.clone(),
                status: status.map_or("still running".to_owned(), |status| status.to_string()),
                failed: status.is_none_or(|status| !status.success()),
            });
        }
        results
    }
}
