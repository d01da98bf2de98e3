//! Shared subscriptions whose members hang or leave.

use std::collections::BTreeMap;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{KeyHash, PartitionLayout};
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{SESSION_SECONDS, login, subscribe};

const FILTER: &str = "$share/g/t";

/// Has a session that ends with its connection.
fn add_member(hub: &mut SingleShard, id: usize) -> usize {
    let login = login("a", &id.to_string());
    hub.add_subscriber(Login { expiry_seconds: 0, receive_maximum: u16::MAX, ..login }, FILTER)
}

fn unsubscribe(hub: &mut SingleShard, client: usize) {
    assert!(hub.execute(client, Operation::Unsubscribe(vec![FILTER.into()])).is_some());
}

#[test]
fn members_that_hang_do_not_stop_the_others() {
    for (before, after) in [(16, 0), (0, 40), (16, 16)] {
        let mut hub = SingleShard::new();
        let mut members = Vec::from_iter((0..before).map(|id| add_member(&mut hub, id)));
        assert!((0..256 * before).all(|number| hub.publish("t", number, 0)));
        members.extend((before..=before + after).map(|id| add_member(&mut hub, id)));
        let healthy = members[before + after];
        assert!((0..5000).all(|number| hub.publish("t", number, 0)));
        assert_eq!(hub.receive(healthy).last(), Some(&4999), "{before} and {after} hang");
    }
}

#[test]
fn members_that_hang_one_after_the_other_stop_nobody_and_lose_nothing() {
    let mut hub = SingleShard::new();
    let healthy = add_member(&mut hub, 0);
    let (mut hanging, mut received) = (Vec::new(), Vec::new());
    // Each takes its whole share before the next one joins.
    for id in 1..=70 {
        hanging.push(add_member(&mut hub, id));
        for number in (id - 1) * 600..id * 600 {
            assert!(hub.publish("t", number, 0));
            received.extend(hub.receive(healthy));
        }
        assert_eq!(received.last(), Some(&(id * 600 - 1)), "{id} hang");
    }
    hanging.into_iter().for_each(|member| hub.disconnect(member));
    received.extend(hub.receive(healthy));
    received.sort_unstable();
    assert!(received.into_iter().eq(0..70 * 600));
}

#[test]
fn members_that_hang_do_not_shrink_the_window_of_a_healthy_one() {
    let mut hub = SingleShard::new();
    let healthy = add_member(&mut hub, 0);
    for id in 1..=200 {
        hub.add_subscriber(Login { receive_maximum: 1, ..login("a", &id.to_string()) }, FILTER);
    }
    // Longer than the period in which the group counts its active members.
    for _ in 0..20 {
        assert!((0..1000).all(|number| hub.publish("t", number, 0)));
        hub.receive(healthy);
    }
    assert!((0..1000).all(|number| hub.publish("t", number, 0)));
    assert_eq!(hub.connections[healthy].waiting().len(), 256);
}

#[test]
fn members_that_hang_do_not_fill_a_small_partition() {
    for (count, padding) in [(10, 64 << 10), (20, 64 << 10), (100, 4 << 10)] {
        let mut hub = SingleShard::new();
        hub.conditions.settings.queued_bytes_max = 4 << 20;
        let healthy = add_member(&mut hub, 0);
        let hanging = Vec::from_iter((1..=count).map(|id| add_member(&mut hub, id)));
        let mut received = Vec::new();
        for number in 0..2000 {
            assert!(hub.publish("t", number, padding));
            received.extend(hub.receive(healthy));
            hub.wait(u64::from(number % 10 == 0));
        }
        hanging.into_iter().for_each(|member| hub.disconnect(member));
        received.extend(hub.receive(healthy));
        received.sort_unstable();
        assert!(received.into_iter().eq(0..2000), "{count}: {:?}", hub.drops);
    }
}

#[test]
fn a_full_partition_drops_only_messages_that_members_which_hang_have_taken() {
    let mut hub = SingleShard::new();
    let healthy = add_member(&mut hub, 0);
    let hanging = Vec::from_iter((1..=2).map(|id| add_member(&mut hub, id)));
    assert!((0..24).all(|number| hub.publish("t", number, 64 << 10)));
    hub.receive(healthy);
    hub.wait(2);
    // The group and the members each have a copy of 16 messages.
    hub.conditions.settings.queued_bytes_max = 31 << 16;
    for number in 24..60 {
        assert!(hub.publish("t", number, 64 << 10));
        assert_eq!(hub.receive(healthy), [number]);
        hub.wait(2);
    }
    assert!(hub.drops[&DropReason::PartitionFull] <= 16, "{:?}", hub.drops);
    hub.conditions.settings = TopicSettings::default();
    // Its acknowledgements free the window of a member, also those of dropped messages.
    assert_eq!(hub.receive(hanging[0]).len(), 8);
    assert!((0..16).all(|number| hub.publish("t", number, 64 << 10)));
    assert_eq!(hub.connections[hanging[0]].waiting().len(), 8);
    hanging.into_iter().chain([healthy, 0]).for_each(|client| hub.disconnect(client));
    hub.wait(u64::from(SESSION_SECONDS) + 2);
    assert!(hub.disk.is_empty());
}

#[test]
fn many_members_that_hang_hold_only_8_mib_together() {
    let mut hub = SingleShard::new();
    let hanging = Vec::from_iter((0..64).map(|id| add_member(&mut hub, id)));
    assert!((0..200).all(|number| hub.publish("t", number, 64 << 10)));
    let held = hanging.into_iter().map(|member| hub.connections[member].waiting().len());
    assert_eq!(held.sum::<usize>() * (64 << 10), 8 << 20);
}

