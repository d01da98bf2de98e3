//! The JSON bodies of provisioning. Values that the hub only passes on stay text, because parsed JSON needs up to 130 times as much memory.

use serde_json::Value;

use super::MESSAGE_BYTES_MAX;
use crate::error::HubError;
use crate::json::{self, TextFields};
use crate::twin::Object;

/// The text of a valid JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(pub String);

impl JsonText {
    /// The member `payload` of a device's request or of a webhook's response.
    pub(super) fn read_payload(members: &TextFields) -> Option<Self> {
        members.json("payload").map(|text| Self(text.to_owned()))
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
pub(super) fn split_object(body: &[u8]) -> Result<TextFields, HubError> {
    json::check_length(body, MESSAGE_BYTES_MAX)?;
    TextFields::parse(or_empty_object(body))
}

/// Parses a JSON object. An empty body is an object without members.
pub(super) fn parse_object(body: &[u8], bytes_max: usize) -> Result<Object, HubError> {
    crate::twin::parse::read(or_empty_object(body), bytes_max)
}

fn or_empty_object(body: &[u8]) -> &[u8] {
    if body.trim_ascii().is_empty() { b"{}" } else { body }
}

/// Removes the members of an object that are null. Several SDKs fail on null where they accept a missing member.
pub(super) fn omit_nulls(mut object: Value) -> Value {
    if let Value::Object(members) = &mut object {
        members.retain(|_, value| !value.is_null());
    }
    object
}
