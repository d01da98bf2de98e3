//! Reads and changes single routes, endpoints and enrichments of a routing document.

use serde_json::Value;

use super::json::read::{
    ENDPOINT_KINDS, read_enrichment, read_fallback, read_route, read_typed_endpoint,
};
use super::route::{Enrichment, Routing};
use crate::HubError;
use crate::limits::ROUTING_JSON_BYTES_MAX;

/// The name of the fallback route.
const FALLBACK: &str = "$fallback";

/// The name of a part of a routing document. Names are case-insensitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// A route. `$fallback` is the fallback route, which always exists.
    Route(&'a str),
    /// An endpoint.
    Endpoint(&'a str),
    /// All enrichments with this key. There can be several for different endpoints.
    Enrichment(&'a str),
}

impl Routing {
    /// The part for services, with masked secrets. `None` if it does not exist. Endpoints have a `type`. Several
    /// enrichments are an array.
    pub fn part_json(&self, part: Part<'_>) -> Option<Value> {
        let document = self.to_json_masked();
        let named = |list: &Value, member: &str, name: &str| {
            let is_it = |value: &&Value| {
                value[member].as_str().is_some_and(|text| text.eq_ignore_ascii_case(name))
            };
            list.as_array().into_iter().flatten().filter(is_it).cloned().collect::<Vec<_>>()
        };
        let one = |mut found: Vec<Value>| match found.len() {
            0 | 1 => found.pop(),
            _ => Some(Value::Array(found)),
        };
        match part {
            Part::Route(name) if name.eq_ignore_ascii_case(FALLBACK) => {
                Some(document["fallbackRoute"].clone())
            }
            Part::Route(name) => one(named(&document["routes"], "name", name)),
            Part::Enrichment(key) => one(named(&document["enrichments"], "key", key)),
            Part::Endpoint(name) => ENDPOINT_KINDS.iter().find_map(|(list, kind, _)| {
                let mut found = one(named(&document["endpoints"][list], "name", name))?;
                found["type"] = (*kind).into();
                Some(found)
            }),
        }
    }

    /// Creates or replaces a part. Returns true if it did not exist. The body may omit the name. The content is checked
    /// together with the whole document.
    pub fn put_part(&mut self, part: Part<'_>, body: &[u8]) -> Result<bool, HubError> {
        if body.len() > ROUTING_JSON_BYTES_MAX {
            let size = body.len();
            let max = ROUTING_JSON_BYTES_MAX;
            return Err(HubError::MessageTooLarge { size, max });
        }
        let mut value: Value = serde_json::from_slice(body).map_err(|error| {
            HubError::InvalidArgument(format!("the body must be valid JSON: {error}"))
        })?;
        match part {
            Part::Route(name) if name.eq_ignore_ascii_case(FALLBACK) => {
                self.fallback.enabled = read_fallback(&value)?;
                Ok(false)
            }
            Part::Route(name) => {
                set_name(&mut value, "name", name)?;
                let route = read_route(&value)?;
                let is_it = |r: &super::Route| r.name.eq_ignore_ascii_case(name);
                Ok(put(&mut self.routes, is_it, vec![route]))
            }
            Part::Endpoint(name) => {
                set_name(&mut value, "name", name)?;
                let endpoint = read_typed_endpoint(&value)?;
                let is_it = |e: &super::Endpoint| e.name.eq_ignore_ascii_case(name);
                Ok(put(&mut self.endpoints, is_it, vec![endpoint]))
            }
            Part::Enrichment(key) => {
                let mut values = match value {
                    Value::Array(values) => values,
                    other => vec![other],
                };
                values.iter_mut().try_for_each(|value| set_name(value, "key", key))?;
                let enrichments =
                    values.iter().map(read_enrichment).collect::<Result<Vec<_>, _>>()?;
                let is_it = |e: &Enrichment| e.key.eq_ignore_ascii_case(key);
                Ok(put(&mut self.enrichments, is_it, enrichments))
            }
        }
    }

    /// Removes a part. Returns false if it did not exist. The fallback route is disabled instead.
    pub fn remove_part(&mut self, part: Part<'_>) -> bool {
        match part {
            Part::Route(name) if name.eq_ignore_ascii_case(FALLBACK) => {
                std::mem::replace(&mut self.fallback.enabled, false)
            }
            Part::Route(name) => {
                !put(&mut self.routes, |r| r.name.eq_ignore_ascii_case(name), Vec::new())
            }
            Part::Endpoint(name) => {
                !put(&mut self.endpoints, |e| e.name.eq_ignore_ascii_case(name), Vec::new())
            }
            Part::Enrichment(key) => {
                !put(&mut self.enrichments, |e| e.key.eq_ignore_ascii_case(key), Vec::new())
            }
        }
    }
}

/// Replaces elements at the position of the first old one, or adds them at the end. Returns true if there was no old
/// one.
fn put<T>(list: &mut Vec<T>, is_old: impl Fn(&T) -> bool, new: Vec<T>) -> bool {
    let place = list.iter().position(&is_old);
    list.retain(|element| !is_old(element));
    let at = place.unwrap_or(list.len());
    list.splice(at..at, new);
    place.is_none()
}

/// Adds the name in the path to the body. Fails if the body contains another name.
fn set_name(value: &mut Value, member: &str, name: &str) -> Result<(), HubError> {
    let Value::Object(members) = value else {
        return Err(HubError::InvalidArgument(format!("the body of {name:?} must be an object")));
    };
    match members.get(member) {
        None | Some(Value::Null) => {
            members.insert(member.to_owned(), name.into());
            Ok(())
        }
        Some(Value::String(text)) if text.eq_ignore_ascii_case(name) => Ok(()),
        Some(other) => Err(HubError::InvalidArgument(format!(
            "{member} {other} in the body must match {name:?} in the path"
        ))),
    }
}
