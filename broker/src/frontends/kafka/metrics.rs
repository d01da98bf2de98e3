//! Metrics of the Kafka frontend.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use super::connection::CloseCause;
use crate::net::metrics::start;

const CONNECTIONS: &str = "ironhub.kafka.connections";
const CLOSED: &str = "ironhub.kafka.connections.closed.total";
const FETCHED: &str = "ironhub.kafka.events.fetched.total";

pub(crate) fn describe() {
    describe_gauge!(CONNECTIONS, Unit::Count, "Kafka connections with a login");
    describe_counter!(CLOSED, Unit::Count, "closed Kafka connections, by reason");
    describe_counter!(FETCHED, Unit::Count, "events sent to Kafka clients");
    gauge!(CONNECTIONS).increment(0);
    count_events(0);
    start(CLOSED, "reason", &CloseCause::LABELS);
}

/// Counts a connection until the result is dropped.
pub(super) fn count_connection() -> impl Drop {
    gauge!(CONNECTIONS).increment(1);
    scopeguard::guard((), |()| gauge!(CONNECTIONS).decrement(1))
}

pub(super) fn count_close(reason: &'static str) {
    counter!(CLOSED, "reason" => reason).increment(1);
}

pub(super) fn count_events(events: usize) {
    counter!(FETCHED).increment(events as u64);
}
