//! Metrics of the frontend for adapters. Sessions of its devices are also counted as `protocol="gateway"` in
//! [`crate::metrics::device`].

use std::collections::HashMap;

use crate::net::metrics::start;
use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

/// Open streams of adapters.
pub const STREAMS: &str = "ironhub.gateway.streams";
/// Streams that adapters have opened since the hub started.
pub const OPENED: &str = "ironhub.gateway.opened.total";
/// Ended streams, by reason.
pub const CLOSED: &str = "ironhub.gateway.closed.total";
/// Refused logins of adapters, by error.
pub const LOGINS_REFUSED: &str = "ironhub.gateway.logins.refused.total";
/// Requests of adapters, by operation.
pub const REQUESTS: &str = "ironhub.gateway.requests.total";
/// Refused requests of adapters, by error.
pub const REFUSED: &str = "ironhub.gateway.refused.total";

pub(crate) fn describe() {
    describe_gauge!(STREAMS, Unit::Count, "open streams of adapters");
    describe_counter!(OPENED, Unit::Count, "opened streams of adapters");
    describe_counter!(CLOSED, Unit::Count, "ended streams of adapters");
    describe_counter!(LOGINS_REFUSED, Unit::Count, "refused logins of adapters");
    describe_counter!(REQUESTS, Unit::Count, "requests of adapters");
    describe_counter!(REFUSED, Unit::Count, "refused requests of adapters");
    counter!(OPENED).increment(0);
    start(CLOSED, "reason", &["disconnect", "malformed", "write_stalled"]);
    start(LOGINS_REFUSED, "error", &["IotHubUnauthorized"]);
    start(REQUESTS, "operation", &["attach", "detach", "telemetry"]);
    start(REFUSED, "error", &["IotHubUnauthorized"]);
}

pub(super) fn count_close(reason: &'static str) {
    counter!(CLOSED, "reason" => reason).increment(1);
}

pub(super) fn count_refused_login(error: &'static str) {
    counter!(LOGINS_REFUSED, "error" => error).increment(1);
}

/// Counts the requests of a stream. Finding a counter by its name takes longer than to count.
#[derive(Default)]
pub(super) struct RequestCounters(HashMap<&'static str, Counter>);

impl RequestCounters {
    pub(super) fn count(&mut self, operation: &'static str) {
        let counter = self.0.entry(operation);
        counter.or_insert_with(|| counter!(REQUESTS, "operation" => operation)).increment(1);
    }
}

pub(super) fn count_refusal(error: &'static str) {
    counter!(REFUSED, "error" => error).increment(1);
}

/// Counts a stream while it exists.
pub(super) struct OpenStream(Gauge);

impl OpenStream {
    pub(super) fn new() -> Self {
        let streams = gauge!(STREAMS);
        streams.increment(1.0);
        counter!(OPENED).increment(1);
        Self(streams)
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}
