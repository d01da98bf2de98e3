//! The subcommands, and functions that they share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::signal::unix::{SignalKind, signal};

use crate::process::{self, ProcessError, Usage};
use crate::report::ProcessReport;

pub mod agent;
pub mod compare;
pub mod connect;
pub mod d2c;
pub mod disk;
pub mod gateway;
pub mod registry;
pub mod render;
pub mod run;
pub mod sink;
pub mod topics;

/// Connections that a thread or client process opens at the same time.
pub const CONCURRENT_CONNECTS_MAX: usize = 64;
/// Open files that a process needs in addition to its connections.
const FILES_RESERVED: u64 = 64;

#[derive(Debug, thiserror::Error)]
pub enum OptionError {
    #[error("{wanted} connections need {needed} open files, but the limit is {limit}; {advice}")]
    Files { wanted: usize, needed: u64, limit: u64, advice: &'static str },
}

/// Raises the limit of open files, and checks that it is high enough for `connections`.
pub fn check_files(connections: usize, advice: &'static str) -> Result<(), OptionError> {
    // If the limit is unknown, connecting fails when it is reached.
    let limit = process::raise_file_limit().unwrap_or(u64::MAX);
    let needed = connections as u64 + FILES_RESERVED;
    if needed > limit {
        return Err(OptionError::Files { wanted: connections, needed, limit, advice });
    }
    Ok(())
}

/// A progress bar on standard error. It is not shown if standard error is not a terminal.
pub fn bar(length: u64, label: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(length).with_message(label);
    let template = "{msg:12} {wide_bar} {human_pos}/{human_len} {elapsed}";
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// A progress bar for elapsed time in milliseconds, with a message.
pub fn time_bar(length: Duration) -> ProgressBar {
    let bar = ProgressBar::new(u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
    if let Ok(style) = ProgressStyle::with_template("{elapsed:>4} {wide_bar} {msg}") {
        bar.set_style(style);
    }
    bar
}

/// Measures processes and records their peak resident memory.
pub struct ProcessMonitor {
    pids: Vec<u32>,
    peak: u64,
}

impl ProcessMonitor {
    /// Fails if one of `pids` cannot be measured. `pids` may be empty.
    pub fn new(pids: &[u32]) -> Result<Self, ProcessError> {
        let peak = process::usage(pids)?.rss_bytes;
        Ok(Self { pids: pids.to_vec(), peak })
    }

    /// Returns `None` if there are no processes, or if one of them has ended.
    pub fn sample(&mut self) -> Option<Usage> {
        if self.pids.is_empty() {
            return None;
        }
        let usage = process::usage(&self.pids).ok()?;
        self.peak = self.peak.max(usage.rss_bytes);
        Some(usage)
    }

    pub fn reset_peak(&mut self) {
        self.peak = 0;
    }

    /// `messages` is the number of messages between `before` and `after`.
    pub fn report(&self, before: Usage, after: Usage, messages: u64) -> ProcessReport {
        ProcessReport::new(&self.pids, before, after, self.peak, messages)
    }
}

static IS_TERMINATED: AtomicBool = AtomicBool::new(false);

/// Whether SIGTERM has ended the work. Unlike Ctrl-C, it is not the decision of a person who watches the run.
pub fn is_terminated() -> bool {
    IS_TERMINATED.load(Ordering::Relaxed)
}

/// Waits for Ctrl-C, or for the SIGTERM with which build servers and Kubernetes end a job.
pub async fn wait_for_interrupt() {
    let terminated = async { signal(SignalKind::terminate()).ok()?.recv().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        Some(()) = terminated => IS_TERMINATED.store(true, Ordering::Relaxed),
    }
}

/// Exits at the next Ctrl-C. Call this after the first Ctrl-C, which the scenarios handle.
pub async fn second_interrupt() -> std::convert::Infallible {
    wait_for_interrupt().await;
    eprintln!("interrupted twice, exiting immediately");
    std::process::exit(130);
}

/// The interval at which processes are measured and progress bars are updated.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
