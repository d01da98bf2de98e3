use proptest::collection::vec;
use proptest::prelude::*;

use super::{ClockHistory, StartFacts};
use crate::c2d::{C2dMessage, Queue, QueueTime};
use crate::time::UnixMs;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// The clock of a machine without a time, minus the right time.
const EPOCH: i64 = MINUTE - TODAY;
/// 24 December 2026.
const TODAY: i64 = 1_798_070_400_000;
const RETENTION: u64 = DAY as u64;
const TTL: u64 = HOUR as u64;

/// A hub with one event log and one queue, on a machine whose clock may be wrong. Knows the right time.
struct SimulatedNode {
    history: ClockHistory,
    time: i64,
    /// The machine's clock minus the right time.
    error: i64,
    /// For how long the hub has run.
    ran: i64,
    /// The hub's clock and the running time for each event.
    events: Vec<(UnixMs, i64)>,
    queue: Queue,
    /// The right time at which each message arrived, and the running time.
    messages: Vec<(i64, i64)>,
}

impl SimulatedNode {
    fn new(error: i64) -> Self {
        let mut history = ClockHistory::default();
        history.start(at(TODAY + error), StartFacts::default());
        Self {
            history,
            time: TODAY,
            error,
            ran: 0,
            events: Vec::new(),
            queue: Queue::default(),
            messages: Vec::new(),
        }
    }

    fn run(&mut self, time: i64) {
        self.time += time;
        self.ran += time;
        self.history.advance(time as u64);
    }

    /// `has_battery` says whether the machine knows the time at its start.
    fn restart(&mut self, stopped: i64, error: i64, has_battery: bool) {
        self.time += stopped;
        self.error = error;
        let facts = StartFacts {
            newest_event: self.events.last().map(|(time, _)| *time),
            has_no_time: !has_battery,
            machine_up: if has_battery { DAY as u64 } else { 20_000 },
        };
        self.history = ClockHistory::from_json(&self.history.to_json());
        self.history.start(at(self.time + error), facts);
    }

    fn set_clock(&mut self, error: i64) {
        self.error = error;
        self.history.correct(at(self.time + error));
    }

    fn store_event(&mut self) {
        let newest = self.events.last().map_or(UnixMs(0), |(time, _)| *time);
        self.events.push((self.history.now().max(newest), self.ran));
    }

    /// Deletes old events, and returns how long the hub had run with each of them.
    fn delete_events(&mut self) -> Vec<i64> {
        let oldest = self.history.cautious_now(RETENTION).0.saturating_sub(RETENTION);
        let deleted = self.events.extract_if(.., |(time, _)| time.0 < oldest);
        deleted.map(|(_, stored)| self.ran - stored).collect()
    }

    fn queue_time(&self) -> QueueTime {
        self.queue.time(self.history.now(), |entry| {
            self.history.deadlines(entry.enqueued, entry.expires, || None)
        })
    }

    fn send(&mut self) {
        let now = self.history.now();
        let time = self.queue_time().now;
        if now == time {
            let expires = UnixMs(now.0 + TTL);
            if self.queue.enqueue(&C2dMessage::default(), expires, now).is_ok() {
                self.messages.push((self.time, self.ran));
            }
        }
    }

    /// The messages that are available, by the right time since they arrived. `None` if they must wait.
    fn available(&self) -> Option<Vec<i64>> {
        let QueueTime { now, doubtful } = self.queue_time();
        let available = self.queue.entries.iter().filter(|entry| now < entry.expires);
        let ages = available.map(|entry| self.time - self.messages[entry.sequence as usize - 1].0);
        doubtful.is_empty().then(|| ages.collect())
    }

    /// Deletes expired messages, and returns how long the hub had run with each of them.
    fn delete_messages(&mut self) -> Vec<i64> {
        let now = self.queue_time().now;
        let (_, removed) = self.queue.sweep(&Default::default(), now);
        let stored = removed.iter().map(|it| self.messages[it.sequence as usize - 1]);
        stored.map(|(arrived, ran)| (self.time - arrived).max(self.ran - ran)).collect()
    }
}

fn at(time: i64) -> UnixMs {
    UnixMs(time.max(0) as u64)
}

#[derive(Clone, Debug)]
enum Step {
    Run(i64),
    Restart { stopped: i64, error: i64, has_battery: bool },
    SetClock(i64),
    Store,
    Delete,
}

fn step() -> impl Strategy<Value = Step> {
    let errors = vec![0, 0, 0, EPOCH, -30 * DAY, -2 * DAY, -HOUR, HOUR, 2 * DAY, 400 * DAY];
    let error = prop::sample::select(errors);
    prop_oneof![
        4 => (1..20 * HOUR).prop_map(Step::Run),
        1 => (0..10 * DAY, error.clone(), any::<bool>()).prop_map(
            |(stopped, error, has_battery)| Step::Restart { stopped, error, has_battery }
        ),
        1 => error.prop_map(Step::SetClock),
        4 => Just(Step::Store),
        4 => Just(Step::Delete),
    ]
}

