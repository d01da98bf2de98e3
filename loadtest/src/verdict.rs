//! Decides whether a run has passed: by its errors, its thresholds, and the comparison with a stored run.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::duration::parse_fraction;
use crate::report::{bytes, group_digits};
use crate::results::{LoadResult, Run, number};

/// The figures that a comparison with a stored run lists.
const COMPARED: [Metric; 6] = [
    Metric::Rate,
    Metric::Latency(50.0),
    Metric::Latency(99.0),
    Metric::Errors,
    Metric::Cpu,
    Metric::Memory,
];
const METRICS: [(&str, Metric); 11] = [
    ("p50", Metric::Latency(50.0)),
    ("p90", Metric::Latency(90.0)),
    ("p95", Metric::Latency(95.0)),
    ("p99", Metric::Latency(99.0)),
    ("p99.9", Metric::Latency(99.9)),
    ("max", Metric::Latency(100.0)),
    ("rate", Metric::Rate),
    ("errors", Metric::Errors),
    ("disconnects", Metric::Disconnects),
    ("cpu", Metric::Cpu),
    ("memory", Metric::Memory),
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Metric {
    /// Milliseconds at this percentile.
    Latency(f64),
    Rate,
    Errors,
    Disconnects,
    /// CPU-seconds of the hub per million operations.
    Cpu,
    /// Peak resident bytes of the hub.
    Memory,
}

impl Metric {
    fn name(self) -> &'static str {
        METRICS.iter().find(|(_, metric)| *metric == self).map_or("", |(name, _)| name)
    }

    /// The names of the loads that have this figure, or `None` if it belongs to the hub.
    fn list_subjects(self, run: &Run) -> Vec<Option<&str>> {
        match self {
            Self::Cpu | Self::Memory => vec![None],
            _ => run.loads.iter().map(|result| Some(&*result.load.name)).collect(),
        }
    }

    fn read(self, run: &Run, load: Option<&str>) -> Option<f64> {
        let load = find_load(run, load);
        match self {
            Self::Latency(100.0) => Some(load?.latency_ms.as_ref()?.max),
            Self::Latency(wanted) => load?
                .percentiles_ms
                .iter()
                .find(|(percentile, _)| *percentile == wanted)
                .map(|(_, ms)| *ms),
            Self::Rate => Some(load?.per_second),
            Self::Errors => Some(load?.errors.total() as f64),
            Self::Disconnects => Some(load?.disconnects.total() as f64),
            Self::Cpu => run.hub.as_ref()?.cpu_seconds_per_million,
            Self::Memory => Some(run.hub.as_ref()?.rss_peak as f64),
        }
    }

    fn format(self, value: f64) -> String {
        match self {
            Self::Latency(_) => format!("{} ms", number(value)),
            Self::Rate => format!("{} per second", number(value)),
            Self::Errors | Self::Disconnects => group_digits(value as u64),
            Self::Cpu => format!("{} CPU-s per million", number(value)),
            Self::Memory => bytes(value as u64),
        }
    }
}

fn find_load<'a>(run: &'a Run, name: Option<&str>) -> Option<&'a LoadResult> {
    run.loads.iter().find(|result| Some(&*result.load.name) == name)
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Limit {
    Absolute(f64),
    /// Of the operations of the load.
    Percent(f64),
    /// Of the same figure in the baseline.
    Factor(f64),
}

impl Limit {
    fn parse(metric: Metric, text: &str) -> Option<Self> {
        let with_unit = |unit| {
            text.strip_suffix(unit)?.trim().parse().ok().filter(|value: &f64| value.is_finite())
        };
        let own = match metric {
            // Without a unit, nobody could tell seconds from milliseconds.
            Metric::Latency(_) => parse_fraction(text)
                .ok()
                .filter(|_| with_unit("").is_none())
                .map(|seconds| Self::Absolute(seconds * 1e3)),
            Metric::Memory => {
                [("MB", 1e6), ("GB", 1e9), ("MiB", 2f64.powi(20)), ("GiB", 2f64.powi(30))]
                    .into_iter()
                    .find_map(|(unit, size)| Some(Self::Absolute(with_unit(unit)? * size)))
            }
            Metric::Errors if text.ends_with('%') => with_unit("%").map(Self::Percent),
            _ => with_unit("").map(Self::Absolute),
        };
        own.or(with_unit("x").map(Self::Factor))
    }
}

/// A condition such as `p99<50ms`, or `methods mqtt: rate>=0.9x` for one load.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Threshold {
    pub load: Option<String>,
    /// The text after the load.
    condition: String,
    metric: Metric,
    holds: fn(&f64, &f64) -> bool,
    limit: Limit,
}

