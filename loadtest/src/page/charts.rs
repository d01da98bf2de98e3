//! Selects the lines of each chart. With several runs, a color stands for a run.

use super::chart::{Chart, Line, color};
use crate::report::LatencySummary;
use crate::results::{HubPoint, LoadPoint, LoadResult, Run};

const MIB: f64 = (1 << 20) as f64;
/// About two for each pixel of a chart.
const POINTS_MAX: usize = 900;
const ERROR_COLOR: &str = "#c62828";
const GUIDE_COLOR: &str = "#7b8694";

type Points = Vec<(f64, Option<f64>)>;

fn solid(label: &str, color: &'static str, points: Points) -> Line {
    Line { label: label.to_owned(), color, is_dashed: false, points: thin(points) }
}

/// Keeps the lowest and the highest value of each stretch, so that the page of a long run is small and still shows every peak.
fn thin(points: Points) -> Points {
    if points.len() <= POINTS_MAX {
        return points;
    }
    let stretches = points.chunks(points.len().div_ceil(POINTS_MAX / 2));
    let extremes = stretches.flat_map(|stretch| {
        let mut known = Vec::from_iter(stretch.iter().filter_map(|(x, y)| Some((*x, (*y)?))));
        known.sort_by(|one, other| one.1.total_cmp(&other.1));
        let mut ends = [known.first(), known.last()]
            .map(|end| end.map_or(stretch[0], |(x, y)| (*x, Some(*y))));
        ends.sort_by(|one, other| one.0.total_cmp(&other.0));
        ends
    });
    extremes.collect()
}

fn dashes(label: &str, color: &'static str, points: Points) -> Line {
    Line { is_dashed: true, ..solid(label, color, points) }
}

fn time_chart(title: &str, runs: &[Run]) -> Chart {
    let marks =
        runs.iter().flat_map(|run| &run.commands).map(|command| command.at.into()).collect();
    Chart { title: title.to_owned(), x_label: "seconds".to_owned(), marks, ..Chart::default() }
}

/// Omits the seconds after the measurement, unless operations were still waiting then.
fn over_time(run: &Run, load: &LoadResult, value: impl Fn(&LoadPoint) -> Option<f64>) -> Points {
    let end = i64::from(run.measured_seconds);
    let last = load.timeline.iter().rfind(|point| {
        // The operations that are in flight at the end always complete in the next second.
        let usual = if point.second == end + 1 { load.per_second / 2.0 } else { 0.0 };
        point.second <= end || point.errors > 0 || point.completed as f64 > usual
    });
    let points =
        load.timeline.iter().filter(|point| point.second <= last.map_or(end, |last| last.second));
    points.map(|point| (point.second as f64, value(point))).collect()
}

fn latency(run: &Run, load: &LoadResult, value: fn(&LatencySummary) -> f64) -> Points {
    over_time(run, load, |point| point.latency_ms.as_ref().map(value))
}

/// Returns the charts of the loads with this name.
pub fn load_charts(runs: &[Run], name: &str) -> Vec<Chart> {
    let mut throughput = time_chart("Operations per second", runs);
    let title =
        if runs.len() == 1 { "Latency in ms" } else { "Latency in ms: p99, and p50 dashed" };
    let mut latencies = Chart { is_logarithmic: true, ..time_chart(title, runs) };
    let ticks = [0.0, 50.0, 90.0, 99.0, 99.9, 99.99];
    let mut distribution = Chart {
        title: "Latency in ms, by percentile".to_owned(),
        x_label: "percentile".to_owned(),
        x_ticks: ticks.map(|percentile| (nines(percentile), percentile.to_string())).to_vec(),
        is_logarithmic: true,
        ..Chart::default()
    };
    for (number, run) in runs.iter().enumerate() {
        let Some(load) = run.loads.iter().find(|result| result.load.name == name) else { continue };
        let completed = over_time(run, load, |point| Some(point.completed as f64));
        let errors =
            over_time(run, load, |point| (point.errors > 0).then_some(point.errors as f64));
        let has_errors = errors.iter().any(|(_, count)| count.is_some());
        let percentiles = load
            .percentiles_ms
            .iter()
            .map(|(percentile, ms)| (nines(*percentile), Some(*ms)))
            .collect();
        if runs.len() == 1 {
            throughput.lines.push(solid("succeeded", color(0), completed));
            throughput.lines.extend(has_errors.then(|| solid("errors", ERROR_COLOR, errors)));
            latencies.lines.push(solid("p50", color(0), latency(run, load, |latency| latency.p50)));
            latencies.lines.push(solid("p99", color(1), latency(run, load, |latency| latency.p99)));
            latencies.lines.push(dashes(
                "max",
                GUIDE_COLOR,
                latency(run, load, |latency| latency.max),
            ));
            distribution.lines.push(solid("", color(0), percentiles));
        } else {
            let color = color(number);
            throughput.lines.push(solid(&run.name, color, completed));
            throughput.lines.extend(has_errors.then(|| dashes("its errors", color, errors)));
            latencies.lines.push(solid(
                &run.name,
                color,
                latency(run, load, |latency| latency.p99),
            ));
            latencies.lines.push(dashes("", color, latency(run, load, |latency| latency.p50)));
            distribution.lines.push(solid(&run.name, color, percentiles));
        }
    }
    vec![throughput, latencies, distribution]
}

