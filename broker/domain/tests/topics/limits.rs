//! The limits of a shard, and the messages that it drops.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::limits::{
    DELIVERY_IDENTIFIERS_MAX, SHARED_SUBSCRIPTIONS_MAX, WILDCARD_PATTERNS_MAX,
};
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{forward, login, message, publish, subscribe};

#[test]
fn sessions_are_limited_for_each_account() {
    let mut hub = SingleShard::new();
    hub.conditions.settings.sessions_max = 2;
    for (account, id, refusal) in [
        ("a", "1", None),
        ("a", "2", None),
        ("a", "3", Some(EndReason::OverQuota)),
        ("a", "1", None),
        ("b", "3", None),
        ("unknown", "1", Some(EndReason::NotAllowed)),
    ] {
        let client = hub.connect(login(account, id));
        assert_eq!(hub.connections[client].end_reason(), refusal, "{account} {id}");
        hub.disconnect(client);
    }
}

#[test]
fn subscriptions_are_limited_but_can_be_replaced() {
    for (prefix, max) in [("own", 60), ("$share/group", SHARED_SUBSCRIPTIONS_MAX)] {
        let mut hub = SingleShard::new();
        hub.conditions.settings.subscriptions_max = 60;
        let refused = (0..100)
            .find(|at| hub.subscribe(0, &format!("{prefix}/{at}")) == FilterOutcome::OverQuota);
        assert_eq!(refused, Some(max));
        assert_eq!(hub.subscribe(0, &format!("{prefix}/0")), FilterOutcome::Done);
    }
}

#[test]
fn an_account_leaves_memory_for_the_others_also_if_the_limit_shrinks() {
    for later_max in [100_000, 40_000] {
        let mut hub = SingleShard::new();
        hub.conditions.memory_max = 100_000;
        assert!((0..100).any(|at| hub.subscribe(0, &at.to_string()) == FilterOutcome::OverQuota));
        hub.conditions.memory_max = later_max;
        hub.add_subscriber(login("a", "1"), "t");
        assert_eq!(hub.subscribe(0, "t"), FilterOutcome::OverQuota);
    }
}

#[test]
fn an_account_does_not_get_its_excess_back() {
    let mut hub = SingleShard::new();
    hub.conditions.memory_max = 200_000;
    let fill = |hub: &mut SingleShard, client| {
        (0..1000)
            .take_while(|at| hub.subscribe(client, &at.to_string()) == FilterOutcome::Done)
            .count()
    };
    let clean = Login { expiry_seconds: 0, ..login("a", "1") };
    let first = hub.connect(clean.clone());
    let before = fill(&mut hub, first);
    hub.conditions.memory_max /= 2;
    hub.disconnect(first);
    let second = hub.connect(clean);
    assert!(fill(&mut hub, second) <= before / 2);
}

#[test]
fn the_journal_of_a_shard_with_little_memory_is_short() {
    let mut hub = SingleShard::new();
    hub.conditions.memory_max = 16 << 20;
    let client = hub.add_subscriber(login("a", "1"), "t");
    hub.disconnect(client);
    assert!((0..40).all(|number| hub.publish("t", number, 100_000)));
    // A body gets its own row when it leaves the journal.
    assert_eq!(hub.disk.bodies.borrow().len(), 33);
}

#[test]
fn each_drop_for_an_offline_session_is_counted() {
    for (qos, expires, is_clean, kept, reason) in [
        (Qos::AtLeastOnce, None, false, vec![2, 3, 4], DropReason::QueueFull),
        (Qos::AtMostOnce, None, false, vec![], DropReason::Offline),
        (Qos::AtLeastOnce, Some(RunningMs(1500)), false, vec![], DropReason::Expired),
        (Qos::AtLeastOnce, None, true, vec![], DropReason::SessionEnded),
    ] {
        let mut hub = SingleShard::new();
        hub.conditions.settings.offline_messages_max = 3;
        let client = hub.add_subscriber(login("a", "1"), "t");
        hub.disconnect(client);
        for number in 0..5 {
            hub.execute(
                0,
                publish(TopicMessage { qos, expires, ..message("t", number, 0) }.into(), 0),
            );
        }
        hub.wait(2);
        let client = hub.connect(Login { is_clean, ..login("a", "1") });
        assert_eq!(hub.receive(client), kept, "{reason:?}");
        assert_eq!(hub.drops.values().sum::<u64>(), 5 - kept.len() as u64, "{reason:?}");
        assert!(hub.drops.contains_key(&reason), "{reason:?}");
    }
}

