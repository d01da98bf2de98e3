//! The hub's own monitoring, for `ironhub status` and the console. It reads the same metrics as Prometheus, finds problems in
//! them, and keeps a few of them for a day.

mod checks;
mod history;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

use crate::time::UnixMs;
use checks::{CHECKS, Check};
use samples::Window;

pub use history::{FIGURES, Figures, History, STEP_MS, Span};
pub use samples::Samples;

/// Number of samples for the rates of checks: those of a minute.
const SAMPLES_MAX: usize = 7;
/// Shortest time for the rates of figures. With less, single messages would cause spikes.
const RATE_MS_MIN: u64 = STEP_MS / 2;

/// The recent metrics of one node, and its problems.
#[derive(Default)]
pub struct Monitor {
    /// One for each [`STEP_MS`], the oldest first.
    earlier: VecDeque<Samples>,
    latest: Samples,
    /// By the index of the check and the subject.
    problems: BTreeMap<(usize, String), Problem>,
}

struct Problem {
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
                self.problems.insert(key, Problem { summary, since, last_seen: now });
            }
        }
        self.problems.retain(|(index, _), problem| {
            problem.last_seen <= now
                && now.0 - problem.last_seen.0 <= CHECKS[*index].keep_seconds * 1000
        });
    }

    /// The problems that have lasted long enough.
    pub fn problems(&self) -> Vec<Value> {
        let due = self.problems.iter().filter(|((index, _), problem)| {
            problem.last_seen.0.saturating_sub(problem.since.0)
                >= CHECKS[*index].delay_seconds * 1000
        });
        due.map(|((index, subject), problem)| {
            let Check { name, is_critical, advice, .. } = CHECKS[*index];
            json!({
                "name": name,
                "subject": subject,
                "severity": if is_critical { "critical" } else { "warning" },
                "summary": problem.summary,
                "advice": advice,
                "since": problem.since.iso8601(),
            })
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
    pub fn resources(&self) -> Value {
        let now = &self.latest;
        let window = Window { before: self.earlier.front().unwrap_or(now), now };
        json!({
            "diskFreeBytes": now.sum("ironhub_disk_free_bytes"),
            "diskBytes": now.sum("ironhub_disk_size_bytes"),
            "memoryBytes": now.sum("process_resident_memory_bytes"),
            "writeSeconds": window.write_seconds(),
            "startTime": UnixMs(now.sum("process_start_time_seconds") as u64 * 1000).iso8601(),
        })
    }

    fn recent_window(&self) -> Window<'_> {
        let now = &self.latest;
        let before = self.earlier.iter().rfind(|it| it.time.0 + RATE_MS_MIN <= now.time.0);
        Window { before: before.or(self.earlier.front()).unwrap_or(now), now }
    }
}