impl FromStr for Threshold {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (load, condition) = text
            .rsplit_once(':')
            .map_or((None, text), |(load, rest)| (Some(load.trim().to_owned()), rest));
        let signs = [
            ("<=", f64::le as fn(&f64, &f64) -> bool),
            (">=", f64::ge),
            ("<", f64::lt),
            (">", f64::gt),
        ];
        let parts =
            signs.into_iter().find_map(|(sign, holds)| Some((condition.split_once(sign)?, holds)));
        let ((name, limit), holds) = parts
            .ok_or("a threshold must compare with < or >, as in 'p99<50ms'; put it in quotes")?;
        let Some(&(_, metric)) = METRICS.iter().find(|(known, _)| *known == name.trim()) else {
            return Err(format!(
                "{name:?} must be one of {}",
                METRICS.map(|(name, _)| name).join(", ")
            ));
        };
        let limit = Limit::parse(metric, limit.trim()).ok_or_else(|| {
            format!("{limit:?} is not a limit of {name}; examples: p99<50ms, rate>900, errors<0.1%, memory<2GB, cpu<1.1x")
        })?;
        Ok(Self { load, condition: condition.trim().to_owned(), metric, holds, limit })
    }
}

impl TryFrom<String> for Threshold {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Threshold> for String {
    fn from(Threshold { load, condition, .. }: Threshold) -> Self {
        load.map_or(condition.clone(), |load| format!("{load}: {condition}"))
    }
}

impl Threshold {
    pub fn needs_baseline(&self) -> bool {
        matches!(self.limit, Limit::Factor(_))
    }

    fn applies_to(&self, load: Option<&str>) -> bool {
        self.load.as_deref().zip(load).is_none_or(|(own, load)| own == load)
    }

