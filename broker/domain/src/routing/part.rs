//! Reads and changes single routes, endpoints and enrichments of a routing document.

use serde_json::{Value, json};

use super::json::read::{
    parse_body, read_enrichment, read_fallback, read_route, read_typed_endpoint,
};
use super::route::{FALLBACK, Route, Routing};
use super::{Endpoint, EndpointKind, MASKED};
use crate::error::{HubError, refuse};
use crate::json;
use crate::twin::merge::merge;

/// The name of a part of a routing document. Names are case-insensitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// A route. `$fallback` is the fallback route, which always exists.
    Route(&'a str),
    Endpoint(&'a str),
    /// All enrichments with this key. There can be several for different endpoints.
    Enrichment(&'a str),
}

impl Routing {
    /// The part for services, with masked secrets. `None` if it does not exist. Endpoints have a `type`. Several
    /// enrichments are an array.
    pub fn part_json(&self, part: Part<'_>) -> Option<Value> {
        let mut found: Vec<Value> = match part {
            Part::Route(name) => {
                let routes = self.routes.iter().map(Route::view).chain([self.fallback.view()]);
                routes
                    .filter(|route| route.name.eq_ignore_ascii_case(name))
                    .map(|route| json!(route))
                    .collect()
            }
            Part::Endpoint(name) => {
                let named = self.endpoints.iter().filter(|endpoint| endpoint.is_named(name));
                named.map(|endpoint| json!(endpoint.masked())).collect()
            }
            Part::Enrichment(key) => {
                let named = self
                    .enrichments
                    .iter()
                    .filter(|enrichment| enrichment.key.eq_ignore_ascii_case(key));
                named.map(|enrichment| json!(enrichment)).collect()
            }
        };
        if found.len() > 1 { Some(found.into()) } else { found.pop() }
    }

    /// Creates or replaces a part. Returns true if it did not exist. The body may omit the name. The content is checked
    /// together with the whole document.
    pub fn put_part(&mut self, part: Part<'_>, body: &[u8]) -> Result<bool, HubError> {
        let mut value = parse_body(body)?;
        match part {
            Part::Route(name) if name.eq_ignore_ascii_case(FALLBACK) => {
                self.fallback.enabled = read_fallback(&value)?;
                Ok(false)
            }
            Part::Route(name) => {
                set_name(&mut value, "name", name)?;
                Ok(put(&mut self.routes, |route| &route.name, name, vec![read_route(&value)?]))
            }
            Part::Endpoint(name) => {
                set_name(&mut value, "name", name)?;
                let endpoint = read_typed_endpoint(&value)?;
                Ok(put(&mut self.endpoints, |endpoint| &endpoint.name, name, vec![endpoint]))
            }
            Part::Enrichment(key) => {
                let mut values = match value {
                    Value::Array(values) => values,
                    other => vec![other],
                };
                values.iter_mut().try_for_each(|value| set_name(value, "key", key))?;
                let enrichments =
                    values.iter().map(read_enrichment).collect::<Result<Vec<_>, _>>()?;
                Ok(put(&mut self.enrichments, |enrichment| &enrichment.key, key, enrichments))
            }
        }
    }

    /// Removes a part. Returns false if it did not exist. The fallback route is disabled instead.
    pub fn remove_part(&mut self, part: Part<'_>) -> bool {
        match part {
            Part::Route(name) if name.eq_ignore_ascii_case(FALLBACK) => {
                std::mem::replace(&mut self.fallback.enabled, false)
            }
            Part::Route(name) => !put(&mut self.routes, |route| &route.name, name, Vec::new()),
            Part::Endpoint(name) => {
                !put(&mut self.endpoints, |endpoint| &endpoint.name, name, Vec::new())
            }
            Part::Enrichment(key) => {
                !put(&mut self.enrichments, |enrichment| &enrichment.key, key, Vec::new())
            }
        }
    }
}

impl Endpoint {
    /// Returns the endpoint after a JSON merge patch (RFC 7396). Its name and type cannot change.
    ///
    /// A webhook keeps its secret also with a new URL, because requests contain only signatures. Its headers must be given again or removed if
    /// the server changes: they contain credentials for the former one. The same holds for the password of a database with a new URL.
    pub fn with_patch(&self, body: &[u8]) -> Result<Self, HubError> {
        let mut patch = parse_body(body)?;
        set_name(&mut patch, "name", &self.name)?;
        let (Value::Object(mut members), Value::Object(mut patch)) = (json!(self), patch) else {
            return refuse("the body must be an object");
        };
        json::normalize_names(&mut patch, &Vec::from_iter(members.keys().map(String::as_str)));
        if patch.get("type").is_some_and(|kind| *kind != members["type"]) {
            return refuse("the type of an endpoint cannot change; create another endpoint");
        }
        let headers = patch.get("headers").cloned().unwrap_or_default();
        if patch.get("url").is_some_and(|url| Some(url) != members.get("url")) {
            members.entry("password").and_modify(|password| *password = MASKED.into());
        }
        merge(&mut members, patch);
        let changed = read_typed_endpoint(&members.into())?;
        if let (EndpointKind::Webhook(old), EndpointKind::Webhook(new)) =
            (&self.kind, &changed.kind)
            && !origin(&old.url).eq(origin(&new.url))
            && let Some(name) = new.headers.keys().find(|name| headers.get(name).is_none())
        {
            return refuse(format!(
                "the new URL has another server, so set the header {name} again, or remove it"
            ));
        }
        Ok(changed)
    }
}

/// The parts of a URL before its path.
fn origin(url: &str) -> impl Iterator<Item = &str> {
    url.split(['/', '?', '#']).take(3)
}

/// Replaces the elements with this name at the position of the first one, or adds the new ones at the end. Returns true
/// if there was no old one.
fn put<T>(list: &mut Vec<T>, name_of: fn(&T) -> &String, name: &str, new: Vec<T>) -> bool {
    let is_old = |element: &T| name_of(element).eq_ignore_ascii_case(name);
    let position = list.iter().position(is_old);
    list.retain(|element| !is_old(element));
    let at = position.unwrap_or(list.len());
    list.splice(at..at, new);
    position.is_none()
}

/// Adds the name in the path to the body. Fails if the body contains another name.
fn set_name(value: &mut Value, member: &str, name: &str) -> Result<(), HubError> {
    let Value::Object(members) = value else {
        return refuse(format!("the body of {name:?} must be an object"));
    };
    json::normalize_names(members, &[member]);
    match members.get(member) {
        None | Some(Value::Null) => {
            members.insert(member.to_owned(), name.into());
            Ok(())
        }
        Some(Value::String(text)) if text.eq_ignore_ascii_case(name) => Ok(()),
        Some(other) => {
            refuse(format!("{member} {other} in the body must match {name:?} in the path"))
        }
    }
}
