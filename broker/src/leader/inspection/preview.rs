//! The JSON of messages for people. Bodies are texts, never JSON values, so that clients show exactly what was sent. No I/O.

use ironhub_domain::event::{AppProperty, D2cMessage, MessageKey, Origin};
use ironhub_domain::routing::Routing;
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use crate::leader::delivery::Summary;

/// How much of a message is shown.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    body_bytes: usize,
    properties: usize,
    property_chars: usize,
}

/// For lists, which must stay small on a slow connection.
pub(super) const SHORT: Limits = Limits { body_bytes: 512, properties: 8, property_chars: 100 };
pub(super) const WHOLE: Limits =
    Limits { body_bytes: usize::MAX, properties: usize::MAX, property_chars: usize::MAX };

pub(super) fn write_message(
    origin: &Origin,
    message: &D2cMessage,
    time: UnixMs,
    routing: &Routing,
    limits: Limits,
) -> Value {
    let mut json = json!({
        "kind": "telemetry",
        "key": MessageKey::new(origin, message, time, routing).to_string(),
        "time": time.iso8601(),
        "source": origin.source.route_name(),
        "deviceId": origin.device.as_str(),
        "moduleId": origin.module.as_ref().map(|module| module.as_str()),
        "messageId": message.system.message_id,
        "properties": write_properties(&message.properties, limits),
    });
    add_body(&mut json, &message.body, message.body.len(), limits);
    json
}

/// Pairs of name and value, because a name may occur more than once.
/// A message that no log has any more. It has no properties and no body.
pub(super) fn write_summary(message: &Summary) -> Value {
    json!({
        "kind": "telemetry",
        "key": message.key.to_string(),
        "time": message.key.time.iso8601(),
        "source": message.source.route_name(),
        "deviceId": message.device.as_str(),
        "messageId": message.message_id,
    })
}

pub(super) fn write_properties(properties: &[AppProperty], limits: Limits) -> Value {
    let cut = |text: &str| text.chars().take(limits.property_chars).collect::<String>();
    let first = properties.iter().take(limits.properties);
    first.map(|property| json!([cut(&property.name), property.value.as_deref().map(cut)])).collect()
}

/// Adds a body of `bytes` bytes that starts with `start`: as text if it is UTF-8, otherwise in hexadecimal.
pub(super) fn add_body(json: &mut Value, start: &[u8], bytes: usize, limits: Limits) {
    let part = &start[..start.len().min(limits.body_bytes)];
    let is_truncated = part.len() < bytes;
    let text = match std::str::from_utf8(part) {
        // The cut has divided a character.
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(&part[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    };
    json["bodyEncoding"] = if text.is_some() { "text" } else { "hex" }.into();
    json["body"] = text.map_or_else(|| hex::encode(part), str::to_owned).into();
    json["bytes"] = bytes.into();
    json["isTruncated"] = is_truncated.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_text_unless_it_is_not_utf8() {
        for (body, expected) in [
            ("ab".as_bytes(), json!(["text", "ab", false])),
            ("abé".as_bytes(), json!(["text", "ab", true])),
            (b"a\xc3", json!(["hex", "61c3", false])),
            (b"\xff123", json!(["hex", "ff3132", true])),
        ] {
            let mut json = json!({});
            add_body(&mut json, body, body.len(), Limits { body_bytes: 3, ..SHORT });
            assert_eq!(json!([json["bodyEncoding"], json["body"], json["isTruncated"]]), expected);
        }
    }
}