    /// A figure that was not measured fails.
    fn check(&self, run: &Run, load: Option<&str>, baseline: Option<&Run>) -> Check {
        let limit = match self.limit {
            Limit::Absolute(limit) => Some(limit),
            Limit::Percent(percent) => {
                find_load(run, load).map(|load| load.total() as f64 * percent / 100.0)
            }
            Limit::Factor(factor) => {
                baseline.and_then(|baseline| Some(factor * self.metric.read(baseline, load)?))
            }
        };
        let value = self.metric.read(run, load);
        let found = match (value.map(|value| self.metric.format(value)), limit) {
            (None, _) => "not measured".to_owned(),
            (Some(_), None) => "not in the baseline".to_owned(),
            (Some(value), _) if matches!(self.limit, Limit::Absolute(_)) => value,
            (Some(value), Some(limit)) => {
                format!("{value}; the limit is {}", self.metric.format(limit))
            }
        };
        let passed = value.zip(limit).is_some_and(|(value, limit)| (self.holds)(&value, &limit));
        Check {
            subject: load.unwrap_or("hub").to_owned(),
            rule: self.condition.clone(),
            found,
            passed,
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Verdict {
    pub passed: bool,
    /// All thresholds, and the other rules that have failed. The failures come first.
    pub checks: Vec<Check>,
    /// The comparison with the baseline, if there is one.
    pub changes: Vec<Change>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Check {
    /// The name of a load, `hub`, `run` or `command`.
    pub subject: String,
    pub rule: String,
    pub found: String,
    pub passed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Change {
    pub subject: String,
    pub figure: String,
    pub baseline: String,
    pub now: String,
    /// `None` if the baseline has 0.
    pub ratio: Option<f64>,
}

impl Change {
    pub fn format_percent(&self) -> String {
        self.ratio.map(|ratio| format!("{:+.0} %", 100.0 * (ratio - 1.0))).unwrap_or_default()
    }
}

impl Verdict {
    pub fn new(run: &Run, thresholds: &[Threshold], baseline: Option<&Run>) -> Self {
        let mut checks = list_failures(run, thresholds);
        for threshold in thresholds {
            let subjects = threshold
                .metric
                .list_subjects(run)
                .into_iter()
                .filter(|load| threshold.applies_to(*load));
            checks.extend(subjects.map(|load| threshold.check(run, load, baseline)));
        }
        checks.sort_by_key(|check| check.passed);
        let changes = baseline.map(|baseline| compare(run, baseline)).unwrap_or_default();
        Self { passed: checks.iter().all(|check| check.passed), checks, changes }
    }

    /// The first line of a report.
    pub fn summarize(&self) -> String {
        let failed = self.checks.iter().filter(|check| !check.passed).count();
        match (failed, self.checks.len()) {
            (_, 0) => "PASSED without errors".to_owned(),
            (0, all) => format!("PASSED {all} of {all} checks"),
            (_, all) => format!("FAILED {failed} of {all} checks"),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{}", self.summarize())?;
        for Check { subject, rule, found, passed } in &self.checks {
            writeln!(
                out,
                "  {:<16}{subject}: {rule} (found: {found})",
                if *passed { "ok" } else { "FAILED" }
            )?;
        }
        if !self.changes.is_empty() {
            writeln!(out, "compared with the baseline")?;
        }
        self.changes.iter().try_for_each(
            |change @ Change { subject, figure, baseline, now, .. }| {
                writeln!(
                    out,
                    "  {:<16}{subject}: {figure} from {baseline} to {now}",
                    change.format_percent()
                )
            },
        )
    }
}

/// The default checks. Any error fails a run unless it has a threshold for errors. A lost message always fails it.
fn list_failures(run: &Run, thresholds: &[Threshold]) -> Vec<Check> {
    let mut failures = Vec::new();
    if run.failure.is_some() || run.interrupted && !thresholds.is_empty() {
        failures.push((
            "run",
            "reaches its end",
            run.failure.clone().unwrap_or("interrupted".into()),
        ));
    }
    if !run.interrupted && run.loads.iter().all(|load| load.total() == 0) {
        failures.push(("run", "measures an operation", "none after the warm-up".into()));
    }
    for LoadResult { load, errors, lost, .. } in &run.loads {
        let has_limit = thresholds.iter().any(|threshold| {
            threshold.metric == Metric::Errors && threshold.applies_to(Some(&load.name))
        });
        if *lost > 0 {
            failures.push((
                &load.name,
                "receives each acknowledged message",
                format!("{} missing, or routed to another endpoint", group_digits(*lost)),
            ));
        } else if errors.total() > 0 && !has_limit {
            failures.push((&load.name, "no errors", group_digits(errors.total())));
        }
    }
    failures.extend(
        run.commands
            .iter()
            .filter(|command| command.failed)
            .map(|command| ("command", &*command.run, command.status.clone())),
    );
    let checks = failures.into_iter().map(|(subject, rule, found)| Check {
        subject: subject.into(),
        rule: rule.into(),
        found,
        passed: false,
    });
    checks.collect()
}

fn compare(run: &Run, baseline: &Run) -> Vec<Change> {
    let figures = COMPARED
        .into_iter()
        .flat_map(|metric| metric.list_subjects(run).into_iter().map(move |load| (metric, load)));
    let changes = figures.filter_map(|(metric, load)| {
        let (before, now) = metric
            .read(baseline, load)
            .zip(metric.read(run, load))
            .filter(|values| *values != (0.0, 0.0))?;
        Some(Change {
            subject: load.unwrap_or("hub").to_owned(),
            figure: metric.name().to_owned(),
            baseline: metric.format(before),
            now: metric.format(now),
            ratio: (before > 0.0).then(|| now / before),
        })
    });
    changes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ScenarioFile;

    /// A run whose load `a` had 1,000 operations.
    fn create_run(p99: f64, errors: u64, lost: u64) -> Run {
        let plan = toml::from_str::<ScenarioFile>("load = [{name = 'a', scenario = 'telemetry'}]")
            .unwrap()
            .plan()
            .unwrap();
        let mut load = LoadResult {
            succeeded: 1000,
            lost,
            percentiles_ms: vec![(99.0, p99)],
            ..LoadResult::new(plan.loads[0].clone())
        };
        load.errors.add("refused".into(), errors);
        Run { loads: vec![load], ..Run::default() }
    }

    #[test]
    fn thresholds_decide_the_verdict() {
        for (threshold, errors, lost, passed) in [
            ("p99<51ms", 0, 0, true),
            ("p99<50ms", 0, 0, false),
            ("a: p99 <= 0.05s", 0, 0, true),
            ("p99<1s", 1, 0, false),
            ("p99<1.3x", 0, 0, true),
            ("p99<1.2x", 0, 0, false),
            ("errors<1%", 9, 0, true),
            ("errors<1%", 10, 0, false),
            ("errors<1%", 1, 1, false),
            ("memory<1GB", 0, 0, false),
        ] {
            let verdict = Verdict::new(
                &create_run(50.0, errors, lost),
                &[threshold.parse().unwrap()],
                Some(&create_run(40.0, 0, 0)),
            );
            assert_eq!(verdict.passed, passed, "{threshold}: {verdict}");
        }
    }

    #[test]
    fn a_run_without_operations_fails() {
        let mut run = create_run(50.0, 0, 0);
        run.loads[0].succeeded = 0;
        assert!(!Verdict::new(&run, &[], None).passed);
    }

    #[test]
    fn ambiguous_thresholds_are_refused() {
        for text in ["p99", "p99<50", "p98<5ms", "rate>5ms", "memory<5", "rate>nan", "p99<5%"] {
            assert!(text.parse::<Threshold>().is_err(), "{text}");
        }
    }
}