#[test]
fn a_slow_subscriber_delays_nobody() {
    let mut hub = SingleShard::new();
    hub.conditions.settings.online_messages_max = 4;
    let [slow, fast] = ["slow", "fast"].map(|id| hub.add_subscriber(login("a", id), "t"));
    for number in 0..10 {
        assert!(hub.publish("t", number, 600_000));
        assert_eq!(hub.receive(fast), [number]);
    }
    assert_eq!(hub.receive(slow), [0, 1, 8, 9]);
    assert_eq!(hub.drops, [(DropReason::QueueFull, 6)].into());
}

#[test]
fn a_full_partition_drops_the_oldest_messages_of_the_largest_queues() {
    // The accounts that have a backlog of 100 KB, and the limit.
    for (accounts, bytes_max) in [("a", 90_000), ("a", 20_000), ("abcdefghij", 990_000)] {
        let mut hub = SingleShard::new();
        let small = ["a", "y"].map(|account| hub.add_subscriber(login(account, "small"), "small"));
        for account in accounts.chars().map(String::from) {
            let client = hub.add_subscriber(login(&account, "large"), &account);
            hub.disconnect(client);
            assert!((0..20).all(|number| hub.publish(&account, number, 5000)));
        }
        hub.wait(2);
        hub.publish("small", 0, 0);
        hub.conditions.settings.queued_bytes_max = bytes_max;
        hub.wait(10);

        assert_eq!(
            small.map(|client| hub.connections[client].end_reason()),
            [None; 2],
            "{bytes_max}"
        );
        let queued = hub.shard.figures().queued_messages - small.len();
        assert!((bytes_max / 2..=bytes_max).contains(&(queued * 5000)), "{queued} in {bytes_max}");
        assert_eq!(
            hub.drops,
            [(DropReason::PartitionFull, (accounts.len() * 20 - queued) as u64)].into()
        );
        let client = hub.connect(login("a", "large"));
        let kept = hub.receive(client);
        assert_eq!(kept, Vec::from_iter(20 - kept.len()..20));
    }
}

#[test]
fn a_session_ends_if_its_unacknowledged_messages_fill_the_partition() {
    let mut hub = SingleShard::new();
    hub.conditions.settings.queued_bytes_max = 100_000;
    let client = hub.add_subscriber(login("a", "1"), "t");
    hub.publish("t", 0, 200_000);
    hub.wait(2);
    assert_eq!(hub.connections[client].end_reason(), Some(EndReason::OverQuota));
}

#[test]
fn a_burst_for_many_subscribers_ends_no_session() {
    let mut hub = SingleShard::new();
    hub.conditions.memory_max = 1 << 20;
    for id in 0..50 {
        hub.add_subscriber(login("a", &id.to_string()), "t");
    }
    assert!((0..300).all(|number| hub.publish("t", number, 0)));
    assert!(hub.connections.iter().all(|state| state.end_reason().is_none()));
}

#[test]
fn publishers_wait_for_room_in_the_outbox_and_on_the_disk() {
    for (is_cut_off, is_disk_full, accepted) in [(true, false, 2), (false, true, 0)] {
        let mut hub = SingleShard::new();
        let client = hub.add_subscriber(login("a", "1"), "t");
        (hub.is_cut_off, hub.conditions.is_disk_full) = (is_cut_off, is_disk_full);
        assert_eq!((0..4).filter(|number| hub.publish("t", *number, 600_000)).count(), accepted);
        (hub.is_cut_off, hub.conditions.is_disk_full) = (false, false);
        hub.wait(1);
        assert_eq!(hub.receive(client), [0, 1, 2, 3]);
    }
}

