//! Merges the samples of all threads. Histograms are added, so percentiles are those of all operations.

use std::collections::BTreeMap;

use super::ledger::Ledger;
use crate::engine::{MessageSet, SECOND, Sample, Tally};
use crate::plan::{Plan, Scenario};
use crate::report::{Errors, Latencies, LatencySummary, group_digits};
use crate::results::{Generator, LoadPoint, LoadResult, count_operations, number};

/// A thread that runs or waits for a CPU for this part of the time cannot keep up.
const BUSY_MAX: f64 = 0.9;
/// A run is limited if that happens in this part of its seconds.
const BUSY_SECONDS_PART: f64 = 0.25;
/// Smaller differences between the CPU times of two seconds are noise.
const BURST_MIN_MS: f64 = 50.0;
/// The generator distorts a latency if it causes this part of it, and at least [`LAG_MIN_MS`].
const LAG_PART_MAX: f64 = 0.25;
const LAG_MIN_MS: f64 = 1.0;
const PERCENTILES: [f64; 11] = [0.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.5, 99.9, 99.95, 99.99];

/// No device of a load could connect.
#[derive(Debug, thiserror::Error)]
#[error(
    "load \"{load}\": no device could connect: {}\nCheck --host and the ports. Use --create if the devices are not \
     registered.",
    errors.text()
)]
pub struct NoConnection {
    load: String,
    pub errors: Errors,
}

pub struct Merger<'a> {
    plan: &'a Plan,
    shares: usize,
    /// The samples of seconds that some threads have not reported yet.
    pending: BTreeMap<u32, Vec<Sample>>,
    loads: Vec<(LoadResult, Latencies)>,
    /// For each load, the time of its last successful operation.
    last_completions: Vec<u64>,
    /// For each load of consumers, one for each of them.
    ledgers: Vec<Vec<Ledger>>,
    lag: Latencies,
    /// For each merged second: the share, the CPU time and the wait time of each thread.
    times: Vec<Vec<(usize, f64, f64)>>,
}

impl<'a> Merger<'a> {
    pub fn new(plan: &'a Plan, shares: usize) -> Self {
        let loads = plan.loads.iter().map(|load| (LoadResult::new(load.clone()), Latencies::new()));
        let pending = BTreeMap::new();
        Self {
            plan,
            shares,
            pending,
            loads: loads.collect(),
            last_completions: vec![0; plan.loads.len()],
            ledgers: plan
                .loads
                .iter()
                .map(|load| {
                    vec![
                        Ledger::default();
                        if load.scenario == Scenario::Consumers { load.devices } else { 0 }
                    ]
                })
                .collect(),
            lag: Latencies::new(),
            times: Vec::new(),
        }
    }

    pub fn add_connections(&mut self, loads: Vec<(usize, Errors)>) {
        for ((result, _), (connected, errors)) in self.loads.iter_mut().zip(loads) {
            result.connected += connected;
            result.errors.merge(errors);
        }
    }

    pub fn check_connections(&self) -> Result<(), NoConnection> {
        let failed = self.loads.iter().find(|(result, _)| result.connected == 0);
        let Some((LoadResult { load, errors, .. }, _)) = failed else { return Ok(()) };
        Err(NoConnection { load: load.name.clone(), errors: errors.clone() })
    }

    /// The number of seconds that all threads have reported.
    pub fn seconds(&self) -> u32 {
        self.times.len() as u32
    }

    /// Call this after a thread has failed. The others have continued with only a part of the load.
    pub fn discard_incomplete_seconds(&mut self) {
        self.pending.clear();
    }

    /// Returns a line of progress if the sample completes a second.
    pub fn add(&mut self, sample: Sample) -> Option<String> {
        let second = sample.second;
        let samples = self.pending.entry(second).or_default();
        samples.push(sample);
        if samples.len() < self.shares {
            return None;
        }
        let samples = self.pending.remove(&second)?;
        self.merge(second, samples);
        (second < self.plan.warmup + self.plan.duration).then(|| self.progress(second))
    }

