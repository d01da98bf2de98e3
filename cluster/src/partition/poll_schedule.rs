//! Lets the threads that propose commands sleep while these would only wait for the next batch.
//!
//! A wakeup costs more than a message. On a single node, a thread therefore wakes twice for each large batch: shortly before
//! it, to read its sockets, and for the answers. In a cluster, a message may have to reach another node before its batch,
//! and its answer must return. So the threads sleep only while a batch is replicated, and poll regularly from its answers to
//! the next one. They also poll regularly while other requests than telemetry are under way.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::limits::BATCH_INTERVAL;

/// Each step of a request through a thread can take this much longer. Half of it saved no CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// In a cluster, a message has up to five such steps. With 1 ms, it saves 4 % of the CPU time, and takes 1 ms longer.
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_micros(600);
/// Long enough for the further steps of a request, and for the answer of a nearby device.
const ALERT_TIME: Duration = Duration::from_millis(10);
/// The threads wake this long before a batch, and [`READ_TIME`] earlier for each expected command.
const WAKEUP_TIME: Duration = Duration::from_micros(150);
const READ_TIME: Duration = Duration::from_micros(10);

/// A batch that many commands will wait for.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedBatch {
    pub(super) start: Instant,
    pub(super) commands: usize,
}

/// The schedule of all threads that propose commands to one node.
#[derive(Debug, Default)]
pub struct PollSchedule {
    /// Saves the lock on a quiet node.
    is_batching: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The time at which the threads must read for the next batch. `None` if they poll regularly.
    read_at: Option<Instant>,
    has_peers: bool,
    alert_until: Option<Instant>,
    interruptions: u64,
    /// Not a condition variable, whose threads would compete for the lock when they wake.
    sleepers: Vec<Thread>,
}

/// The work of a thread from one wakeup to the next sleep.
#[derive(Clone, Copy, Debug)]
pub struct WorkTurn {
    started: Instant,
    interruptions: u64,
}

impl PollSchedule {
    /// Call it when a thread wakes. Returns `None` if the thread must not sleep after its work.
    pub fn start_turn(&self) -> Option<WorkTurn> {
        self.is_batching.load(Ordering::Relaxed).then(|| WorkTurn {
            started: Instant::now(),
            interruptions: self.state.lock().interruptions,
        })
    }

    /// Call it when the thread has no more work. Blocks until it should poll its sockets again, which is about
    /// [`BATCH_INTERVAL`] at most.
    pub fn finish_turn(&self, turn: WorkTurn) {
        let mut state = self.state.lock();
        if let Some(until) = state.next_read(turn.started) {
            if state.interruptions == turn.interruptions {
                let own = thread::current();
                state.sleepers.push(own.clone());
                drop(state);
                thread::park_timeout(until.saturating_duration_since(Instant::now()));
                self.state.lock().sleepers.retain(|sleeper| sleeper.id() != own.id());
            }
        } else if self.is_batching.load(Ordering::Relaxed) {
            let interval = if state.has_peers { CLUSTER_POLL_INTERVAL } else { POLL_INTERVAL };
            drop(state);
            thread::sleep(interval.saturating_sub(turn.started.elapsed()));
        }
    }

    /// Notes a request that does not wait for a batch, so that its further steps are quick.
    pub fn alert(&self) {
        if self.is_batching.load(Ordering::Relaxed) {
            self.state.lock().alert_until = Some(Instant::now() + ALERT_TIME);
            self.interrupt();
        }
    }

    /// Sets the next batch, or `None` if commands would not wait for one.
    pub(super) fn expect(&self, batch: Option<ExpectedBatch>, has_peers: bool) {
        let was_batching = self.is_batching.swap(batch.is_some(), Ordering::Relaxed);
        if !was_batching && batch.is_none() {
            return;
        }
        // The leader of a message reads it with its next poll.
        let forward_time = if has_peers { CLUSTER_POLL_INTERVAL } else { Duration::ZERO };
        let read_at = batch.and_then(|batch| batch.read_at()?.checked_sub(forward_time));
        let mut state = self.state.lock();
        (state.read_at, state.has_peers) = (read_at, has_peers);
        drop(state);
        if read_at.is_none() {
            self.interrupt();
        }
    }

