//! Messages whose expiry falls into a stop of the hub, by a clock that may be wrong.

use ironhub_domain::clock_history::{ClockHistory, EARLIEST, MachineClock, TimeSource};
use ironhub_domain::time::{RunningMs, UnixMs};
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{login, message, publish};

const HOUR: u64 = 3_600_000;

fn at_hour(hour: u64) -> UnixMs {
    UnixMs(EARLIEST.0 + hour * HOUR)
}

fn change_clock(hub: &mut SingleShard, change: impl FnOnce(&mut ClockHistory)) {
    let mut clock = hub.disk.clock.borrow_mut();
    change(&mut clock);
    (hub.conditions.run, hub.conditions.clock) = (clock.now().run, clock.version());
}

fn start(hub: &mut SingleShard, hour: u64, is_synchronized: bool) {
    let machine =
        MachineClock { time: at_hour(hour), is_synchronized, uptime_without_battery: None };
    change_clock(hub, |clock| clock.start(machine));
}

fn correct(hub: &mut SingleShard, hour: u64, source: TimeSource) {
    change_clock(hub, |clock| clock.correct(at_hour(hour), source));
    hub.wait(1);
}

/// Queues messages that live for these hours, and restarts the hub two hours later by its clock. Returns the reconnected subscriber.
fn stop_with(filter: &str, hours: &[u64], had_time_server: bool) -> (SingleShard, usize) {
    let mut hub = SingleShard::new();
    start(&mut hub, 0, had_time_server);
    let client = hub.add_subscriber(login("a", "reader"), filter);
    hub.disconnect(client);
    for (number, hours) in hours.iter().enumerate() {
        let expires = Some(RunningMs(hours * HOUR));
        let message = TopicMessage { expires, expiry_run: 1, ..message("t", number, 1000) };
        assert!(hub.execute(0, publish(message.into(), 0)).is_some());
    }
    hub.wait(2);
    start(&mut hub, 2, false);
    hub.reload();
    let client = hub.connect(login("a", "reader"));
    hub.wait(2);
    (hub, client)
}

#[test]
fn a_correction_of_the_clock_releases_the_messages_that_it_has_held() {
    for filter in ["t", "$share/g/t"] {
        let (mut hub, client) = stop_with(filter, &[1; 500], false);
        assert!(hub.receive(client).is_empty() && hub.drops.is_empty(), "{filter}");
        correct(&mut hub, 0, TimeSource::Clock);
        assert_eq!(hub.receive(client), Vec::from_iter(0..500), "{filter}");
    }
}

#[test]
fn held_messages_give_way_only_to_a_valid_one_behind_them() {
    for filter in ["t", "$share/g/t"] {
        let hours = [&[1; 500][..], &[3, 1]].concat();
        let (mut hub, client) = stop_with(filter, &hours, false);
        assert_eq!(hub.receive(client), [500], "{filter}");
        assert_eq!(Vec::from_iter(hub.drops.clone()), [(DropReason::Expired, 500)], "{filter}");
        correct(&mut hub, 0, TimeSource::Clock);
        assert_eq!(hub.receive(client), [501], "{filter}");
    }
}

#[test]
fn a_session_waits_for_the_time_server_that_the_hub_had_before() {
    for (hour, expected) in [(0, &[0, 1][..]), (2, &[1])] {
        let (mut hub, client) = stop_with("t", &[1, 3], true);
        assert!(hub.receive(client).is_empty());
        correct(&mut hub, hour, TimeSource::TimeServer);
        assert_eq!(hub.receive(client), expected);
    }
}
