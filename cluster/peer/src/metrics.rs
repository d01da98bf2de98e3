//! Metrics of this crate. Names start with `ironhub.peer.`; labels have few values.

use std::sync::Once;

use ironhub_cluster::NodeId;
use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

use crate::lane::Lane;

/// Open connections to each peer, by `peer` and `lane`.
const CONNECTIONS: &str = "ironhub.peer.connections";
/// Bytes of Raft messages, by `peer`.
const SENT_BYTES: &str = "ironhub.peer.sent.bytes.total";
const RECEIVED_BYTES: &str = "ironhub.peer.received.bytes.total";
/// Raft messages that were not sent, by `peer` and `lane`.
const DROPPED: &str = "ironhub.peer.messages.dropped.total";
/// Calls to other members, by `outcome`.
const CALLS: &str = "ironhub.peer.calls.total";
/// Requests of new nodes to join, by `outcome`.
const JOIN_ATTEMPTS: &str = "ironhub.peer.join.attempts.total";

/// Registers the metrics with the recorder of the process, which must be installed before.
pub(crate) fn describe() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        describe_gauge!(CONNECTIONS, Unit::Count, "Open connections to other nodes");
        describe_counter!(SENT_BYTES, Unit::Bytes, "Raft messages sent to other nodes");
        describe_counter!(RECEIVED_BYTES, Unit::Bytes, "Raft messages received from other nodes");
        describe_counter!(
            DROPPED,
            Unit::Count,
            "Raft messages dropped because a node was not connected or too slow"
        );
        describe_counter!(CALLS, Unit::Count, "Calls to other nodes");
        describe_counter!(JOIN_ATTEMPTS, Unit::Count, "Requests of new nodes to join");
        for (name, outcomes) in
            [(CALLS, ["ok", "failed"]), (JOIN_ATTEMPTS, ["accepted", "refused"])]
        {
            for outcome in outcomes {
                counter!(name, "outcome" => outcome).increment(0);
            }
        }
    });
}

/// Metrics of one peer and lane.
pub(crate) struct LaneMetrics {
    connections: Gauge,
    sent: Counter,
    received: Counter,
}

impl LaneMetrics {
    pub(crate) fn new(peer: NodeId, lane: Lane) -> Self {
        count_dropped(peer, lane, 0);
        let peer = peer.0.to_string();
        Self {
            connections: gauge!(CONNECTIONS, "peer" => peer.clone(), "lane" => lane.name()),
            sent: counter!(SENT_BYTES, "peer" => peer.clone()),
            received: counter!(RECEIVED_BYTES, "peer" => peer),
        }
    }

    pub(crate) fn count_connection(&self) -> OpenConnection {
        self.connections.increment(1);
        OpenConnection(self.connections.clone())
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent.increment(bytes as u64);
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.received.increment(bytes as u64);
    }
}

/// Counts as a connection until it is dropped.
pub(crate) struct OpenConnection(Gauge);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

pub(crate) fn count_dropped(peer: NodeId, lane: Lane, messages: usize) {
    counter!(DROPPED, "peer" => peer.0.to_string(), "lane" => lane.name())
        .increment(messages as u64);
}

pub(crate) fn count_call(outcome: &'static str) {
    counter!(CALLS, "outcome" => outcome).increment(1);
}

pub(crate) fn count_join_attempt(outcome: &'static str) {
    counter!(JOIN_ATTEMPTS, "outcome" => outcome).increment(1);
}
