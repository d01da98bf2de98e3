use proptest::collection::vec;
use proptest::prelude::*;

use super::{ClockHistory, Expiry, MachineClock, TimeSource};
use crate::c2d::{C2dMessage, DeliveryPolicy, Queue};
use crate::time::{RunningMs, UnixMs};

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// The clock of a machine without a time, minus the right time.
const EPOCH: i64 = MINUTE - TODAY;
/// 24 December 2026.
const TODAY: i64 = 1_798_070_400_000;

/// A message, as an observer with the right time sees it.
struct Message {
    ttl: i64,
    /// The right time at its arrival.
    arrived: i64,
    /// For how long the hub had run then.
    ran: i64,
    /// The running time that crashes had lost until then.
    lost: i64,
}

/// A hub with one event log and one queue, on machines whose clocks may be wrong. Knows the right time.
#[derive(Default)]
struct SimulatedHub {
    history: ClockHistory,
    /// The history on the disks, and the value of `ran` when it was stored.
    stored: (ClockHistory, i64),
    time: i64,
    /// For how long the hub has run.
    ran: i64,
    /// The running time that was not stored before crashes.
    lost: i64,
    /// The hub's clock and the value of `ran` for each event.
    events: Vec<(UnixMs, i64)>,
    queue: Queue,
    messages: Vec<Message>,
}

impl SimulatedHub {
    fn new(error: i64) -> Self {
        let mut hub = Self { time: TODAY, ..Self::default() };
        hub.restart(0, error, true);
        hub
    }

    fn run(&mut self, time: i64) {
        self.time += time;
        self.ran += time;
        self.history.advance(time as u64);
    }

    fn save(&mut self) {
        self.stored = (ClockHistory::from_json(self.history.to_json()).unwrap(), self.ran);
    }

    /// Also a new leader that has to continue from the stored history.
    fn start_after_crash(&mut self, stopped: i64, error: i64, has_battery: bool) {
        self.time += stopped;
        self.lost += self.ran - self.stored.1;
        self.history = self.stored.0.clone();
        self.history.start(MachineClock {
            time: at(self.time + error),
            is_synchronized: false,
            uptime_without_battery: (!has_battery).then_some(20_000),
        });
        self.save();
    }

    fn restart(&mut self, stopped: i64, error: i64, has_battery: bool) {
        self.save();
        self.start_after_crash(stopped, error, has_battery);
    }

    fn set_clock(&mut self, error: i64) {
        self.history.correct(at(self.time + error), TimeSource::Clock);
    }

    fn synchronize(&mut self) {
        self.history.correct(at(self.time), TimeSource::TimeServer);
    }

    /// An event is stored after the last correction of the clock is.
    fn store_event(&mut self) {
        self.save();
        let newest = self.events.last().map_or(UnixMs(0), |(time, _)| *time);
        self.events.push((self.history.now().clock.max(newest), self.ran));
    }

    /// Deletes the events of more than a day ago, and returns how long the hub had run with each of them.
    fn delete_events(&mut self) -> Vec<i64> {
        let oldest = self.history.cautious_now(DAY as u64).0.saturating_sub(DAY as u64);
        let deleted = self.events.extract_if(.., |(time, _)| time.0 < oldest);
        deleted.map(|(_, stored)| self.ran - stored).collect()
    }

    fn send(&mut self, ttl: i64) {
        let now = self.history.now();
        let expires = UnixMs(now.clock.0 + ttl as u64);
        self.delete_messages();
        if self.queue.enqueue(&C2dMessage::default(), expires, now).is_ok() {
            self.messages.push(Message { ttl, arrived: self.time, ran: self.ran, lost: self.lost });
        }
    }

    /// The messages that a device would get now.
    fn available(&self) -> Vec<&Message> {
        let entries = self.queue.entries.iter().filter(|entry| {
            !entry.has_expired(self.history.now()) && !self.history.may_have_expired(entry)
        });
        entries.map(|entry| &self.messages[entry.sequence as usize - 1]).collect()
    }

