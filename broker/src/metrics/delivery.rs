//! Metrics of message routing by endpoint. A hub has at most ten endpoints.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const DELIVERED: &str = "ironhub.routing.delivered.total";
const RETRIED: &str = "ironhub.routing.retried.total";
const DEAD_LETTERED: &str = "ironhub.routing.dead_lettered.total";
const DROPPED: &str = "ironhub.routing.dropped.total";
const BACKLOG: &str = "ironhub.routing.backlog";
const PAUSED: &str = "ironhub.routing.paused";

pub(super) fn describe() {
    describe_counter!(DELIVERED, Unit::Count, "messages delivered to an endpoint");
    describe_counter!(RETRIED, Unit::Count, "failed deliveries to an endpoint");
    describe_counter!(
        DEAD_LETTERED,
        Unit::Count,
        "undeliverable messages sent to the dead letter endpoint"
    );
    describe_counter!(DROPPED, Unit::Count, "undeliverable messages that were dropped");
    describe_gauge!(BACKLOG, Unit::Count, "messages waiting for delivery to an endpoint");
    describe_gauge!(PAUSED, "1 while an endpoint is paused");
}

/// Lets the counters of an endpoint start with 0, so that alerts notice the first event.
pub(crate) fn init_counters(endpoint: &str) {
    for counted in [DELIVERED, RETRIED, DEAD_LETTERED, DROPPED] {
        counter!(counted, "endpoint" => endpoint.to_owned()).increment(0);
    }
}

pub(crate) fn count_delivered(endpoint: &str, count: u64) {
    counter!(DELIVERED, "endpoint" => endpoint.to_owned()).increment(count);
}

pub(crate) fn count_retried(endpoint: &str) {
    counter!(RETRIED, "endpoint" => endpoint.to_owned()).increment(1);
}

pub(crate) fn count_dead_lettered(endpoint: &str, count: u64) {
    counter!(DEAD_LETTERED, "endpoint" => endpoint.to_owned()).increment(count);
}

pub(crate) fn count_dropped(endpoint: &str, count: u64) {
    counter!(DROPPED, "endpoint" => endpoint.to_owned()).increment(count);
}

pub(crate) fn backlog(endpoint: &str, count: u64) {
    gauge!(BACKLOG, "endpoint" => endpoint.to_owned()).set(count as f64);
}

pub(crate) fn set_paused(endpoint: &str, is_paused: bool) {
    gauge!(PAUSED, "endpoint" => endpoint.to_owned()).set(u8::from(is_paused));
}
