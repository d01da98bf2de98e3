//! The results of a run, formatted as text or JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::process::Usage;

/// Longer latencies are recorded as this value.
const LATENCY_MAX_US: u64 = 600_000_000;

/// A histogram of latencies in microseconds, with three significant digits.
#[derive(Clone)]
pub struct Latencies(Histogram<u64>);

impl Latencies {
    pub fn new() -> Self {
        #[allow(clippy::expect_used)] // the constant arguments are valid
        let histogram = Histogram::new_with_bounds(1, LATENCY_MAX_US, 3)
            .expect("bounds and digits are in range");
        Self(histogram)
    }

    /// Adds `count` messages with the same latency.
    pub fn add(&mut self, nanoseconds: u64, count: u64) {
        // The library updates its maximum even if the count is 0.
        if count > 0 {
            self.0.saturating_record_n((nanoseconds / 1_000).max(1), count);
        }
    }

    /// Returns the values and their counts, so that they can be sent to another process.
    pub fn pairs(&self) -> Vec<(u64, u64)> {
        self.0.iter_recorded().map(|at| (at.value_iterated_to(), at.count_at_value())).collect()
    }

    /// Adds the result of [`Self::pairs`].
    pub fn add_pairs(&mut self, pairs: &[(u64, u64)]) {
        for &(microseconds, count) in pairs {
            self.add(microseconds.saturating_mul(1_000), count);
        }
    }

    /// Returns [`Self::pairs`] and empties the histogram.
    pub fn take_pairs(&mut self) -> Vec<(u64, u64)> {
        let pairs = self.pairs();
        self.0.reset();
        pairs
    }

    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1_000.0
    }

    /// Returns `None` if there are no latencies.
    pub fn summary(&self) -> Option<LatencySummary> {
        (!self.0.is_empty()).then(|| LatencySummary {
            messages: self.0.len(),
            p50: self.quantile_ms(0.5),
            p99: self.quantile_ms(0.99),
            p999: self.quantile_ms(0.999),
            max: self.0.max() as f64 / 1_000.0,
        })
    }
}

/// Percentiles in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LatencySummary {
    pub messages: u64,
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
}

/// The number of errors of each kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Errors(BTreeMap<String, u64>);

impl Errors {
    /// Errors of further kinds are counted as "other", because error texts of the broker could otherwise fill the
    /// memory.
    const KINDS_MAX: usize = 64;

    pub fn add(&mut self, kind: String, count: u64) {
        if count == 0 {
            return;
        }
        let is_known = self.0.len() < Self::KINDS_MAX || self.0.contains_key(&kind);
        *self.0.entry(if is_known { kind } else { "other".to_owned() }).or_default() += count;
    }

    pub fn merge(&mut self, other: Self) {
        for (kind, count) in other.0 {
            self.add(kind, count);
        }
    }

    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(kind, count)| (kind.as_str(), *count))
    }

    pub fn text(&self) -> String {
        if self.0.is_empty() {
            return "none".to_owned();
        }
        let each: Vec<String> = self
            .0
            .iter()
            .map(|(kind, count)| format!("{} x {kind}", group_digits(*count)))
            .collect();
        each.join("\n                  ")
    }
}

/// CPU time and memory of the measured processes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProcessReport {
    /// All other values are the totals of these processes.
    pub pids: Vec<u32>,
    pub cpu_seconds: f64,
    /// CPU time per million acknowledged messages, or written messages with QoS 0.
    pub cpu_seconds_per_million: Option<f64>,
    pub rss_before: u64,
    pub rss_after: u64,
    /// Measured at least once per second.
    pub rss_peak: u64,
}

impl ProcessReport {
    /// `messages` is the number of messages between the two measurements.
    pub fn new(pids: &[u32], before: Usage, after: Usage, peak: u64, messages: u64) -> Self {
        let cpu_seconds = (after.cpu_seconds - before.cpu_seconds).max(0.0);
        Self {
            pids: pids.to_vec(),
            cpu_seconds,
            cpu_seconds_per_million: (messages > 0).then(|| cpu_seconds * 1e6 / messages as f64),
            rss_before: before.rss_bytes,
            rss_after: after.rss_bytes,
            rss_peak: peak.max(before.rss_bytes).max(after.rss_bytes),
        }
    }

