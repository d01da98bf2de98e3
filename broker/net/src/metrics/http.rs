//! Metrics of HTTPS requests.

use metrics::{Unit, counter, describe_counter};

/// Requests answered, by operation and status.
pub const REQUESTS: &str = "ironhub.http.requests.total";

/// Registers unit and description.
pub fn describe() {
    describe_counter!(REQUESTS, Unit::Count, "HTTPS requests answered");
}

/// Counts an answered request. `status` has few values: success, and the errors that the hub returns.
pub fn count_response(operation: &'static str, status: u16) {
    counter!(REQUESTS, "operation" => operation, "status" => status.to_string()).increment(1);
}
