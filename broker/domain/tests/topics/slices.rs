//! Expensive work waits for a time slice of the thread, and ordinary work does not.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{forward, login, message, publish, subscribe};

const SOURCE: PartitionId = PartitionId::Device(1);

fn count_queued(hub: &SingleShard) -> usize {
    hub.shard.figures().queued_messages
}

/// Returns a hub without slices, in which the topic `t` has this number of offline sessions.
fn start_with_sleepers(count: usize) -> SingleShard {
    let mut hub = SingleShard::new();
    for id in 0..count {
        let client = hub.add_subscriber(login("s", &id.to_string()), "t");
        hub.disconnect(client);
    }
    hub.conditions.has_slice = false;
    hub
}

/// Returns the numbers of postponed envelopes of the forwards that end in the next commit.
fn end_forwards(hub: &mut SingleShard, has_slice: bool) -> Vec<usize> {
    let conditions = Conditions { has_slice, ..hub.conditions.clone() };
    let commit = hub.shard.work(conditions).expect("all bodies are stored");
    commit.forwards.iter().map(|(_, postponed)| postponed.len()).collect()
}

#[test]
fn many_connects_of_one_account_wait_for_a_slice_and_those_of_others_do_not() {
    let mut hub = start_with_sleepers(0);
    hub.connections.extend((1..=500).map(|id| ConnectionState::new(login("a", &id.to_string()))));
    let other = hub.connect(login("b", "1"));
    assert_eq!(hub.connections[other].session_present(), Some(false));
    assert!(hub.connections[100].session_present().is_none() && hub.shard.wants_slice());
    hub.conditions.has_slice = true;
    hub.wait(1);
    assert!(hub.connections[500].session_present().is_some() && !hub.shard.wants_slice());
}

#[test]
fn many_messages_of_one_account_wait_for_a_slice_and_those_of_others_do_not() {
    let mut hub = start_with_sleepers(0);
    let accepted = (0..500).take_while(|number| hub.publish("u", *number, 0)).count();
    assert!((10..100).contains(&accepted) && hub.shard.wants_slice(), "{accepted}");
    let other = hub.connect(login("a", "1"));
    assert!(hub.execute(other, publish(message("u", 0, 0).into(), 0)).is_some());
    hub.conditions.has_slice = true;
    hub.wait(1);
    assert!(hub.connections[0].take_completion().is_some());
}

#[test]
fn a_shard_asks_for_a_slice_before_a_slow_account_has_to_wait() {
    let mut hub = start_with_sleepers(0);
    while !hub.shard.wants_slice() {
        assert!(hub.publish("u", 0, 0));
    }
    assert!((0..10).all(|number| hub.publish("u", number, 0)));
}

#[test]
fn an_account_that_was_busy_in_a_slice_waits_for_the_next_one() {
    let mut hub = start_with_sleepers(0);
    hub.conditions.has_slice = true;
    hub.connections[0].submit(publish(message("u", 0, 100_000).into(), 0));
    hub.step();
    assert!(hub.connections[0].take_completion().is_some());
    hub.conditions.has_slice = false;
    assert!(!hub.publish("u", 1, 0) && hub.shard.wants_slice());
}

#[test]
fn without_a_slice_all_sources_together_get_one_allowance_for_a_lane() {
    let mut hub = start_with_sleepers(200);
    PartitionId::devices(8).for_each(|source| hub.shard.accept(forward(source, 1..=10)));
    let mut other = forward(PartitionId::Device(8), [1]);
    other.envelopes[0].lane = Lane(2);
    hub.shard.accept(other);
    assert_eq!(end_forwards(&mut hub, false), [7, 10, 10, 10, 10, 10, 10, 10, 0]);
    assert!(hub.shard.wants_slice());
    hub.shard.accept(forward(SOURCE, 1..=10));
    assert_eq!(end_forwards(&mut hub, true), [0]);
}

#[test]
fn a_backlog_waits_for_a_slice_unless_its_source_hurries_it() {
    for is_hurried in [false, true] {
        let mut hub = start_with_sleepers(200);
        hub.shard.accept(Forward { may_wait: true, ..forward(SOURCE, 1..=10) });
        hub.shard.hurry(PartitionId::Device(2));
        assert!(end_forwards(&mut hub, false).is_empty());
        assert!(hub.shard.wants_slice() && hub.shard.has_forward_from(SOURCE));
        if is_hurried {
            hub.shard.hurry(SOURCE);
        }
        let postponed = if is_hurried { 7 } else { 0 };
        assert_eq!(end_forwards(&mut hub, !is_hurried), [postponed]);
        assert_eq!(count_queued(&hub), 200 * (10 - postponed));
    }
}

#[test]
fn the_backlogs_that_do_not_fit_a_slice_wait_for_the_next_one() {
    let mut hub = start_with_sleepers(200);
    for source in PartitionId::devices(8) {
        hub.shard.accept(Forward { may_wait: true, ..forward(source, 1..=20) });
    }
    let first = end_forwards(&mut hub, true).len();
    // This ends the forward that the slice has begun.
    let ended = first + end_forwards(&mut hub, false).len();
    assert!(first > 0 && ended < 8 && hub.shard.wants_slice(), "{first} and {ended}");
}

