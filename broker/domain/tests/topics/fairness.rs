//! The backlog of one account delays no other one.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{forward, login, message, publish};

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
        for (postponed, count) in commit.forwards.iter().zip(&mut taken) {
            *count += u64::from(postponed.is_empty());
        }
    }
    assert!(!taken.contains(&0) && taken.iter().sum::<u64>() < 3 * rounds, "{taken:?}");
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