    pub fn text(&self) -> String {
        let per_million = match self.cpu_seconds_per_million {
            Some(value) => format!(", {value:.2} CPU-seconds per million messages"),
            None => String::new(),
        };
        let pids: Vec<String> = self.pids.iter().map(u32::to_string).collect();
        format!(
            "pid {}: {:.2} CPU-seconds{per_million}\n                  \
             resident {} before, {} after, {} peak",
            pids.join("+"),
            self.cpu_seconds,
            bytes(self.rss_before),
            bytes(self.rss_after),
            bytes(self.rss_peak)
        )
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct D2cReport {
    pub scenario: &'static str,
    /// Addresses and transport.
    pub target: String,
    /// The requested number of devices.
    pub devices: usize,
    /// The number of devices that were connected at the start.
    pub connected: usize,
    pub qos: u8,
    /// Payload size in bytes.
    pub size: usize,
    /// Unacknowledged messages per device.
    pub window: usize,
    /// Messages per second; `None` in a closed loop.
    pub rate: Option<f64>,
    pub warmup_seconds: f64,
    pub measured_seconds: f64,
    /// Acknowledged messages, or messages written to the socket with QoS 0.
    pub acked: u64,
    pub acked_per_second: f64,
    /// Time from sending to PUBACK; `None` with QoS 0.
    pub latency_ms: Option<LatencySummary>,
    /// Messages of an open loop that were due, but not sent before the run ended.
    pub unsent: u64,
    pub errors: Errors,
    /// `None` if no process ids were given.
    pub processes: Option<ProcessReport>,
    pub generator_cpu_seconds: f64,
}

impl D2cReport {
    pub fn text(&self) -> String {
        let mut out = String::new();
        let pace = match self.rate {
            Some(rate) => format!("{rate} messages/s offered"),
            None => format!("window {}", self.window),
        };
        let verb = if self.qos == 0 { "written" } else { "acknowledged" };
        let _ = writeln!(
            out,
            "d2c to {}: {} of {} devices, QoS {}, {} bytes, {pace}",
            self.target, self.connected, self.devices, self.qos, self.size
        );
        row(&mut out, "measured", &format!("{:.2} s", self.measured_seconds));
        let rate = group_digits(self.acked_per_second.round() as u64);
        row(&mut out, verb, &format!("{} messages, {rate} per second", group_digits(self.acked)));
        if let Some(latency) = &self.latency_ms {
            row(
                &mut out,
                "PUBACK latency",
                &format!(
                    "p50 {:.2} ms, p99 {:.2} ms, p99.9 {:.2} ms, max {:.2} ms",
                    latency.p50, latency.p99, latency.p999, latency.max
                ),
            );
        }
        if self.unsent > 0 {
            let text = format!(
                "{} messages were due but not sent; the latencies do not include them",
                group_digits(self.unsent)
            );
            row(&mut out, "unsent", &text);
        }
        row(&mut out, "errors", &self.errors.text());
        if let Some(processes) = &self.processes {
            row(&mut out, "broker", &processes.text());
        }
        row(&mut out, "generator", &format!("{:.2} CPU-seconds", self.generator_cpu_seconds));
        out
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ConnectReport {
    pub scenario: &'static str,
    /// Addresses and transport.
    pub target: String,
    /// The requested number of connections.
    pub connections: usize,
    /// The number of connections that the broker accepted.
    pub connected: usize,
    pub connect_seconds: f64,
    pub connects_per_second: f64,
    /// Time from opening the TCP connection to CONNACK.
    pub connect_ms: Option<LatencySummary>,
    /// The time for which the idle connections were kept open.
    pub held_seconds: f64,
    /// Connections that the broker closed in this time.
    pub lost: u64,
    /// PINGRESP packets received in this time.
    pub pings: u64,
    /// Includes lost connections.
    pub errors: Errors,
    /// CPU time is measured only while connections are opened.
    pub processes: Option<ProcessReport>,
    /// Growth of resident memory per connection, after it has stabilized.
    pub bytes_per_connection: Option<f64>,
    /// Growth of resident memory per connection, before the connections are closed.
    pub bytes_per_connection_at_end: Option<f64>,
}

impl ConnectReport {
    pub fn text(&self) -> String {
        let mut out = String::new();
        let _ = writeln!(
            out,
            "connect to {}: {} of {} connections",
            self.target,
            group_digits(self.connected as u64),
            group_digits(self.connections as u64)
        );
        let rate = group_digits(self.connects_per_second.round() as u64);
        row(&mut out, "connecting", &format!("{:.2} s, {rate} per second", self.connect_seconds));
        if let Some(latency) = &self.connect_ms {
            let text = format!(
                "p50 {:.2} ms, p99 {:.2} ms, max {:.2} ms",
                latency.p50, latency.p99, latency.max
            );
            row(&mut out, "to CONNACK", &text);
        }
        let held = format!(
            "{:.1} s, {} lost, {} pings answered",
            self.held_seconds,
            group_digits(self.lost),
            group_digits(self.pings)
        );
        row(&mut out, "held", &held);
        row(&mut out, "errors", &self.errors.text());
        if let Some(processes) = &self.processes {
            row(&mut out, "broker", &processes.text());
        }
        if let (Some(stable), Some(end)) =
            (self.bytes_per_connection, self.bytes_per_connection_at_end)
        {
            let text = format!("{stable:.0} bytes of resident memory, {end:.0} at the end");
            row(&mut out, "per connection", &text);
        }
        out
    }
}

/// Appends a line with a label.
pub fn row(out: &mut String, label: &str, text: &str) {
    let _ = writeln!(out, "  {label:<16}{text}");
}

/// Formats a number with thousands separators.
pub fn group_digits(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a size in B, KiB, MiB or GiB.
pub fn bytes(size: u64) -> String {
    const KIB: f64 = 1024.0;
    let size = size as f64;
    if size < KIB {
        format!("{size} B")
    } else if size < KIB * KIB {
        format!("{:.1} KiB", size / KIB)
    } else if size < KIB * KIB * KIB {
        format!("{:.1} MiB", size / KIB / KIB)
    } else {
        format!("{:.2} GiB", size / KIB / KIB / KIB)
    }
}

#[cfg(test)]
pub mod tests;