/// The position of a percentile on an axis on which each further nine has the same width.
fn nines(percentile: f64) -> f64 {
    -(1.0 - percentile / 100.0).log10()
}

pub fn resource_charts(runs: &[Run]) -> Vec<Chart> {
    type Value = fn(&HubPoint, &HubPoint) -> Option<f64>;
    let values: [(&str, Value); 4] = [
        ("CPU in cores: broker, and generator dashed", |point, _| Some(point.cores)),
        ("Resident memory in MiB", |point, _| Some(point.rss_bytes as f64 / MIB)),
        ("Disk writes in MiB per second", |point, _| Some(point.written_bytes? as f64 / MIB)),
        ("Growth of the file systems in MiB", |point, first| {
            Some(point.disk_used_bytes?.saturating_sub(first.disk_used_bytes?) as f64 / MIB)
        }),
    ];
    let mut charts = Vec::from(values.map(|(title, _)| time_chart(title, runs)));
    for (number, run) in runs.iter().enumerate() {
        let label = if runs.len() == 1 { "broker" } else { &run.name };
        let timeline = run.hub.as_ref().map_or(&[][..], |hub| &hub.timeline);
        let first = timeline.iter().find(|point| !point.is_partial);
        for (chart, (_, value)) in charts.iter_mut().zip(values) {
            let read = |point: &HubPoint| value(point, first?).filter(|_| !point.is_partial);
            let points = timeline.iter().map(|point| (point.second as f64, read(point)));
            let points: Points = points.collect();
            if points.iter().any(|(_, value)| value.is_some()) {
                chart.lines.push(solid(label, color(number), points));
            }
        }
        let seconds = 1 - i64::from(run.warmup_seconds)..=run.measured_seconds.into();
        let cores =
            seconds.zip(&run.generator.cores).map(|(second, cores)| (second as f64, Some(*cores)));
        let label = if runs.len() == 1 { "generator" } else { "" };
        charts[0].lines.push(dashes(label, color(number), cores.collect()));
    }
    charts
}

/// Returns charts with one point for each run. Empty unless all runs sweep the same key.
pub fn sweep_charts(runs: &[Run]) -> Vec<Chart> {
    let Some((key, _)) = runs.first().and_then(|run| run.sweep.as_ref()) else { return Vec::new() };
    let mut x_ticks = Vec::new();
    for run in runs {
        let Some((_, value)) = run.sweep.as_ref().filter(|(other, _)| other == key) else {
            return Vec::new();
        };
        let marks = [(run.generator.limited, "*"), (!run.is_success(), "†")];
        let marks: String =
            marks.iter().filter(|(is_set, _)| *is_set).map(|option| option.1).collect();
        x_ticks.push((x_ticks.len() as f64, format!("{value}{marks}")));
    }
    let mut x_label = key.clone();
    if runs.iter().any(|run| run.generator.limited) {
        x_label += " (* limited by the generator)";
    }
    if !runs.iter().all(Run::is_success) {
        x_label += " († errors)";
    }
    let titles = [
        "Operations per second",
        "Latency in ms: p99, and p50 dashed",
        "CPU-seconds per million operations",
        "Peak resident memory in MiB",
    ];
    let [mut throughput, mut latencies, mut cost, mut memory] = titles.map(|title| Chart {
        title: title.to_owned(),
        x_label: x_label.clone(),
        x_ticks: x_ticks.clone(),
        ..Chart::default()
    });
    latencies.is_logarithmic = true;
    for (number, first) in runs[0].loads.iter().enumerate() {
        let name = &first.load.name;
        let rates = over_runs(runs, |run| Some(run.loads.get(number)?.per_second));
        let p50 = over_runs(runs, |run| Some(run.loads.get(number)?.latency_ms.as_ref()?.p50));
        let p99 = over_runs(runs, |run| Some(run.loads.get(number)?.latency_ms.as_ref()?.p99));
        throughput.lines.push(solid(name, color(number), rates));
        latencies.lines.extend([solid(name, color(number), p99), dashes("", color(number), p50)]);
    }
    cost.lines.push(solid(
        "",
        color(0),
        over_runs(runs, |run| run.hub.as_ref()?.cpu_seconds_per_million),
    ));
    memory.lines.push(solid(
        "",
        color(0),
        over_runs(runs, |run| Some(run.hub.as_ref()?.rss_peak as f64 / MIB)),
    ));
    vec![throughput, latencies, cost, memory]
}

fn over_runs(runs: &[Run], value: impl Fn(&Run) -> Option<f64>) -> Points {
    runs.iter().enumerate().map(|(number, run)| (number as f64, value(run))).collect()
}
