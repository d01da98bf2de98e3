//! The hub's clock. It advances with the monotonic clock and follows the wall clocks of the nodes. The clock may be wrong all
//! the same, so nothing is deleted because of [`now`]: see [`ironhub_domain::clock_history`].

mod machine;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ironhub_domain::c2d::{Entry, Queue, QueueTime};
use ironhub_domain::clock_history::{ClockHistory, EARLIEST, StartFacts};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

use crate::metrics::process;

/// Differences to other clocks that do not count, in milliseconds. A busy node takes up to a second to answer.
const TOLERANCE_MS: i64 = 2000;
/// Interval in which the history is stored. After a crash, the hub has forgotten this running time at most.
const SAVE_EVERY: Duration = Duration::from_secs(5 * 60);

static START: LazyLock<(Duration, i64)> = LazyLock::new(|| (machine::running(), millis(wall())));
static CORRECTION_MS: AtomicI64 = AtomicI64::new(0);
/// `None` while this node has no contact with the hub. The leader of the system partition records it, the others adopt it.
static HISTORY: Mutex<Option<Recorder>> = Mutex::new(None);

/// Records the history of the clock while the hub runs on this node.
struct Recorder {
    history: ClockHistory,
    /// Until when the history has the running time.
    at: Duration,
    saved: Option<(ClockHistory, Instant)>,
}

/// The wall clock of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeClock {
    pub(crate) time: UnixMs,
    /// A time server has set it.
    pub(crate) is_synchronized: bool,
}

/// The current time of the hub.
pub(crate) fn now() -> UnixMs {
    let (started, time) = *START;
    let passed = machine::running().saturating_sub(started).as_millis();
    let passed = i64::try_from(passed).unwrap_or(i64::MAX);
    let now = time.saturating_add(passed).saturating_add(CORRECTION_MS.load(Ordering::Relaxed));
    UnixMs(u64::try_from(now).unwrap_or(0))
}

/// Milliseconds since the machine started, also while it was suspended. For leases.
pub(crate) fn running_ms() -> u64 {
    machine::running().as_millis() as u64
}

/// Sleeps until the running time is a multiple of `period`. Periodic tasks of a thread then share their wakeups.
pub(crate) fn sleep_aligned(period: Duration) -> tokio::time::Sleep {
    let passed = machine::running().as_nanos() % period.as_nanos();
    tokio::time::sleep(period - Duration::from_nanos(passed as u64))
}

/// The time for deleting data that is older than `age` milliseconds. It may be behind, but is never too early.
pub(crate) fn cautious_now(age: u64) -> UnixMs {
    with_history(|history| history.cautious_now(age)).map_or_else(now, |time| time.min(now()))
}

/// The time for commands on a queue of cloud-to-device messages. `absolute` returns the expiry that the sender of a message
/// determined, if there is one.
pub(crate) fn queue_time(queue: &Queue, absolute: impl Fn(&Entry) -> Option<UnixMs>) -> QueueTime {
    let now = now();
    let time = with_history(|history| {
        queue
            .time(now, |entry| history.deadlines(entry.enqueued, entry.expires, || absolute(entry)))
    });
    time.unwrap_or(QueueTime { now, doubtful: Vec::new() })
}

/// Whether [`queue_time`] is [`now`] for all queues, as long as no clock was ever wrong.
pub(crate) fn is_even() -> bool {
    with_history(|history| history.has_exact_deadlines()).unwrap_or(true)
}

fn with_history<T>(read: impl FnOnce(&mut ClockHistory) -> T) -> Option<T> {
    HISTORY.lock().as_mut().map(|recorder| read(recorder.advance()))
}

impl Recorder {
    fn advance(&mut self) -> &mut ClockHistory {
        let passed = machine::running().saturating_sub(self.at).as_millis() as u64;
        // The rest of the last millisecond counts next time.
        self.at += Duration::from_millis(passed);
        self.history.advance(passed);
        &mut self.history
    }
}

/// The wall clock of this node.
pub(crate) fn wall() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The wall clock of this node, and whether a time server has set it.
pub(crate) fn of_this_node() -> NodeClock {
    let time = wall();
    NodeClock {
        time,
        is_synchronized: machine::synchronized_clock().is_some_and(|it| is_near(it, time)),
    }
}

/// Starts to record the history when this node leads. `newest_event` is the time of the newest stored event.
pub(crate) fn resume(mut history: ClockHistory, newest_event: Option<UnixMs>) {
    let is_synchronized = of_this_node().is_synchronized;
    let facts = StartFacts {
        newest_event,
        has_no_time: !is_synchronized && !machine::has_battery_clock(),
        machine_up: machine::uptime().as_millis() as u64,
    };
    let wall = now();
    let continued = history.start(wall, facts);
    CORRECTION_MS.fetch_add(millis(continued) - millis(wall), Ordering::Relaxed);
    if is_synchronized {
        history.confirm();
    }
    if let Some(stopped) = history.unconfirmed_ms() {
        tracing::warn!(
            time = continued.iso8601(),
            seconds_since_last_run = stopped / 1000,
            "the clock may be wrong; messages that may have expired since the last run wait until it is confirmed"
        );
    }
    process::clock_unconfirmed(history.unconfirmed_ms().is_some());
    *HISTORY.lock() = Some(Recorder { history, at: machine::running(), saved: None });
}

