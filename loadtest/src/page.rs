//! The results as one HTML page. It has no scripts and loads no other files.

use std::fmt::Write as _;

use self::chart::{Chart, WIDTH, color};
use crate::report::{bytes, group_digits};
use crate::results::{Comparison, LoadResult, Results, Run, estimate, number};

mod chart;
mod charts;

const STYLE: &str = include_str!("page/style.css");
const METHOD: &str = "With a rate or with bursts, latency is measured from the time at which an operation was due, \
    even if it was sent later. In a closed loop, it is measured from sending. Unanswered and unsent operations count \
    with the time until they were given up. The shaded warm-up is not part of the tables, except for errors. The \
    ceiling of the generator is an estimate from the CPU time of its busiest thread.";

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

pub fn html(results: &Results) -> String {
    let runs = &results.runs[..];
    let title = match (runs, &results.comparison) {
        (_, Some(comparison)) => format!("Ironhub and {}", escape(&comparison.peer)),
        ([run], None) => escape(&run.name),
        _ => format!("{} runs side by side", runs.len()),
    };
    let mut out = format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <meta http-equiv=Content-Security-Policy content=\"default-src 'none'; style-src 'unsafe-inline'\">\
         <title>{title} · Ironhub load test</title><style>{STYLE}</style>\
         <header><p>Ironhub load test</p><h1>{title}</h1></header><main>"
    );
    write_notices(&mut out, runs);
    write_verdicts(&mut out, runs);
    if let Some(comparison) = &results.comparison {
        write_comparison(&mut out, comparison);
    }
    write_loads(&mut out, runs);
    write_runs(&mut out, runs);
    write_charts(&mut out, "Sweep", "", &charts::sweep_charts(runs));
    let mut names = Vec::new();
    for LoadResult { load, .. } in runs.iter().flat_map(|run| &run.loads) {
        if !names.contains(&&load.name) {
            names.push(&load.name);
            let description = if runs.len() == 1 { load.to_string() } else { String::new() };
            write_charts(
                &mut out,
                &load.name,
                &description,
                &charts::load_charts(runs, &load.name),
            );
        }
    }
    write_charts(&mut out, "Resources", "", &charts::resource_charts(runs));
    write_details(&mut out, runs);
    let version = runs.first().map(|run| escape(&run.version)).unwrap_or_default();
    let _ =
        writeln!(out, "</main><footer><p>{METHOD}<p>ironhub-loadtest {version}</footer></html>");
    out
}

/// Returns the charts of a sweep, or else those over time, as one image with two columns.
pub fn svg(runs: &[Run]) -> String {
    let mut charts = charts::sweep_charts(runs);
    if charts.is_empty() {
        for LoadResult { load, .. } in runs.iter().take(1).flat_map(|run| &run.loads) {
            let over_time = charts::load_charts(runs, &load.name).into_iter().take(2);
            charts.extend(
                over_time.map(|chart| Chart {
                    title: format!("{}: {}", load.name, chart.title),
                    ..chart
                }),
            );
        }
        charts.extend(charts::resource_charts(runs).into_iter().take(2));
        if runs.iter().any(|run| run.generator.limited) {
            charts.iter_mut().for_each(|chart| chart.x_label += " (limited by the generator)");
        }
    }
    charts.retain(|chart| !chart.is_empty());
    let mut elements = r##"<rect width="100%" height="100%" fill="#fff"/>"##.to_owned();
    let mut top = 0.0;
    for row in charts.chunks(2) {
        for (left, chart) in [0.0, WIDTH].iter().zip(row) {
            let _ = write!(
                elements,
                r#"<g transform="translate({left} {top})">{}</g>"#,
                chart.elements()
            );
        }
        top += row.iter().map(Chart::height).fold(0.0, f64::max);
    }
    chart::svg("Results of a load test", 2.0 * WIDTH, top, &elements) + "\n"
}

