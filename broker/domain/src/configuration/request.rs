//! The request body of `PUT /configurations/{id}`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::configuration::content::{CONTENT_KINDS, Content, has_settings};
use crate::configuration::id::ConfigurationId;
use crate::configuration::rollout::RolloutPlan;
use crate::configuration::target::ConfigurationTarget;
use crate::error::{HubError, check_chars, invalid, refuse};
use crate::json::{self, ValueFields};
use crate::limits::{
    CONFIGURATION_JSON_BYTES_MAX, CONFIGURATION_LABEL_CHARS_MAX, CONFIGURATION_LABELS_MAX,
    CONFIGURATION_METRICS_MAX, QUERY_CHARS_MAX,
};
use crate::twin::parse::read;

/// A request to create or update a configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigurationRequest {
    /// The id from the path.
    pub id: ConfigurationId,
    /// `schemaVersion`; `1.0` if absent.
    pub schema_version: String,
    pub labels: BTreeMap<String, String>,
    /// `content`; empty if absent.
    pub content: Content,
    /// `targetCondition`; empty if absent, which matches nothing.
    pub target_condition: String,
    /// `priority`; 0 if absent.
    pub priority: u32,
    /// `metrics.queries`
    pub metrics: BTreeMap<String, String>,
    /// Without one, an existing configuration keeps its plan.
    pub plan: Option<RolloutPlan>,
}

impl ConfigurationRequest {
    /// Parses and checks a body. Ignores unknown members and those that the hub creates (`systemMetrics`,
    /// `metrics.results`, times, `etag`). The caller must check the syntax of conditions and queries.
    pub fn parse(id: ConfigurationId, body: &[u8]) -> Result<Self, HubError> {
        let mut object = read(body, CONFIGURATION_JSON_BYTES_MAX)?;
        ValueFields::new(&object).check_spelling(&[
            "content",
            "targetCondition",
            "priority",
            "plan",
        ])?;
        json::normalize_names(&mut object, &["content"]);
        let content = object.remove("content");
        let body = ValueFields::new(&object);
        if let Some(name) = CONTENT_KINDS.iter().find(|name| has_settings(body.value(name))) {
            return refuse(format!("{name} must be a member of content"));
        }
        if body.has("stages") {
            return refuse("stages must be a member of plan");
        }
        let plan = body.value("plan").map(RolloutPlan::deserialize).transpose();
        if let Some(body_id) = body.text("id")?
            && body_id != id.as_str()
        {
            return refuse(format!("id in the body must match the id {id} in the path"));
        }
        let content = match content {
            Some(Value::Object(content)) => Content::parse(content)?,
            None | Some(Value::Null) => Content::default(),
            Some(_) => return refuse("content must be an object"),
        };
        let target_condition = read_query(&body, "targetCondition")?.unwrap_or_default();
        let content = content.for_target(&ConfigurationTarget::parse(&target_condition));
        ConfigurationTarget::of(&target_condition, &content)?;
        let schema_version = body.text("schemaVersion")?.unwrap_or_else(|| "1.0".to_owned());
        check_label("schemaVersion", &schema_version)?;
        Ok(Self {
            id,
            schema_version,
            labels: read_labels(&body)?,
            content,
            target_condition,
            priority: read_priority(&body)?,
            metrics: read_queries(&body.child("metrics")?, "queries")?,
            plan: plan.map_err(|error| invalid(format!("plan: {error}")))?,
        })
    }
}

fn read_labels(body: &ValueFields<'_>) -> Result<BTreeMap<String, String>, HubError> {
    let Some(labels) = body.object("labels")? else {
        return Ok(BTreeMap::new());
    };
    if labels.len() > CONFIGURATION_LABELS_MAX {
        return refuse(format!("too many labels, the maximum is {CONFIGURATION_LABELS_MAX}"));
    }
    let mut parsed = BTreeMap::new();
    for name in labels.keys() {
        check_label("label name", name)?;
        let value = ValueFields::new(labels).text(name)?.unwrap_or_default();
        check_label("label value", &value)?;
        parsed.insert(name.clone(), value);
    }
    Ok(parsed)
}

/// The queries of the metrics in the member `member`, by name.
pub(super) fn read_queries(
    body: &ValueFields<'_>,
    member: &str,
) -> Result<BTreeMap<String, String>, HubError> {
    let Some(queries) = body.object(member)? else {
        return Ok(BTreeMap::new());
    };
    if queries.len() > CONFIGURATION_METRICS_MAX {
        return refuse(format!("too many metrics, the maximum is {CONFIGURATION_METRICS_MAX}"));
    }
    let mut parsed = BTreeMap::new();
    for name in queries.keys() {
        check_label("metric name", name)?;
        parsed.insert(
            name.clone(),
            read_query(&ValueFields::new(queries), name)?.unwrap_or_default(),
        );
    }
    Ok(parsed)
}

fn read_priority(body: &ValueFields<'_>) -> Result<u32, HubError> {
    let why = format!("must be an integer from 0 to {}", i32::MAX);
    let priority: i32 = body.read("priority", &why)?.unwrap_or(0);
    u32::try_from(priority).or_else(|_| body.refuse("priority", &why))
}

fn check_label(name: &str, text: &str) -> Result<(), HubError> {
    check_chars(name, text, CONFIGURATION_LABEL_CHARS_MAX)
}

pub(super) fn read_query(body: &ValueFields<'_>, name: &str) -> Result<Option<String>, HubError> {
    let query = body.text(name)?;
    check_chars(name, query.as_deref().unwrap_or_default(), QUERY_CHARS_MAX)?;
    Ok(query)
}
