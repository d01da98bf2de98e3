//! The results of `topics`, as text or JSON.

use serde::Serialize;

use super::ledger::Counts;
use crate::report::{LatencySummary, ProcessReport, group_digits, row};

#[derive(Debug, Serialize)]
pub struct TopicsReport {
    pub scenario: &'static str,
    /// Addresses and transport.
    pub target: String,
    pub publishers: u32,
    pub subscribers: u32,
    pub qos: u8,
    pub persistent: bool,
    /// Payload size in bytes.
    pub size: u32,
    pub window: u16,
    /// Messages per second; `None` in a closed loop.
    pub rate: Option<f64>,
    /// Includes the wait for the last delivery.
    pub measured_seconds: f64,
    /// Only the failures include the warm-up.
    #[serde(flatten)]
    pub counts: Counts,
    /// Messages of an open loop that were due, but not sent before the run ended.
    pub unsent: u64,
    pub delivered_per_second: f64,
    /// Time from sending to the arrival at a subscriber.
    pub latency_ms: Option<LatencySummary>,
    /// Its messages are deliveries. `None` if no process ids were given.
    pub processes: Option<ProcessReport>,
    pub generator_cpu_seconds: f64,
}

impl TopicsReport {
    fn failures(&self) -> [(&'static str, u64); 5] {
        [
            ("lost", self.counts.lost),
            ("duplicated", self.counts.duplicated),
            ("reordered", self.counts.reordered),
            ("unacknowledged", self.counts.unacknowledged),
            ("unsent", self.unsent),
        ]
    }

    pub fn is_success(&self) -> bool {
        self.failures().iter().all(|&(_, count)| count == 0)
    }

    pub fn text(&self) -> String {
        let Self { target, publishers, subscribers, qos, size, counts, .. } = self;
        let pace = match self.rate {
            Some(rate) => format!("{rate} messages/s offered"),
            None => format!("window {}", self.window),
        };
        let sessions = if self.persistent { "persistent" } else { "clean" };
        let mut out = format!(
            "topics on {target}: {publishers} to {subscribers}, QoS {qos}, {sessions} sessions, {size} bytes, {pace}\n"
        );
        row(&mut out, "measured", &format!("{:.2} s", self.measured_seconds));
        row(&mut out, "published", &format!("{} messages", group_digits(counts.published)));
        let rate = group_digits(self.delivered_per_second.round() as u64);
        row(
            &mut out,
            "delivered",
            &format!("{} messages, {rate} per second", group_digits(counts.delivered)),
        );
        if let Some(LatencySummary { p50, p99, p999, max, .. }) = &self.latency_ms {
            let text =
                format!("p50 {p50:.2} ms, p99 {p99:.2} ms, p99.9 {p999:.2} ms, max {max:.2} ms");
            row(&mut out, "latency", &text);
        }
        let failures =
            self.failures().map(|(kind, count)| format!("{} {kind}", group_digits(count)));
        row(&mut out, "errors", &failures.join(", "));
        if let Some(processes) = &self.processes {
            row(&mut out, "broker", &processes.text());
        }
        row(&mut out, "generator", &format!("{:.2} CPU-seconds", self.generator_cpu_seconds));
        out
    }
}
