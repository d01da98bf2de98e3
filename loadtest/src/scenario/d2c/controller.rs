//! Starts and stops the publishers of a thread, determines when messages are due, and collects the results.
//!
//! All publishers of a thread share a controller. It uses cells, because no other thread accesses it.
//!
//! ```text
//! Waiting --start--> Running --stop--> Draining --abandon--> Abandoned
//! ```
//!
//! In a closed loop, a device sends a message when its window is not full, and the latency is measured from this time.
//!
//! In an open loop, message `n` of the thread is due at `n / rate`, rounded up to the interval of the timer. It belongs
//! to device `n` modulo the number of devices. The latency is measured from the time at which the message was due, even
//! if it is sent later. Otherwise a slow broker would reduce the load and hide its latency (coordinated omission).

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use crate::report::{Errors, Latencies};

/// Size of the read buffer, which all publishers of a thread share.
const READ_BYTES: usize = 64 * 1024;
/// Shortest timer interval. At high rates, several messages are due per interval.
const INTERVAL_MIN: Duration = Duration::from_micros(200);
/// Longest timer interval, so that publishers stop without delay.
const INTERVAL_MAX: Duration = Duration::from_millis(10);

/// Counters that the main thread reads while the worker thread runs.
#[derive(Debug, Default)]
pub struct Counters {
    /// Devices that have tried to connect.
    pub tried: AtomicUsize,
    /// Devices that have connected.
    pub connected: AtomicUsize,
    /// Acknowledged messages, or written messages with QoS 0.
    pub acked: AtomicU64,
}

/// The time of the measurement, in nanoseconds since `epoch`.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    pub epoch: Instant,
    pub from: u64,
    pub until: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
enum State {
    Waiting,
    Running,
    Draining,
    Abandoned,
}

pub struct Controller {
    state: Cell<State>,
    schedule: Cell<Schedule>,
    /// Messages per second of this thread; `None` in a closed loop.
    rate: Option<f64>,
    /// Number of messages that are due.
    due: Cell<u64>,
    /// Number of messages that devices have taken to send.
    taken: Cell<u64>,
    /// One slot per device.
    wakers: RefCell<Vec<Option<Waker>>>,
    latencies: RefCell<Latencies>,
    errors: RefCell<Errors>,
    last_ack: Cell<u64>,
    counters: Arc<Counters>,
    /// Shared by all publishers of the thread.
    pub read_buffer: RefCell<Box<[u8]>>,
}

impl Controller {
    pub fn new(rate: Option<f64>, counters: Arc<Counters>) -> Self {
        Self {
            state: Cell::new(State::Waiting),
            schedule: Cell::new(Schedule { epoch: Instant::now(), from: 0, until: 0 }),
            rate,
            due: Cell::new(0),
            taken: Cell::new(0),
            wakers: RefCell::default(),
            latencies: RefCell::new(Latencies::new()),
            errors: RefCell::default(),
            last_ack: Cell::new(0),
            counters,
            read_buffer: RefCell::new(vec![0; READ_BYTES].into_boxed_slice()),
        }
    }

    /// Adds a device and returns its slot. Must be called before [`Self::start`], because the rate is divided among all
    /// devices.
    pub fn add_device(&self) -> usize {
        let mut wakers = self.wakers.borrow_mut();
        wakers.push(None);
        wakers.len() - 1
    }

    pub fn start(&self, schedule: Schedule) {
        self.schedule.set(schedule);
        self.set_state(State::Running);
    }

    /// No more messages become due. Publishers wait for acknowledgements.
    pub fn stop(&self) {
        self.set_state(State::Draining);
    }

    /// Publishers stop waiting for acknowledgements.
    pub fn abandon(&self) {
        self.set_state(State::Abandoned);
    }

    fn set_state(&self, state: State) {
        if state > self.state.get() {
            self.state.set(state);
            self.wakers.borrow().iter().flatten().for_each(Waker::wake_by_ref);
        }
    }