    fn match_events(&mut self, sample: &Sample) {
        let none = MessageSet::default();
        let tallies = self.plan.loads.iter().zip(&sample.loads);
        for ((consumers, own), ledgers) in tallies.clone().zip(&mut self.ledgers) {
            for (number, ledger) in ledgers.iter_mut().enumerate() {
                ledger.add(&none, own.received.get(&number).unwrap_or(&none), sample.second);
                for (_, source) in tallies.clone().filter(|(source, _)| consumers.expects(source)) {
                    ledger.add(&source.acknowledged, &none, sample.second);
                }
            }
        }
    }

    fn merge(&mut self, second: u32, mut samples: Vec<Sample>) {
        samples.iter().for_each(|sample| self.match_events(sample));
        self.ledgers.iter_mut().flatten().for_each(|ledger| ledger.expire(second));
        for (number, (result, total)) in self.loads.iter_mut().enumerate() {
            let second = i64::from(second) + 1 - i64::from(self.plan.warmup);
            let mut point = LoadPoint { second, completed: 0, errors: 0, latency_ms: None };
            let mut latencies = Latencies::new();
            for tally in samples.iter_mut().filter_map(|sample| sample.loads.get_mut(number)) {
                let tally: Tally = std::mem::take(tally);
                result.succeeded += tally.succeeded;
                result.failed += tally.failed;
                result.unanswered += tally.unanswered;
                result.unsent += tally.unsent;
                point.completed += tally.completed;
                self.last_completions[number] =
                    tally.last_completion.max(self.last_completions[number]);
                point.errors += tally.errors.total();
                result.errors.merge(tally.errors);
                result.disconnects.merge(tally.disconnects);
                total.add_pairs(&tally.latencies);
                latencies.add_pairs(&tally.latencies);
                latencies.add_pairs(&tally.warmup_latencies);
            }
            point.latency_ms = latencies.summary();
            result.timeline.push(point);
        }
        for sample in &samples {
            self.lag.add_pairs(&sample.lag);
        }
        self.times.push(
            samples
                .iter()
                .map(|sample| (sample.share, sample.cpu_seconds, sample.wait_seconds))
                .collect(),
        );
    }

    fn progress(&self, second: u32) -> String {
        let mut line = match second.checked_sub(self.plan.warmup) {
            Some(second) => format!("{:>5} s", second + 1),
            None => "warm-up".to_owned(),
        };
        for (result, _) in &self.loads {
            let Some(point) = result.timeline.last() else { continue };
            line += &format!(" | {} {}/s", result.load.name, group_digits(point.completed));
            if let Some(latency) = &point.latency_ms {
                line += &format!(" p99 {} ms", number(latency.p99));
            }
            if point.errors > 0 {
                line += &format!(" {} errors", group_digits(point.errors));
            }
        }
        line
    }

    /// The number of acknowledged telemetry messages that the consumers of a load have not received.
    fn missing_events(&self, load: usize) -> u64 {
        self.ledgers[load].iter().map(Ledger::count_missing).sum()
    }

    /// Whether consumers need more time for the events that were sent until `last_second`.
    pub fn awaits_events(&self, last_second: u32) -> bool {
        let is_missing = (0..self.loads.len()).any(|load| self.missing_events(load) > 0);
        let patience = if is_missing { self.plan.timeout } else { 0 };
        let has_both = self.plan.has(Scenario::Consumers) && self.plan.has(Scenario::Telemetry);
        has_both && self.seconds() <= last_second + patience
    }

