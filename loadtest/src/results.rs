//! The results of `run` and `compare`, as stored in JSON files. `docs/operations/loadtest.md` describes the fields.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::plan::{Load, Scenario};
use crate::report::{Errors, LatencySummary, bytes, group_digits, row};
use crate::verdict::Verdict;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    pub runs: Vec<Run>,
    /// Only in results of `compare`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Run {
    pub verdict: Verdict,
    pub name: String,
    /// The command line, without keys.
    pub command: String,
    /// The versions of the hub's nodes at the start. `None` for other brokers, and without a policy.
    pub hub_version: Option<String>,
    /// The version of the generator.
    pub version: String,
    /// RFC 3339.
    pub started: String,
    pub hosts: String,
    pub warmup_seconds: u32,
    pub measured_seconds: u32,
    /// The run ended early, by Ctrl-C or by a failure.
    pub interrupted: bool,
    /// The error of an agent or a thread of the generator.
    pub failure: Option<String>,
    /// The key and the value of `--sweep`.
    pub sweep: Option<(String, String)>,
    pub loads: Vec<LoadResult>,
    pub generator: Generator,
    /// `None` without `--pid` or `--metrics`.
    pub hub: Option<HubUsage>,
    pub commands: Vec<CommandResult>,
}

/// The four counts add up to the operations that were due after the warm-up.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadResult {
    pub load: Load,
    /// Devices or receivers that were connected at the start.
    pub connected: usize,
    pub succeeded: u64,
    pub failed: u64,
    pub unanswered: u64,
    pub unsent: u64,
    /// For consumers: acknowledged messages that have not arrived, also of the warm-up. They count as unanswered, too.
    pub lost: u64,
    /// The connections that devices have lost, by the address of the hub.
    pub disconnects: Errors,
    /// Successful operations that ended while the load was active and measured.
    pub per_second: f64,
    /// The time to which `per_second` refers. With `count`, it ends at the last success.
    pub seconds: f64,
    pub latency_ms: Option<LatencySummary>,
    /// Pairs of a percentile and its latency.
    pub percentiles_ms: Vec<(f64, f64)>,
    /// Includes the warm-up, and errors of connections.
    pub errors: Errors,
    pub timeline: Vec<LoadPoint>,
}

/// The operations that ended in one second.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadPoint {
    /// The end of the second. The warm-up ends at 0.
    pub second: i64,
    pub completed: u64,
    pub errors: u64,
    pub latency_ms: Option<LatencySummary>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Generator {
    pub agents: usize,
    /// Threads of all agents.
    pub threads: usize,
    pub cpu_seconds: f64,
    /// The part of a core that the busiest thread used.
    pub busiest_thread: f64,
    /// An estimate of the operations per second at which this thread would use a whole core.
    pub ceiling_per_second: Option<f64>,
    /// The time by which operations started late because of the generator.
    pub lag_ms: Option<LatencySummary>,
    /// Whether the results show the limits of the generator rather than those of the hub.
    pub limited: bool,
    pub limits: Vec<String>,
    /// CPU time in each second since the start of the warm-up.
    pub cores: Vec<f64>,
}

