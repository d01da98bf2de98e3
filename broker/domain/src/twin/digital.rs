//! Digital twins (IoT Plug and Play): another view of a twin (service-protocols.md 2.12).
//!
//! A member that is an object with `"__t":"c"` is a component. A reported property with the members `value`, `ac`, `av`
//! and `ad` acknowledges a desired property.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::error::{HubError, invalid, refuse};
use crate::ids::DeviceId;
use crate::json::{self, ValueFields};
use crate::limits::TWIN_JSON_BYTES_MAX;
use crate::twin::document::Object;
use crate::twin::merge::difference;
use crate::twin::metadata::Metadata;
use crate::twin::{SectionChange, Twin, TwinUpdate};

/// Marks a component.
const MARK: &str = "__t";
/// Maximum number of operations in a patch.
const STEPS_MAX: usize = 1000;

/// The digital twin as services read it: the reported values of all properties, and in `$metadata` their desired
/// values.
pub fn view(device: &DeviceId, model_id: &str, twin: &Twin) -> Object {
    let desired = &twin.desired;
    let reported = &twin.reported;
    let (mut view, mut metadata) = view_level(
        (Some(&desired.values), &desired.metadata),
        (Some(&reported.values), &reported.metadata),
    );
    metadata.insert("$model".into(), model_id.into());
    view.insert("$dtId".into(), device.as_str().into());
    view.insert("$metadata".into(), metadata.into());
    view
}

type SectionLevel<'a> = (Option<&'a Object>, &'a Metadata);

fn view_level(desired: SectionLevel<'_>, reported: SectionLevel<'_>) -> (Object, Object) {
    let names: BTreeSet<&String> =
        [desired.0, reported.0].into_iter().flatten().flat_map(Object::keys).collect();
    let mut values = Object::new();
    let mut metadata = Object::new();
    for name in names.into_iter().filter(|name| *name != MARK) {
        let desired_value = desired.0.and_then(|d| d.get(name));
        let reported_value = reported.0.and_then(|r| r.get(name));
        let desired_metadata = desired.1.members.get(name);
        let reported_metadata = reported.1.members.get(name);
        let desired_component = component(desired_value);
        let reported_component = component(reported_value);
        if desired_component.is_some() || reported_component.is_some() {
            let none = Metadata::default();
            let (mut inside, inside_metadata) = view_level(
                (desired_component, desired_metadata.unwrap_or(&none)),
                (reported_component, reported_metadata.unwrap_or(&none)),
            );
            inside.insert("$metadata".into(), inside_metadata.into());
            values.insert(name.clone(), inside.into());
            continue;
        }
        let mut about = Object::new();
        if let Some(desired_value) = desired_value {
            about.insert("desiredValue".into(), desired_value.clone());
            let version = desired_metadata.and_then(|metadata| metadata.stamp.version);
            about.insert("desiredVersion".into(), json!(version));
        }
        match reported_value {
            Some(Value::Object(ack)) if ack.contains_key("value") && ack.contains_key("av") => {
                values.insert(name.clone(), ack["value"].clone());
                for (from, to) in
                    [("av", "ackVersion"), ("ac", "ackCode"), ("ad", "ackDescription")]
                {
                    ack.get(from).map(|value| about.insert(to.into(), value.clone()));
                }
            }
            Some(value) => drop(values.insert(name.clone(), value.clone())),
            None => {}
        }
        if let Some(at) = reported_metadata.or(desired_metadata) {
            about.insert("lastUpdateTime".into(), at.stamp.updated.iso8601().into());
        }
        metadata.insert(name.clone(), about.into());
    }
    (values, metadata)
}

fn component(value: Option<&Value>) -> Option<&Object> {
    value.and_then(Value::as_object).filter(|object| object.get(MARK) == Some(&json!("c")))
}

/// Converts a JSON Patch (RFC 6902) with the operations `add`, `replace` and `remove` to a change of the desired
/// properties. `add` and `replace` have the same effect. `remove` fails if the property does not exist.
pub fn patch(body: &[u8], twin: &Twin) -> Result<TwinUpdate, HubError> {
    json::check_length(body, TWIN_JSON_BYTES_MAX)?;
    json::memory::check_text(body, TWIN_JSON_BYTES_MAX)?;
    let steps: Vec<Value> = json::parse(body, "a JSON Patch")?;
    if steps.is_empty() || steps.len() > STEPS_MAX {
        return refuse(format!("a JSON Patch must have 1 to {STEPS_MAX} operations"));
    }
    let mut desired = twin.desired.values.clone();
    for step in &steps {
        let path = step.as_object().and_then(|step| ValueFields::new(step).value("path")?.as_str());
        let path = path.ok_or_else(|| invalid("operation without path"))?;
        let mut names = parse_pointer(path)?;
        let last = names.pop().ok_or_else(|| invalid("the root cannot be patched"))?;
        let mut parent = &mut desired;
        for (depth, name) in names.iter().enumerate() {
            // A new member of the twin that has members itself must be a component, because properties are always set
            // as a whole.
            let is_new = depth == 0 && !parent.contains_key(name);
            let reported = twin.reported.values.get(name);
            let inside = parent.entry(name.clone()).or_insert_with(|| Object::new().into());
            parent = inside
                .as_object_mut()
                .ok_or_else(|| invalid(format!("{path}: {name} is not an object")))?;
            if is_new && (reported.is_none() || component(reported).is_some()) {
                parent.insert(MARK.into(), "c".into());
            }
        }
        match step["op"].as_str() {
            Some("add" | "replace") => {
                let value = step.get("value").cloned();
                let value = value.ok_or_else(|| invalid(format!("{path}: value is required")))?;
                parent.insert(last, mark_component(value));
            }
            Some("remove") => {
                parent.remove(&last).ok_or_else(|| invalid(format!("{path} does not exist")))?;
            }
            _ => return refuse(format!("{path}: op must be one of: add, replace, remove")),
        }
    }
    let change = SectionChange::Patch(difference(&twin.desired.values, desired));
    Ok(TwinUpdate { tags: None, desired: Some(change) })
}

/// Splits a JSON Pointer (RFC 6901) into names.
fn parse_pointer(path: &str) -> Result<Vec<String>, HubError> {
    let rest =
        path.strip_prefix('/').ok_or_else(|| invalid(format!("{path:?} is not a valid path")))?;
    let names = rest.split('/').map(|name| match name {
        "" | "$metadata" | "$dtId" | MARK => refuse(format!("{path:?} cannot be patched")),
        name => Ok(name.replace("~1", "/").replace("~0", "~")),
    });
    names.collect()
}

/// Clients send components with a `$metadata` member. The twin marks them with `__t` instead.
fn mark_component(value: Value) -> Value {
    match value {
        Value::Object(mut object) if object.contains_key("$metadata") => {
            object.remove("$metadata");
            object.insert(MARK.into(), "c".into());
            object.into()
        }
        other => other,
    }
}