    /// `end` is the second at which the measurement ended. `is_complete` is false after an interrupt.
    pub fn finish(
        mut self,
        end: u32,
        is_complete: bool,
        agents: usize,
    ) -> (Vec<LoadResult>, Generator) {
        while let Some((second, samples)) = self.pending.pop_first() {
            self.merge(second, samples);
        }
        let mut results = Vec::new();
        for ((result, latencies), last) in self.loads.iter().zip(&self.last_completions) {
            let mut result = result.clone();
            let missing = if is_complete { self.missing_events(results.len()) } else { 0 };
            result.unanswered += missing;
            result.lost = missing;
            result.errors.add("event not received in time".to_owned(), missing);
            let active = self.plan.active_seconds(&result.load);
            let start = active.start.max(self.plan.warmup);
            let seconds = start as usize..active.end.min(end) as usize;
            let mut points = result.timeline.get(seconds).unwrap_or_default();
            if result.load.scenario == Scenario::Consumers && !self.plan.has(Scenario::Telemetry) {
                // The stored events may have ended early.
                let last = points.iter().rposition(|point| point.completed > 0);
                points = &points[..last.map_or(0, |last| last + 1)];
            }
            let completed: u64 = points.iter().map(|point| point.completed).sum();
            result.seconds = points.len() as f64;
            if result.load.count.is_some() && completed > 0 {
                let until_last = *last as f64 / SECOND as f64 - f64::from(start);
                result.seconds = result.seconds.min(until_last);
            }
            result.per_second = completed as f64 / result.seconds.max(1e-9);
            result.latency_ms = latencies.summary();
            if result.latency_ms.is_some() {
                let percentiles = PERCENTILES
                    .map(|percentile| (percentile, latencies.quantile_ms(percentile / 100.0)));
                result.percentiles_ms = percentiles.to_vec();
            }
            results.push(result);
        }
        let generator = self.assess_generator(&results, end, agents);
        (results, generator)
    }

    fn assess_generator(&self, results: &[LoadResult], end: u32, agents: usize) -> Generator {
        let warmup = self.plan.warmup as usize;
        let seconds = self.times.get(warmup..end as usize).unwrap_or_default();
        let mut threads = BTreeMap::<usize, Vec<f64>>::new();
        for (share, cpu, _) in seconds.iter().flatten() {
            threads.entry(*share).or_default().push(*cpu);
        }
        let length = seconds.len().max(1) as f64;
        let cpu_max = threads.values().map(|cpu| cpu.iter().sum()).fold(0.0, f64::max);
        let completed = count_operations(results, seconds.len() as u32);
        let lag_ms = self.lag.summary();
        let mut limits = Vec::new();
        let is_busy = |(_, cpu, wait): &(usize, f64, f64)| cpu + wait > BUSY_MAX;
        let busy = seconds.iter().filter(|threads| threads.iter().any(is_busy)).count();
        if busy as f64 >= BUSY_SECONDS_PART * length {
            limits.push(format!("a thread had no spare time in {busy} of {length} seconds"));
        }
        let burst_ms = 1e3 * threads.values().map(|cpu| find_peak(cpu)).fold(0.0, f64::max);
        let bursts = results.iter().filter(|result| result.load.every.is_some());
        if bursts
            .filter_map(|result| result.latency_ms.as_ref())
            .any(|latency| burst_ms > BURST_MIN_MS.max(LAG_PART_MAX * latency.p99))
        {
            limits.push(format!("a thread needed {} ms for a burst", number(burst_ms)));
        }
        let paced = results.iter().filter(|result| result.load.offered_rate().is_some());
        let latencies = paced.filter_map(|result| result.latency_ms.as_ref());
        limits.extend(lag_ms.as_ref().and_then(|lag| find_distortion(lag, latencies)));
        Generator {
            agents,
            threads: self.shares,
            cpu_seconds: threads.values().flatten().sum(),
            busiest_thread: cpu_max / length,
            ceiling_per_second: (cpu_max > 0.0).then(|| completed as f64 / cpu_max),
            lag_ms,
            limited: !limits.is_empty(),
            limits,
            cores: self
                .times
                .iter()
                .map(|threads| threads.iter().map(|thread| thread.1).sum())
                .collect(),
        }
    }
}

/// The CPU time by which the busiest second exceeds the quietest one.
fn find_peak(seconds: &[f64]) -> f64 {
    let times = || seconds.iter().copied();
    times().fold(0.0, f64::max) - times().fold(f64::INFINITY, f64::min)
}