    /// Deletes expired messages, checks that their time has passed, and returns their number.
    fn delete_messages(&mut self) -> usize {
        let (_, removed) = self.queue.sweep(&DeliveryPolicy::default(), self.history.now());
        for message in removed.iter().map(|removed| &self.messages[removed.sequence as usize - 1]) {
            let age = self.time - message.arrived;
            assert!(age >= message.ttl, "deleted after {age} of {} ms", message.ttl);
        }
        removed.len()
    }
}

fn at(time: i64) -> UnixMs {
    UnixMs(time.max(0) as u64)
}

#[derive(Clone, Debug)]
enum Step {
    Run(i64),
    Save,
    Restart { stopped: i64, error: i64, has_battery: bool, is_crash: bool },
    SetClock(i64),
    Synchronize,
    StoreEvent,
    Send(i64),
}

fn error() -> impl Strategy<Value = i64> {
    let minutes = 5 * MINUTE;
    let errors = [EPOCH, -30 * DAY, -5 * HOUR, -minutes, minutes, 5 * HOUR, 2 * DAY, 400 * DAY];
    prop_oneof![Just(0), prop::sample::select(errors.to_vec())]
}

fn duration() -> impl Strategy<Value = i64> {
    prop_oneof![1..20 * SECOND, 1..10 * MINUTE, 1..20 * HOUR]
}

fn step() -> impl Strategy<Value = Step> {
    let restart = (duration(), error(), any::<bool>(), any::<bool>());
    prop_oneof![
        4 => duration().prop_map(Step::Run),
        2 => Just(Step::Save),
        2 => restart.prop_map(|(stopped, error, has_battery, is_crash)| {
            Step::Restart { stopped, error, has_battery, is_crash }
        }),
        2 => error().prop_map(Step::SetClock),
        1 => Just(Step::Synchronize),
        2 => Just(Step::StoreEvent),
        3 => duration().prop_map(Step::Send),
    ]
}

