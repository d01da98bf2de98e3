//! Determines when operations are due.
//!
//! In an open loop, the times depend only on the plan. Latency is measured from these times, even if a device sends
//! later. Otherwise a slow hub would reduce the load and hide its latency (coordinated omission).

use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::SECOND;
use super::device::{Device, Group};
use crate::plan::{Load, Plan};
use crate::timer::Timer;

/// Operations are due at multiples of this time, which limits the number of timer events.
const RESOLUTION: u64 = 200_000;

pub struct Schedule {
    from: u64,
    until: u64,
    /// `None` in a closed loop.
    gaps: Option<Gaps>,
    devices: u64,
    /// The maximum number of operations of all devices.
    count: u64,
}

/// Nanoseconds between the operations of one device, and between those of neighboring devices.
struct Gaps {
    round: f64,
    device: f64,
}

impl Schedule {
    pub fn new(plan: &Plan, load: &Load) -> Self {
        let seconds = plan.active_seconds(load);
        let gaps = match (load.rate, load.every) {
            (Some(rate), _) => {
                Some(Gaps { round: load.devices as f64 * 1e9 / rate, device: 1e9 / rate })
            }
            (None, Some(every)) => Some(Gaps { round: every * 1e9, device: 0.0 }),
            (None, None) => None,
        };
        let from = u64::from(seconds.start) * SECOND;
        let until = u64::from(seconds.end) * SECOND;
        let count = load.count.unwrap_or(u64::MAX);
        Self { from, until, gaps, devices: load.devices as u64, count }
    }

    pub fn is_closed_loop(&self) -> bool {
        self.gaps.is_none()
    }

    /// Whether operation `round` of the device at `position` is within the count of the load.
    pub fn includes(&self, position: usize, round: u64) -> bool {
        round * self.devices + (position as u64) < self.count
    }

    /// Returns the time of operation `round` of the device at `position`. `None` in a closed loop, and after the end.
    pub fn due(&self, position: usize, round: u64) -> Option<u64> {
        let gaps = self.gaps.as_ref().filter(|_| self.includes(position, round))?;
        let offset = (round as f64 * gaps.round + position as f64 * gaps.device).round() as u64;
        Some(self.from + offset / RESOLUTION * RESOLUTION).filter(|due| *due < self.until)
    }
}

/// Releases the operations of the devices when they are due. Returns at the end of the load, or when the run stops.
pub async fn pace(group: &Group, devices: &[Rc<Device>]) -> io::Result<()> {
    let result = tokio::select! {
        result = release_all(group, devices) => result,
        () = group.worker.wait_for_stop() => Ok(()),
    };
    for device in devices {
        device.finish();
    }
    result
}

async fn release_all(group: &Group, devices: &[Rc<Device>]) -> io::Result<()> {
    let Group { worker, schedule, .. } = group;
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
        device.release();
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
    fn ends_after_the_count() {
        assert_eq!(times("rate = 100, count = 7").len(), 7);
    }
}
