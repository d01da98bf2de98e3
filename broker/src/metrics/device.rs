//! Metrics of devices: sessions, messages and errors.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::net::metrics::start;
use ironhub_domain::HubError;
use ironhub_domain::c2d::Settlement;
use ironhub_domain::device_log::Cause;
use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

/// D2C messages that were acknowledged after they were committed and applied.
pub const D2C_ACCEPTED: &str = "ironhub.d2c.accepted.total";
const RATE_LIMITED: &str = "ironhub.d2c.rate_limited.total";
/// D2C messages refused, by error.
pub const D2C_REFUSED: &str = "ironhub.d2c.refused.total";
/// Messages and events that were dropped because they match no route.
pub const UNROUTED: &str = "ironhub.routing.unrouted.total";
/// Number of devices with a live session on this node.
pub const CONNECTED: &str = "ironhub.devices.connected";
/// Number of device actors in memory.
pub const ACTIVE: &str = "ironhub.devices.active";
/// Accepted logins, by protocol: sessions of devices, tokens of services over AMQP, and HTTPS requests.
pub const CONNECTS: &str = "ironhub.connects.total";
/// Refused logins, by protocol and error.
pub const CONNECTS_REFUSED: &str = "ironhub.connects.refused.total";
/// Problems that were written to the device log, by cause.
pub const PROBLEMS: &str = "ironhub.device.problems.total";
/// Sessions closed because of a newer session of the same device.
pub const TAKEOVERS: &str = "ironhub.takeovers.total";

/// Cloud-to-device messages added to queues.
pub const C2D_ENQUEUED: &str = "ironhub.c2d.enqueued.total";
/// Cloud-to-device messages in the queues of all devices.
pub const C2D_QUEUED: &str = "ironhub.c2d.queued";
/// Cloud-to-device messages sent to devices, including repeated deliveries.
pub const C2D_DELIVERED: &str = "ironhub.c2d.delivered.total";
/// Cloud-to-device messages settled by devices, by outcome.
pub const C2D_SETTLED: &str = "ironhub.c2d.settled.total";
/// Direct methods sent to devices.
pub const METHODS_DISPATCHED: &str = "ironhub.methods.dispatched.total";
/// Direct methods that devices answered before the timeout.
pub const METHODS_ANSWERED: &str = "ironhub.methods.answered.total";

/// The protocols of logins.
const PROTOCOLS: [&str; 5] = ["mqtt", "amqp", "https", "gateway", "kafka"];

pub(crate) fn count_problem(cause: Cause) {
    counter!(PROBLEMS, "cause" => cause.label()).increment(1);
}

pub(super) fn describe() {
    describe_counter!(
        RATE_LIMITED,
        Unit::Count,
        "periods of 10 s in which a device was over its rate limit"
    );
    counter!(RATE_LIMITED).increment(0);
    describe_counter!(PROBLEMS, Unit::Count, "refusals and disconnects in the device log");
    for cause in Cause::ALL.iter().filter(|cause| cause.is_problem()) {
        counter!(PROBLEMS, "cause" => cause.label()).increment(0);
    }
    describe_counter!(D2C_ACCEPTED, Unit::Count, "D2C messages acknowledged after commit");
    describe_counter!(D2C_REFUSED, Unit::Count, "D2C messages refused");
    describe_counter!(UNROUTED, Unit::Count, "messages dropped because they match no route");
    describe_gauge!(CONNECTED, Unit::Count, "devices with a live session");
    describe_gauge!(ACTIVE, Unit::Count, "device actors in memory");
    describe_counter!(CONNECTS, Unit::Count, "accepted logins");
    describe_counter!(CONNECTS_REFUSED, Unit::Count, "refused logins");
    describe_counter!(
        TAKEOVERS,
        Unit::Count,
        "sessions closed because of a newer session of the same device"
    );
    describe_counter!(C2D_ENQUEUED, Unit::Count, "cloud-to-device messages added to queues");
    describe_gauge!(C2D_QUEUED, Unit::Count, "cloud-to-device messages in queues");
    describe_counter!(C2D_DELIVERED, Unit::Count, "cloud-to-device messages sent to devices");
    describe_counter!(C2D_SETTLED, Unit::Count, "cloud-to-device messages settled by devices");
    describe_counter!(METHODS_DISPATCHED, Unit::Count, "direct methods sent to devices");
    describe_counter!(METHODS_ANSWERED, Unit::Count, "direct methods answered by devices");
    for counted in [
        D2C_ACCEPTED,
        UNROUTED,
        TAKEOVERS,
        C2D_ENQUEUED,
        C2D_DELIVERED,
        METHODS_DISPATCHED,
        METHODS_ANSWERED,
    ] {
        counter!(counted).increment(0);
    }
    start(D2C_REFUSED, "error", &["busy", "message_too_large", "no_leader", "storage_full"]);
    start(C2D_SETTLED, "how", &["complete", "reject", "abandon"]);
    start(CONNECTS, "protocol", &PROTOCOLS);
    for protocol in PROTOCOLS {
        for error in ["unauthorized", "device_not_found", "device_disabled"] {
            counter!(CONNECTS_REFUSED, "protocol" => protocol, "error" => error).increment(0);
        }
    }
}

