//! Metrics of the MQTT frontend.

use std::sync::OnceLock;
use std::time::Duration;

use crate::net::metrics::start;
use ironhub_wire::mqtt::reason::ReasonCode;
use metrics::{Counter, Histogram, Unit, counter, describe_counter, describe_histogram, histogram};

/// Connections that ended after CONNECT was accepted, by reason.
pub const CLOSED: &str = "ironhub.mqtt.closed.total";
/// Refused connections, by CONNACK code or error.
pub const REFUSED: &str = "ironhub.mqtt.refused.total";
/// Accepted PUBLISH packets, by QoS.
pub const PUBLISHES: &str = "ironhub.mqtt.publishes.total";
/// PUBLISH packets that were refused without closing their connection, by reason.
pub const REFUSED_PUBLISHES: &str = "ironhub.mqtt.refused.publishes.total";
/// Batches passed to device actors: one for each read with at least one PUBLISH.
pub const BATCHES: &str = "ironhub.mqtt.batches.total";
/// Time from passing a batch to the device actor to its PUBACKs.
pub const ACK_SECONDS: &str = "ironhub.mqtt.ack.seconds";

pub(crate) fn describe() {
    describe_counter!(CLOSED, Unit::Count, "ended MQTT connections");
    describe_counter!(REFUSED, Unit::Count, "refused MQTT connections");
    describe_counter!(PUBLISHES, Unit::Count, "accepted PUBLISH packets");
    describe_counter!(BATCHES, Unit::Count, "batches of received PUBLISH packets");
    start(CLOSED, "reason", &["disconnect", "end_of_stream", "keep_alive"]);
    start(REFUSED, "reason", &["3", "5", "malformed"]);
    describe_counter!(
        REFUSED_PUBLISHES,
        Unit::Count,
        "PUBLISH packets that were refused on a connection that stayed open"
    );
    start(REFUSED_PUBLISHES, "reason", &["not_allowed", "quota", "invalid"]);
    start(PUBLISHES, "qos", &["0", "1"]);
    counter!(BATCHES).increment(0);
    describe_histogram!(ACK_SECONDS, Unit::Seconds, "time from receiving a batch to its PUBACKs");
}

pub(super) fn count_close(reason: &'static str) {
    counter!(CLOSED, "reason" => reason).increment(1);
}

pub(super) fn count_refusal(reason: &'static str) {
    counter!(REFUSED, "reason" => reason).increment(1);
}

pub(super) fn count_refused_publish(code: ReasonCode) {
    let reason = match code {
        ReasonCode::NOT_AUTHORIZED => "not_allowed",
        ReasonCode::QUOTA_EXCEEDED => "quota",
        _ => "invalid",
    };
    counter!(REFUSED_PUBLISHES, "reason" => reason).increment(1);
}

/// Label for a CONNACK code. It is that of MQTT 3.1.1 in both versions.
pub(super) fn code_label(code: ReasonCode) -> &'static str {
    match code.return_code() {
        1 => "1",
        2 => "2",
        3 => "3",
        _ => "5",
    }
}

struct Published {
    qos0: Counter,
    qos1: Counter,
    batches: Counter,
}

pub(super) fn record_batch(messages: usize, to_acknowledge: usize) {
    static HANDLES: OnceLock<Published> = OnceLock::new();
    let handles = HANDLES.get_or_init(|| Published {
        qos0: counter!(PUBLISHES, "qos" => "0"),
        qos1: counter!(PUBLISHES, "qos" => "1"),
        batches: counter!(BATCHES),
    });
    handles.qos0.increment((messages - to_acknowledge) as u64);
    handles.qos1.increment(to_acknowledge as u64);
    handles.batches.increment(1);
}

pub(super) fn record_ack_time(after: Duration) {
    static HANDLE: OnceLock<Histogram> = OnceLock::new();
    HANDLE.get_or_init(|| histogram!(ACK_SECONDS)).record(after.as_secs_f64());
}
