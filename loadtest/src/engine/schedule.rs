//! Determines when operations are due.
//!
//! In an open loop, the times depend only on the plan. Latency is measured from these times, even if a device sends
//! later. Otherwise a slow hub would reduce the load and hide its latency (coordinated omission).

use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::SECOND;
use super::device::{Device, Group};
use crate::plan::{Load, Plan, Stage};
use crate::timer::Timer;

/// Operations are due at multiples of this time, which limits the number of timer events.
const RESOLUTION: u64 = 200_000;
/// Idle devices end in batches. Hundreds of thousands at once would stop the thread, and add seconds to the last latencies.
const FINISH_BATCH: usize = 500;
const FINISH_PAUSE: Duration = Duration::from_millis(100);

pub struct Schedule {
    from: u64,
    until: u64,
    pace: Pace,
    devices: u64,
    /// The maximum number of operations of all devices.
    count: u64,
}

enum Pace {
    ClosedLoop,
    /// Seconds between bursts.
    Bursts(f64),
    /// The first stretch begins at the start of the load, and the last one has no end.
    Rates(Vec<Stretch>),
}

/// A time in which the rate changes linearly.
struct Stretch {
    /// Since the start of the load.
    seconds: f64,
    /// The operations before it.
    operations: f64,
    rate: f64,
    /// The change of the rate per second.
    slope: f64,
}

impl Stretch {
    fn list(plan: &Plan, load: &Load, rate: f64) -> Vec<Self> {
        let mut stretches = Vec::new();
        let mut open = Self { seconds: 0.0, operations: 0.0, rate, slope: 0.0 };
        // The warm-up has the first rate.
        let first = (!load.ramp.is_empty()).then_some(Stage { at: load.start.unwrap_or(0), rate });
        for &Stage { at, rate } in first.iter().chain(&load.ramp) {
            let seconds = f64::from(plan.warmup + at - plan.active_seconds(load).start);
            let length = seconds - open.seconds;
            let operations = open.operations + length * (open.rate + rate) / 2.0;
            stretches.push(Self { slope: (rate - open.rate) / length, ..open });
            open = Self { seconds, operations, rate, slope: 0.0 };
        }
        stretches.push(open);
        stretches
    }

    /// The seconds since the start of the load at which an operation in this stretch is due.
    fn find_time(&self, number: f64) -> f64 {
        let rest = number - self.operations;
        let rate = (self.rate.powi(2) + 2.0 * self.slope * rest).max(0.0).sqrt();
        match self.rate + rate {
            0.0 if self.slope > 0.0 => self.seconds,
            0.0 => f64::INFINITY,
            sum => self.seconds + 2.0 * rest / sum,
        }
    }
}

impl Schedule {
    pub fn new(plan: &Plan, load: &Load) -> Self {
        let seconds = plan.active_seconds(load);
        let pace = match (load.rate, load.every) {
            (Some(rate), _) => Pace::Rates(Stretch::list(plan, load, rate)),
            (None, every) => every.map_or(Pace::ClosedLoop, Pace::Bursts),
        };
        let from = u64::from(seconds.start) * SECOND;
        let until = u64::from(seconds.end) * SECOND;
        let count = load.count.unwrap_or(u64::MAX);
        Self { from, until, pace, devices: load.devices as u64, count }
    }

    pub fn is_closed_loop(&self) -> bool {
        matches!(self.pace, Pace::ClosedLoop)
    }

    /// Whether operation `round` of the device at `position` is within the count of the load.
    pub fn includes(&self, position: usize, round: u64) -> bool {
        round * self.devices + (position as u64) < self.count
    }

    /// Returns the time of operation `round` of the device at `position`. `None` in a closed loop, and after the end.
    pub fn due(&self, position: usize, round: u64) -> Option<u64> {
        let number = (round * self.devices + position as u64) as f64;
        let seconds = match &self.pace {
            Pace::ClosedLoop => return None,
            Pace::Bursts(every) => round as f64 * every,
            Pace::Rates(stretches) => {
                stretches.iter().rfind(|stretch| stretch.operations <= number)?.find_time(number)
            }
        };
        let due =
            self.from.saturating_add((seconds * 1e9).round() as u64 / RESOLUTION * RESOLUTION);
        (due < self.until && self.includes(position, round)).then_some(due)
    }
}

