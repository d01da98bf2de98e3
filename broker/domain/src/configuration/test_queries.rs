//! `POST /configurations/testQueries`: checks the syntax of a target condition and of metric queries
//! (service-protocols.md 2.11).

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::HubError;
use crate::configuration::request::{read_queries, read_query};
use crate::json::ValueFields;
use crate::limits::CONFIGURATION_JSON_BYTES_MAX;
use crate::query::{Query, Target};
use crate::twin::parse::read;

/// The condition and queries to check. The caller parses them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestQueries {
    /// `targetCondition`, as the service sent it, because errors contain a position in it.
    pub target: Option<String>,
    /// `customMetricQueries`, by name.
    pub metrics: BTreeMap<String, String>,
}

impl TestQueries {
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        let body = read(body, CONFIGURATION_JSON_BYTES_MAX)?;
        let body = ValueFields::new(&body);
        let target = read_query(&body, "targetCondition")?;
        let metrics = read_queries(&body, "customMetricQueries")?;
        Ok(Self { target, metrics })
    }

    /// Validates the condition and the queries. Returns the response body: the error of the condition, and the errors of
    /// the invalid metrics by name.
    pub fn run(&self) -> Value {
        let target = self.target.as_deref().map(Target::of_configuration).and_then(Result::err);
        let metrics = self.metrics.iter().filter_map(|(name, query)| {
            Some((name.clone(), Query::parse(query).err()?.to_string().into()))
        });
        let target = target.map(|error| error.to_string());
        let metrics = metrics.collect();
        json!({"targetConditionError": target, "customMetricQueryErrors": Value::Object(metrics)})
    }
}