#[test]
fn wills_cannot_fill_the_outbox_without_a_limit() {
    let mut hub = SingleShard::new();
    hub.is_cut_off = true;
    let will =
        Will { message: message("t", 0, 1 << 20).into(), delay_seconds: 0, expiry_seconds: None };
    assert!((0..100).any(|_| {
        let client = hub.connect(Login { will: Some(will.clone()), ..login("a", "1") });
        hub.disconnect(client);
        hub.connections[client].end_reason() == Some(EndReason::OverQuota)
    }));
    let other = hub.connect(login("b", "1"));
    assert!(hub.execute(other, publish(message("t", 0, 0).into(), 0)).is_some());
}

#[test]
fn packet_ids_wrap_around_but_wait_for_an_unacknowledged_one() {
    let mut hub = SingleShard::new();
    let client = hub.add_subscriber(login("a", "1"), "t");
    let operation = publish(message("t", 0, 0).into(), 0);
    for _ in 0..=u16::MAX {
        hub.connections[0].submit(operation.clone());
    }
    hub.wait(1);
    hub.connections[client].advance(true);
    assert_eq!(hub.receive(client).len(), usize::from(u16::MAX) - 1);
    hub.connections[client].acknowledge(1, Qos::AtLeastOnce);
    hub.wait(1);
    assert_eq!(hub.connections[client].waiting()[0].packet_id, 1);
}

#[test]
fn many_queues_of_one_account_do_not_displace_another_account() {
    let mut hub = SingleShard::new();
    let other = hub.add_subscriber(login("b", "1"), "other");
    for (id, count) in [8].into_iter().chain([2; 50]).enumerate() {
        let id = id.to_string();
        let client = hub.add_subscriber(login("a", &id), &id);
        hub.disconnect(client);
        assert!((0..count).all(|number| hub.publish(&id, number, 5000)));
    }
    hub.publish("other", 0, 0);
    hub.conditions.settings.queued_bytes_max = 500_000;
    hub.wait(10);
    assert_eq!(hub.connections[other].end_reason(), None);
    assert!(hub.shard.figures().queued_messages < 100);
}

#[test]
fn arrangements_of_wildcards_are_limited_for_each_account() {
    let mut hub = SingleShard::new();
    let filter = |bits: usize| String::from_iter((0..9).map(|at| ["a/", "+/"][bits >> at & 1]));
    let refused =
        (0..512).find(|bits| hub.subscribe(0, &filter(*bits)) == FilterOutcome::OverQuota);
    assert_eq!(refused, Some(WILDCARD_PATTERNS_MAX));
    hub.add_subscriber(login("a", "1"), &filter(WILDCARD_PATTERNS_MAX));
}

#[test]
fn a_subscription_waits_two_seconds_for_the_earlier_messages_of_its_client() {
    for (seconds, received) in [(1, vec![]), (3, vec![0])] {
        let mut hub = SingleShard::new();
        hub.is_cut_off = true;
        hub.publish("t", 0, 0);
        hub.execute(0, subscribe("t", Qos::AtLeastOnce));
        hub.wait(seconds);
        hub.is_cut_off = false;
        hub.wait(3);
        assert!(hub.connections[0].take_completion().is_some());
        assert_eq!(hub.receive(0), received);
    }
}

#[test]
fn large_wills_are_limited_for_each_account() {
    let mut hub = SingleShard::new();
    for (id, (account, bytes, refusal)) in [
        ("a", 1_100_000, None),
        ("a", 1_100_000, None),
        ("a", 2000, Some(EndReason::OverQuota)),
        ("a", 500, None),
        ("b", 2000, None),
    ]
    .into_iter()
    .enumerate()
    {
        let will =
            Will { message: message("t", 0, bytes).into(), delay_seconds: 9, expiry_seconds: None };
        let client = hub.connect(Login { will: Some(will), ..login(account, &id.to_string()) });
        assert_eq!(hub.connections[client].end_reason(), refusal, "{account} {bytes}");
    }
}

