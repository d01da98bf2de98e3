//! Formats an event as text or JSON.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ironhub_domain::ids::PartitionId;
use ironhub_wire::amqp::{DecodeError, Map, Message, Properties, Value};
use serde_json::{Map as Json, Value as JsonValue, json};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::output::{escape, paint};

/// Maximum number of bytes that are shown of a binary body.
const BINARY_BYTES_SHOWN: usize = 32;

/// A received event.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReceivedEvent {
    pub(super) partition: PartitionId,
    annotations: Map,
    properties: Properties,
    application: Map,
    body: Bytes,
}

impl ReceivedEvent {
    /// Reads a received message.
    pub(super) fn read(partition: PartitionId, message: &Message) -> Result<Self, DecodeError> {
        Ok(Self {
            partition,
            annotations: message.message_annotations()?,
            properties: message.properties()?,
            application: message.application_properties()?,
            body: message.body().bytes()?,
        })
    }

    /// Returns true if one of these devices or modules has sent the event, or if the list is empty.
    pub(super) fn is_from(&self, senders: &[String]) -> bool {
        let device = self.annotations.text("iothub-connection-device-id");
        let module = self.annotations.text("iothub-connection-module-id");
        let mut senders = senders.iter().map(String::as_str);
        senders.len() == 0
            || senders.any(|sender| {
                Some(sender) == device
                    || sender.split_once('/').is_some_and(|ids| Some(ids) == device.zip(module))
            })
    }

    /// Whether each word is in the body, the application properties or the message id, in any letter case.
    pub(super) fn contains(&self, words: &[String]) -> bool {
        if words.is_empty() {
            return true;
        }
        let mut text = String::from_utf8_lossy(&self.body).into_owned();
        for (key, value) in &self.application.0 {
            let value = value.as_text().map_or_else(|| scalar(value).to_string(), str::to_owned);
            text += &format!("\n{}={value}", key.as_text().unwrap_or_default());
        }
        if let Some(id) = &self.properties.message_id {
            text += &format!("\n{}", scalar(&id.to_value()));
        }
        let text = text.to_lowercase();
        words.iter().all(|word| text.contains(&word.to_lowercase()))
    }

    /// Formats the event as text: time, partition and sequence number, device, body, properties.
    pub(super) fn line(&self, colored: bool) -> String {
        let time = self.enqueued_time().unwrap_or_default();
        let place = format!("{}/{}", self.partition, self.sequence().unwrap_or_default());
        let mut line = format!("{}  {}  ", paint(colored, "2", &time), paint(colored, "2", &place));
        line += &paint(colored, "1;36", &escape(&self.device()));
        line += "  ";
        line += &match std::str::from_utf8(&self.body) {
            Ok(text) => escape(text),
            Err(_) => binary(&self.body),
        };
        for (key, value) in &self.application.0 {
            let key = key.as_text().unwrap_or_default();
            let value = value.as_text();
            let pair = value.map_or_else(|| key.to_owned(), |value| format!("{key}={value}"));
            line += "  ";
            line += &paint(colored, "33", &escape(&pair));
        }
        line
    }

    /// Formats the event as JSON. The body is a JSON value if the content type says so and it is valid, otherwise a
    /// string. Binary bodies are in `bodyBase64`.
    pub(crate) fn json(&self) -> JsonValue {
        let body = match std::str::from_utf8(&self.body) {
            Ok(text) => ("body", self.json_body(text).unwrap_or_else(|| json!(text))),
            Err(_) => ("bodyBase64", json!(BASE64_STANDARD.encode(&self.body))),
        };
        let members = [
            ("partition", json!(self.partition.number())),
            ("sequenceNumber", json!(self.sequence())),
            ("offset", json!(self.annotations.text("x-opt-offset"))),
            ("enqueuedTime", json!(self.enqueued_time())),
            ("deviceId", json!(self.device())),
            ("moduleId", json!(self.annotations.text("iothub-connection-module-id"))),
            ("systemProperties", JsonValue::Object(self.system())),
            ("properties", object(&self.application)),
            body,
        ];
        members.into_iter().filter(|(_, value)| !value.is_null()).collect()
    }

    fn json_body(&self, text: &str) -> Option<JsonValue> {
        let kind = self.properties.content_type.as_ref()?.as_str();
        let is_json = kind.split(';').next()?.trim().eq_ignore_ascii_case("application/json");
        // `null` members are omitted, so a body of `null` is returned as a string.
        let value = is_json.then(|| serde_json::from_str(text).ok()).flatten()?;
        (value != JsonValue::Null).then_some(value)
    }

    /// Returns the AMQP properties by name, and all annotations that have no member of their own.
    fn system(&self) -> Json<String, JsonValue> {
        let p = &self.properties;
        let mut system = Json::new();
        for (name, value) in [
            ("message-id", p.message_id.as_ref().map(|id| scalar(&id.to_value()))),
            ("correlation-id", p.correlation_id.as_ref().map(|id| scalar(&id.to_value()))),
            ("user-id", p.user_id.as_ref().map(|id| json!(String::from_utf8_lossy(id)))),
            ("to", p.to.as_ref().map(|to| to.as_str().into())),
            ("content-type", p.content_type.as_ref().map(|name| name.as_str().into())),
            ("content-encoding", p.content_encoding.as_ref().map(|name| name.as_str().into())),
            ("absolute-expiry-time", p.absolute_expiry_time.and_then(moment).map(JsonValue::from)),
        ] {
            if let Some(value) = value {
                system.insert(name.to_owned(), value);
            }
        }
        for (key, value) in &self.annotations.0 {
            let key = key.as_text().unwrap_or_default();
            if !key.starts_with("x-opt-") {
                system.insert(key.to_owned(), scalar(value));
            }
        }
        system
    }

