//! Measures a large device registry: creates devices in bulk, lists them, queries them, changes them with a job, and
//! exports them. The report contains the duration, the hub's memory and its disk usage after each step.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{ProcessMonitor, bar};
use crate::report::{bytes, group_digits, row};
use crate::service::Service;
use crate::target::TargetArgs;

/// Devices per bulk request. This is the maximum that a hub accepts.
const BULK: u64 = 100;
/// Number of different values of `tags.floor`. `tags.building` has ten times as many.
const FLOORS: u64 = 100;
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(500);
const JOB_TIMEOUT: Duration = Duration::from_secs(3600);

/// Create many devices, and measure lists, queries, a job and an export
#[derive(Debug, Clone, clap::Args)]
pub struct RegistryArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of devices
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..=10_000_000))]
    devices: u64,
    /// HTTPS port of the hub
    #[arg(long, default_value_t = 443)]
    https_port: u16,
    /// Number of concurrent bulk requests
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    connections: u16,
    /// Use existing devices instead of creating them
    #[arg(long)]
    no_create: bool,
    /// SAS URI of a blob container for an export (create one with `ironhub storage sas`); without it, nothing is
    /// exported
    #[arg(long, value_name = "URI")]
    container_uri: Option<String>,
    /// Process id of the hub, to measure its memory
    #[arg(long, value_name = "PID")]
    pid: Option<u32>,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Step {
    what: &'static str,
    /// Number of devices, rows or requests.
    count: u64,
    seconds: f64,
    /// Resident memory of the hub after the step.
    rss_bytes: Option<u64>,
    /// Size of the data directory after the step.
    disk_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Report {
    scenario: &'static str,
    devices: u64,
    steps: Vec<Step>,
}

/// The response about a job that changes twins or exports devices.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JobStatus {
    job_id: String,
    status: String,
    device_job_statistics: Option<JobStatistics>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct JobStatistics {
    succeeded_count: u64,
    failed_count: u64,
}

pub async fn run(args: RegistryArgs) -> anyhow::Result<bool> {
    let fleet = args.target.access.fleet(0)?;
    let service = args.target.service(&fleet, args.https_port)?;
    let mut steps = Steps {
        monitor: ProcessMonitor::new(&args.pid.into_iter().collect::<Vec<_>>())?,
        data_dir: args.target.access.data_dir.clone(),
        done: Vec::new(),
        json: args.json,
    };
    let devices = args.devices;
    let prefix = args.target.access.id_prefix.clone();
    if !args.no_create {
        let start = Instant::now();
        create(&service, &prefix, devices, args.connections).await?;
        steps.add("create in bulk, with tags", devices, start);
    }
    let start = Instant::now();
    let counted = service.request("GET", "/statistics/devices", "").await?;
    steps.add("statistics", 1, start);
    ensure!(
        counted["totalDeviceCount"].as_u64() >= Some(devices),
        "the hub has fewer devices than were created: {counted}"
    );
    let start = Instant::now();
    let listed = service.request("GET", "/devices?top=1000", "").await?;
    steps.add("list", listed.as_array().map_or(0, Vec::len) as u64, start);
    let one = devices / 2;
    for (what, text, expected) in [
        (
            "point look-up",
            format!("SELECT * FROM devices WHERE deviceId = '{prefix}{one}'"),
            Some(1),
        ),
        (
            "by tags.floor",
            "SELECT deviceId FROM devices WHERE tags.floor = 7".into(),
            Some(floor_size(devices, 7)),
        ),
        ("count all", "SELECT COUNT() AS n FROM devices".into(), Some(1)),
        (
            "scan of tags",
            "SELECT COUNT() AS n FROM devices WHERE tags.building = 'b7'".into(),
            Some(1),
        ),
        (
            "groups",
            "SELECT tags.floor, COUNT() AS n FROM devices GROUP BY tags.floor".into(),
            Some(FLOORS),
        ),
        ("all ids, in pages", "SELECT deviceId FROM devices".into(), None),
    ] {
        let start = Instant::now();
        let count = service.query(&text).await?;
        steps.add(what, count, start);
        ensure!(
            expected.is_none_or(|expected| count == expected),
            "{text}: expected {expected:?} rows, got {count}"
        );
    }
    job(&service, &mut steps, devices).await?;
    if let Some(uri) = &args.container_uri {
        export(&service, &mut steps, devices, uri).await?;
    }
    let report = Report { scenario: "registry", devices, steps: steps.done };
    if args.json {
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(true)
}

fn floor_size(devices: u64, floor: u64) -> u64 {
    devices / FLOORS + u64::from(devices % FLOORS > floor)
}

async fn create(
    service: &Service,
    prefix: &str,
    devices: u64,
    connections: u16,
) -> anyhow::Result<()> {
    let next = Arc::new(AtomicU64::new(0));
    let progress = bar(devices, "creating");
    let mut tasks = JoinSet::new();
    for _ in 0..connections {
        let service = service.clone();
        let next = next.clone();
        let prefix = prefix.to_owned();
        let progress = progress.clone();
        tasks.spawn(async move {
            loop {
                let first = next.fetch_add(BULK, Ordering::Relaxed);
                if first >= devices {
                    return anyhow::Ok(());
                }
                let last = devices.min(first + BULK);
                let items: Vec<_> = (first..last).map(|n| item(&prefix, n)).collect();
                service.request("POST", "/devices", &Value::from(items).to_string()).await?;
                progress.inc(last - first);
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    progress.finish_and_clear();
    Ok(())
}

fn item(prefix: &str, n: u64) -> Value {
    json!({
        "id": format!("{prefix}{n}"),
        "importMode": "create",
        "status": "enabled",
        "authentication": { "type": "sas" },
        "tags": { "floor": n % FLOORS, "building": format!("b{}", n % (10 * FLOORS)) },
    })
}

/// Changes the desired properties of all devices with a job.
async fn job(service: &Service, steps: &mut Steps, devices: u64) -> anyhow::Result<()> {
    let id = format!("loadtest-{}", std::process::id());
    let start = Instant::now();
    let body = json!({
        "jobId": id,
        "type": "scheduleUpdateTwin",
        "updateTwin": { "etag": "*", "properties": { "desired": { "interval": 30 } } },
        "queryCondition": "*",
        "maxExecutionTimeInSeconds": JOB_TIMEOUT.as_secs(),
    });
    let path = format!("/jobs/v2/{id}");
    service.request("PUT", &path, &body.to_string()).await?;
    let succeeded = wait(service, &path, devices).await?;
    ensure!(succeeded >= devices, "the job changed only {succeeded} of {devices} devices");
    steps.add("job: all desired properties", devices, start);
    Ok(())
}

async fn export(
    service: &Service,
    steps: &mut Steps,
    devices: u64,
    uri: &str,
) -> anyhow::Result<()> {
    let start = Instant::now();
    let body = json!({ "type": "export", "outputBlobContainerUri": uri });
    let started = service.request("POST", "/jobs/create", &body.to_string()).await?;
    let id = JobStatus::deserialize(started)?.job_id;
    wait(service, &format!("/jobs/{id}"), devices).await?;
    steps.add("export", devices, start);
    Ok(())
}

/// Polls a job until it has completed. Returns the number of devices that it has changed.
async fn wait(service: &Service, path: &str, devices: u64) -> anyhow::Result<u64> {
    let progress = bar(devices, "waiting");
    let start = Instant::now();
    while start.elapsed() < JOB_TIMEOUT {
        let response = service.request("GET", path, "").await?;
        let job = JobStatus::deserialize(&response)?;
        let statistics = job.device_job_statistics.unwrap_or_default();
        progress.set_position(statistics.succeeded_count + statistics.failed_count);
        ensure!(!matches!(&*job.status, "failed" | "cancelled"), "the job failed: {response}");
        if job.status == "completed" {
            progress.finish_and_clear();
            return Ok(statistics.succeeded_count);
        }
        sleep(JOB_POLL_INTERVAL).await;
    }
    bail!("{path} has not finished within {} s", JOB_TIMEOUT.as_secs())
}

/// The finished steps.
struct Steps {
    monitor: ProcessMonitor,
    data_dir: Option<PathBuf>,
    done: Vec<Step>,
    json: bool,
}

impl Steps {
    fn add(&mut self, what: &'static str, count: u64, start: Instant) {
        let seconds = start.elapsed().as_secs_f64();
        let step = Step {
            what,
            count,
            seconds,
            rss_bytes: self.monitor.sample().map(|usage| usage.rss_bytes),
            disk_bytes: self.data_dir.as_deref().map(disk_bytes),
        };
        if !self.json {
            print!("{}", step.text());
        }
        self.done.push(step);
    }
}

impl Step {
    fn text(&self) -> String {
        let mut text = String::new();
        let figures = format!(
            "{:>12} in {:>9.3} s, {:>10}/s, memory {}, disk {}",
            group_digits(self.count),
            self.seconds,
            group_digits((self.count as f64 / self.seconds.max(1e-9)) as u64),
            self.rss_bytes.map_or("?".to_owned(), bytes),
            self.disk_bytes.map_or("?".to_owned(), bytes)
        );
        row(&mut text, self.what, &figures);
        text
    }
}

/// Returns the disk usage of a directory. Ignores files that cannot be read.
fn disk_bytes(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let mut directories = VecDeque::from([directory.to_owned()]);
    let mut sum = 0;
    while let Some(directory) = directories.pop_front() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => directories.push_back(entry.path()),
                // Counts blocks instead of the file size, because the segments of the log are preallocated.
                Ok(metadata) => sum += metadata.blocks() * 512,
                Err(_) => {}
            }
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_the_number_of_devices_per_floor() {
        for devices in [100, 250, 1_000] {
            let counted = (0..devices).filter(|n| item("d", *n)["tags"]["floor"] == 7).count();
            assert_eq!(floor_size(devices, 7), counted as u64, "{devices}");
        }
    }
}