/// The name of a run, with its color if there are several.
fn run_label(runs: &[Run], position: usize) -> String {
    let name = escape(&runs[position].name);
    if runs.len() == 1 {
        name
    } else {
        format!("<i style='background:{}'></i>{name}", color(position))
    }
}

fn write_notices(out: &mut String, runs: &[Run]) {
    for run in runs {
        let name =
            if runs.len() == 1 { String::new() } else { format!("<b>{}:</b> ", escape(&run.name)) };
        let class = if run.is_success() { "passed" } else { "error" };
        let _ = write!(
            out,
            "<p class='notice {class}'>{name}<b>{}</b> against {}<br><code>{}</code></p>",
            run.verdict.summarize(),
            escape(&run.describe_hub()),
            escape(&run.command)
        );
        for warning in run.warnings() {
            let _ = write!(out, "<p class=notice>{name}{}</p>", escape(&warning));
        }
    }
}

fn write_verdicts(out: &mut String, runs: &[Run]) {
    let (mut checks, mut changes) = (Vec::new(), Vec::new());
    for (position, run) in runs.iter().enumerate() {
        let label = if runs.len() == 1 { String::new() } else { run_label(runs, position) + ": " };
        checks.extend(run.verdict.checks.iter().map(|check| {
            let result = if check.passed { "passed" } else { "<b class=bad>failed</b>" };
            vec![
                result.to_owned(),
                label.clone() + &escape(&check.subject),
                escape(&check.rule),
                escape(&check.found),
            ]
        }));
        changes.extend(run.verdict.changes.iter().map(|change| {
            vec![
                label.clone() + &escape(&change.subject),
                escape(&change.figure),
                escape(&change.baseline),
                escape(&change.now),
                change.format_percent(),
            ]
        }));
    }
    write_table(out, "Checks", &["result", "subject", "rule", "found"], 3, &checks);
    write_table(
        out,
        "Comparison with the baseline",
        &["subject", "figure", "baseline", "this run", "change"],
        2,
        &changes,
    );
}

/// Writes a section with a table. Cells are HTML. The first `texts` columns are aligned left.
fn write_table(out: &mut String, title: &str, head: &[&str], texts: usize, rows: &[Vec<String>]) {
    if rows.is_empty() {
        return;
    }
    let id = title.to_lowercase().replace(' ', "-");
    let _ = write!(out, "<h2 id='{id}'>{title}</h2><div class=card><table><tr>");
    let classes = (0..).map(|column| if column < texts { " class=text" } else { "" });
    for (name, class) in head.iter().zip(classes.clone()) {
        let _ = write!(out, "<th{class}>{name}");
    }
    for row in rows {
        out.push_str("<tr>");
        for (cell, class) in row.iter().zip(classes.clone()) {
            let _ = write!(out, "<td{class}>{cell}");
        }
    }
    out.push_str("</table></div>");
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "–".to_owned())
}

fn write_comparison(out: &mut String, Comparison { peer, note, ratios }: &Comparison) {
    let rows = ratios.iter().map(|ratio| {
        vec![
            escape(&ratio.name),
            number(ratio.hub),
            number(ratio.peer),
            or_dash(ratio.ratio.map(number)),
        ]
    });
    let head = ["", "Ironhub", &escape(peer), "ratio"];
    write_table(out, "Medians of all rounds", &head, 1, &rows.collect::<Vec<_>>());
    let _ = write!(out, "<p class=note>{}</p>", escape(note));
}

