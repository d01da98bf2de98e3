//! The JSON of configurations for services (service-protocols.md 2.11).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::configuration::{Configuration, Content, MetricResults};
use crate::time::UnixMs;
use crate::twin::Object;

/// The name of a system metric.
pub const TARGETED_COUNT: &str = "targetedCount";
/// The name of a system metric.
pub const APPLIED_COUNT: &str = "appliedCount";

/// A configuration with its metric results. It is also a valid request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigurationView {
    pub id: String,
    pub schema_version: String,
    pub labels: BTreeMap<String, String>,
    pub content: Content,
    pub target_condition: String,
    pub priority: u32,
    pub created_time_utc: UnixMs,
    pub last_updated_time_utc: UnixMs,
    pub etag: String,
    pub system_metrics: MetricsView,
    pub metrics: MetricsView,
    /// Members of a later version, which a client sends back with an update.
    #[serde(flatten)]
    pub unknown: Object,
}

/// Metrics by their names. Those that were not counted have no result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MetricsView {
    pub results: BTreeMap<String, u64>,
    pub queries: BTreeMap<String, String>,
}

impl Configuration {
    /// The configuration as a [`ConfigurationView`].
    pub fn json(&self, results: &MetricResults) -> Value {
        let counts = [(TARGETED_COUNT, results.targeted), (APPLIED_COUNT, results.applied)];
        let counts = counts.into_iter().filter_map(|(name, count)| Some((name.into(), count?)));
        let queries = [
            (TARGETED_COUNT.into(), self.targeted_query()),
            (APPLIED_COUNT.into(), self.applied_query()),
        ];
        json!(ConfigurationView {
            id: self.id.to_string(),
            schema_version: self.schema_version.clone(),
            labels: self.labels.clone(),
            content: self.content.clone(),
            target_condition: self.target_condition.clone(),
            priority: self.priority,
            created_time_utc: self.created,
            last_updated_time_utc: self.updated,
            etag: self.etag(),
            system_metrics: MetricsView { results: counts.collect(), queries: queries.into() },
            metrics: MetricsView { results: results.custom.clone(), queries: self.metrics.clone() },
            unknown: Object::new(),
        })
    }
}
