//! The request body of `PUT /configurations/{id}`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::configuration::content::{CONTENT_KINDS, Content, has_settings};
use crate::configuration::id::ConfigurationId;
use crate::configuration::target::ConfigurationTarget;
use crate::error::{HubError, refuse};
use crate::json;
use crate::limits::{
    CONFIGURATION_JSON_BYTES_MAX, CONFIGURATION_LABEL_CHARS_MAX, CONFIGURATION_LABELS_MAX,
    CONFIGURATION_METRICS_MAX, QUERY_CHARS_MAX,
};
use crate::twin::Object;
use crate::twin::parse::read;

/// The members that a request sets. Their names are case-insensitive.
const MEMBERS: [&str; 7] =
    ["id", "schemaVersion", "labels", "content", "targetCondition", "priority", "metrics"];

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
}

impl ConfigurationRequest {
    /// Parses and checks a body. Ignores unknown members and those that the hub creates (`systemMetrics`,
    /// `metrics.results`, times, `etag`). The caller must check the syntax of conditions and queries.
    pub fn parse(id: ConfigurationId, body: &[u8]) -> Result<Self, HubError> {
        let mut body = read(body, CONFIGURATION_JSON_BYTES_MAX)?;
        json::normalize_names(&mut body, &MEMBERS);
        json::check_spelling(&body, &["content", "targetCondition", "priority"])?;
        if let Some(name) = CONTENT_KINDS.iter().find(|name| has_settings(body.get(**name))) {
            return refuse(format!("{name} must be a member of content"));
        }
        if let Some(body_id) = read_text(&body, "id")?
            && body_id != id.as_str()
        {
            return refuse(format!("id in the body must match the id {id} in the path"));
        }
        let content = match body.remove("content") {
            Some(Value::Object(content)) => Content::parse(content)?,
            None | Some(Value::Null) => Content::default(),
            Some(_) => return refuse("content must be an object"),
        };
        let target_condition = read_query(&body, "targetCondition")?.unwrap_or_default();
        let content = content.for_target(&ConfigurationTarget::parse(&target_condition));
        ConfigurationTarget::of(&target_condition, &content)?;
        let schema_version = read_text(&body, "schemaVersion")?.unwrap_or_else(|| "1.0".to_owned());
        check_label("schemaVersion", &schema_version)?;
        Ok(Self {
            id,
            schema_version,
            labels: read_labels(&body)?,
            content,
            target_condition,
            priority: read_priority(&body)?,
            metrics: read_metrics(&body)?,
        })
    }
}

fn read_labels(body: &Object) -> Result<BTreeMap<String, String>, HubError> {
    let Some(labels) = read_object(body, "labels")? else {
        return Ok(BTreeMap::new());
    };
    if labels.len() > CONFIGURATION_LABELS_MAX {
        return refuse(format!("too many labels, the maximum is {CONFIGURATION_LABELS_MAX}"));
    }
    let mut parsed = BTreeMap::new();
    for name in labels.keys() {
        check_label("label name", name)?;
        let value = read_text(labels, name)?.unwrap_or_default();
        check_label("label value", &value)?;
        parsed.insert(name.clone(), value);
    }
    Ok(parsed)
}

fn read_metrics(body: &Object) -> Result<BTreeMap<String, String>, HubError> {
    let Some(metrics) = read_object(body, "metrics")? else {
        return Ok(BTreeMap::new());
    };
    match read_object(metrics, "queries")? {
        Some(queries) => parse_queries(queries),
        None => Ok(BTreeMap::new()),
    }
}

/// The queries of the metrics, by name.
pub(super) fn parse_queries(queries: &Object) -> Result<BTreeMap<String, String>, HubError> {
    if queries.len() > CONFIGURATION_METRICS_MAX {
        return refuse(format!("too many metrics, the maximum is {CONFIGURATION_METRICS_MAX}"));
    }
    let mut parsed = BTreeMap::new();
    for name in queries.keys() {
        check_label("metric name", name)?;
        parsed.insert(name.clone(), read_query(queries, name)?.unwrap_or_default());
    }
    Ok(parsed)
}

fn read_priority(body: &Object) -> Result<u32, HubError> {
    const MAX: u64 = i32::MAX as u64;
    match body.get("priority") {
        None | Some(Value::Null) => Ok(0),
        Some(number) => match number.as_u64().filter(|number| *number <= MAX) {
            Some(number) => Ok(u32::try_from(number).unwrap_or(u32::MAX)),
            None => refuse(format!("priority must be an integer from 0 to {MAX}")),
        },
    }
}

fn check_label(name: &str, text: &str) -> Result<(), HubError> {
    if text.chars().count() <= CONFIGURATION_LABEL_CHARS_MAX {
        return Ok(());
    }
    refuse(format!("{name} too long, the maximum is {CONFIGURATION_LABEL_CHARS_MAX} characters"))
}

pub(super) fn read_query(body: &Object, name: &str) -> Result<Option<String>, HubError> {
    let query = read_text(body, name)?;
    if query.as_ref().is_some_and(|query| query.chars().count() > QUERY_CHARS_MAX) {
        return refuse(format!("{name} too long, the maximum is {QUERY_CHARS_MAX} characters"));
    }
    Ok(query)
}

pub(super) fn read_object<'a>(
    body: &'a Object,
    name: &str,
) -> Result<Option<&'a Object>, HubError> {
    match json::member(body.iter(), name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Object(object)) => Ok(Some(object)),
        Some(_) => refuse(format!("{name} must be an object")),
    }
}

fn read_text(body: &Object, name: &str) -> Result<Option<String>, HubError> {
    match json::member(body.iter(), name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(_) => refuse(format!("{name} must be a string")),
    }
}