    pub fn is_stopping(&self) -> bool {
        self.state.get() >= State::Draining
    }

    pub fn is_abandoned(&self) -> bool {
        self.state.get() == State::Abandoned
    }

    /// Ready after [`Self::start`] or [`Self::stop`]. Also wakes the device after each later change.
    pub fn poll_started(&self, slot: usize, cx: &Context<'_>) -> Poll<()> {
        let registered = &mut self.wakers.borrow_mut()[slot];
        if !registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            *registered = Some(cx.waker().clone());
        }
        if self.state.get() == State::Waiting { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> u64 {
        nanoseconds(self.schedule.get().epoch.elapsed())
    }

    /// Returns the number of messages that a device may send now. `taken` is the number that it has taken so far.
    pub fn allowed_messages(&self, slot: usize, taken: u64) -> u64 {
        match self.rate {
            None if self.is_stopping() => 0,
            None => u64::MAX,
            Some(_) if self.is_abandoned() => 0,
            // Messages that were due before the stop are still sent. Otherwise the highest latencies would be missing.
            Some(_) => {
                device_share(self.due.get(), slot, self.device_count()).saturating_sub(taken)
            }
        }
    }

    /// Returns the time from which the latency of message `index` of a device is measured.
    pub fn send_time(&self, slot: usize, index: u64, now: u64) -> u64 {
        match self.rate {
            None => now,
            Some(rate) => due_at(index * self.device_count() as u64 + slot as u64, rate),
        }
    }

    /// Counts messages that a device has taken to send.
    pub fn count_taken(&self, count: u64) {
        self.taken.set(self.taken.get() + count);
    }

    fn device_count(&self) -> usize {
        self.wakers.borrow().len()
    }

    /// Returns the timer interval. `None` in a closed loop, which needs no timer.
    pub fn interval(&self) -> Option<Duration> {
        self.rate.map(interval)
    }

    /// Updates the number of due messages and wakes their devices. Must be called after each timer interval.
    pub fn tick(&self) {
        let (Some(rate), devices) = (self.rate, self.device_count() as u64) else { return };
        if self.state.get() != State::Running || devices == 0 {
            return;
        }
        let before = self.due.get();
        let now = self.now();
        let mut due = before.max((now as f64 / 1e9 * rate) as u64);
        // This estimate can be wrong by rounding errors, so `due_at` corrects it.
        while due > before && due_at(due - 1, rate) > now {
            due -= 1;
        }
        while due_at(due, rate) <= now {
            due += 1;
        }
        self.due.set(due);
        let wakers = self.wakers.borrow();
        for message in before..due.min(before + devices) {
            if let Some(waker) = &wakers[(message % devices) as usize] {
                waker.wake_by_ref();
            }
        }
    }

    /// Records the latency of `count` acknowledged messages, if they were sent during the measurement.
    pub fn record_latency(&self, sent: u64, now: u64, count: u64) {
        let schedule = self.schedule.get();
        if sent >= schedule.from && sent < schedule.until {
            self.latencies.borrow_mut().add(now.saturating_sub(sent), count);
        }
    }

    /// Counts acknowledged messages, or written messages with QoS 0.
    pub fn count_finished(&self, now: u64, count: u64) {
        self.last_ack.set(now);
        let acked = &self.counters.acked;
        acked.store(acked.load(Ordering::Relaxed) + count, Ordering::Relaxed);
    }

    pub fn count_errors(&self, kind: String, count: u64) {
        self.errors.borrow_mut().add(kind, count);
    }

    pub fn results(&self) -> Results {
        Results {
            latencies: self.latencies.borrow().clone(),
            errors: self.errors.borrow().clone(),
            unsent: self.due.get().saturating_sub(self.taken.get()),
            last_ack: self.last_ack.get(),
        }
    }
}

/// The results of a worker thread.
pub struct Results {
    /// Latencies of messages that were sent during the measurement.
    pub latencies: Latencies,
    /// Includes errors before and after the measurement.
    pub errors: Errors,
    /// Messages of an open loop that were due but not sent.
    pub unsent: u64,
    /// Time of the last acknowledgement, in nanoseconds since the start.
    pub last_ack: u64,
}

pub fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn interval(rate: f64) -> Duration {
    let period = Duration::try_from_secs_f64(1.0 / rate).unwrap_or(INTERVAL_MAX);
    period.clamp(INTERVAL_MIN, INTERVAL_MAX)
}

/// Returns the time at which message `number` is due, in nanoseconds, rounded up to the timer interval.
fn due_at(number: u64, rate: f64) -> u64 {
    let interval = nanoseconds(interval(rate));
    ((number as f64 / rate * 1e9) as u64).div_ceil(interval) * interval
}

/// Returns how many of the first `due` messages belong to the device in `slot`. The messages are assigned in turn.
fn device_share(due: u64, slot: usize, devices: usize) -> u64 {
    due.saturating_sub(slot as u64).div_ceil(devices.max(1) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distributes_messages_evenly() {
        for due in 0..50u64 {
            let shares: Vec<u64> = (0..7).map(|slot| device_share(due, slot, 7)).collect();
            assert_eq!(shares.iter().sum::<u64>(), due);
            assert!(shares.is_sorted_by(|earlier, later| earlier >= later), "{shares:?}");
            assert!(shares[0] - shares[6] <= 1, "{shares:?}");
        }
    }

    #[test]
    fn messages_are_due_within_one_interval() {
        for rate in [0.5, 3.0, 99.0, 5_000.0, 123_456.0] {
            let interval = nanoseconds(interval(rate)) as f64;
            let mut last = 0;
            for number in 0..1_000u64 {
                let exact = number as f64 / rate * 1e9;
                let due = due_at(number, rate);
                assert!(due as f64 >= exact - 1.0, "{rate} {number}");
                assert!((due as f64) < exact + interval + 1.0, "{rate} {number}");
                assert!(due >= last, "{rate} {number}");
                last = due;
            }
        }
    }

    #[test]
    fn open_loop_measures_from_the_due_time_and_counts_unsent_messages() {
        let controller = Controller::new(Some(1_000.0), Arc::default());
        let slots = [controller.add_device(), controller.add_device()];
        let past = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();
        controller.start(Schedule { epoch: past, from: 0, until: u64::MAX });
        assert_eq!(
            controller.allowed_messages(slots[0], 0),
            0,
            "nothing is due before the first tick"
        );
        controller.tick();
        let allowed = controller.allowed_messages(slots[0], 0);
        assert!(allowed >= 500, "{allowed}");
        // The third message of the second device is message 5 of the thread. It is due 5 ms after the start.
        assert_eq!(controller.send_time(slots[1], 2, 999_999_999), 5_000_000);
        controller.count_taken(400);
        controller.stop();
        controller.tick();
        assert_eq!(
            controller.allowed_messages(slots[0], 0),
            allowed,
            "messages that were due before the stop are still sent"
        );
        controller.abandon();
        assert_eq!(controller.allowed_messages(slots[0], 0), 0);
        let results = controller.results();
        assert!(results.unsent >= 600, "{}", results.unsent);
    }

    #[test]
    fn records_latencies_only_during_the_measurement() {
        let counters = Arc::new(Counters::default());
        let controller = Controller::new(None, counters.clone());
        controller.start(Schedule { epoch: Instant::now(), from: 100, until: 200 });
        for sent in [99, 100, 199, 200] {
            controller.record_latency(sent, 5_000_000, 1);
            controller.count_finished(5_000_000, 1);
        }
        let results = controller.results();
        assert_eq!(results.latencies.summary().unwrap().messages, 2);
        assert_eq!(results.last_ack, 5_000_000);
        assert_eq!(counters.acked.load(Ordering::Relaxed), 4);
        assert_eq!(results.unsent, 0);
    }
}