proptest! {
    #[test]
    fn no_clock_makes_events_expire_early(error in step(), steps in vec(step(), 1..60)) {
        let mut hub = SimulatedNode::new(if let Step::SetClock(error) = error { error } else { 0 });
        for step in steps {
            match step {
                Step::Run(time) => hub.run(time),
                Step::Restart { stopped, error, has_battery } => {
                    hub.restart(stopped, error, has_battery);
                }
                Step::SetClock(error) => hub.set_clock(error),
                Step::Store => hub.store_event(),
                Step::Delete => {
                    for age in hub.delete_events() {
                        // Each start may count ten minutes of a stop.
                        prop_assert!(age >= DAY - 60 * 10 * MINUTE, "deleted after {age} ms");
                    }
                }
            }
        }
    }

    #[test]
    fn old_events_are_deleted_when_the_clock_is_right(stops in vec(0..30 * DAY, 0..50)) {
        let mut hub = SimulatedNode::new(0);
        for stopped in stops {
            hub.store_event();
            hub.run(HOUR);
            hub.restart(stopped, 0, true);
        }
        hub.run(DAY + 1);
        hub.delete_events();
        prop_assert!(hub.events.is_empty());
    }
}

#[test]
fn messages_that_arrive_before_the_clock_is_set_live_for_their_whole_time() {
    for error in [EPOCH, -20 * DAY, -HOUR] {
        let mut hub = SimulatedNode::new(error);
        hub.send();
        hub.run(MINUTE);
        hub.set_clock(0);
        assert!(hub.delete_messages().is_empty(), "{error}");
        assert_eq!(hub.available(), Some(vec![MINUTE]), "{error}");
        hub.run(HOUR - 2 * MINUTE);
        assert!(hub.delete_messages().is_empty(), "{error}");
        hub.run(MINUTE);
        assert_eq!(hub.delete_messages(), [HOUR], "{error}");
    }
}

#[test]
fn messages_that_get_the_time_of_a_corrected_clock_live_for_their_whole_time() {
    for (error, after) in [(-2 * DAY, 6000), (-2 * DAY, 30 * MINUTE), (-30 * DAY, 20 * HOUR)] {
        let mut hub = SimulatedNode::new(0);
        hub.run(HOUR);
        hub.set_clock(error);
        hub.run(3000);
        hub.set_clock(0);
        hub.run(after);
        let enqueued = at(hub.time + error);
        let deadlines = hub.history.deadlines(enqueued, UnixMs(enqueued.0 + TTL), || None);
        assert_eq!(deadlines, (at(hub.time + HOUR), at(hub.time + HOUR)), "{error} {after}");
    }
}

#[test]
fn messages_survive_a_start_with_a_wrong_clock() {
    for (error, has_battery) in [(3 * DAY, true), (3 * DAY, false), (EPOCH, true), (EPOCH, false)] {
        let mut hub = SimulatedNode::new(0);
        hub.run(HOUR);
        hub.send();
        hub.restart(MINUTE, error, has_battery);
        for _ in 0..5 {
            hub.run(MINUTE);
            assert!(hub.delete_messages().is_empty());
        }
        hub.set_clock(0);
        hub.history.confirm();
        assert!(hub.delete_messages().is_empty());
        assert_eq!(hub.available(), Some(vec![6 * MINUTE]), "{error}");
    }
}

#[test]
fn messages_survive_until_the_next_start_with_the_right_clock() {
    for (first, second) in [(EPOCH, 0), (0, 3 * DAY), (0, -3 * DAY), (0, EPOCH)] {
        let mut hub = SimulatedNode::new(first);
        hub.run(MINUTE);
        hub.send();
        for error in [second, 0] {
            hub.restart(MINUTE, error, true);
            hub.run(MINUTE);
            assert!(hub.delete_messages().is_empty(), "{first} {second}");
        }
        hub.history.note_plausible_time();
        assert_eq!(hub.available(), Some(vec![4 * MINUTE]), "{first} {second}");
    }
}

#[test]
fn expired_messages_are_not_delivered_after_a_long_stop() {
    // The clock is right, stands at the last stop, or an hour before it, or at 1970.
    for (error, has_battery) in
        [(0, true), (-20 * DAY, false), (-20 * DAY - HOUR, false), (EPOCH, false)]
    {
        let mut hub = SimulatedNode::new(0);
        hub.run(2 * HOUR);
        hub.send();
        hub.restart(20 * DAY, error, has_battery);
        hub.run(MINUTE);
        assert!(hub.delete_messages().is_empty(), "{error}");
        assert_eq!(hub.available(), None, "{error}");
        hub.set_clock(0);
        hub.history.confirm();
        assert_eq!(hub.available(), Some(vec![]), "{error}");
        assert_eq!(hub.delete_messages().len(), 1, "{error}");
    }
}

#[test]
fn right_clock_is_confirmed_after_an_hour_without_a_time_server() {
    let mut hub = SimulatedNode::new(0);
    hub.send();
    hub.restart(2 * HOUR, 0, true);
    assert!(hub.history.unconfirmed_ms().is_some());
    hub.run(HOUR);
    assert!(hub.history.unconfirmed_ms().is_none());
}

#[test]
fn jump_while_the_hub_runs_changes_no_message() {
    let mut hub = SimulatedNode::new(0);
    hub.run(HOUR);
    hub.send();
    for error in [3 * DAY, EPOCH, 0] {
        hub.run(MINUTE);
        hub.set_clock(error);
        assert!(hub.delete_messages().is_empty(), "{error}");
    }
    assert_eq!(hub.available(), Some(vec![3 * MINUTE]));
}

#[test]
fn a_message_survives_if_its_node_learns_of_a_correction_late() {
    let mut node = SimulatedNode::new(0);
    node.set_clock(-5 * HOUR);
    node.run(3000);
    node.set_clock(0);
    node.run(300);
    let enqueued = at(node.time - 5 * HOUR);
    let (earliest, _) = node.history.deadlines(enqueued, UnixMs(enqueued.0 + TTL), || None);
    assert_eq!(earliest, at(node.time + HOUR));
}