/// Describes the lag of the generator if it is a large part of the median or the p99 of a load.
fn find_distortion<'a>(
    lag: &LatencySummary,
    latencies: impl Iterator<Item = &'a LatencySummary>,
) -> Option<String> {
    latencies
        .flat_map(|latency| [(50, lag.p50, latency.p50), (1, lag.p99, latency.p99)])
        .find(|(_, lag, latency)| *lag > LAG_MIN_MS.max(LAG_PART_MAX * latency))
        .map(|(part, lag, _)| {
            format!("{part} % of the operations started {} ms late or more", number(lag))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ScenarioFile;

    fn plan() -> Plan {
        let text = "warmup = 0\nduration = 1\nload = [{scenario = 'telemetry', rate = 1}, {scenario = 'consumers'}]";
        toml::from_str::<ScenarioFile>(text).unwrap().plan().unwrap()
    }

    /// A sample in which `count` messages took `microseconds`, and `events` of them were received.
    fn sample(share: usize, microseconds: u64, count: u64, events: u64) -> Sample {
        let latencies = vec![(microseconds, count)];
        let [acknowledged, received] = [count, events].map(|count| {
            let mut set = MessageSet::default();
            (0..count).for_each(|number| set.insert(1000 * share as u64 + number));
            set
        });
        let telemetry = Tally {
            acknowledged,
            succeeded: count,
            completed: count,
            latencies,
            ..Tally::default()
        };
        let loads = vec![
            telemetry,
            Tally { succeeded: events, received: [(0, received)].into(), ..Tally::default() },
        ];
        Sample { share, second: 0, loads, cpu_seconds: 0.1, wait_seconds: 0.0, lag: Vec::new() }
    }

    #[test]
    fn percentiles_are_those_of_all_operations_and_missing_events_are_errors() {
        let plan = plan();
        let mut merger = Merger::new(&plan, 2);
        assert_eq!(merger.add(sample(0, 1_000, 995, 990)), None);
        assert!(merger.add(sample(1, 2_000, 5, 7)).is_some());
        assert!(merger.awaits_events(0));
        let (loads, generator) = merger.finish(1, true, 0);
        let latency = loads[0].latency_ms.clone().unwrap();
        assert_eq!((latency.messages, latency.p99, latency.p999), (1_000, 1.0, 2.0));
        // Two events without an acknowledgement do not make up for missing ones.
        assert_eq!((loads[1].unanswered, loads[1].errors.total()), (5, 5));
        assert_eq!((generator.limited, generator.ceiling_per_second), (false, Some(10_000.0)));
    }

    #[test]
    fn marks_bursts_whose_latency_is_mostly_that_of_the_generator() {
        let text = "warmup = 0\nduration = 2\nload = [{scenario = 'reconnect', every = 2}]";
        let plan = toml::from_str::<ScenarioFile>(text).unwrap().plan().unwrap();
        for (latency_ms, expected) in [(400, true), (4000, false)] {
            let mut merger = Merger::new(&plan, 1);
            merger.add(Sample { cpu_seconds: 0.4, ..sample(0, 1000 * latency_ms, 1, 0) });
            merger.add(Sample { second: 1, ..sample(0, 1000 * latency_ms, 1, 0) });
            assert_eq!(merger.finish(2, true, 0).1.limited, expected);
        }
    }

    #[test]
    fn marks_runs_that_the_generator_limited() {
        for (cpu_seconds, wait_seconds, lag, expected) in [
            (0.5, 0.1, 900, false),
            (0.95, 0.0, 0, true),
            (0.3, 0.65, 0, true),
            (0.1, 0.0, 2_000, false),
            (0.1, 0.0, 3_000, true),
        ] {
            let plan = plan();
            let mut merger = Merger::new(&plan, 1);
            merger.add(Sample {
                cpu_seconds,
                wait_seconds,
                lag: vec![(lag, 1)],
                ..sample(0, 10_000, 1, 1)
            });
            assert_eq!(
                merger.finish(1, true, 0).1.limited,
                expected,
                "{cpu_seconds} {wait_seconds} {lag}"
            );
        }
    }
}
