//! Changes of the leader in states that the simulation rarely reaches.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{PartitionLayout, RestoreTime};
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{forward, login, message, publish, subscribe};

fn retain(number: usize, qos: Qos) -> Operation {
    publish(TopicMessage { qos, retain: true, ..message("t", number, 0) }.into(), 0)
}

#[test]
fn a_replaced_retained_message_is_not_delivered_again() {
    let mut hub = SingleShard::new();
    // The offline session keeps only the row of the first message.
    let [online, offline] = ["1", "2"].map(|id| hub.add_subscriber(login("a", id), "t"));
    hub.disconnect(offline);
    hub.execute(0, retain(0, Qos::AtLeastOnce));
    hub.execute(0, retain(1, Qos::AtMostOnce));
    hub.wait(2);
    assert_eq!(hub.receive(online), [0, 1]);
    hub.reload();
    let client = hub.connect(login("a", "1"));
    assert!(hub.receive(client).is_empty());
}

#[test]
fn an_envelope_is_not_forwarded_again_without_the_later_ones() {
    let mut hub = SingleShard::new();
    hub.is_cut_off = true;
    hub.connections[0].submit(publish(message("stuck", 0, 0).into(), 0));
    assert!(hub.publish("t", 1, 0) && hub.publish("t", 2, 0));
    // Only the first message has a destination, which does not answer.
    let (mut routes, outbox) = (RouteTable::default(), hub.shard.outbox());
    let (partition, added) = (PartitionId::Device(0), vec![RouteKey::of_filter("stuck")]);
    routes.apply(&RouteChange { partition, added, is_complete: true, ..RouteChange::default() });
    let (last, _) = outbox.begin_preparing().unwrap();
    outbox.end_preparing(last);
    outbox.begin_forwards(&routes, &PartitionLayout::new(1), 1, usize::MAX);
    hub.add_subscriber(login("a", "1"), "t");
    hub.is_cut_off = false;
    hub.reload();
    let client = hub.connect(login("a", "1"));
    assert_ne!(hub.receive(client), [1]);
}

#[test]
fn a_shared_message_with_qos_0_reaches_no_second_member() {
    let mut hub = SingleShard::new();
    let first = hub.add_subscriber(login("a", "1"), "$share/g/t");
    hub.execute(0, retain(0, Qos::AtMostOnce));
    assert_eq!(hub.connections[first].waiting().len(), 1);
    hub.reload();
    let second = hub.add_subscriber(login("a", "2"), "$share/g/t");
    assert!(hub.receive(second).is_empty());
}

#[test]
fn after_a_split_a_suback_waits_for_the_join_in_the_outbox_of_the_parent() {
    let mut hub = SingleShard::new();
    let filter = "$share/g/t";
    hub.add_subscriber(login("a", "1"), filter);
    hub.wait(2);
    if let Some(TopicRow::Counters(counters)) = hub.disk.rows.get_mut(&ShardCounters::KEY) {
        counters.partition = PartitionId::Device(1);
    }
    hub.reload();
    let client = hub.connect(login("a", "1"));
    assert!(hub.execute(client, subscribe(filter, Qos::AtLeastOnce)).is_none());
    hub.shard.note_parent_flushed(Vec::new());
    hub.wait(1);
    assert!(hub.connections[client].has_completions());
}

#[test]
fn a_repeated_connect_does_not_revive_a_connection_that_was_taken_over() {
    for is_clean in [false, true] {
        let mut hub = SingleShard::new();
        hub.subscribe(0, "t");
        let will =
            Will { message: message("t", 7, 0).into(), delay_seconds: 0, expiry_seconds: None };
        let first = Login { will: Some(will), is_clean, ..login("a", "1") };
        let (old, new) =
            (hub.connect(first.clone()), hub.connect(Login { will: None, ..first.clone() }));
        hub.wait(2);
        // Its node has got none of the replies.
        hub.connections[old] = ConnectionState::new(first);
        hub.wait(2);
        hub.disconnect(old);
        assert_eq!(hub.connections[new].end_reason(), None);
        assert_eq!(hub.receive(0), [7]);
    }
}

#[test]
fn a_retained_message_follows_its_predecessor_to_a_partition_that_has_lost_its_route() {
    let (mut hub, mut routes, layout) =
        (SingleShard::new(), RouteTable::default(), PartitionLayout::new(1));
    let partition = PartitionId::Device(0);
    hub.is_cut_off = true;
    for number in 0..2 {
        hub.execute(0, publish(TopicMessage { retain: true, ..message("t", number, 0) }.into(), 0));
    }
    let outbox = hub.shard.outbox();
    for (serial, _) in outbox.begin_preparing().unwrap().1 {
        outbox.end_preparing(serial);
        outbox.begin_forwards(&routes, &layout, 1, usize::MAX);
        // Until this change, the partition gets all messages.
        routes.apply(&RouteChange {
            partition,
            revision: 0,
            added: Vec::new(),
            removed: Vec::new(),
            is_complete: true,
        });
    }
    outbox.end_forward(partition, outbox.round(), None);
    assert_eq!(outbox.begin_forwards(&routes, &layout, 1, usize::MAX)[0].envelopes.len(), 2);
}

#[test]
fn a_repeated_connect_does_not_revive_a_connection_that_was_lost() {
    let mut hub = SingleShard::new();
    let client = hub.connect(login("a", "1"));
    hub.reload();
    hub.connections[client] = ConnectionState::new(login("a", "1"));
    hub.wait(1);
    assert!(hub.connections[client].has_ended());
}

#[test]
fn a_late_forward_of_an_earlier_term_or_round_makes_no_envelope_get_skipped() {
    let mut hub = SingleShard::new();
    hub.subscribe(0, "t");
    for ((term, round), serial, postponed) in
        [((2, 2), 1, 0), ((1, 3), 4, 1), ((2, 1), 4, 1), ((2, 2), 2, 0), ((3, 1), 3, 0)]
    {
        hub.shard.accept(Forward { term, round, ..forward(PartitionId::Device(1), [serial]) });
        let commit = hub.shard.work(hub.conditions.clone()).unwrap();
        assert_eq!((commit.forwards[0].1.len(), commit.outputs.len()), (postponed, 1 - postponed));
    }
}

#[test]
fn after_two_histories_the_stored_serials_jump_once() {
    let (mut hub, time) = (SingleShard::new(), RestoreTime(UnixMs(1_800_000_000_000)));
    hub.add_subscriber(login("a", "1"), "t");
    let serials = [0, 1].map(|_| {
        hub.shard.skip_lost_serials(time, &PartitionLayout::new(1));
        hub.wait(1);
        hub.reload();
        let TopicRow::Counters(counters) = &hub.disk.rows[&ShardCounters::KEY] else { panic!() };
        counters.last.0 / 1000
    });
    assert_eq!(serials, [32_774_400_000; 2]);
}
