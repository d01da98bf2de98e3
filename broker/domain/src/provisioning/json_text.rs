//! JSON that the hub only passes on. It stays text, because parsed JSON needs up to 130 times as much memory.

use serde_json::Value;
use serde_json::error::Category;

use super::MESSAGE_BYTES_MAX;
use crate::error::{HubError, invalid, refuse};
use crate::json::{self, Members};

/// The text of a valid JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(pub String);

impl JsonText {
    /// The member `payload` of a device's request or of a webhook's response.
    pub(super) fn read_payload(members: &Members) -> Option<Self> {
        members.get("payload").map(|text| Self(text.to_owned()))
    }

    /// The text of an object with one more member, if `value` has one. `object` must have members.
    pub(super) fn extend(object: &Value, name: &str, value: Option<&Self>) -> Self {
        let mut text = object.to_string();
        if let Some(Self(value)) = value {
            text.pop();
            text.extend([",\"", name, "\":", value.as_str(), "}"]);
        }
        Self(text)
    }
}

/// Splits a JSON object into its members, without parsing them. An empty body is an object without members.
pub(super) fn split_object(body: &[u8]) -> Result<Members, HubError> {
    if body.len() > MESSAGE_BYTES_MAX {
        return refuse(format!("body too large, the maximum is {MESSAGE_BYTES_MAX} bytes"));
    }
    let body = if body.trim_ascii().is_empty() { &b"{}"[..] } else { body };
    let members = json::read(body, |text| serde_json::from_slice(text));
    members.map(Members).map_err(|error| match error.classify() {
        Category::Data => invalid("the body must be a JSON object"),
        _ => invalid(format!("the body must be valid JSON: {error}")),
    })
}
