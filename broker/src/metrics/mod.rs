//! Metrics of the broker, with one file per topic. Labels have few values and never contain device ids.

pub(crate) mod backups;
pub mod configurations;
pub mod delivery;
pub mod device;
pub(crate) mod hub;
pub(crate) mod kafka_groups;
pub mod keys;
pub(crate) mod leaders;
pub mod partitions;
pub mod process;
pub mod provisioning;
pub(crate) mod topics;

pub use crate::net::metrics::{certificates, connections, http};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

/// Installs the recorder. The returned handle renders `/metrics`.
pub fn install() -> anyhow::Result<PrometheusHandle> {
    const SECONDS: [f64; 12] =
        [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2.0];
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("seconds".into()), &SECONDS)?
        .install_recorder()?;
    certificates::describe();
    configurations::describe();
    backups::describe();
    keys::describe();
    connections::describe();
    delivery::describe();
    device::describe();
    http::describe();
    kafka_groups::describe();
    leaders::describe();
    partitions::describe();
    process::describe();
    provisioning::describe();
    topics::describe();
    crate::blob::files::metrics::describe();
    ironhub_traces::describe();
    Ok(handle)
}

/// The text of `/metrics`.
pub(crate) fn render(handle: &PrometheusHandle) -> String {
    handle.render() + &hub::render()
}