pub(crate) fn c2d_enqueued() {
    static HANDLE: OnceLock<Counter> = OnceLock::new();
    HANDLE.get_or_init(|| counter!(C2D_ENQUEUED)).increment(1);
}

pub(crate) fn c2d_delivered(count: u32) {
    static HANDLE: OnceLock<Counter> = OnceLock::new();
    HANDLE.get_or_init(|| counter!(C2D_DELIVERED)).increment(count.into());
}

pub(crate) fn c2d_settled(how: Settlement) {
    let how = match how {
        Settlement::Complete => "complete",
        Settlement::Reject => "reject",
        Settlement::Abandon => "abandon",
    };
    counter!(C2D_SETTLED, "how" => how).increment(1);
}

pub(crate) fn method_dispatched() {
    counter!(METHODS_DISPATCHED).increment(1);
}

pub(crate) fn method_answered() {
    counter!(METHODS_ANSWERED).increment(1);
}

pub(crate) fn d2c_accepted(count: u64) {
    static HANDLE: OnceLock<Counter> = OnceLock::new();
    HANDLE.get_or_init(|| counter!(D2C_ACCEPTED)).increment(count);
}

pub(crate) fn d2c_refused(count: u64, error: &HubError) {
    counter!(D2C_REFUSED, "error" => error.label()).increment(count);
}

pub(crate) fn count_unrouted() {
    static HANDLE: OnceLock<Counter> = OnceLock::new();
    HANDLE.get_or_init(|| counter!(UNROUTED)).increment(1);
}

fn connected_gauge() -> &'static Gauge {
    static HANDLE: OnceLock<Gauge> = OnceLock::new();
    HANDLE.get_or_init(|| gauge!(CONNECTED))
}

/// Sessions that the gauge counts.
static OPEN: AtomicU64 = AtomicU64::new(0);

pub(crate) fn session_opened(protocol: &'static str) {
    OPEN.fetch_add(1, Ordering::Relaxed);
    connected_gauge().increment(1.0);
    login_accepted(protocol);
}

pub(crate) fn session_closed() {
    // Sessions of a hub that has ended do not count any more.
    let counted =
        OPEN.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| open.checked_sub(1));
    if counted.is_ok() {
        connected_gauge().decrement(1.0);
    }
}

pub(crate) fn login_accepted(protocol: &'static str) {
    counter!(CONNECTS, "protocol" => protocol).increment(1);
}

/// `error` is [`HubError::label`].
pub(crate) fn login_refused(protocol: &'static str, error: &'static str) {
    counter!(CONNECTS_REFUSED, "protocol" => protocol, "error" => error).increment(1);
}

pub(crate) fn takeover() {
    counter!(TAKEOVERS).increment(1);
}

pub(crate) fn active(count: usize) {
    gauge!(ACTIVE).set(count as f64);
}

pub(crate) fn c2d_queued(count: u64) {
    gauge!(C2D_QUEUED).set(count as f64);
}

/// Resets the numbers that only a running hub has. Otherwise those of a former leader would be added to those of the
/// current one.
pub(crate) fn reset() {
    OPEN.store(0, Ordering::Relaxed);
    connected_gauge().set(0.0);
    active(0);
    c2d_queued(0);
}

pub(crate) fn count_rate_limited() {
    counter!(RATE_LIMITED).increment(1);
}