proptest! {
    #[test]
    fn no_clock_deletes_data_early_or_delivers_it_late(error in error(), steps in vec(step(), 1..400)) {
        let mut hub = SimulatedHub::new(error);
        for step in steps {
            match step {
                Step::Run(time) => hub.run(time),
                Step::Save => hub.save(),
                Step::Restart { stopped, error, has_battery, is_crash: true } => {
                    hub.start_after_crash(stopped, error, has_battery);
                }
                Step::Restart { stopped, error, has_battery, is_crash: false } => {
                    hub.restart(stopped, error, has_battery);
                }
                Step::SetClock(error) => hub.set_clock(error),
                Step::Synchronize => hub.synchronize(),
                Step::StoreEvent => hub.store_event(),
                Step::Send(ttl) => hub.send(ttl),
            }
            for message in hub.available() {
                // Nothing can know the running time that a crash has lost. A hub stores it every ten seconds.
                let ran = (hub.ran - message.ran) - (hub.lost - message.lost);
                prop_assert!(ran < message.ttl, "available after {ran} of {} ms", message.ttl);
            }
            hub.delete_messages();
            for age in hub.delete_events() {
                prop_assert!(age >= DAY, "an event was deleted after {age} ms");
            }
        }
    }

    #[test]
    fn with_right_clocks_exactly_the_valid_messages_are_available(steps in vec(step(), 1..100)) {
        let mut hub = SimulatedHub::new(0);
        for step in steps {
            match step {
                Step::Run(time) => hub.run(time),
                Step::Restart { stopped, .. } => hub.start_after_crash(stopped, 0, true),
                Step::Send(ttl) => hub.send(ttl),
                _ => hub.save(),
            }
            let is_valid = |message: &&Message| hub.time - message.arrived < message.ttl;
            prop_assert!(hub.available().iter().all(is_valid));
            prop_assert_eq!(hub.available().len(), hub.messages.iter().filter(is_valid).count());
        }
    }

    #[test]
    fn valid_messages_are_available_when_the_clock_is_right_again(steps in vec(step(), 1..80)) {
        let mut hub = SimulatedHub::new(0);
        // The hub's stops then explain no difference between its right readings.
        for step in steps {
            match step {
                Step::Run(time) => hub.run(time),
                Step::Restart { error, has_battery, .. } => hub.restart(0, error, has_battery),
                Step::SetClock(error) => hub.set_clock(error),
                Step::Send(ttl) => hub.send(ttl),
                _ => {}
            }
        }
        hub.set_clock(0);
        let valid = hub.messages.iter().filter(|message| hub.time - message.arrived < message.ttl);
        prop_assert_eq!(hub.available().len(), valid.count());
    }

    #[test]
    fn a_clock_that_was_once_wrong_changes_no_later_stop(
        error in error(),
        is_restart in any::<bool>(),
        stopped in prop_oneof![duration(), 1..500 * DAY],
        ttl in duration(),
    ) {
        // Such a stop looks like a clock that was behind and is right again.
        prop_assume!((stopped - error).abs() > stopped / 100);
        let mut hub = SimulatedHub::new(error);
        hub.run(HOUR);
        if is_restart {
            hub.restart(0, 0, true);
        } else {
            hub.set_clock(0);
        }
        hub.send(ttl);
        hub.restart(stopped, 0, true);
        prop_assert_eq!(hub.available().len(), usize::from(stopped < ttl));
    }

    #[test]
    fn old_events_are_deleted_when_the_clock_is_right(stops in vec(0..30 * DAY, 0..150)) {
        let mut hub = SimulatedHub::new(0);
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
fn jumps_while_the_hub_runs_change_no_message() {
    let mut hub = SimulatedHub::new(0);
    hub.send(4 * MINUTE);
    hub.restart(SECOND, 0, true);
    for error in [5 * MINUTE, 3 * DAY, EPOCH, -5 * MINUTE] {
        hub.run(MINUTE - SECOND);
        hub.set_clock(error);
        assert_eq!((hub.delete_messages(), hub.available().len()), (0, 1), "{error}");
    }
    hub.run(4 * SECOND);
    assert_eq!(hub.delete_messages(), 1);
}

#[test]
fn a_start_with_a_clock_that_is_behind_does_not_prolong_messages() {
    let mut hub = SimulatedHub::new(0);
    hub.send(MINUTE);
    hub.restart(10 * SECOND, -5 * HOUR, true);
    hub.run(5 * SECOND);
    hub.set_clock(0);
    hub.run(44 * SECOND);
    assert_eq!(hub.available().len(), 1);
    hub.run(SECOND);
    assert!(hub.available().is_empty());
}

#[test]
fn expired_messages_are_not_delivered_after_a_long_stop() {
    // The clock is right, stands at the last stop, or an hour before it, or at 1970.
    for (error, has_battery) in
        [(0, true), (-20 * DAY, false), (-20 * DAY - HOUR, false), (EPOCH, false)]
    {
        let mut hub = SimulatedHub::new(0);
        hub.run(2 * HOUR);
        hub.send(HOUR);
        hub.restart(20 * DAY, error, has_battery);
        hub.run(MINUTE);
        assert!(hub.available().is_empty() && hub.history.is_doubtful(), "{error}");
        hub.synchronize();
        assert!(hub.available().is_empty() && !hub.history.is_doubtful(), "{error}");
        hub.send(2 * HOUR);
        hub.run(HOUR);
        assert_eq!((hub.delete_messages(), hub.available().len()), (1, 1), "{error}");
    }
}

#[test]
fn a_machine_that_never_gets_the_time_holds_messages_back_for_ten_minutes() {
    let mut hub = SimulatedHub::new(0);
    hub.send(HOUR);
    hub.restart(MINUTE, EPOCH, false);
    hub.run(10 * MINUTE - 1);
    assert!(hub.available().is_empty());
    hub.run(1);
    assert_eq!(hub.available().len(), 1);
}

#[test]
fn a_time_server_enforces_the_expiry_that_the_sender_named() {
    let mut hub = SimulatedHub::new(-5 * HOUR);
    let expires = at(hub.time + MINUTE);
    let mut message = C2dMessage::default();
    message.system.absolute_expiry = Some(expires);
    hub.queue.enqueue(&message, expires, hub.history.now()).unwrap();
    hub.synchronize();
    assert!(!hub.history.may_have_expired(&hub.queue.entries[0]));
    hub.run(MINUTE);
    assert!(hub.history.may_have_expired(&hub.queue.entries[0]));
}

#[test]
fn a_stop_counts_for_a_message_of_a_free_topic_but_only_a_time_server_confirms_it() {
    // The stop, the error of the clock after it, whether a time server has set the clock before and after it, and the part that counts.
    for (stopped, error, time_server, counted, expiry) in [
        (MINUTE, 0, (false, false), MINUTE + 9 * SECOND, Expiry::Valid),
        (HOUR, 0, (true, true), HOUR + 9 * SECOND, Expiry::Valid),
        (HOUR, 0, (false, true), HOUR + 9 * SECOND, Expiry::Valid),
        (2 * DAY, 0, (true, true), DAY, Expiry::Expired),
        (2 * DAY, 0, (false, false), DAY, Expiry::Unconfirmed),
        (2 * DAY, 0, (false, true), DAY, Expiry::Unconfirmed),
        (MINUTE, 400 * DAY, (true, false), DAY, Expiry::Pending),
        (MINUTE, -DAY, (true, false), 0, Expiry::Valid),
        (MINUTE, EPOCH, (true, false), 0, Expiry::Pending),
    ] {
        let mut hub = SimulatedHub::new(0);
        if time_server.0 {
            hub.synchronize();
        }
        hub.save();
        let sent = hub.history.now();
        let deadline = RunningMs(sent.running.0 + DAY as u64);
        hub.run(9 * SECOND);
        assert_eq!(hub.history.time_left(deadline, sent.run), (DAY - 9 * SECOND) as u64);
        hub.start_after_crash(stopped, error, true);
        if time_server.1 {
            hub.synchronize();
        }
        let left = hub.history.time_left(deadline, sent.run);
        assert_eq!(left, (DAY - counted) as u64, "{stopped}, {error}, {time_server:?}");
        assert_eq!(hub.history.check_expiry(deadline, sent.run), expiry, "{stopped}, {error}");
        let version = hub.history.version();
        hub.run(10 * MINUTE);
        assert_ne!(hub.history.check_expiry(deadline, sent.run), Expiry::Pending);
        assert_ne!(hub.history.version(), version);
    }
}

#[test]
fn a_node_that_has_missed_a_start_deletes_no_later_message() {
    let mut hub = SimulatedHub::new(0);
    let mut outdated = hub.history.clone();
    outdated.advance(HOUR as u64);
    hub.restart(HOUR, 0, true);
    hub.send(MINUTE);
    assert!(!hub.queue.entries[0].has_expired(outdated.now()));
}

#[test]
fn only_long_jumps_delay_jobs() {
    for (jump, delay) in [(MINUTE, 0), (-DAY, 0), (DAY, DAY)] {
        let mut hub = SimulatedHub::new(0);
        hub.run(HOUR);
        hub.set_clock(jump);
        assert_eq!(hub.history.steady_now(), at(hub.time + jump - delay), "{jump}");
        hub.run(10 * MINUTE);
        assert_eq!(hub.history.steady_now(), at(hub.time + jump), "{jump}");
    }
}

#[test]
fn a_clock_that_was_once_ahead_does_not_hide_a_later_stop() {
    let machine = |time, is_synchronized| MachineClock {
        time: at(TODAY + time),
        is_synchronized,
        uptime_without_battery: None,
    };
    let mut history = ClockHistory::default();
    history.start(machine(DAY, false));
    history.correct(at(TODAY), TimeSource::TimeServer);
    let (deadline, run) = (RunningMs(HOUR as u64), history.now().run);
    history.start(machine(DAY, true));
    assert_eq!(history.time_left(deadline, run), 0);
}

#[test]
fn a_clock_that_is_ahead_until_the_stop_does_not_hide_it() {
    let mut hub = SimulatedHub::new(0);
    hub.send(HOUR);
    hub.set_clock(DAY);
    hub.restart(20 * HOUR, 0, true);
    assert!(hub.available().is_empty());
}