/// Releases the operations of the devices when they are due. Returns at the end of the load, or when the run stops.
pub async fn pace(group: &Rc<Group>, devices: &[Rc<Device>]) -> io::Result<()> {
    let result = tokio::select! {
        result = release_all(group, devices) => result,
        () = group.worker.wait_for_stop() => Ok(()),
    };
    if group.load.has_own_devices() {
        devices.iter().for_each(|device| device.finish());
        tokio::task::spawn_local(wake_in_batches(group.clone(), devices.to_vec()));
    }
    result
}

async fn wake_in_batches(group: Rc<Group>, devices: Vec<Rc<Device>>) {
    for batch in devices.chunks(FINISH_BATCH) {
        batch.iter().for_each(|device| device.wake());
        let _ = tokio::time::timeout(FINISH_PAUSE, group.worker.wait_for_stop()).await;
    }
}

async fn release_all(group: &Rc<Group>, devices: &[Rc<Device>]) -> io::Result<()> {
    let Group { worker, schedule, .. } = &**group;
    let mut timer = Timer::new()?;
    if schedule.is_closed_loop() {
        timer.sleep(Duration::from_nanos(schedule.from.saturating_sub(worker.now()))).await?;
        devices.iter().for_each(|device| device.release());
    }
    let mut now = worker.now();
    for (number, device) in devices.iter().cycle().enumerate() {
        let Some(due) = schedule.due(device.position, (number / devices.len()) as u64) else {
            break;
        };
        while now < due {
            timer.sleep(Duration::from_nanos(due.saturating_sub(worker.now()))).await?;
            now = worker.now();
        }
        worker.recorder.borrow_mut().record_lag(due, now);
        if group.load.has_own_devices() {
            device.release();
        } else {
            devices[rand::random_range(..devices.len())].serve_load(group, due);
        }
    }
    timer.sleep(Duration::from_nanos(schedule.until.saturating_sub(worker.now()))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ScenarioFile;

    /// Returns the times of all operations of three devices in a run of 1 + 4 seconds.
    fn times(keys: &str) -> Vec<u64> {
        let load = format!("load = [{{scenario = 'telemetry', devices = 3, {keys}}}]");
        let file: ScenarioFile =
            toml::from_str(&format!("warmup = 1\nduration = 4\n{load}")).unwrap();
        let plan = file.plan().unwrap();
        let schedule = Schedule::new(&plan, &plan.loads[0]);
        (0..).map_while(|number| schedule.due(number % 3, number as u64 / 3)).collect()
    }

    #[test]
    fn schedules_exactly_the_rate() {
        for rate in [1, 7, 5_000, 123_457] {
            let times = times(&format!("rate = {rate}"));
            assert!(times.is_sorted());
            assert_eq!(times.iter().filter(|due| **due >= SECOND).count(), 4 * rate, "{rate}");
        }
    }

    #[test]
    fn bursts_are_due_at_once_between_start_and_stop() {
        let expected = [2, 2, 2, 3, 3, 3].map(|second| second * SECOND);
        assert_eq!(times("every = 1, start = 1, stop = 3"), expected);
    }

    #[test]
    fn a_ramp_schedules_the_area_below_its_rates() {
        for (keys, expected) in [
            ("ramp = [{at = 2, rate = 200}, {at = 3, rate = 0}]", [0, 50, 150, 100, 0]),
            ("rate = 10, ramp = [{at = 1, rate = 10}, {at = 1, rate = 90}]", [10, 10, 90, 90, 90]),
            ("start = 2, rate = 40, ramp = [{at = 4, rate = 0}]", [0, 0, 0, 30, 10]),
        ] {
            let times = times(keys);
            assert!(times.is_sorted());
            assert_eq!(
                [0, 1, 2, 3, 4]
                    .map(|second| times.iter().filter(|due| **due / SECOND == second).count()),
                expected,
                "{keys}"
            );
        }
    }

    #[test]
    fn ends_after_the_count() {
        assert_eq!(times("rate = 100, count = 7").len(), 7);
    }
}
