//! The backlog of one account delays no other one.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{forward, login, message, publish, subscribe};

#[test]
fn connects_take_turns_and_an_aborted_one_has_no_effect() {
    let mut hub = SingleShard::new();
    hub.connections.extend((1..=2000).map(|id| ConnectionState::new(login("a", &id.to_string()))));
    hub.connections.push(ConnectionState::new(login("b", "1")));
    hub.step();
    assert_eq!(hub.connections[2001].session_present(), Some(false));
    hub.connections[2000].abort();
    hub.wait(1);
    assert!(hub.shard.has_session(&login("a", "1999").key));
    assert!(!hub.shard.has_session(&login("a", "2000").key));
}

#[test]
fn the_excess_of_an_account_in_the_outbox_is_its_own_after_a_reload() {
    let mut hub = SingleShard::new();
    (hub.is_cut_off, hub.conditions.memory_max) = (true, 6 << 20);
    assert!(hub.publish("t", 0, 1_000_000) && hub.publish("t", 1, 1_000_000));
    hub.reload();
    for (account, has_room) in [("z", false), ("a", true)] {
        let client = hub.connect(login(account, "1"));
        assert_eq!(hub.execute(client, publish(message("t", 2, 0).into(), 0)).is_some(), has_room);
    }
}

#[test]
fn expensive_messages_from_many_partitions_take_turns() {
    let mut hub = SingleShard::new();
    hub.subscribe(0, "t");
    hub.conditions.lane_cost_max = 1;

    let (rounds, mut taken) = (300, [0; 32]);
    for _ in 0..rounds {
        for (source, count) in PartitionId::devices(32).zip(taken) {
            hub.shard.accept(forward(source, [count + 1]));
        }
        let commit = hub.shard.work(hub.conditions.clone()).unwrap();
        for ((_, postponed), count) in commit.forwards.iter().zip(&mut taken) {
            *count += u64::from(postponed.is_empty());
        }
    }
    assert!(!taken.contains(&0) && taken.iter().sum::<u64>() < 3 * rounds, "{taken:?}");
}

#[test]
fn the_rate_limit_of_an_account_delays_its_messages_and_subscriptions_and_no_others() {
    let operations: [fn() -> Operation; 2] =
        [|| publish(message("t", 0, 0).into(), 0), || subscribe("u", Qos::AtMostOnce)];
    for operation in operations {
        let mut hub = SingleShard::new();
        hub.conditions.settings.messages_per_minute_max = 6;
        let [first, second] = ["1", "2"].map(|id| hub.connect(login("a", id)));
        assert!((0..5).all(|_| hub.execute(first, operation()).is_some()));
        assert!(hub.execute(first, publish(message("t", 0, 0).into(), 0)).is_some());
        assert!(hub.execute(second, operation()).is_none());
        assert!(hub.execute(0, operation()).is_some());
        hub.wait(9);
        assert!(hub.connections[second].take_completion().is_none());
        // A SUBACK waits up to two seconds for the retained messages.
        hub.wait(3);
        assert!(hub.connections[second].take_completion().is_some());
    }
}

#[test]
fn the_clients_of_an_account_above_its_rate_limit_take_turns() {
    let mut hub = SingleShard::new();
    let reader = hub.add_subscriber(login("s", "1"), "t");
    hub.conditions.settings.messages_per_minute_max = 60;
    let clients = ["1", "2", "3", "4"].map(|id| hub.connect(login("a", id)));
    for (client, count) in clients.into_iter().zip([100, 2, 2, 2]) {
        (0..count)
            .for_each(|_| drop(hub.execute(client, publish(message("t", client, 0).into(), 0))));
    }
    assert_eq!(hub.receive(reader).len(), 60);
    // A client that has left must not keep its place.
    let [busy, lost, third, fourth] = clients;
    hub.connections[lost].abort();
    hub.wait(7);
    assert_eq!(hub.receive(reader), [busy, third, fourth, busy, third, fourth, busy]);
}

#[test]
fn under_a_rate_limit_retained_messages_go_before_the_later_messages_of_their_client() {
    let mut hub = SingleShard::new();
    hub.conditions.settings.messages_per_minute_max = 6;
    let client = hub.connect(login("a", "1"));
    let send = || publish(message("t", 0, 0).into(), 0);
    assert!((0..6).all(|_| hub.execute(client, send()).is_some()));
    hub.connections[client].submit(subscribe("u", Qos::AtMostOnce));
    (0..20).for_each(|_| _ = hub.connections[client].submit(send()));
    // One step passes the limit every 10 seconds.
    hub.wait(35);
    assert_eq!(hub.retained_reads, 1);
}

#[test]
fn the_deliveries_of_a_message_count_for_its_account() {
    let mut hub = SingleShard::new();
    for id in 0..100 {
        hub.add_subscriber(login("s", &id.to_string()), "t");
    }
    // Enough to store all five messages, but not to deliver them.
    hub.conditions.lane_cost_max = 15_000;
    hub.shard.accept(forward(PartitionId::Device(1), 1..=5));
    assert_eq!(hub.shard.work(hub.conditions).unwrap().forwards[0].1, [3, 4, 5].map(Serial));
}

#[test]
fn a_flood_that_fills_the_journal_does_not_delay_the_retained_messages_of_others() {
    let mut hub = SingleShard::new();
    for id in 0..1000 {
        let client = hub.add_subscriber(login("s", &id.to_string()), "t");
        hub.disconnect(client);
    }
    let client = hub.connect(login("a", "1"));
    // The journal holds about 500 of them.
    hub.shard.accept(forward(PartitionId::Device(1), 1..=5000));
    assert!((0..100).all(|_| hub.step()));
    hub.connections[client].submit(subscribe("u", Qos::AtMostOnce));
    assert!((0..10).all(|_| hub.step()));
    assert!(hub.connections[client].take_completion().is_some());
}

/// Returns a hub with a subscriber, and the lane of the account `z`.
fn start_with_lane() -> (SingleShard, Vec<Lane>) {
    let mut hub = SingleShard::new();
    hub.add_subscriber(login("s", "1"), "t");
    hub.publish("unused", 0, 0);
    let lanes = hub.shard.outbox().find_slow_lanes(Serial(u64::MAX)).expect("no commit runs");
    assert_eq!(lanes.len(), 1, "the row is deleted a second later");
    hub.wait(2);
    (hub, lanes)
}

#[test]
fn only_slow_lanes_wait_for_the_parent_or_for_a_backup() {
    let reasons: [fn(&mut TopicShard, Vec<Lane>); 2] =
        [TopicShard::note_parent_flushed, |shard, lanes| shard.outbox().pause(lanes)];
    for set_lanes in reasons {
        let (mut hub, lanes) = start_with_lane();
        set_lanes(&mut hub.shard, lanes.clone());
        let other = hub.connect(login("a", "1"));
        assert!(hub.publish("t", 1, 0) && hub.publish("t", 2, 0));
        hub.execute(other, publish(message("t", 3, 0).into(), 0));
        hub.wait(2);
        assert_eq!(hub.receive(1), [3]);
        assert_eq!(hub.shard.outbox().find_slow_lanes(Serial(u64::MAX)), Some(lanes));
        set_lanes(&mut hub.shard, Vec::new());
        hub.wait(1);
        assert_eq!(hub.receive(1), [1, 2]);
    }
}
