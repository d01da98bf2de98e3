//! Controls the worker threads: waits until all devices are connected, starts and stops the measurement, and collects
//! the results.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::bail;
use indicatif::ProgressBar;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep_until};

use super::D2cArgs;
use super::controller::{self, Counters, Schedule};
use super::worker::Phase;
use crate::process::Usage;
use crate::report::{Errors, Latencies, group_digits};
use crate::scenario::{
    ProcessMonitor, SAMPLE_INTERVAL, bar, own_cpu_seconds, second_interrupt, time_bar,
};

/// A worker thread.
pub struct Worker {
    pub handle: std::thread::JoinHandle<anyhow::Result<controller::Results>>,
    pub counters: Arc<Counters>,
}

pub struct WorkerPool {
    /// At least one.
    pub workers: Vec<Worker>,
    /// The current phase, which all workers follow.
    pub control: watch::Sender<Phase>,
}

/// The result of a measurement by the main thread.
#[derive(Default)]
pub struct Measurement {
    pub seconds: f64,
    pub acked: u64,
    /// Resource usage of the broker at the start and at the end.
    pub usage: Option<(Usage, Usage)>,
    /// CPU time of this program.
    pub own_cpu_seconds: f64,
    /// Whether the user pressed Ctrl-C.
    pub interrupted: bool,
}

/// Values that are read at the start and at the end of a measurement.
struct Snapshot {
    at: Instant,
    acked: u64,
    usage: Option<Usage>,
    own: f64,
}

impl WorkerPool {
    /// Number of devices that have connected.
    pub fn connected_count(&self) -> usize {
        self.workers.iter().map(|worker| worker.counters.connected.load(Ordering::Relaxed)).sum()
    }

    fn tried_count(&self) -> usize {
        self.workers.iter().map(|worker| worker.counters.tried.load(Ordering::Relaxed)).sum()
    }

    fn acked_count(&self) -> u64 {
        self.workers.iter().map(|worker| worker.counters.acked.load(Ordering::Relaxed)).sum()
    }

    fn all_ended(&self) -> bool {
        self.workers.iter().all(|worker| worker.handle.is_finished())
    }

    fn snapshot(&self, monitor: &mut ProcessMonitor) -> Snapshot {
        let usage = monitor.sample();
        Snapshot { at: Instant::now(), acked: self.acked_count(), usage, own: own_cpu_seconds() }
    }

    /// Waits until the devices are connected, runs the warm-up and the measurement, and then tells the workers to stop.
    pub async fn run(
        &self,
        args: &D2cArgs,
        monitor: &mut ProcessMonitor,
    ) -> anyhow::Result<Measurement> {
        let devices = args.devices as usize;
        let connecting = bar(args.devices.into(), "connecting");
        let mut ticks = interval(SAMPLE_INTERVAL / 5);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.tried_count() < devices && !self.all_ended() {
            tokio::select! {
                _ = ticks.tick() => connecting.set_position(self.tried_count() as u64),
                _ = tokio::signal::ctrl_c() => {
                    self.control.send_replace(Phase::Stop);
                    bail!("interrupted while connecting: {} of {devices}", self.connected_count());
                }
            }
        }
        connecting.finish_and_clear();
        if self.connected_count() == 0 {
            self.control.send_replace(Phase::Stop);
            return Ok(Measurement::default());
        }
        let measured = self.measure(args, monitor).await;
        self.control.send_replace(Phase::Stop);
        Ok(measured)
    }

    async fn measure(&self, args: &D2cArgs, monitor: &mut ProcessMonitor) -> Measurement {
        let warmup = args.warmup_time();
        let length = Duration::from_secs(args.duration);
        let running = time_bar(warmup + length);
        let from = controller::nanoseconds(warmup);
        let until = controller::nanoseconds(warmup + length);
        let mut start = (warmup.is_zero()).then(|| self.snapshot(monitor));
        let epoch = Instant::now();
        self.control.send_replace(Phase::Run(Schedule { epoch, from, until }));
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut shown = (epoch, self.acked_count());
        let interrupted = loop {
            let next = if start.is_none() { warmup } else { warmup + length };
            tokio::select! {
                biased;
                _ = sleep_until((epoch + next).into()) => {
                    if start.is_some() {
                        break false;
                    }
                    monitor.reset_peak();
                    start = Some(self.snapshot(monitor));
                }
                _ = tokio::signal::ctrl_c() => break true,
                _ = ticks.tick() => {
                    monitor.sample();
                    self.show(&running, epoch, &mut shown);
                    if self.all_ended() {
                        break false;
                    }
                }
            }
        };
        let end = self.snapshot(monitor);
        running.finish_and_clear();
        let Some(start) = start else {
            return Measurement { interrupted, ..Measurement::default() };
        };
        Measurement {
            seconds: (end.at - start.at).as_secs_f64(),
            acked: end.acked - start.acked,
            usage: start.usage.zip(end.usage),
            own_cpu_seconds: end.own - start.own,
            interrupted,
        }
    }

    fn show(&self, bar: &ProgressBar, epoch: Instant, shown: &mut (Instant, u64)) {
        bar.set_position(u64::try_from(epoch.elapsed().as_millis()).unwrap_or(u64::MAX));
        let seconds = shown.0.elapsed().as_secs_f64();
        if seconds >= 0.5 {
            let acked = self.acked_count();
            let rate = (acked - shown.1) as f64 / seconds;
            bar.set_message(format!("{} messages/s", group_digits(rate as u64)));
            *shown = (Instant::now(), acked);
        }
    }

    /// Waits until the workers have ended, and merges their results: latencies, errors, the number of unsent messages
    /// and the time of the last acknowledgement.
    pub async fn join(self) -> anyhow::Result<(Latencies, Errors, u64, u64)> {
        let joined = tokio::task::spawn_blocking(move || {
            self.workers.into_iter().map(|worker| worker.handle.join()).collect::<Vec<_>>()
        });
        let results = tokio::select! {
            results = joined => results?,
            never = second_interrupt() => match never {},
        };
        let mut latencies = Latencies::new();
        let mut errors = Errors::default();
        let mut unsent = 0;
        let mut last_ack = 0;
        for result in results {
            let result = match result {
                Ok(result) => result?,
                Err(_) => bail!("a worker thread panicked"),
            };
            latencies.merge(&result.latencies);
            errors.merge(result.errors);
            unsent += result.unsent;
            last_ack = last_ack.max(result.last_ack);
        }
        Ok((latencies, errors, unsent, last_ack))
    }
}