#[test]
fn a_full_partition_drops_the_messages_that_members_hold_before_those_that_wait() {
    let mut hub = SingleShard::new();
    (0..2).for_each(|id| _ = add_member(&mut hub, id));
    assert!((0..20).all(|number| hub.publish("t", number, 64 << 10)));
    // The group and the members each have a copy of 16 messages, and 4 wait.
    hub.conditions.settings.queued_bytes_max = 35 << 16;
    hub.wait(2);
    assert!(hub.drops.contains_key(&DropReason::PartitionFull));
    let healthy = add_member(&mut hub, 2);
    assert_eq!(hub.receive(healthy), [16, 17, 18, 19]);
}

#[test]
fn the_row_of_a_group_does_not_grow_with_the_messages_that_its_members_hold() {
    let mut hub = SingleShard::new();
    add_member(&mut hub, 0);
    assert!((0..10).all(|number| hub.publish("t", number, 0)));
    let counts = hub.disk.rows.values().filter_map(|row| match row {
        TopicRow::Session { record, in_flight } if record.key.owner == Owner::Group => {
            Some(in_flight.len())
        }
        _ => None,
    });
    assert_eq!(Vec::from_iter(counts), [0]);
}

#[test]
fn a_member_that_hangs_causes_no_drops_with_short_queues() {
    let mut hub = SingleShard::new();
    hub.conditions.settings.online_messages_max = 100;
    let [_, healthy] = [0, 1].map(|id| add_member(&mut hub, id));
    for number in 0..300 {
        assert!(hub.publish("t", number, 0));
        assert_eq!(hub.receive(healthy).len(), number % 2);
    }
    assert!(hub.drops.is_empty());
}

#[test]
fn the_others_get_what_a_member_has_not_acknowledged_after_its_unsubscribe() {
    for (acknowledges, expected) in [(true, &[][..]), (false, &[1, 2])] {
        let mut hub = SingleShard::new();
        let first = add_member(&mut hub, 0);
        assert!(hub.publish("t", 1, 0) && hub.publish("t", 2, 0));
        let second = add_member(&mut hub, 1);
        unsubscribe(&mut hub, first);
        if acknowledges {
            assert_eq!(hub.receive(first), [1, 2]);
        }
        hub.disconnect(first);
        assert_eq!(hub.receive(second), expected);
        assert!(hub.drops.is_empty());
    }
}

#[test]
fn a_failed_read_of_a_returning_message_cancels_the_commit() {
    let mut hub = SingleShard::new();
    let member = add_member(&mut hub, 0);
    assert!(hub.publish("t", 1, 0));
    unsubscribe(&mut hub, member);
    // The connection keeps the body in memory until it is written, and the journal for a few seconds.
    hub.connections[member].advance(true);
    hub.wait(5);
    hub.disk.bodies.borrow_mut().clear();
    hub.connections[member].close(Goodbye::default());
    let goodbye = hub.connections[member].take_input().expect("a DISCONNECT");
    hub.shard.receive(ChannelId(0), vec![(ConnectionId(member as u64), goodbye)]);
    assert!(hub.shard.work(hub.conditions.clone()).is_err());
}

#[test]
fn the_unacknowledged_messages_of_the_last_member_are_counted() {
    let mut hub = SingleShard::new();
    let member = add_member(&mut hub, 0);
    assert!(hub.publish("t", 1, 0));
    unsubscribe(&mut hub, member);
    hub.disconnect(member);
    assert_eq!(hub.drops, BTreeMap::from([(DropReason::SessionEnded, 1)]));
}

#[test]
fn a_message_with_qos_0_that_is_lost_with_its_member_is_counted() {
    let mut hub = SingleShard::new();
    let member = hub.connect(login("a", "1"));
    hub.execute(member, subscribe(FILTER, Qos::AtMostOnce));
    assert!(hub.publish("t", 1, 0));
    hub.reload();
    assert_eq!(hub.drops, BTreeMap::from([(DropReason::Offline, 1)]));
}

#[test]
fn a_review_takes_the_messages_back_from_any_number_of_lost_members() {
    let mut hub = SingleShard::new();
    let member = hub.add_subscriber(login("a", "member"), FILTER);
    hub.disconnect(member);
    assert!((0..50).all(|number| hub.publish("t", number, 0)));
    hub.wait(2);
    let rows = &mut hub.disk.rows;
    let group = rows.values().find_map(|row| match row {
        TopicRow::Member(record) => Some(record.group),
        _ => None,
    });
    let Some(TopicRow::Counters(mut counters)) = rows.remove(&ShardCounters::KEY) else { panic!() };
    // More than one turn can probe.
    for _ in 0..3000 {
        counters.last.0 += 1;
        let lost = counters.last;
        let address = MemberAddress { place: KeyHash(0), session: lost, subscription: lost };
        let record = MemberRecord { group: group.unwrap(), address, connection: lost, window: 1 };
        rows.insert(lost, TopicRow::Member(record));
    }
    let partition = PartitionId::Device(0);
    let (key, row) = counters.request_reviews(partition, &[partition], &PartitionLayout::new(1));
    rows.extend([(key, row), (ShardCounters::KEY, TopicRow::Counters(counters))]);
    hub.reload();
    let member = hub.connect(login("a", "member"));
    let mut received = hub.receive(member);
    received.sort_unstable();
    assert!(received.into_iter().eq(0..50));
    assert_eq!(hub.disk.rows.values().filter(|row| matches!(row, TopicRow::Member(_))).count(), 1);
}
