//! Metrics of leaders that move, and of the links to them.

use std::sync::LazyLock;

use ironhub_cluster::placement::MoveReason;
use metrics::{Counter, Unit, counter, describe_counter};

use crate::net::metrics::start;

const RESUMED: &str = "ironhub.sessions.resumed.total";
const MOVES: &str = "ironhub.leader.moves.total";
const LINK_BYTES: &str = "ironhub.link.bytes.total";

pub(super) fn describe() {
    describe_counter!(RESUMED, Unit::Count, "sessions that had to attach to a leader again");
    describe_counter!(MOVES, Unit::Count, "transfers of leaderships that this node has planned");
    describe_counter!(LINK_BYTES, Unit::Bytes, "requests and replies between nodes");
    start(RESUMED, "outcome", &["resumed", "closed", "timeout"]);
    start(MOVES, "reason", &["unfit", "unreachable", "operator", "balance"]);
    count_sent(0);
    count_received(0);
}

/// `outcome` is `resumed`, `closed` if the leader had ended the session, or `timeout` if there was no leader in time.
pub(crate) fn count_resume(outcome: &'static str) {
    counter!(RESUMED, "outcome" => outcome).increment(1);
}

pub(crate) fn count_move(reason: MoveReason) {
    let reason = match reason {
        MoveReason::Unfit => "unfit",
        MoveReason::Unreachable => "unreachable",
        MoveReason::Operator => "operator",
        MoveReason::Balance => "balance",
    };
    counter!(MOVES, "reason" => reason).increment(1);
}

pub(crate) fn count_sent(bytes: usize) {
    static SENT: LazyLock<Counter> = LazyLock::new(|| counter!(LINK_BYTES, "direction" => "sent"));
    SENT.increment(bytes as u64);
}

pub(crate) fn count_received(bytes: usize) {
    static RECEIVED: LazyLock<Counter> =
        LazyLock::new(|| counter!(LINK_BYTES, "direction" => "received"));
    RECEIVED.increment(bytes as u64);
}
