//! Collects the results of a thread, and sends them as one sample per second.

use std::collections::BTreeMap;
use std::mem::take;

use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;

use super::{Event, MessageSet, SECOND};
use crate::plan::Plan;
use crate::process;
use crate::report::{Errors, Latencies};

/// The kind of error for an operation whose connection was lost.
pub const LOST: &str = "connection lost before the answer";
/// The kind of error for [`Outcome::Unanswered`].
pub const UNANSWERED: &str = "no answer in time";
/// The kind of error for [`Outcome::Unsent`].
pub const UNSENT: &str = "not sent in time";

/// The end of an operation.
pub enum Outcome {
    Success,
    /// The hub refused the operation, or the connection was lost.
    Failure(String),
    /// The hub did not answer within the timeout.
    Unanswered,
    /// The device was disconnected, or its window was full, for longer than the timeout.
    Unsent,
}

/// The operations of a load that ended in one second. The counts include only operations that were due after the
/// warm-up, unless stated otherwise.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    pub succeeded: u64,
    pub failed: u64,
    pub unanswered: u64,
    pub unsent: u64,
    /// Includes the warm-up.
    pub completed: u64,
    /// The time at which the last of them was completed.
    pub last_completion: u64,
    /// Includes the warm-up, and errors of connections.
    pub errors: Errors,
    pub disconnects: Errors,
    /// If the plan has consumers: the telemetry that the hub has acknowledged, also in the warm-up.
    pub acknowledged: MessageSet,
    /// The events of each consumer.
    pub received: BTreeMap<usize, MessageSet>,
    /// Histograms, as returned by [`Latencies::pairs`].
    pub latencies: Vec<(u64, u64)>,
    pub warmup_latencies: Vec<(u64, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    pub share: usize,
    /// Seconds since the start of the warm-up.
    pub second: u32,
    pub loads: Vec<Tally>,
    pub cpu_seconds: f64,
    /// The time for which the thread could have run, but had no CPU.
    pub wait_seconds: f64,
    /// A histogram of the time by which the thread noticed late that operations were due.
    pub lag: Vec<(u64, u64)>,
}

struct Series {
    tally: Tally,
    latencies: Latencies,
    warmup_latencies: Latencies,
}

pub struct Recorder {
    share: usize,
    events: UnboundedSender<Event>,
    /// The end of the warm-up.
    from: u64,
    second: u32,
    loads: Vec<Series>,
    lag: Latencies,
    /// The CPU time and the wait time of the thread at the last sample.
    times: (f64, f64),
}

impl Recorder {
    pub fn new(plan: &Plan, share: usize, events: UnboundedSender<Event>) -> Self {
        let loads = plan.loads.iter().map(|_| Series {
            tally: Tally::default(),
            latencies: Latencies::new(),
            warmup_latencies: Latencies::new(),
        });
        let from = u64::from(plan.warmup) * SECOND;
        let lag = Latencies::new();
        Self { share, events, from, second: 0, loads: loads.collect(), lag, times: (0.0, 0.0) }
    }

    /// Excludes the CPU time for connecting from the first sample.
    pub fn start(&mut self) {
        self.times = process::thread_times();
    }

    /// Records an operation. `due` is `None` if its latency is unknown.
    ///
    /// Unanswered and unsent operations are recorded with the time until they were given up. Otherwise a hub that does
    /// not answer would have better percentiles than a slow one.
    pub fn record(&mut self, load: usize, due: Option<u64>, now: u64, outcome: Outcome) {
        self.advance(now);
        let Series { tally, latencies, warmup_latencies } = &mut self.loads[load];
        let is_measured = due.unwrap_or(now) >= self.from;
        if let (Some(due), false) = (due, matches!(outcome, Outcome::Failure(_))) {
            let histogram = if is_measured { latencies } else { warmup_latencies };
            histogram.add(now.saturating_sub(due), 1);
        }
        let (count, error) = match outcome {
            Outcome::Success => (&mut tally.succeeded, None),
            Outcome::Failure(kind) => (&mut tally.failed, Some(kind)),
            Outcome::Unanswered => (&mut tally.unanswered, Some(UNANSWERED.to_owned())),
            Outcome::Unsent => (&mut tally.unsent, Some(UNSENT.to_owned())),
        };
        *count += u64::from(is_measured);
        match error {
            Some(kind) => tally.errors.add(kind, 1),
            None => {
                tally.completed += 1;
                tally.last_completion = now;
            }
        }
    }

    pub fn count_error(&mut self, load: usize, now: u64, kind: String) {
        self.advance(now);
        self.loads[load].tally.errors.add(kind, 1);
    }

    /// The tally of the current second.
    pub fn tally(&mut self, load: usize) -> &mut Tally {
        &mut self.loads[load].tally
    }

    pub fn record_lag(&mut self, due: u64, now: u64) {
        if due >= self.from {
            self.lag.add(now.saturating_sub(due), 1);
        }
    }

    /// Sends the samples of all seconds that have ended.
    pub fn advance(&mut self, now: u64) {
        while now / SECOND > u64::from(self.second) {
            self.flush();
        }
    }

    /// Sends the sample of the current second, and begins the next one.
    pub fn flush(&mut self) {
        let loads = self.loads.iter_mut().map(|series| Tally {
            latencies: series.latencies.take_pairs(),
            warmup_latencies: series.warmup_latencies.take_pairs(),
            ..take(&mut series.tally)
        });
        let before = std::mem::replace(&mut self.times, process::thread_times());
        let _ = self.events.send(Event::Sample(Sample {
            share: self.share,
            second: self.second,
            loads: loads.collect(),
            cpu_seconds: self.times.0 - before.0,
            wait_seconds: self.times.1 - before.1,
            lag: self.lag.take_pairs(),
        }));
        self.second += 1;
    }
}