/// The current history, for the other nodes.
pub(crate) fn history() -> Option<ClockHistory> {
    with_history(|history| history.clone())
}

/// Takes over the history of the node that records it.
pub(crate) fn adopt(history: ClockHistory) {
    process::clock_unconfirmed(history.unconfirmed_ms().is_some());
    *HISTORY.lock() = Some(Recorder { history, at: machine::running(), saved: None });
}

/// Forgets the history when the hub ends on this node.
pub(crate) fn pause() {
    *HISTORY.lock() = None;
    process::clock_unconfirmed(false);
}

/// The history, if it must be stored now.
pub(crate) fn history_to_save() -> Option<ClockHistory> {
    let mut recorder = HISTORY.lock();
    let recorder = recorder.as_mut()?;
    let history = recorder.advance().clone();
    let is_saved = recorder
        .saved
        .as_ref()
        .is_some_and(|(saved, at)| at.elapsed() < SAVE_EVERY && saved.has_same_jumps(&history));
    (!is_saved).then_some(history)
}

/// Notes that this history is stored.
pub(crate) fn mark_saved(history: ClockHistory) {
    if let Some(recorder) = HISTORY.lock().as_mut() {
        recorder.saved = Some((history, Instant::now()));
    }
}

/// Sets the hub's clock to the median of these clocks, which were read just now.
pub(crate) fn follow(clocks: &[NodeClock]) {
    let before = now();
    // Ignore machines that have no time yet.
    let clocks: Vec<NodeClock> = clocks
        .iter()
        .copied()
        .filter(|clock| clock.time >= EARLIEST || before < EARLIEST)
        .collect();
    let reference = with_history(|history| history.expected_now()).unwrap_or(before);
    let times = clocks.iter().map(|clock| millis(clock.time)).collect();
    let correction = correction(millis(before), millis(reference), times);
    if correction != 0 {
        tracing::warn!(milliseconds = correction, "the hub's clock was wrong and is corrected");
        CORRECTION_MS.fetch_add(correction, Ordering::Relaxed);
    }
    let now = now();
    let unconfirmed = with_history(|history| {
        if correction != 0 {
            history.correct(now);
        } else if !clocks.is_empty() {
            history.note_plausible_time();
        }
        if clocks.iter().any(|clock| clock.is_synchronized && is_near(clock.time, now)) {
            history.confirm();
        }
        history.unconfirmed_ms().is_some()
    });
    process::clock_unconfirmed(unconfirmed.unwrap_or(false));
}

fn millis(time: UnixMs) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

fn is_near(one: UnixMs, other: UnixMs) -> bool {
    one.0.abs_diff(other.0) <= TOLERANCE_MS.unsigned_abs()
}

/// The difference between the hub's clock and the median of `clocks`. Of two medians, the one closer to `expected` counts:
/// with two nodes, nobody knows which clock is wrong.
fn correction(now: i64, expected: i64, mut clocks: Vec<i64>) -> i64 {
    clocks.sort_unstable();
    let count = clocks.len();
    let medians = [clocks.get(count.wrapping_sub(1) / 2), clocks.get(count / 2)];
    let median = medians.into_iter().flatten().min_by_key(|median| median.abs_diff(expected));
    median
        .map(|median| median.saturating_sub(now))
        .filter(|difference| difference.saturating_abs() > TOLERANCE_MS)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::correction;

    const NOW: i64 = 1_800_000_000_000;
    const DAYS: i64 = 2 * 24 * 3_600_000;

    #[test]
    fn a_majority_of_the_clocks_decides() {
        let cases: &[(&[i64], i64)] = &[
            (&[], 0),
            (&[1900], 0),
            (&[DAYS], DAYS),
            (&[0, DAYS], 0),
            (&[-DAYS, 0], 0),
            (&[0, 3, DAYS], 0),
            (&[DAYS, 3, -DAYS], 0),
            (&[DAYS, 0, DAYS + 1], DAYS),
        ];
        for (differences, expected) in cases {
            let clocks = differences.iter().map(|difference| NOW + difference).collect();
            assert_eq!(correction(NOW, NOW, clocks), *expected, "{differences:?}");
        }
    }

    #[test]
    fn of_two_clocks_the_one_that_continues_the_last_run_counts() {
        assert_eq!(correction(NOW + DAYS, NOW, vec![NOW + DAYS, NOW + 3]), 3 - DAYS);
    }
}
