//! The memory for messages between partitions does not grow with the square of their number.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::PartitionLayout;
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{forward, login, message, publish};

const PARTITIONS: u32 = 64;
const BYTES_MAX: usize = 2 << 20;

/// A shard whose messages all partitions need, because none has stored its routes.
struct Source(SingleShard);

impl Source {
    fn new() -> Self {
        let mut hub = SingleShard::new();
        hub.is_cut_off = true;
        let mut source = Self(hub);
        source.begin_calls();
        source
    }

    /// Returns the number of messages that the shard has accepted.
    fn publish(&mut self, account: &str, count: usize, padding: usize) -> usize {
        let client = self.0.connect(login(account, "1"));
        let operation = || publish(message("t", 0, padding).into(), 0);
        (0..count).take_while(|_| self.0.execute(client, operation()).is_some()).count()
    }

    fn begin_calls(&mut self) -> Vec<Forward> {
        let outbox = self.0.shard.outbox();
        while let Some((last, _)) = outbox.begin_preparing() {
            outbox.end_preparing(last);
        }
        let layout = PartitionLayout::new(PARTITIONS);
        outbox.begin_forwards(&RouteTable::default(), &layout, 1, BYTES_MAX)
    }

    fn end_calls(&mut self, calls: &[Forward], postponed: Option<Vec<Serial>>) {
        for call in calls {
            self.0.shard.outbox().end_forward(call.destination, call.round, postponed.clone());
        }
    }
}

fn bytes_of(calls: &[Forward]) -> usize {
    calls.iter().flat_map(|call| &call.envelopes).map(|envelope| envelope.content.size()).sum()
}

fn has(call: &Forward, serial: Serial) -> bool {
    call.envelopes.iter().any(|envelope| envelope.serial == serial)
}

fn destinations_of(calls: &[Forward]) -> Vec<PartitionId> {
    calls.iter().map(|call| call.destination).collect()
}

#[test]
fn the_calls_of_a_shard_share_one_limit_and_deliver_everything() {
    for padding in [0, 10_000, 100_000, 1_000_000] {
        let mut source = Source::new();
        let published: usize =
            ["a", "b", "c"].iter().map(|account| source.publish(account, 500, padding)).sum();
        let mut delivered = 0;
        while let calls @ [_, ..] = &source.begin_calls()[..] {
            assert!(bytes_of(calls) < 2 * BYTES_MAX, "{} with {padding}", bytes_of(calls));
            delivered += calls.iter().map(|call| call.envelopes.len()).sum::<usize>();
            source.end_calls(calls, Some(Vec::new()));
        }
        assert_eq!(delivered, published * PARTITIONS as usize);
    }
}

#[test]
fn the_destinations_of_a_message_count_for_its_account() {
    let accepted = Source::new().publish("a", 10_000, 0);
    let entries_bytes = accepted * PARTITIONS as usize * size_of::<(Serial, Lane)>();
    assert!(entries_bytes < 1 << 20, "{accepted}");
}

#[test]
fn a_message_passes_the_small_and_the_large_ones_of_another_account() {
    for padding in [0, 16_000, 33_000] {
        let mut source = Source::new();
        source.publish("a", 500, padding);
        source.publish("b", 1, 0);
        let (last, calls) = (source.0.shard.outbox().last(), source.begin_calls());
        assert_eq!(calls.iter().filter(|call| has(call, last)).count(), PARTITIONS as usize);
    }
}

#[test]
fn destinations_that_fail_get_no_large_message_until_they_answer() {
    let mut source = Source::new();
    source.publish("a", 1, 1_000_000);
    let failed = source.begin_calls();
    source.end_calls(&failed, None);
    let (empty, others): (Vec<_>, Vec<_>) =
        source.begin_calls().into_iter().partition(|call| call.envelopes.is_empty());
    assert_eq!(destinations_of(&empty), destinations_of(&failed));
    assert_eq!(others.len(), failed.len());
    source.end_calls(&empty, Some(Vec::new()));
    source.end_calls(&others, Some(Vec::new()));
    assert_eq!(destinations_of(&source.begin_calls()), destinations_of(&failed));
}

#[test]
fn later_large_messages_leave_room_for_the_oldest_one() {
    let mut source = Source::new();
    source.publish("a", 1, 1_000_000);
    let oldest = source.0.shard.outbox().last();
    source.publish("b", 1, 1_000_000);
    // The first destinations get the later message, and keep their calls open.
    let first = source.begin_calls();
    source.end_calls(&first, Some(Vec::new()));
    let mut reached = first.iter().filter(|call| has(call, oldest)).count();
    loop {
        let calls = Vec::from_iter(source.begin_calls().into_iter().filter(|it| has(it, oldest)));
        if calls.is_empty() {
            return assert_eq!(reached, PARTITIONS as usize);
        }
        reached += calls.len();
        source.end_calls(&calls, Some(Vec::new()));
    }
}

#[test]
fn a_new_round_waits_for_the_running_call_to_a_destination() {
    let mut source = Source::new();
    source.publish("a", 1, 0);
    let running = source.begin_calls();
    source.0.shard.outbox().pause(vec![Lane(1)]);
    assert!(source.begin_calls().is_empty());
    source.end_calls(&running, Some(Vec::new()));
    assert_eq!(source.begin_calls().len(), running.len());
}

#[test]
fn a_shard_knows_the_sources_whose_forwards_wait() {
    let (mut hub, source) = (SingleShard::new(), PartitionId::Device(1));
    hub.shard.accept(forward(source, [1]));
    assert!(hub.shard.has_forward_from(source));
    assert!(!hub.shard.has_forward_from(PartitionId::Device(2)));
    hub.step();
    assert!(!hub.shard.has_forward_from(source));
}

#[test]
fn a_call_with_only_backlogs_may_wait_until_another_account_needs_its_destination() {
    let mut source = Source::new();
    source.publish("a", 100, 0);
    let calls = source.begin_calls();
    assert!(calls.iter().all(|call| call.may_wait));
    for (account, urgent) in [("a", 0), ("b", PARTITIONS as usize), ("c", 0)] {
        source.publish(account, 1, 0);
        assert!(source.begin_calls().is_empty());
        assert_eq!(source.0.shard.outbox().take_urgent().len(), urgent, "{account}");
    }
    source.end_calls(&calls, Some(Vec::new()));
    assert!(source.begin_calls().iter().all(|call| !call.may_wait));
}

#[test]
fn a_postponed_message_is_a_backlog() {
    let mut source = Source::new();
    source.publish("a", 1, 0);
    let (last, calls) = (source.0.shard.outbox().last(), source.begin_calls());
    assert!(calls.iter().all(|call| !call.may_wait));
    source.end_calls(&calls, Some(vec![last]));
    assert!(source.begin_calls().iter().all(|call| call.may_wait));
}

#[test]
fn a_new_round_ends_the_wait_of_the_running_calls() {
    let mut source = Source::new();
    source.publish("a", 100, 0);
    let calls = source.begin_calls();
    source.0.shard.outbox().pause(vec![Lane(1)]);
    assert_eq!(source.0.shard.outbox().take_urgent(), destinations_of(&calls));
}

#[test]
fn the_large_messages_of_one_account_leave_room_for_those_of_another() {
    for padding in [50_000, 1_000_000] {
        let mut source = Source::new();
        source.publish("a", 20, padding);
        assert!(!source.begin_calls().is_empty());
        source.publish("b", 1, 50_000);
        let last = source.0.shard.outbox().last();
        assert!(source.begin_calls().iter().any(|call| has(call, last)), "{padding}");
    }
}