/// The totals of all measured processes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HubUsage {
    pub cpu_seconds: f64,
    /// Per million of [`Run::operations`]. `None` if readings are missing or too coarse.
    pub cpu_seconds_per_million: Option<f64>,
    /// Resident memory at the end of the warm-up.
    pub rss_before: u64,
    pub rss_peak: u64,
    pub written_bytes: Option<u64>,
    /// False if a process ended or did not answer.
    pub is_complete: bool,
    pub timeline: Vec<HubPoint>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HubPoint {
    pub second: i64,
    /// A node did not answer at the start or the end of this second, so the values are not those of the whole hub.
    #[serde(default)]
    pub is_partial: bool,
    pub cores: f64,
    pub rss_bytes: u64,
    /// Only with `--pid`.
    pub written_bytes: Option<u64>,
    /// The whole file system; only with `--metrics`.
    pub disk_used_bytes: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommandResult {
    pub at: u32,
    pub run: String,
    pub status: String,
    pub failed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Comparison {
    pub peer: String,
    /// The configuration of the peer, and the meaning of its acknowledgements.
    pub note: String,
    pub ratios: Vec<Ratio>,
}

/// The medians of all rounds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ratio {
    pub name: String,
    pub hub: f64,
    pub peer: f64,
    /// `hub / peer`; `None` if `peer` is 0.
    pub ratio: Option<f64>,
}

impl LoadResult {
    pub fn new(load: Load) -> Self {
        Self {
            load,
            connected: 0,
            succeeded: 0,
            failed: 0,
            unanswered: 0,
            unsent: 0,
            lost: 0,
            disconnects: Errors::default(),
            per_second: 0.0,
            seconds: 0.0,
            latency_ms: None,
            percentiles_ms: Vec::new(),
            errors: Errors::default(),
            timeline: Vec::new(),
        }
    }

    pub fn total(&self) -> u64 {
        self.succeeded + self.failed + self.unanswered + self.unsent
    }

    /// Successful operations that ended in the first `seconds` after the warm-up.
    pub fn completed_until(&self, seconds: u32) -> u64 {
        let points =
            self.timeline.iter().filter(|point| (1..=seconds.into()).contains(&point.second));
        points.map(|point| point.completed).sum()
    }

    fn write_text(&self, out: &mut String) {
        let _ = writeln!(out, "{}: {}", self.load.name, self.load);
        let rate = number(self.per_second);
        row(out, "succeeded", &format!("{}, {rate} per second", group_digits(self.succeeded)));
        if let Some(LatencySummary { p50, p99, p999, max, .. }) = self.latency_ms {
            let [p50, p99, p999, max] = [p50, p99, p999, max].map(number);
            row(
                out,
                "latency",
                &format!("p50 {p50} ms, p99 {p99} ms, p99.9 {p999} ms, max {max} ms"),
            );
        }
        if self.errors.total() > 0 {
            let [failed, unanswered, unsent] =
                [self.failed, self.unanswered, self.unsent].map(group_digits);
            row(
                out,
                "unsuccessful",
                &format!("{failed} failed, {unanswered} unanswered, {unsent} unsent"),
            );
            row(out, "errors", &self.errors.text());
        }
        if self.disconnects.total() > 0 {
            row(out, "disconnects", &self.disconnects.text());
        }
    }
}

/// Successful operations that ended in the first `seconds` of the measurement. Received events count only if there are no
/// other loads, so that a message does not count twice.
pub fn count_operations(loads: &[LoadResult], seconds: u32) -> u64 {
    let is_consumer = |result: &LoadResult| result.load.scenario == Scenario::Consumers;
    let only_consumers = loads.iter().all(is_consumer);
    let counted = loads.iter().filter(|result| only_consumers || !is_consumer(result));
    counted.map(|load| load.completed_until(seconds)).sum()
}

impl Run {
    /// See [`count_operations`].
    pub fn operations(&self) -> u64 {
        count_operations(&self.loads, self.measured_seconds)
    }

    pub fn is_success(&self) -> bool {
        self.verdict.passed
    }

    /// The addresses of the hub, with its version.
    pub fn describe_hub(&self) -> String {
        self.hub_version
            .as_ref()
            .map_or(self.hosts.clone(), |version| format!("Ironhub {version} at {}", self.hosts))
    }

    /// Reasons to read the results with care.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.generator.limited {
            warnings.push(format!(
                "Limited by the generator: {}. Use more --threads on free cores, or --agents.",
                self.generator.limits.join("; ")
            ));
        }

        if self.interrupted {
            warnings.push(format!("Interrupted after {} s.", self.measured_seconds));
        }
        if let Some(failure) = &self.failure {
            warnings.push(format!(
                "The generator failed, so the last operations are missing: {failure}"
            ));
        }
        if self.hub.as_ref().is_some_and(|hub| !hub.is_complete) {
            warnings.push(
                "A process of the hub ended or did not answer, so readings are missing.".to_owned(),
            );
        }
        warnings
    }

    pub fn text(&self) -> String {
        let mut out = self.verdict.to_string();
        for load in &self.loads {
            load.write_text(&mut out);
        }
        let _ = writeln!(
            out,
            "run \"{}\" against {}, {} s",
            self.name,
            self.describe_hub(),
            self.measured_seconds
        );
        row(&mut out, "command", &self.command);
        if let Some(hub) = &self.hub {
            let mut text = format!("{:.2} CPU-seconds", hub.cpu_seconds);
            if let Some(cost) = hub.cpu_seconds_per_million {
                let _ = write!(text, " ({} per million operations)", number(cost));
            }
            let _ = write!(text, ", {} resident", bytes(hub.rss_peak));
            if let Some(written) = hub.written_bytes {
                let _ = write!(text, ", {} written", bytes(written));
            }
            row(&mut out, "broker", &text);
        }
        let Generator { cpu_seconds, busiest_thread, ceiling_per_second, .. } = self.generator;
        let text = format!(
            "{cpu_seconds:.2} CPU-seconds, busiest thread {:.0} % of a core, ceiling about {} per second",
            100.0 * busiest_thread,
            ceiling_per_second.map_or("unknown".to_owned(), estimate)
        );
        row(&mut out, "generator", &text);
        for CommandResult { at, run, status, .. } in &self.commands {
            row(&mut out, &format!("at {at} s"), &format!("{run} ({status})"));
        }
        for warning in self.warnings() {
            row(&mut out, "WARNING", &warning);
        }
        out
    }
}

/// Formats a number with at least three significant digits, or with two decimals.
pub fn number(value: f64) -> String {
    match value {
        99.95.. => group_digits(value.round() as u64),
        9.995.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Formats a number with two significant digits.
pub fn estimate(value: f64) -> String {
    let unit = 10f64.powf(value.max(10.0).log10().floor() - 1.0);
    group_digits(((value / unit).round() * unit) as u64)
}
