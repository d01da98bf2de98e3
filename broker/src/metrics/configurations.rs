//! Metrics of configuration rollouts.

use crate::net::metrics::start;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

/// Number of configuration rollouts in progress.
pub const ROLLOUTS: &str = "ironhub.configurations.rollouts";
/// Number of twins updated by configuration rollouts, by result: `done` or `failed`.
pub const TWINS: &str = "ironhub.configurations.twins.total";

pub(super) fn describe() {
    describe_gauge!(ROLLOUTS, Unit::Count, "Number of configuration rollouts in progress");
    describe_counter!(TWINS, Unit::Count, "Number of twins updated by configuration rollouts");
    start(TWINS, "result", &["done", "failed"]);
}

/// Records the start or end of a rollout.
pub(crate) fn set_rolling_out(started: bool) {
    gauge!(ROLLOUTS).set(if started { 1.0 } else { 0.0 });
}

/// Counts a twin that a rollout updated, or failed to update.
pub(crate) fn count_twin(done: bool) {
    counter!(TWINS, "result" => if done { "done" } else { "failed" }).increment(1);
}
