//! The hub's clock. It advances with the monotonic clock and follows the wall clocks of the nodes. The clock may be wrong all
//! the same, so nothing is deleted because of [`now`]: see [`ironhub_domain::clock_history`].

mod machine;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ironhub_domain::c2d::Queue;
use ironhub_domain::clock_history::{
    ClockHistory, ClockVersion, EARLIEST, Expiry, MachineClock, TimeSource,
};
use ironhub_domain::time::{HubTime, RunningMs, UnixMs};
use ironhub_domain::topics::TopicMessage;
use parking_lot::Mutex;

use crate::metrics::process;

/// Differences to other clocks that do not count, in milliseconds. A busy node takes up to a second to answer.
const TOLERANCE_MS: i64 = 2000;

static START: LazyLock<(Duration, i64)> = LazyLock::new(|| (machine::running(), millis(wall())));
static CORRECTION_MS: AtomicI64 = AtomicI64::new(0);
/// `None` while this node has no contact with the hub. The leader of the system partition records it, the others adopt it.
static HISTORY: Mutex<Option<Recorder>> = Mutex::new(None);

/// Records the history of the clock while the hub runs on this node.
struct Recorder {
    history: ClockHistory,
    /// Until when the history has the running time.
    at: Duration,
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

/// Sleeps until the wall clock shows a multiple of `period`. Periodic tasks of a thread then share their wakeups, if their
/// periods are multiples of 250 ms on the node's thread, and of 200 ms on the hub's thread.
pub(crate) fn sleep_aligned(period: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(ironhub_cluster::partition::until_aligned(period))
}

/// The time for deleting data that is older than `age` milliseconds. It may be behind, but is never too early.
pub(crate) fn cautious_now(age: u64) -> UnixMs {
    with_history(|history| history.cautious_now(age)).map_or_else(now, |time| time.min(now()))
}

/// The time for starting jobs.
pub(crate) fn steady_now() -> UnixMs {
    with_history(|history| history.steady_now()).unwrap_or_else(now)
}

/// The time for commands on queues of cloud-to-device messages.
pub(crate) fn hub_time() -> HubTime {
    // Only the hubs of unit tests run without a history. In run 0, no message of a later run expires.
    with_history(|history| history.now()).unwrap_or_else(|| {
        let clock = now();
        HubTime { clock, running: RunningMs(clock.0), run: 0 }
    })
}

/// The time by which sessions and messages of free topics expire. `None` while the hub ends on this node.
pub(crate) fn topic_time() -> Option<HubTime> {
    Some(hub_time()).filter(|time| time.run > 0 || cfg!(test))
}

/// The milliseconds until a message of a free topic expires, or `None` if it never does.
pub(crate) fn time_left(message: &TopicMessage) -> Option<u64> {
    let deadline = message.expires?;
    let left = with_history(|history| history.time_left(deadline, message.expiry_run));
    Some(left.unwrap_or(deadline.0))
}

/// Judges the deadline of a message of a free topic.
pub(crate) fn check_expiry(deadline: RunningMs, run: u32) -> Expiry {
    with_history(|history| history.check_expiry(deadline, run)).unwrap_or(Expiry::Pending)
}

/// Changes when [`check_expiry`] may release a message.
pub(crate) fn version() -> ClockVersion {
    with_history(|history| history.version()).unwrap_or_default()
}

/// The sequence numbers of the messages that must not be delivered, because they may have expired during a stop of the hub.
pub(crate) fn find_doubtful(queue: &Queue) -> Vec<u64> {
    let doubtful = with_history(|history| {
        let entries = queue.entries.iter().filter(|entry| history.may_have_expired(entry));
        entries.map(|entry| entry.sequence).collect()
    });
    doubtful.unwrap_or_default()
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
        is_synchronized: machine::synchronized_clock()
            .is_some_and(|synchronized| is_near(synchronized, time)),
    }
}

pub(crate) fn machine_clock() -> MachineClock {
    let time = now();
    let own = of_this_node();
    MachineClock {
        time,
        is_synchronized: own.is_synchronized && is_near(own.time, time),
        uptime_without_battery: (!machine::has_battery_clock())
            .then(|| machine::uptime().as_millis() as u64),
    }
}

