//! Metrics of connections and requests. The hub describes them when it installs the recorder.

pub mod certificates;
pub mod connections;
pub mod http;

use metrics::counter;

/// Lets a counter start with 0 for these values of a label. Prometheus ignores the first value of a counter, so events
/// before it would not count.
pub fn start(name: &'static str, label: &'static str, values: &[&'static str]) {
    for value in values {
        counter!(name, label => *value).increment(0);
    }
}
