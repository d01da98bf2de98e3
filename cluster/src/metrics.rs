//! Metrics of this crate. Names start with `ironhub.raft.`; labels have few values.

use std::sync::OnceLock;

use metrics::{
    Counter, Gauge, Histogram, Unit, describe_counter, describe_gauge, describe_histogram,
};

use crate::partition::ProposeError;

/// Log entries proposed by this node.
pub const ENTRIES: &str = "ironhub.raft.entries.total";
/// Commands in a proposed entry.
pub const ENTRY_COMMANDS: &str = "ironhub.raft.entry.commands";
/// Duration of a synced log write.
pub const WRITE_SECONDS: &str = "ironhub.raft.write.seconds";
/// Duration of one apply round of one group.
pub const APPLY_SECONDS: &str = "ironhub.raft.apply.seconds";
/// Proposals that were refused, by `kind`.
pub const REFUSED: &str = "ironhub.raft.refused.total";
/// Leaderships that this node won.
pub const ELECTIONS: &str = "ironhub.raft.elections.total";
/// Snapshots that replicas of this node installed.
pub const SNAPSHOTS: &str = "ironhub.raft.snapshots.total";
/// Bytes of snapshot rows that replicas of this node fetched.
pub const SNAPSHOT_BYTES: &str = "ironhub.raft.snapshot.bytes.total";
/// Replicas of this node that stopped because of an error.
pub const REPLICA_FAILURES: &str = "ironhub.raft.replica.failures.total";
/// Messages from other nodes that were dropped because the inbox was full.
pub const MESSAGES_DROPPED: &str = "ironhub.raft.messages.dropped.total";
/// Log entries that the slowest active follower of a group led by this node lacks.
pub const LAG: &str = "ironhub.raft.lag.entries";

struct Handles {
    entries: Counter,
    entry_commands: Histogram,
    write_seconds: Histogram,
    apply_seconds: Histogram,
    elections: Counter,
    snapshots: Counter,
    snapshot_bytes: Counter,
    replica_failures: Counter,
    messages_dropped: Counter,
    lag: Gauge,
}

static HANDLES: OnceLock<Handles> = OnceLock::new();

/// Registers the metrics with the recorder of the process. The recorder must be installed before the first node
/// starts; later calls change nothing.
pub fn describe() {
    handles();
}

fn handles() -> &'static Handles {
    HANDLES.get_or_init(|| {
        describe_counter!(ENTRIES, Unit::Count, "Log entries proposed by this node");
        describe_histogram!(ENTRY_COMMANDS, Unit::Count, "Commands in a proposed log entry");
        describe_histogram!(WRITE_SECONDS, Unit::Seconds, "Duration of a synced log write");
        describe_histogram!(APPLY_SECONDS, Unit::Seconds, "Duration of one apply round");
        describe_counter!(REFUSED, Unit::Count, "Proposals that were refused, by kind");
        describe_counter!(ELECTIONS, Unit::Count, "Elections that this node won");
        describe_counter!(SNAPSHOTS, Unit::Count, "Snapshots installed by replicas of this node");
        describe_counter!(SNAPSHOT_BYTES, Unit::Bytes, "Bytes of fetched snapshots");
        describe_counter!(REPLICA_FAILURES, Unit::Count, "Replicas that stopped with an error");
        describe_counter!(
            MESSAGES_DROPPED,
            Unit::Count,
            "Messages of other nodes that were dropped"
        );
        describe_gauge!(LAG, Unit::Count, "Log entries that the slowest active follower lacks");
        for error in [ProposeError::Busy, ProposeError::StorageFull, ProposeError::OutcomeUnknown] {
            metrics::counter!(REFUSED, "kind" => error.kind()).increment(0);
        }
        Handles {
            entries: metrics::counter!(ENTRIES),
            entry_commands: metrics::histogram!(ENTRY_COMMANDS),
            write_seconds: metrics::histogram!(WRITE_SECONDS),
            apply_seconds: metrics::histogram!(APPLY_SECONDS),
            elections: metrics::counter!(ELECTIONS),
            snapshots: metrics::counter!(SNAPSHOTS),
            snapshot_bytes: metrics::counter!(SNAPSHOT_BYTES),
            replica_failures: metrics::counter!(REPLICA_FAILURES),
            messages_dropped: metrics::counter!(MESSAGES_DROPPED),
            lag: metrics::gauge!(LAG),
        }
    })
}

pub(crate) fn count_entry(commands: usize) {
    let handles = handles();
    handles.entries.increment(1);
    handles.entry_commands.record(commands as f64);
}

pub(crate) fn record_log_write(seconds: f64) {
    handles().write_seconds.record(seconds);
}

pub(crate) fn record_apply_round(seconds: f64) {
    handles().apply_seconds.record(seconds);
}

pub(crate) fn count_refusal(error: &ProposeError) {
    metrics::counter!(REFUSED, "kind" => error.kind()).increment(1);
}

pub(crate) fn count_election() {
    handles().elections.increment(1);
}

pub(crate) fn count_snapshot() {
    handles().snapshots.increment(1);
}

pub(crate) fn count_snapshot_bytes(bytes: usize) {
    handles().snapshot_bytes.increment(bytes as u64);
}

pub(crate) fn count_replica_failure() {
    handles().replica_failures.increment(1);
}

pub(crate) fn count_dropped_messages(count: usize) {
    handles().messages_dropped.increment(count as u64);
}

pub(crate) fn set_lag(entries: u64) {
    handles().lag.set(entries as f64);
}