/// Whether this node knows the newest run of the stored history, or a later one. It may have missed a start while it was paused.
pub(crate) fn is_current(stored: &ClockHistory) -> bool {
    with_history(|history| history.now().run >= stored.now().run) == Some(true)
}

/// Continues the stored history with a new run.
pub(crate) fn begin_run(mut stored: ClockHistory) {
    let machine = machine_clock();
    stored.start(machine);
    let continued = stored.now().clock;
    CORRECTION_MS.fetch_add(millis(continued) - millis(machine.time), Ordering::Relaxed);
    if stored.is_doubtful() {
        tracing::warn!(
            time = continued.iso8601(),
            "the clock may be wrong; messages that may have expired since the last run are held back"
        );
    }
    record(stored);
}

/// The current history, for the other nodes and the disks.
pub(crate) fn history() -> Option<ClockHistory> {
    with_history(|history| history.clone())
}

/// Takes over the history of the node that records it. `requested` is the [`running_ms`] at which this node asked for it.
pub(crate) fn adopt(mut history: ClockHistory, requested: u64) {
    // The reply is up to this old. Without the difference, the running time would step back, and messages would expire early.
    let age_max = running_ms().saturating_sub(requested);
    let received = history.now();
    if let Some(own) = with_history(|own| own.now()).filter(|own| own.run == received.run) {
        history.advance(own.running.0.saturating_sub(received.running.0).min(age_max));
    }
    record(history);
}

fn record(history: ClockHistory) {
    process::clock_unconfirmed(history.is_doubtful());
    *HISTORY.lock() = Some(Recorder { history, at: machine::running() });
}

/// Forgets the history when the hub ends on this node.
pub(crate) fn pause() {
    *HISTORY.lock() = None;
    process::clock_unconfirmed(false);
}

/// Sets the hub's clock to the median of these clocks, which were read just now. If time servers have set some of them, only
/// those count.
pub(crate) fn follow(clocks: &[NodeClock]) {
    let before = now();
    let (source, times) = select_reliable(clocks, before);
    if times.is_empty() {
        return;
    }
    let reference = with_history(|history| history.expected_now()).unwrap_or(before);
    let correction = correction(millis(before), millis(reference), times);
    if correction != 0 {
        tracing::warn!(milliseconds = correction, "the hub's clock was wrong and is corrected");
        CORRECTION_MS.fetch_add(correction, Ordering::Relaxed);
    }
    // The clock of a machine that has just started without a battery confirms only itself.
    let is_unset = with_history(|history| history.source()) == Some(TimeSource::LastStop)
        && source == TimeSource::Clock
        && machine_clock().is_unset();
    let is_doubtful = with_history(|history| {
        // A new leader's clock may differ from the history of the former one.
        if correction != 0 || !is_near(history.now().clock, now()) {
            history.correct(now(), source);
        } else if !is_unset {
            history.confirm(source);
        }
        history.is_doubtful()
    });
    process::clock_unconfirmed(is_doubtful.unwrap_or(false));
}

/// The times of the clocks with the best source. Machines that have no time yet count only if the hub has none either.
fn select_reliable(clocks: &[NodeClock], now: UnixMs) -> (TimeSource, Vec<i64>) {
    let has_server = clocks.iter().any(|clock| clock.is_synchronized);
    let reliable = clocks.iter().filter(|clock| {
        clock.is_synchronized == has_server && (clock.time >= EARLIEST || now < EARLIEST)
    });
    let source = if has_server { TimeSource::TimeServer } else { TimeSource::Clock };
    (source, reliable.map(|clock| millis(clock.time)).collect())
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
    use super::*;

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
    fn a_clock_with_a_time_server_wins_over_those_without() {
        let clocks = [(NOW + DAYS, false), (NOW, true), (NOW + DAYS, false)].map(
            |(time, is_synchronized)| NodeClock { time: UnixMs(time as u64), is_synchronized },
        );
        assert_eq!(select_reliable(&clocks, clocks[0].time), (TimeSource::TimeServer, vec![NOW]));
    }

    #[test]
    fn of_two_clocks_the_one_that_continues_the_last_run_counts() {
        assert_eq!(correction(NOW + DAYS, NOW, vec![NOW + DAYS, NOW + 3]), 3 - DAYS);
    }
}
