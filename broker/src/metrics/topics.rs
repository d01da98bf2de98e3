//! Metrics of free topics. Each node counts for the partitions that it leads, so the sum over all nodes is that of the hub.

use std::sync::LazyLock;
use std::time::Duration;

use ironhub_domain::topics::{Commit, DropReason, Outbox, RetainedUsage, Serial, ShardFigures};
use metrics::{
    Counter, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    histogram,
};

use crate::net::metrics::start;

const PUBLISHED: &str = "ironhub.topics.published.total";
const DELIVERED: &str = "ironhub.topics.delivered.total";
const DROPPED: &str = "ironhub.topics.dropped.total";
const RETAINED: &str = "ironhub.topics.retained.messages";
const RETAINED_BYTES: &str = "ironhub.topics.retained.bytes";
const STALLED: &str = "ironhub.topics.stalled.partitions";
const SLICE_WAIT: &str = "ironhub.topics.slice.wait.seconds";

/// A busy shard always has undistributed messages, but none of them stays for this long.
const STALL_SECONDS: u32 = 10;

type Figure = fn(&ShardFigures) -> usize;

const GAUGES: [(&str, &str, Figure); 5] = [
    ("ironhub.topics.sessions", "sessions on free topics, connected or not", |it| it.sessions),
    ("ironhub.topics.connections", "connected sessions on free topics", |it| it.connections),
    ("ironhub.topics.subscriptions", "subscriptions to free topics", |it| it.subscriptions),
    (
        "ironhub.topics.queued.messages",
        "messages that wait for a session or for its acknowledgement",
        |it| it.queued_messages,
    ),
    (
        "ironhub.topics.undistributed.messages",
        "accepted messages that have not reached all partitions of their subscribers",
        |it| it.undistributed_messages,
    ),
];

pub(super) fn describe() {
    describe_counter!(PUBLISHED, Unit::Count, "stored messages of free topics, including wills");
    describe_counter!(
        DELIVERED,
        Unit::Count,
        "messages of free topics that were sent to subscribers"
    );
    describe_counter!(
        DROPPED,
        Unit::Count,
        "accepted messages that a subscriber or a route will not get, by reason"
    );
    describe_gauge!(RETAINED, "retained messages");
    describe_gauge!(RETAINED_BYTES, Unit::Bytes, "size of the retained messages");
    describe_gauge!(STALLED, "partitions with a message that has been undistributed for 10 s");
    gauge!(STALLED).set(0);
    describe_histogram!(
        SLICE_WAIT,
        Unit::Seconds,
        "time for which the work of busy accounts in a partition has waited for a time slice"
    );
    for (name, description, _) in GAUGES {
        describe_gauge!(name, description);
        gauge!(name).set(0);
    }
    start(DROPPED, "reason", &DropReason::ALL.map(DropReason::label));
    count_commit(&Commit::default());
    count_delivered(0);
    set_retained(RetainedUsage::default());
}

pub(crate) fn count_commit(commit: &Commit) {
    static COUNTER: LazyLock<Counter> = LazyLock::new(|| counter!(PUBLISHED));
    COUNTER.increment(commit.published);
    commit.drops.iter().for_each(|(reason, count)| count_drops(*reason, *count));
}

pub(crate) fn count_delivered(count: u64) {
    static COUNTER: LazyLock<Counter> = LazyLock::new(|| counter!(DELIVERED));
    COUNTER.increment(count);
}

pub(crate) fn record_slice_wait(time: Duration) {
    static HISTOGRAM: LazyLock<Histogram> = LazyLock::new(|| histogram!(SLICE_WAIT));
    HISTOGRAM.record(time);
}

pub(crate) fn count_drops(reason: DropReason, count: u64) {
    counter!(DROPPED, "reason" => reason.label()).increment(count);
}

pub(crate) fn set_retained(usage: RetainedUsage) {
    gauge!(RETAINED).set(usage.messages as f64);
    gauge!(RETAINED_BYTES).set(usage.bytes as f64);
}

/// The part of one shard in the gauges, until it is dropped.
#[derive(Default)]
pub(crate) struct ShardGauges(ShardFigures);

impl ShardGauges {
    pub(crate) fn set(&mut self, figures: ShardFigures) {
        let before = std::mem::replace(&mut self.0, figures);
        for (name, _, read) in GAUGES.into_iter().filter(|_| figures != before) {
            gauge!(name).increment(read(&figures) as f64 - read(&before) as f64);
        }
    }
}

impl Drop for ShardGauges {
    fn drop(&mut self) {
        self.set(ShardFigures::default());
    }
}

/// Counts a shard as stalled while a message stays in its outbox.
#[derive(Default)]
pub(crate) struct StallGauge {
    awaited: Serial,
    seconds: u32,
}

impl StallGauge {
    /// Must be called once per second.
    pub(crate) fn observe(&mut self, outbox: &Outbox) {
        if outbox.is_flushed(self.awaited) {
            *self = Self { awaited: outbox.last(), seconds: 0 };
            return;
        }
        self.seconds += 1;
        if self.seconds == STALL_SECONDS {
            gauge!(STALLED).increment(1.0);
        }
    }
}

impl Drop for StallGauge {
    fn drop(&mut self) {
        if self.seconds >= STALL_SECONDS {
            gauge!(STALLED).decrement(1.0);
        }
    }
}
