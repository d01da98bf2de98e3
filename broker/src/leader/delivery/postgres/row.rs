//! Converts an event to the values of its row. No I/O.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ironhub_domain::event::{D2cMessage, Event, TableKey};
use ironhub_domain::routing::{BodyFormat, json_body};
use serde_json::Value;

use crate::leader::delivery::render;

/// System properties that have their own columns.
const IN_COLUMNS: [&str; 3] = ["connectionDeviceId", "connectionModuleId", "enqueuedTime"];

/// The fields have the names of their columns. JSON is text.
pub(in crate::leader::delivery) struct Row {
    pub(super) time: SystemTime,
    pub(super) device_id: String,
    pub(super) module_id: Option<String>,
    pub(super) properties: String,
    pub(super) system_properties: String,
    pub(super) body: Option<String>,
    pub(super) body_bytes: Option<Bytes>,
    pub(super) id: i64,
}

impl Row {
    /// Refuses what no table can store. A refusal by the database makes its whole batch slower, and any device could cause these.
    pub(super) fn new(event: &Event, format: BodyFormat) -> Result<Self, &'static str> {
        let TableKey { time, id } = TableKey::of(event);
        let properties =
            event.message.delivered_properties().filter(|(name, _)| *name != TableKey::PROPERTY);
        let system = render::system(event);
        let system = system.iter().filter(|(name, _)| !IN_COLUMNS.contains(name));
        let body = (format == BodyFormat::Auto).then(|| find_json(&event.message)).flatten();
        Ok(Self {
            time: SystemTime::UNIX_EPOCH + Duration::from_millis(time.0),
            device_id: event.origin.device.to_string(),
            module_id: event.origin.module.as_ref().map(ToString::to_string),
            properties: write_object(properties)?,
            system_properties: write_object(
                system.map(|(name, value)| (*name, Some(value.as_str()))),
            )?,
            body_bytes: body.is_none().then(|| event.message.body.clone()),
            body,
            id: id as i64,
        })
    }
}

fn write_object<'a>(
    members: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<String, &'static str> {
    let json = serde_json::to_string(&BTreeMap::from_iter(members)).ok();
    json.filter(|json| fits_jsonb(json))
        .ok_or("a property contains the character U+0000, which PostgreSQL cannot store")
}

/// Returns the body if it is JSON. Most devices declare no content type; their body counts if it is an object or an array.
fn find_json(D2cMessage { system, body, .. }: &D2cMessage) -> Option<String> {
    let may_be_json = match &system.content_type {
        Some(declared) => declared.to_ascii_lowercase().contains("json"),
        None => matches!(body.trim_ascii_start().first(), Some(b'{' | b'[')),
    };
    // Firmware in C often sends the end of its string.
    let text = str::from_utf8(body.strip_suffix(b"\0").unwrap_or(body)).ok();
    // The original text keeps all digits of its numbers.
    let original = text.filter(|text| may_be_json && serde_json::from_str::<Value>(text).is_ok());
    let json = original
        .map(str::to_owned)
        .or_else(|| json_body(system, body).map(|value| value.to_string()));
    json.filter(|json| fits_jsonb(json))
}

/// Whether `jsonb` can store this valid JSON. It has no character U+0000, and a number has at most 16,383 decimal places.
fn fits_jsonb(json: &str) -> bool {
    /// More than any `f64` needs.
    const DIGITS_MAX: usize = 1100;
    const EXPONENT_DIGITS_MAX: usize = 3;
    let (mut bytes, mut is_in_string, mut digits_left) =
        (json.as_bytes().iter(), false, DIGITS_MAX);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if bytes.as_slice().starts_with(b"u0000") => return false,
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'0'..=b'9' if digits_left == 0 => return false,
            b'0'..=b'9' => digits_left -= 1,
            b'e' | b'E' => digits_left = EXPONENT_DIGITS_MAX,
            b',' => digits_left = DIGITS_MAX,
            _ => {}
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_json_only_if_jsonb_can_store_it() {
        for (content_type, body, is_json) in [
            (None, r#" {"t": 0.12345678901234567890123}"#, true),
            (None, "[true,12345,1e-300,12345]\0", true),
            (None, r#"["1e-99999", "\\u0000"]"#, true),
            (None, "7", false),
            (Some("application/json"), "7", true),
            (Some("application/octet-stream"), "{}", false),
            (None, "{", false),
            (None, r#"["\u0000"]"#, false),
            (None, r#"["\ud800"]"#, false),
            (None, "[1e-99999]", false),
            (None, &("[".repeat(9999) + &"]".repeat(9999)), false),
        ] {
            let mut message = D2cMessage { body: body.to_owned().into(), ..D2cMessage::default() };
            message.system.content_type = content_type.map(Into::into);
            assert_eq!(
                find_json(&message).as_deref(),
                is_json.then_some(body.trim_end_matches('\0')),
                "{body}"
            );
        }
    }
}