fn write_loads(out: &mut String, runs: &[Run]) {
    let mut rows = Vec::new();
    for (position, run) in runs.iter().enumerate() {
        for result in &run.loads {
            let name =
                if runs.len() == 1 { escape(&result.load.name) } else { run_label(runs, position) };
            let mut row = vec![
                format!("{name}<small>{}</small>", escape(&result.load.to_string())),
                format!("<b>{}</b>", number(result.per_second)),
                group_digits(result.succeeded),
            ];
            row.extend([result.failed, result.unanswered, result.unsent].map(
                |count| match count {
                    0 => "0".to_owned(),
                    _ => format!("<b class=bad>{}</b>", group_digits(count)),
                },
            ));
            let latency = result
                .latency_ms
                .as_ref()
                .map(|latency| [latency.p50, latency.p99, latency.p999, latency.max]);
            row.extend((0..4).map(|column| or_dash(latency.map(|values| number(values[column])))));
            rows.push(row);
        }
    }
    let head = [
        "load",
        "per second",
        "succeeded",
        "failed",
        "unanswered",
        "unsent",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "max ms",
    ];
    write_table(out, "Results", &head, 1, &rows);
}

fn write_runs(out: &mut String, runs: &[Run]) {
    let mut rows = Vec::new();
    for (position, run) in runs.iter().enumerate() {
        let Run { generator, measured_seconds, .. } = run;
        let hub = run.hub.as_ref();
        let place = escape(&format!("{}, {measured_seconds} s, {}", run.hosts, run.started));
        let mark = if generator.limited { "<b class=limited>limited</b> " } else { "" };
        rows.push(vec![
            format!("{}<small>{place}</small>", run_label(runs, position)),
            or_dash(hub.map(|hub| number(hub.cpu_seconds / f64::from((*measured_seconds).max(1))))),
            or_dash(hub.and_then(|hub| hub.cpu_seconds_per_million).map(number)),
            or_dash(hub.map(|hub| bytes(hub.rss_peak))),
            or_dash(hub.and_then(|hub| hub.written_bytes).map(bytes)),
            format!("{} / {}", generator.agents.max(1), generator.threads),
            format!("{:.0} %", 100.0 * generator.busiest_thread),
            format!("{mark}{}", or_dash(generator.ceiling_per_second.map(estimate))),
        ]);
    }
    let head = [
        "run",
        "broker cores",
        "CPU-s per million",
        "peak memory",
        "written",
        "generators / threads",
        "busiest thread",
        "ceiling per second",
    ];
    write_table(out, "Broker and generator", &head, 1, &rows);
}

fn write_details(out: &mut String, runs: &[Run]) {
    let mut commands = Vec::new();
    let mut errors = Vec::new();
    let mut disconnects = Vec::new();
    for (position, run) in runs.iter().enumerate() {
        let label = run_label(runs, position);
        for command in &run.commands {
            let text = format!("<code>{}</code>", escape(&command.run));
            commands.push(vec![
                label.clone(),
                text,
                escape(&command.status),
                format!("▾ {}", command.at),
            ]);
            if command.failed {
                errors.push(vec![
                    label.clone(),
                    "command".to_owned(),
                    escape(&command.status),
                    "1".to_owned(),
                ]);
            }
        }
        for result in &run.loads {
            for (address, count) in result.disconnects.iter() {
                disconnects.push(vec![
                    label.clone(),
                    escape(&result.load.name),
                    escape(address),
                    group_digits(count),
                ]);
            }
            for (kind, count) in result.errors.iter() {
                errors.push(vec![
                    label.clone(),
                    escape(&result.load.name),
                    escape(kind),
                    group_digits(count),
                ]);
            }
        }
    }
    write_table(out, "Commands", &["run", "command", "result", "second"], 3, &commands);
    write_table(out, "Errors", &["run", "load", "error", "count"], 3, &errors);
    write_table(out, "Lost connections", &["run", "load", "address", "devices"], 3, &disconnects);
}

fn write_charts(out: &mut String, title: &str, description: &str, charts: &[Chart]) {
    if charts.is_empty() {
        return;
    }
    let _ = write!(
        out,
        "<h2>{} <small>{}</small></h2><div class=charts>",
        escape(title),
        escape(description)
    );
    for chart in charts.iter().filter(|chart| !chart.is_empty()) {
        let image = chart::svg(&chart.title, WIDTH, chart.height(), &chart.elements());
        let _ = write!(out, "<div class=card>{image}</div>");
    }
    out.push_str("</div>");
}
