//! The hub's own monitoring, for `ironhub status` and the console. It reads the same metrics as Prometheus, finds problems in
//! them, and keeps a few of them for a day.

mod checks;
mod history;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;
use crate::time::UnixMs;
use checks::{CHECKS, Check};
use samples::Window;

pub use history::{FIGURES, Figures, History, STEP_MS, Span};
pub use samples::Samples;

/// Number of samples for the rates of checks: those of a minute.
const SAMPLES_MAX: usize = 7;
/// Shortest time for the rates of figures. With less, single messages would cause spikes.
const RATE_MS_MIN: u64 = STEP_MS / 2;

/// The rules for Prometheus. They are the only place that says how severe a problem is.
const ALERT_RULES: &str = include_str!("../../../../deploy/helm/ironhub/alerts/ironhub.yaml");

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// Somebody must act now.
    Critical,
    /// It can wait for the next working day.
    #[default]
    Warning,
}

impl Severity {
    /// The severity of the alert `Ironhub{name}`, if there is one.
    fn of_alert(name: &str) -> Option<Self> {
        let mut rules = ALERT_RULES.split("- alert: Ironhub");
        let rule = rules.find(|rule| rule.lines().next() == Some(name))?;
        [Self::Critical, Self::Warning]
            .into_iter()
            .find(|severity| rule.contains(&format!("severity: {}", severity.label())))
    }

    /// The name in JSON and in the labels of alerts.
    pub fn label(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// A problem of the hub, as `GET /status` lists it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Problem {
    /// The name of its alert, without `Ironhub`.
    pub name: String,
    /// The affected endpoint, key or limit; may be empty.
    pub subject: String,
    pub severity: Severity,
    /// One sentence about the problem.
    pub summary: String,
    /// The next step for the operator.
    pub advice: String,
    pub since: UnixMs,
    /// The nodes that report it. Empty for a problem of the whole hub.
    pub nodes: Vec<NodeId>,
    /// Set if the problem is a [loss](crate::loss), which stays until it is dismissed.
    #[serde(default, rename = "lossId", skip_serializing_if = "Option::is_none")]
    pub loss_id: Option<String>,
}

impl Problem {
    /// A problem that the check with this name would find, with its advice.
    pub fn of_check(name: &str, summary: &str, since: UnixMs) -> Self {
        let advice =
            CHECKS.iter().find(|check| check.name == name).map_or("", |check| check.advice);
        Self::new(name, "", summary, advice, since)
    }

    /// A problem with the severity of its alert. One without an alert is a warning.
    pub fn new(name: &str, subject: &str, summary: &str, advice: &str, since: UnixMs) -> Self {
        Self {
            name: name.into(),
            subject: subject.into(),
            severity: Severity::of_alert(name).unwrap_or_default(),
            summary: summary.into(),
            advice: advice.into(),
            since,
            nodes: Vec::new(),
            loss_id: None,
        }
    }
}

/// The disk and memory of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    pub disk_free_bytes: u64,
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    /// The mean time of a synced write in the last minute, if there was one.
    pub write_seconds: Option<f64>,
    pub start_time: UnixMs,
    /// The end of the node's first server certificate to expire.
    pub certificate_expiry_time: Option<UnixMs>,
}

/// The recent metrics of one node, and its problems.
#[derive(Default)]
pub struct Monitor {
    /// One for each [`STEP_MS`], the oldest first.
    earlier: VecDeque<Samples>,
    latest: Samples,
    /// By the index of the check and the subject.
    problems: BTreeMap<(usize, String), Finding>,
}

struct Finding {
    summary: String,
    since: UnixMs,
    last_seen: UnixMs,
}

impl Monitor {
    /// Takes the current metrics and runs all checks. Must be called at least once in [`STEP_MS`].
    pub fn observe(&mut self, samples: Samples) {
        let now = samples.time;
        if self.earlier.back().is_none_or(|last| last.time.0 / STEP_MS != now.0 / STEP_MS) {
            self.earlier.push_back(samples.clone());
            self.earlier.drain(..self.earlier.len().saturating_sub(SAMPLES_MAX));
        }
        self.latest = samples;
        let window = Window { before: &self.earlier[0], now: &self.latest };
        for (index, check) in CHECKS.iter().enumerate() {
            for (subject, summary) in (check.find)(&window) {
                let key = (index, subject);
                let since = self.problems.get(&key).map_or(now, |known| known.since);
                self.problems.insert(key, Finding { summary, since, last_seen: now });
            }
        }
        self.problems.retain(|(index, _), problem| {
            problem.last_seen <= now
                && now.0 - problem.last_seen.0 <= CHECKS[*index].keep_seconds * 1000
        });
    }

    /// The problems that have lasted long enough.
    pub fn problems(&self) -> Vec<Problem> {
        let due = self.problems.iter().filter(|((index, _), problem)| {
            problem.last_seen.0.saturating_sub(problem.since.0)
                >= CHECKS[*index].delay_seconds * 1000
        });
        due.map(|((index, subject), problem)| {
            let Check { name, advice, .. } = CHECKS[*index];
            Problem::new(name, subject, &problem.summary, advice, problem.since)
        })
        .collect()
    }

    /// The current values of [`FIGURES`] on this node.
    pub fn figures(&self) -> Figures {
        let window = self.recent_window();
        let rate = |names: &[&str]| names.iter().map(|name| window.rate(name)).sum();
        [
            self.latest.sum("ironhub_devices_connected"),
            rate(&["ironhub_d2c_accepted_total"]),
            rate(&["ironhub_events_delivered_total", "ironhub_routing_delivered_total"]),
            rate(&["ironhub_c2d_delivered_total", "ironhub_methods_dispatched_total"]),
            rate(&["ironhub_device_problems_total"]),
            self.latest.sum("ironhub_routing_backlog"),
        ]
    }

    /// The use of disk and memory, and the mean time of a synced write in the last minute.
    pub fn resources(&self) -> Resources {
        let now = &self.latest;
        let window = Window { before: self.earlier.front().unwrap_or(now), now };
        let expiries = now.sums_by("ironhub_tls_certificate_expiry_timestamp_seconds", "key");
        Resources {
            disk_free_bytes: now.sum("ironhub_disk_free_bytes") as u64,
            disk_bytes: now.sum("ironhub_disk_size_bytes") as u64,
            memory_bytes: now.sum("process_resident_memory_bytes") as u64,
            write_seconds: window.write_seconds(),
            start_time: UnixMs(now.sum("process_start_time_seconds") as u64 * 1000),
            certificate_expiry_time: expiries
                .into_values()
                .map(|end| UnixMs(end as u64 * 1000))
                .min(),
        }
    }

    fn recent_window(&self) -> Window<'_> {
        let now = &self.latest;
        let before =
            self.earlier.iter().rfind(|samples| samples.time.0 + RATE_MS_MIN <= now.time.0);
        Window { before: before.or(self.earlier.front()).unwrap_or(now), now }
    }
}