    fn device(&self) -> String {
        self.annotations.text("iothub-connection-device-id").unwrap_or_default().to_owned()
    }

    pub(super) fn sequence(&self) -> Option<i64> {
        self.annotations.get("x-opt-sequence-number").and_then(Value::as_integer)
    }

    fn enqueued_time(&self) -> Option<String> {
        self.annotations.get("x-opt-enqueued-time").and_then(Value::as_integer).and_then(moment)
    }
}

/// Formats a time in ISO 8601, in UTC and with milliseconds.
fn moment(ms: i64) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()?;
    let form =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    time.format(form).ok()
}

fn object(map: &Map) -> JsonValue {
    map.0.iter().map(|(key, value)| (key.as_text().unwrap_or_default(), scalar(value))).collect()
}

fn scalar(value: &Value) -> JsonValue {
    match value {
        Value::Timestamp(ms) => json!(moment(*ms)),
        Value::Bool(flag) => json!(flag),
        Value::Ulong(n) => json!(n),
        Value::Float(n) => json!(n),
        Value::Double(n) => json!(n),
        other => match (other.as_text(), other.as_integer()) {
            (Some(text), _) => json!(text),
            (None, Some(n)) => json!(n),
            (None, None) => JsonValue::Null,
        },
    }
}

fn binary(bytes: &[u8]) -> String {
    let shown: Vec<String> =
        bytes.iter().take(BINARY_BYTES_SHOWN).map(|byte| format!("{byte:02x}")).collect();
    let more = if bytes.len() > BINARY_BYTES_SHOWN { " …" } else { "" };
    format!("<{} bytes: {}{more}>", bytes.len(), shown.join(" "))
}

#[cfg(test)]
mod tests {
    use ironhub_wire::amqp::message::MessageBuilder;
    use ironhub_wire::amqp::{MessageId, Symbol};

    use super::*;

    fn received(body: &[u8], content_type: Option<&'static str>) -> ReceivedEvent {
        let message = MessageBuilder::default()
            .message_annotations(|map| {
                map.symbol("x-opt-sequence-number").long(7).symbol("x-opt-offset").text("4096");
                map.symbol("x-opt-enqueued-time").timestamp(1_767_323_045_678);
                map.symbol("iothub-connection-device-id").text("dev1");
            })
            .properties(&Properties {
                message_id: Some(MessageId::String("m1".into())),
                content_type: content_type.map(Symbol::from_static),
                ..Properties::default()
            })
            .application_properties(|map| {
                map.text("room").text("kitchen").text("flag").null();
            })
            .data(body)
            .finish();
        ReceivedEvent::read(PartitionId::Device(3), &Message::split(&message).expect("splits"))
            .expect("reads")
    }

    #[test]
    fn a_line_has_time_partition_device_and_body() {
        assert_eq!(
            received(b"21.5", None).line(false),
            "2026-01-02T03:04:05.678Z  3/7  dev1  21.5  room=kitchen  flag"
        );
        assert!(received(b"21.5", None).line(true).contains("\x1b[1;36mdev1\x1b[0m"));
    }

    #[test]
    fn control_characters_are_escaped() {
        let line = received(b"a\x1b[2Jb\nc\r", None).line(false);
        assert!(line.contains(r"a\u{1b}[2Jb\nc\r  "), "{line}");
        let line = received(&[0xff; 40], None).line(false);
        assert!(line.contains("<40 bytes: ff ff") && line.contains(" …>"), "{line}");
    }

    #[test]
    fn json_output_has_all_properties() {
        assert_eq!(
            received(br#"{"t":1}"#, Some("application/json; charset=utf-8")).json(),
            json!({
                "partition": 3, "sequenceNumber": 7, "offset": "4096", "enqueuedTime": "2026-01-02T03:04:05.678Z",
                "deviceId": "dev1", "body": {"t": 1},
                "systemProperties": {
                    "message-id": "m1", "content-type": "application/json; charset=utf-8",
                    "iothub-connection-device-id": "dev1",
                },
                "properties": {"room": "kitchen", "flag": null},
            })
        );
    }

    #[test]
    fn a_json_body_needs_the_content_type_and_valid_json() {
        assert_eq!(received(b"{}", None).json()["body"], json!("{}"));
        assert_eq!(received(b"{", Some("application/json")).json()["body"], json!("{"));
        assert_eq!(received(b"null", Some("application/json")).json()["body"], json!("null"));
        assert_eq!(received(b"", None).json()["body"], json!(""));
        let binary = received(&[0xff, 0], None).json();
        assert_eq!((&binary["bodyBase64"], &binary["body"]), (&json!("/wA="), &JsonValue::Null));
    }
}
