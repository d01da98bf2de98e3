//! Previews of messages for people. No I/O.

use std::collections::BTreeMap;

use ironhub_api::replies::inspection::{BodyPreview, MessageContent, MessagePreview, Properties};
use ironhub_domain::event::{AppProperty, D2cMessage, MessageKey, Origin};
use ironhub_domain::routing::{Routing, dead_letter};
use ironhub_domain::time::UnixMs;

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
) -> MessagePreview {
    MessagePreview {
        kind: "telemetry".into(),
        key: MessageKey::new(origin, message, time, routing).to_string(),
        time,
        source: origin.source.route_name().into(),
        device_id: origin.device.to_string(),
        message_id: message.system.message_id.clone(),
        dead_letter_reason: dead_letter::read(message)
            .map(|(_, reason)| reason.chars().take(limits.body_bytes).collect()),
        numbers: BTreeMap::new(),
        content: Some(MessageContent {
            module_id: origin.module.as_ref().map(ToString::to_string),
            properties: write_properties(&message.properties, limits),
            system_properties: None,
            body: write_body(&message.body, message.body.len(), limits),
        }),
    }
}

/// A message that no log has any more.
pub(super) fn write_summary(message: &Summary) -> MessagePreview {
    MessagePreview {
        kind: "telemetry".into(),
        key: message.key.to_string(),
        time: message.key.time,
        source: message.source.route_name().into(),
        device_id: message.device.to_string(),
        message_id: message.message_id.clone(),
        ..MessagePreview::default()
    }
}

pub(super) fn write_properties(properties: &[AppProperty], limits: Limits) -> Properties {
    let cut = |text: &str| text.chars().take(limits.property_chars).collect::<String>();
    let first = properties.iter().take(limits.properties);
    first.map(|property| (cut(&property.name), property.value.as_deref().map(cut))).collect()
}

/// A body of `bytes` bytes that starts with `start`: as text if it is UTF-8, otherwise in hexadecimal.
pub(super) fn write_body(start: &[u8], bytes: usize, limits: Limits) -> BodyPreview {
    let part = &start[..start.len().min(limits.body_bytes)];
    let is_truncated = part.len() < bytes;
    let text = match std::str::from_utf8(part) {
        // The cut has divided a character.
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(&part[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    };
    BodyPreview {
        body_encoding: if text.is_some() { "text" } else { "hex" }.into(),
        text: text.map_or_else(|| hex::encode(part), str::to_owned),
        bytes,
        is_truncated,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_is_text_unless_it_is_not_utf8() {
        for (body, expected) in [
            ("ab".as_bytes(), json!(["text", "ab", false])),
            ("abé".as_bytes(), json!(["text", "ab", true])),
            (b"a\xc3", json!(["hex", "61c3", false])),
            (b"\xff123", json!(["hex", "ff3132", true])),
        ] {
            let json = json!(write_body(body, body.len(), Limits { body_bytes: 3, ..SHORT }));
            assert_eq!(json!([json["bodyEncoding"], json["body"], json["isTruncated"]]), expected);
        }
    }
}
