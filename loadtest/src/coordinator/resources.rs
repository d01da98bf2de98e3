//! CPU time, memory and disk of a hub over time, from `/proc` or from its metrics.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{interval_at, timeout};

use crate::http::Client;
use crate::process;
use crate::results::{HubPoint, HubUsage, Run};
use crate::target::{self, Target};

const ADMIN_PORT: u16 = 9600;
/// Shorter than the time between readings.
const READ_TIMEOUT: Duration = Duration::from_millis(900);
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The hub's metric has whole CPU-seconds. With fewer of them per node, the cost per operation could be wrong by more
/// than a tenth.
const METRICS_CPU_SECONDS_MIN: f64 = 10.0;
/// For the same reason, each point of the timeline is the mean of this number of seconds before and after it.
const METRICS_SMOOTHING_SECONDS: usize = 2;

#[derive(Clone, Copy)]
pub struct Reading {
    cpu_seconds: f64,
    rss_bytes: u64,
    written_bytes: Option<u64>,
    disk_used_bytes: Option<u64>,
}

/// For each second since the start of the warm-up, the reading of each process. `None` if it failed.
pub type Readings = Vec<Vec<Option<Reading>>>;

enum Source {
    Process(u32),
    Metrics(String, Client),
}

pub struct Monitor(Vec<Source>);

impl Monitor {
    /// Fails if a source cannot be read.
    pub async fn new(pids: &[u32], admin_listeners: &[String]) -> anyhow::Result<Self> {
        let mut sources: Vec<_> = pids.iter().copied().map(Source::Process).collect();
        for host in admin_listeners {
            ensure!(!host.contains('/'), "--metrics must be HOST or HOST:PORT, not a URL");
            let addresses = vec![target::resolve(host, ADMIN_PORT)?];
            let client = Client::new(Target { addresses, tls: None, websocket: false }, 0);
            sources.push(Source::Metrics(host.clone(), client));
        }
        for source in &sources {
            timeout(FIRST_READ_TIMEOUT, source.read()).await.context("--metrics: no answer")??;
        }
        Ok(Self(sources))
    }

    pub async fn record(&self, epoch: Instant, readings: &RefCell<Readings>) -> Infallible {
        let mut ticks = interval_at(epoch.into(), Duration::from_secs(1));
        loop {
            ticks.tick().await;
            let all = self.read().await;
            readings.borrow_mut().push(all);
        }
    }

    /// Returns the reading of each process.
    pub async fn read(&self) -> Vec<Option<Reading>> {
        let sources = self.0.iter();
        join_all(sources.map(async |source| timeout(READ_TIMEOUT, source.read()).await.ok()?.ok()))
            .await
    }
}

impl Source {
    async fn read(&self) -> anyhow::Result<Reading> {
        match self {
            Self::Process(pid) => {
                let process::Usage { cpu_seconds, rss_bytes } = process::usage(&[*pid])?;
                let written_bytes = process::written_bytes(*pid);
                Ok(Reading { cpu_seconds, rss_bytes, written_bytes, disk_used_bytes: None })
            }
            Self::Metrics(host, client) => {
                let request =
                    http::Request::get("/metrics").header("host", host).body(Bytes::new())?;
                let response = client.send(request).await;
                let reading =
                    response.and_then(|body| parse(&String::from_utf8_lossy(body.body())));
                reading.with_context(|| {
                    format!("cannot read http://{host}/metrics; check --admin-listen of the hub")
                })
            }
        }
    }
}

fn parse(metrics: &str) -> anyhow::Result<Reading> {
    let [cpu, rss, size, free] = [
        "process_cpu_seconds_total ",
        "process_resident_memory_bytes ",
        "ironhub_disk_size_bytes ",
        "ironhub_disk_free_bytes ",
    ]
    .map(|name| metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok()));
    Ok(Reading {
        cpu_seconds: cpu.context("process_cpu_seconds_total is missing")?,
        rss_bytes: rss.unwrap_or_default() as u64,
        written_bytes: None,
        disk_used_bytes: size.zip(free).map(|(size, free)| (size - free) as u64),
    })
}

/// Returns `None` if no process was measured.
pub fn summarize(readings: &Readings, run: &Run, is_from_metrics: bool) -> Option<HubUsage> {
    let mut last = readings.first().filter(|first| !first.is_empty())?.clone();
    let mut timeline = Vec::new();
    let mut is_complete = true;
    let seconds = 1 - i64::from(run.warmup_seconds)..=run.measured_seconds.into();
    for (second, ends) in seconds.zip(readings.windows(2)) {
        // A local process without a reading has ended, and really uses nothing.
        let is_partial = is_from_metrics && ends.iter().flatten().any(Option::is_none);
        let mut point = HubPoint { second, is_partial, ..HubPoint::default() };
        for (now, last) in ends[1].iter().zip(&mut last) {
            is_complete &= now.is_some();
            let Some(now) = now else { continue };
            let before = last.replace(*now).unwrap_or(*now);
            // The counter of a restarted process begins at 0.
            let start = if now.cpu_seconds < before.cpu_seconds { 0.0 } else { before.cpu_seconds };
            point.cores += now.cpu_seconds - start;
            point.rss_bytes += now.rss_bytes;
            if let Some((now, before)) = now.written_bytes.zip(before.written_bytes) {
                *point.written_bytes.get_or_insert(0) += now.saturating_sub(before);
            }
            if let Some(used) = now.disk_used_bytes {
                *point.disk_used_bytes.get_or_insert(0) += used;
            }
        }
        timeline.push(point);
    }
    let measured = timeline.get(run.warmup_seconds as usize..).unwrap_or_default();
    let cpu_seconds: f64 = measured.iter().map(|point| point.cores).sum();
    let first = readings.get(run.warmup_seconds as usize).into_iter().flatten().flatten();
    let operations = run.operations();
    // The counters are cumulative, so a late answer in between loses nothing.
    let ends = [readings.get(run.warmup_seconds as usize), readings.last()];
    let has_ends = ends.into_iter().flatten().flatten().all(Option::is_some);
    let is_exact = !is_from_metrics || cpu_seconds >= METRICS_CPU_SECONDS_MIN * last.len() as f64;
    Some(HubUsage {
        cpu_seconds,
        cpu_seconds_per_million: (has_ends && is_exact && operations > 0)
            .then(|| cpu_seconds * 1e6 / operations as f64),
        rss_before: first.map(|reading| reading.rss_bytes).sum(),
        rss_peak: measured.iter().map(|point| point.rss_bytes).max().unwrap_or(0),
        written_bytes: measured.iter().map(|point| point.written_bytes).sum(),
        is_complete,
        timeline: if is_from_metrics { smooth(&timeline) } else { timeline },
    })
}

fn smooth(timeline: &[HubPoint]) -> Vec<HubPoint> {
    let points = timeline.iter().enumerate().map(|(at, point)| {
        let end = timeline.len().min(at + METRICS_SMOOTHING_SECONDS + 1);
        let near = &timeline[at.saturating_sub(METRICS_SMOOTHING_SECONDS)..end];
        let near = near.iter().filter(|other| other.is_partial == point.is_partial);
        let cores = near.clone().map(|point| point.cores).sum::<f64>() / near.count() as f64;
        HubPoint { cores, ..point.clone() }
    });
    points.collect()
}
