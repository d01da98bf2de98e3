//! Metrics of device provisioning.

use ironhub_domain::provisioning::RefusalCause;
use metrics::{Unit, counter, describe_counter};

use crate::net::metrics::start;

/// Number of registrations and renewals of certificates, by result: `assigned`, `renewed`, or the cause of the refusal.
pub const REQUESTS: &str = "ironhub.provisioning.requests.total";
/// Number of certificates, by action: `issued` or `revoked`.
pub const CERTIFICATES: &str = "ironhub.provisioning.certificates.total";

pub(super) fn describe() {
    describe_counter!(REQUESTS, Unit::Count, "Number of registrations and certificate renewals");
    describe_counter!(CERTIFICATES, Unit::Count, "Number of issued and revoked certificates");
    let refusals = RefusalCause::ALL.iter().map(|cause| cause.label());
    let results: Vec<_> = ["assigned", "renewed"].into_iter().chain(refusals).collect();
    start(REQUESTS, "result", &results);
    start(CERTIFICATES, "action", &["issued", "revoked"]);
}

pub(crate) fn count_request(result: &'static str) {
    counter!(REQUESTS, "result" => result).increment(1);
}

pub(crate) fn count_certificates(action: &'static str, count: u64) {
    counter!(CERTIFICATES, "action" => action).increment(count);
}