#[test]
fn the_identifiers_of_a_delivery_are_limited() {
    let mut hub = SingleShard::new();
    let all = (0..64).map(|bits| TopicSubscription {
        filter: String::from_iter((0..6).map(|at| ["a/", "+/"][bits >> at & 1])),
        identifier: Some(bits as u32 + 1),
        ..TopicSubscription::default()
    });
    hub.execute(0, Operation::Subscribe(all.collect()));
    hub.publish(&"a/".repeat(6), 0, 0);
    let details = hub.connections[0].waiting()[0].details.clone().unwrap();
    assert_eq!(details.identifiers.len(), DELIVERY_IDENTIFIERS_MAX);
}

#[test]
fn receivers_that_have_left_take_no_room() {
    let mut hub = SingleShard::new();
    hub.conditions.settings.queued_bytes_max = 1000;
    let clients =
        Vec::from_iter((0..100).map(|id| hub.add_subscriber(login("a", &id.to_string()), "t")));
    hub.publish("t", 0, 0);
    hub.wait(2);
    assert!(clients[1..].iter().all(|client| hub.receive(*client) == [0]));
    assert!(
        hub.disk
            .rows
            .values()
            .any(|row| matches!(row, TopicRow::Message(it) if it.list.len() <= 32))
    );
    hub.reload();
    let client = hub.connect(login("a", "0"));
    assert_eq!(hub.receive(client), [0]);
}

#[test]
fn the_forwards_of_all_partitions_share_the_budget_of_an_account() {
    let mut hub = SingleShard::new();
    hub.subscribe(0, "t");
    hub.conditions.lane_cost_max = 10_000;
    for source in PartitionId::devices(32) {
        hub.shard.accept(forward(source, 1..=100));
    }
    assert_eq!(hub.shard.work(hub.conditions).unwrap().forwards.len(), 32);
}

#[test]
fn an_account_loses_nothing_while_another_one_has_more() {
    for prefix in ["", "$share/g/"] {
        let mut hub = SingleShard::new();
        // Half of the small queues of `a` can belong to groups.
        let small = [("a", "", 2), ("a", prefix, 2)].repeat(25);
        for (id, (account, prefix, count)) in
            [("b", "", 70), ("a", "", 8)].into_iter().chain(small).enumerate()
        {
            let id = id.to_string();
            let client = hub.add_subscriber(login(account, &id), &format!("{prefix}{id}"));
            hub.disconnect(client);
            assert!((0..count).all(|number| hub.publish(&id, number, 5000)));
        }
        hub.conditions.settings.queued_bytes_max = 880_000;
        hub.wait(10);
        assert!(hub.drops.contains_key(&DropReason::PartitionFull));
        let client = hub.connect(login("b", "0"));
        assert_eq!(hub.receive(client).len(), 70, "{prefix}");
    }
}

#[test]
fn many_busy_sessions_of_one_account_do_not_delay_another_account() {
    let mut hub = SingleShard::new();
    let busy = Vec::from_iter((0..30).map(|id| hub.connect(login("a", &id.to_string()))));
    let other = hub.connect(login("b", "1"));
    for client in busy {
        let all = (0..1024).map(|at| TopicSubscription {
            filter: format!("{client}/{at}"),
            ..TopicSubscription::default()
        });
        hub.connections[client].submit(Operation::Subscribe(all.collect()));
    }
    hub.connections[other].submit(subscribe("t", Qos::AtLeastOnce));
    assert!((0..10).any(|_| hub.step() && hub.connections[other].has_completions()));
}

#[test]
fn reconnects_of_members_cannot_fill_the_outbox() {
    let mut hub = SingleShard::new();
    let mut client = hub.connect(login("a", "1"));
    for at in 0..SHARED_SUBSCRIPTIONS_MAX {
        hub.subscribe(client, &format!("$share/g/{at}"));
    }
    hub.is_cut_off = true;
    assert!((0..100).any(|_| {
        hub.disconnect(client);
        client = hub.connect(login("a", "1"));
        hub.connections[client].end_reason() == Some(EndReason::OverQuota)
    }));
}
