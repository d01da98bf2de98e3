//! Metrics of connections.

use super::start;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

/// Connections refused at accept or login, by reason.
pub const REFUSED: &str = "ironhub.connections.refused.total";
/// Connections closed because their client had not logged in or used too much memory, by reason.
pub const EXPIRED: &str = "ironhub.connections.expired.total";
/// TLS handshakes that failed, by reason.
pub const TLS_FAILED: &str = "ironhub.tls.handshakes.failed.total";
/// Connections that exist now.
pub const OPEN: &str = "ironhub.connections.open";

/// Registers units and descriptions.
pub fn describe() {
    describe_counter!(REFUSED, Unit::Count, "connections refused at accept or login");
    let expired = "connections closed before their login, or because of their memory";
    describe_counter!(EXPIRED, Unit::Count, expired);
    describe_counter!(TLS_FAILED, Unit::Count, "TLS handshakes that failed");
    describe_gauge!(OPEN, Unit::Count, "open connections of all protocols");
    let refusals = ["full", "address", "identity", "memory", "proxy", "stopping"];
    start(REFUSED, "reason", &refusals);
    start(EXPIRED, "reason", &["deadline", "displaced"]);
    start(TLS_FAILED, "reason", &["distrusted", "refused", "slow"]);
}

/// Counts a refused connection. Reasons: `full`, `address`, `identity`, `memory`, `proxy`, `stopping`.
pub(crate) fn count_refusal(reason: &'static str) {
    counter!(REFUSED, "reason" => reason).increment(1);
}

/// Counts a connection that was closed before its login (`deadline`, `displaced`), or because its identity uses too
/// much memory (`memory`).
pub(crate) fn count_expiry(reason: &'static str) {
    counter!(EXPIRED, "reason" => reason).increment(1);
}

/// Counts a failed TLS handshake.
pub(crate) fn count_tls_failure(reason: &'static str) {
    counter!(TLS_FAILED, "reason" => reason).increment(1);
}

/// Sets the number of open connections.
pub fn open(count: usize) {
    gauge!(OPEN).set(count as f64);
}
