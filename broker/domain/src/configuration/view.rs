//! The JSON of configurations for services (service-protocols.md 2.11).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::configuration::rollout::{RolloutCounts, RolloutPlan, RolloutState};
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<RolloutPlan>,
    /// Members of a later version, which a client sends back with an update.
    #[serde(flatten)]
    pub unknown: Object,
}

/// The reply of `/rollouts`: a configuration with the progress of its devices.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutView {
    pub state: RolloutState,
    /// The number of stages that have begun.
    pub stage: usize,
    /// The last change of the state or the stage.
    pub changed_time: UnixMs,
    /// `None` until the first count has ended.
    pub devices: Option<RolloutCounts>,
    /// The start of that count.
    pub counted_time: Option<UnixMs>,
    /// For a running rollout with a plan: the number of further devices that must be done before the stage ends.
    pub devices_needed: Option<u64>,
    /// Set while it only waits for `plan.waitSeconds`.
    pub stage_end_time: Option<UnixMs>,
    /// Without the results of metrics.
    pub configuration: ConfigurationView,
}

/// The reply of `/twins/{id}/rollouts`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ControlledProperties {
    /// The paths of desired properties, such as `firmware.version`, each with the rollout that sets it.
    pub properties: BTreeMap<String, String>,
}

/// Metrics by their names. Those that were not counted have no result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MetricsView {
    pub results: BTreeMap<String, u64>,
    pub queries: BTreeMap<String, String>,
}

impl Configuration {
    /// `count` is the newest count of its devices, with its time.
    pub fn rollout_view(&self, count: Option<(UnixMs, RolloutCounts)>) -> RolloutView {
        let progress = self.progress();
        let (counted_time, devices) = count.unzip();
        let plan = self.plan.as_ref().filter(|_| progress.state == RolloutState::Running);
        RolloutView {
            state: progress.state,
            stage: progress.stage,
            changed_time: progress.changed,
            devices,
            counted_time,
            devices_needed: plan
                .zip(devices)
                .map(|(plan, devices)| plan.count_missing(&progress, &devices)),
            stage_end_time: plan
                .zip(progress.passed)
                .map(|(plan, passed)| UnixMs(passed.0 + plan.wait_seconds * 1000)),
            configuration: self.view(&MetricResults::default()),
        }
    }

    /// The configuration as a [`ConfigurationView`].
    pub fn json(&self, results: &MetricResults) -> Value {
        json!(self.view(results))
    }

    fn view(&self, results: &MetricResults) -> ConfigurationView {
        let counts = [(TARGETED_COUNT, results.targeted), (APPLIED_COUNT, results.applied)];
        let counts = counts.into_iter().filter_map(|(name, count)| Some((name.into(), count?)));
        let queries = [
            (TARGETED_COUNT.into(), self.targeted_query()),
            (APPLIED_COUNT.into(), self.applied_query()),
        ];
        ConfigurationView {
            id: self.id.to_string(),
            schema_version: self.schema_version.clone(),
            labels: self.labels.clone(),
            content: self.content.clone(),
            target_condition: self.target_condition.clone(),
            priority: self.priority,
            created_time_utc: self.created,
            last_updated_time_utc: self.updated,
            etag: self.etag(),
            system_metrics: MetricsView {
                results: counts.chain(results.reported.clone()).collect(),
                queries: queries.into_iter().chain(self.reported_queries()).collect(),
            },
            metrics: MetricsView { results: results.custom.clone(), queries: self.metrics.clone() },
            plan: self.plan.clone(),
            unknown: Object::new(),
        }
    }
}