    /// Notes that the threads have answers.
    pub(super) fn on_answers(&self) {
        if self.is_batching.load(Ordering::Relaxed) {
            let mut state = self.state.lock();
            // The answers of other nodes arrive at about the same time, and only a poll notices them.
            state.read_at = state.read_at.filter(|_| !state.has_peers);
            drop(state);
            self.interrupt();
        }
    }

    /// Ends each sleep after a turn that has already started.
    fn interrupt(&self) {
        let mut state = self.state.lock();
        state.interruptions += 1;
        let sleepers = std::mem::take(&mut state.sleepers);
        drop(state);
        sleepers.iter().for_each(Thread::unpark);
    }
}

impl ExpectedBatch {
    /// `None` if the batch is so large that several polls cost little.
    fn read_at(self) -> Option<Instant> {
        let lead = WAKEUP_TIME + READ_TIME.saturating_mul(self.commands.try_into().ok()?);
        self.start.checked_sub(lead).filter(|_| lead <= POLL_INTERVAL)
    }
}

impl State {
    /// The time until which a thread may sleep whose turn has started at `started`.
    fn next_read(&self, started: Instant) -> Option<Instant> {
        let read_at = self.read_at.filter(|_| self.alert_until < Some(started))?;
        if started < read_at {
            Some(read_at)
        } else {
            (!self.has_peers).then(|| read_at + BATCH_INTERVAL)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// A node that expects 20 commands at `start`.
    fn expecting(start: Instant, has_peers: bool) -> PollSchedule {
        let schedule = PollSchedule::default();
        schedule.expect(Some(ExpectedBatch { start, commands: 20 }), has_peers);
        schedule
    }

    #[test]
    fn a_thread_reads_once_shortly_before_each_batch() {
        let now = Instant::now();
        let start = now + BATCH_INTERVAL;
        let state = expecting(start, false).state.into_inner();
        let read_at = start - Duration::from_micros(350);
        assert_eq!(state.next_read(now), Some(read_at));
        assert_eq!(state.next_read(read_at), Some(read_at + BATCH_INTERVAL));
    }

    #[test]
    fn in_a_cluster_a_thread_sleeps_until_the_answers_or_in_time_to_forward() {
        let now = Instant::now();
        let start = now + BATCH_INTERVAL;
        let schedule = expecting(start, true);
        let read_at = start - Duration::from_micros(950);
        assert_eq!(schedule.state.lock().next_read(now), Some(read_at));
        assert_eq!(schedule.state.lock().next_read(read_at), None);
        schedule.on_answers();
        assert!(schedule.start_turn().is_some());
        assert_eq!(schedule.state.lock().next_read(now), None);
    }

    #[test]
    fn threads_keep_polling_for_huge_batches_and_after_other_requests() {
        let now = Instant::now();
        let start = now + HOUR;
        let huge = PollSchedule::default();
        huge.expect(Some(ExpectedBatch { start, commands: 100 }), false);
        let alerted = expecting(start, false);
        alerted.alert();
        assert!(alerted.state.lock().next_read(now + HOUR / 2).is_some());
        for schedule in [huge, alerted] {
            assert!(schedule.start_turn().is_some());
            assert_eq!(schedule.state.lock().next_read(now), None);
        }
    }

    /// A missed interruption would let the test hang.
    #[test]
    fn answers_other_requests_and_the_end_of_the_load_end_a_sleep() {
        let ends: [fn(&PollSchedule); 3] =
            [PollSchedule::on_answers, PollSchedule::alert, |schedule| {
                schedule.expect(None, false)
            }];
        for (end, has_peers) in ends.into_iter().flat_map(|end| [(end, false), (end, true)]) {
            let schedule = expecting(Instant::now() + HOUR, has_peers);
            let turn = schedule.start_turn().unwrap();
            thread::scope(|scope| {
                scope.spawn(|| schedule.finish_turn(turn));
                thread::sleep(Duration::from_millis(20));
                end(&schedule);
            });
            // It also ends the sleep of a thread that was still at work.
            schedule.finish_turn(turn);
        }
        assert!(PollSchedule::default().start_turn().is_none());
    }
}
