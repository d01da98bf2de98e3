//! Measures the latency and throughput of `fdatasync`, which limit every broker that syncs messages to disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde::Serialize;

use super::bar;
use crate::duration;
use crate::report::{Latencies, LatencySummary, group_digits, row};
use crate::scenario::wait_for_interrupt;

/// Bytes per write of the latency test.
const APPEND_BYTES: usize = 4 * 1024;
/// Bytes per record of the throughput tests.
const RECORD_BYTES: usize = 256;
/// Records per sync, one value for each throughput test.
const GROUPS: [usize; 3] = [64, 1_024, 4_096];
/// Each test ends when its file has this size.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Measure the fdatasync performance of a disk with a temporary file
#[derive(Debug, Clone, clap::Args)]
pub struct DiskArgs {
    /// Directory for the temporary file, for example the data directory of the hub
    #[arg(long, default_value = ".", value_name = "DIR")]
    dir: PathBuf,
    /// Duration of each of the four tests
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = duration::seconds::<u64>(1..=10))]
    duration: u64,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct DiskReport {
    scenario: &'static str,
    dir: PathBuf,
    append_4k_fdatasync_ms: Option<LatencySummary>,
    records_256: Vec<GroupReport>,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    records_per_sync: usize,
    records_per_second: f64,
    sync_ms: Option<LatencySummary>,
}

/// A file that is deleted when this value is dropped.
struct TemporaryFile {
    file: File,
    path: PathBuf,
}

impl TemporaryFile {
    fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(format!(".ironhub-loadtest-{}", std::process::id()));
        let file = OpenOptions::new().write(true).create_new(true).open(&path)?;
        Ok(Self { file, path })
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

pub async fn run(args: DiskArgs) -> anyhow::Result<bool> {
    let json = args.json;
    let measuring = tokio::task::spawn_blocking(move || measure(&args));
    // The first Ctrl-C is ignored, so that the file is deleted at the end. The tests are short.
    let report = tokio::select! {
        report = measuring => report??,
        never = async { wait_for_interrupt().await; super::second_interrupt().await } =>
            match never {},
    };
    if json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print!("{}", report.text());
    }
    Ok(true)
}

fn measure(args: &DiskArgs) -> anyhow::Result<DiskReport> {
    let failed = || format!("cannot measure {}", args.dir.display());
    let length = Duration::from_secs(args.duration);
    let bar = bar(GROUPS.len() as u64 + 1, "measuring");
    let (_, _, append) = measure_appends(&args.dir, APPEND_BYTES, length).with_context(failed)?;
    bar.inc(1);
    let mut records_256 = Vec::new();
    for records_per_sync in GROUPS {
        let (count, seconds, sync) =
            measure_appends(&args.dir, RECORD_BYTES * records_per_sync, length)
                .with_context(failed)?;
        let records_per_second = (count * records_per_sync as u64) as f64 / seconds;
        records_256.push(GroupReport { records_per_sync, records_per_second, sync_ms: sync });
        bar.inc(1);
    }
    bar.finish_and_clear();
    let dir = args.dir.canonicalize().unwrap_or_else(|_| args.dir.clone());
    Ok(DiskReport { scenario: "disk", dir, append_4k_fdatasync_ms: append, records_256 })
}

/// Appends `size` bytes and syncs them, repeatedly. Returns the number of writes, the time in seconds, and the
/// latencies.
fn measure_appends(
    directory: &Path,
    size: usize,
    length: Duration,
) -> io::Result<(u64, f64, Option<LatencySummary>)> {
    let mut temporary = TemporaryFile::create(directory)?;
    let bytes: Vec<u8> =
        (0..size).map(|at| (at as u32).wrapping_mul(2_654_435_761) as u8).collect();
    let mut latencies = Latencies::new();
    let mut count = 0;
    let start = Instant::now();
    while start.elapsed() < length && count * (size as u64) < FILE_BYTES_MAX {
        let append_start = Instant::now();
        temporary.file.write_all(&bytes)?;
        temporary.file.sync_data()?;
        latencies.add(u64::try_from(append_start.elapsed().as_nanos()).unwrap_or(u64::MAX), 1);
        count += 1;
    }
    Ok((count, start.elapsed().as_secs_f64(), latencies.summary()))
}

impl DiskReport {
    fn text(&self) -> String {
        let mut out = format!("disk under {}\n", self.dir.display());
        if let Some(append) = &self.append_4k_fdatasync_ms {
            let text = format!(
                "p50 {:.3} ms, p99 {:.3} ms, max {:.3} ms",
                append.p50, append.p99, append.max
            );
            row(&mut out, "4 KiB + sync", &text);
        }
        for group in &self.records_256 {
            let text = format!(
                "{} records of 256 bytes per second",
                group_digits(group.records_per_second.round() as u64)
            );
            row(&mut out, &format!("sync per {}", group.records_per_sync), &text);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measures_appends_and_deletes_the_file() {
        let directory =
            std::env::temp_dir().join(format!("ironhub-loadtest-{}-disk", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let (count, seconds, latency) =
            measure_appends(&directory, 512, Duration::from_millis(5)).unwrap();
        assert!(count > 0 && seconds > 0.0);
        assert_eq!(latency.unwrap().messages, count);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
        fs::remove_dir_all(&directory).unwrap();
        assert!(measure_appends(&directory, 512, Duration::from_millis(5)).is_err());
    }
}