#[test]
fn a_backlog_goes_before_the_forwards_that_need_no_slice() {
    let mut hub = start_with_sleepers(200);
    hub.shard.accept(forward(PartitionId::Device(2), 1..=1000));
    hub.shard.accept(Forward { may_wait: true, ..forward(SOURCE, [1]) });
    let commit = hub.shard.work(Conditions { has_slice: true, ..hub.conditions }).unwrap();
    assert_eq!(commit.forwards, [(SOURCE, Vec::new())]);
}

#[test]
fn receivers_need_no_slice_for_the_messages_of_many_small_publishers() {
    for filter in ["t", "$share/g/t"] {
        let mut hub = start_with_sleepers(0);
        hub.conditions.has_slice = true;
        let reader = hub.add_subscriber(login("a", "1"), filter);
        hub.conditions.has_slice = false;
        for number in 1..=1000 {
            let mut next = forward(SOURCE, [number]);
            next.envelopes[0].lane = Lane(number as u32);
            hub.shard.accept(next);
            hub.wait(1);
            assert_eq!(hub.receive(reader).len(), 1, "{filter}: {number}");
        }
    }
}

#[test]
fn the_work_of_groups_counts_for_the_publisher() {
    let mut hub = SingleShard::new();
    for group in 0..50 {
        assert_eq!(hub.subscribe(0, &format!("$share/{group}/t")), FilterOutcome::Done);
    }
    hub.shard.accept(forward(SOURCE, 1..=10));
    assert_eq!(end_forwards(&mut hub, false), [9]);
}

#[test]
fn the_messages_in_flight_of_many_reconnects_wait_for_a_slice() {
    let mut hub = SingleShard::new();
    let logins = ["1", "2"].map(|id| login("a", id));
    let clients = logins.clone().map(|login| hub.add_subscriber(login, "t"));
    assert!((0..3000).all(|number| hub.publish("t", number, 0)));
    clients.into_iter().for_each(|client| hub.disconnect(client));
    hub.wait(1);
    hub.conditions.has_slice = false;
    let clients = logins.map(|login| hub.connect(login));
    let count = |hub: &SingleShard| clients.map(|client| hub.connections[client].waiting().len());
    assert_eq!(count(&hub), [3000, 0]);
    hub.conditions.has_slice = true;
    hub.wait(1);
    assert_eq!(count(&hub), [3000, 3000]);
}

#[test]
fn the_rest_of_a_backlog_leaves_the_allowance_to_other_sources() {
    let mut hub = start_with_sleepers(200);
    hub.shard.accept(Forward { may_wait: true, ..forward(SOURCE, 1..=100) });
    assert!(end_forwards(&mut hub, true).is_empty());
    hub.shard.accept(forward(PartitionId::Device(2), [1]));
    assert_eq!(end_forwards(&mut hub, false)[1], 0);
}

#[test]
fn the_retained_messages_of_a_busy_account_are_read_once_for_each_slice() {
    let mut hub = start_with_sleepers(0);
    hub.connections[0].submit(subscribe("t", Qos::AtMostOnce));
    hub.wait(3);
    let before = hub.retained_reads;
    let client = hub.connect(login("z", "2"));
    // The first operation asks for a page, and the second uses the allowance.
    hub.connections[0].submit(subscribe("t", Qos::AtMostOnce));
    hub.connections[client].submit(publish(message("u", 0, 100_000).into(), 0));
    hub.wait(1);
    assert!(hub.retained_reads == before && hub.shard.wants_slice());
    hub.conditions.has_slice = true;
    hub.wait(1);
    assert_eq!(hub.retained_reads, before + 1);
}

#[test]
fn clients_under_a_rate_limit_keep_their_places_while_they_wait_for_a_slice() {
    let mut hub = SingleShard::new();
    let reader = hub.add_subscriber(login("s", "1"), "t");
    hub.conditions.settings.messages_per_minute_max = 6;
    let clients = ["1", "2", "3"].map(|id| hub.connect(login("a", id)));
    for (client, count) in clients.into_iter().zip([20, 1, 1]) {
        let send = || publish(message("t", client, 40_000).into(), 0);
        (0..count).for_each(|_| drop(hub.execute(client, send())));
    }
    assert_eq!(hub.receive(reader).len(), 6);
    // One message passes every 10 seconds, and always between two slices.
    for _ in 0..3 {
        hub.conditions.has_slice = false;
        hub.wait(10);
        hub.conditions.has_slice = true;
        while hub.step() {}
    }
    assert_eq!(hub.receive(reader), clients);
}

#[test]
fn an_expensive_message_between_slices_uses_the_allowances_of_several() {
    let mut hub = start_with_sleepers(1000);
    hub.shard.accept(forward(SOURCE, [1]));
    assert_eq!(end_forwards(&mut hub, false), [0]);
    for postponed in [1, 0] {
        assert!(hub.shard.wants_slice() && end_forwards(&mut hub, true).is_empty());
        hub.shard.accept(forward(SOURCE, [2]));
        assert_eq!(end_forwards(&mut hub, false), [postponed]);
    }
}
