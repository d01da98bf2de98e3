//! The export of traces.

use ironhub_domain::ids::NodeId;
use ironhub_traces::Collector;
use serde::Deserialize;

use super::ConfigError;

/// Maximum of `traces.per_second`.
const PER_SECOND_MAX: u32 = 1000;

/// Flags and environment variables.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TraceArgs {
    /// OpenTelemetry collector for traces of messages (OTLP over HTTP), such as http://collector:4318 [default: none]
    #[arg(long, env = "IRONHUB_TRACES_ENDPOINT", value_name = "URL")]
    pub traces_endpoint: Option<String>,

    /// Maximum number of messages per second for which the hub starts a trace, 0 to 1000 [default: 10]
    #[arg(long, env = "IRONHUB_TRACES_PER_SECOND", value_name = "N")]
    pub traces_per_second: Option<u32>,
}

/// The `[traces]` table.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TraceFile {
    pub endpoint: Option<String>,
    pub per_second: Option<u32>,
}

/// Merges and checks the settings. Returns `None` without an endpoint.
pub(super) fn merge(
    args: TraceArgs,
    file: TraceFile,
    node: NodeId,
) -> Result<Option<Collector>, ConfigError> {
    let started_per_second = args.traces_per_second.or(file.per_second).unwrap_or(10);
    if started_per_second > PER_SECOND_MAX {
        return Err(ConfigError(format!(
            "traces.per_second: must be 0 to {PER_SECOND_MAX}, found {started_per_second}"
        )));
    }
    let endpoint = args.traces_endpoint.or(file.endpoint).filter(|endpoint| !endpoint.is_empty());
    let Some(endpoint) = endpoint else { return Ok(None) };
    if !["http://", "https://"].iter().any(|scheme| endpoint.starts_with(scheme)) {
        return Err(ConfigError(format!(
            "traces.endpoint: must start with http:// or https://, found {endpoint:?}"
        )));
    }
    Ok(Some(Collector { endpoint, started_per_second, node }))
}
