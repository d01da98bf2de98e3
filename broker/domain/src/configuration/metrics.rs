//! Metrics of configurations (service-protocols.md 2.11).

use std::collections::BTreeMap;

use crate::configuration::record::Configuration;

/// Numbers of twins. Metrics that are `None` do not appear in the JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricResults {
    /// `targetedCount`
    pub targeted: Option<u64>,
    /// `appliedCount`
    pub applied: Option<u64>,
    /// `reportedSuccessfulCount` and `reportedFailedCount` of a deployment for IoT Edge.
    pub reported: BTreeMap<String, u64>,
    /// Custom metrics by name.
    pub custom: BTreeMap<String, u64>,
}

impl Configuration {
    /// The query for the targeted twins; empty if the configuration targets none.
    pub fn targeted_query(&self) -> String {
        self.target().query()
    }

    /// For a deployment: the names and queries of the metrics that count the agents by their report about their current twin.
    pub fn reported_queries(&self) -> Vec<(String, String)> {
        let metrics = [("reportedSuccessfulCount", "="), ("reportedFailedCount", "!=")];
        let metrics = metrics.into_iter().filter(|_| self.content.is_for_gateways());
        Vec::from_iter(metrics.map(|(name, operator)| {
            let query = format!(
                "select deviceId from devices.modules where moduleId = '$edgeAgent' \
                 and configurations.[[{}]].status = 'Applied' \
                 and properties.desired.$version = properties.reported.lastDesiredVersion \
                 and properties.reported.lastDesiredStatus.code {operator} 200",
                self.id
            );
            (name.to_owned(), query)
        }))
    }

    /// The query for the twins on which the configuration is applied.
    pub fn applied_query(&self) -> String {
        let select = self.target().source.select();
        format!("{select} where configurations.[[{}]].status = 'Applied'", self.id)
    }
}
