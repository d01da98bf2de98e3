//! Encodes events as AMQP messages (service-protocols.md 4.7, 4.8).

use bytes::Bytes;
use ironhub_domain::event::Event;
use ironhub_domain::partition::EventLog;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::codec::Compound;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::{MessageId, Properties, Symbol, Text};

use crate::frontends::amqp::long;
use crate::frontends::annotations;

/// Space for annotations and system properties, so that most messages are encoded without a reallocation.
const AROUND_BYTES: usize = 640;

/// Encodes an event. `metrics` contains the counters of the partition and the time at which they were read, for
/// receivers that requested runtime metrics.
pub(super) fn render(event: &Event, metrics: Option<(&EventLog, UnixMs)>) -> Bytes {
    let message = &event.message;
    let properties: usize = message.properties.iter().map(|p| p.name.len() + 40).sum();
    let mut builder = MessageBuilder::with_capacity(AROUND_BYTES + properties + message.body.len());
    if let Some((log, read_at)) = metrics {
        builder = builder.delivery_annotations(|map| runtime_metrics(map, log, read_at));
    }
    builder = builder.message_annotations(|map| annotations(map, event));
    let standard = standard(event);
    // Azure IoT Hub omits an empty section, and some programs expect a content type whenever there is one.
    if standard != Properties::default() {
        builder = builder.properties(&standard);
    }
    if message.delivered_properties().next().is_some() {
        builder = builder.application_properties(|map| {
            for (name, value) in message.delivered_properties() {
                map.text(name).text_or_null(value);
            }
        });
    }
    builder.data(&message.body).finish()
}

/// Offset of the newest event, as clients expect it.
pub(super) fn last_offset(log: &EventLog) -> String {
    if log.next_sequence == 0 { "-1".to_owned() } else { log.last_offset.to_string() }
}

/// Sequence number of the newest event; -1 if there was none yet.
pub(super) fn last_sequence(log: &EventLog) -> i64 {
    long(log.next_sequence) - 1
}

fn runtime_metrics(map: &mut Compound<'_>, log: &EventLog, read_at: UnixMs) {
    map.symbol("last_enqueued_sequence_number").long(last_sequence(log));
    map.symbol("last_enqueued_offset").text(&last_offset(log));
    map.symbol("last_enqueued_time_utc").timestamp(long(log.last_enqueued.0));
    map.symbol("runtime_info_retrieval_time_utc").timestamp(long(read_at.0));
}

fn annotations(map: &mut Compound<'_>, event: &Event) {
    let enqueued = long(event.enqueued.0);
    map.symbol("x-opt-sequence-number").long(long(event.sequence));
    map.symbol("x-opt-offset").text(&event.offset.to_string());
    map.symbol("x-opt-enqueued-time").timestamp(enqueued);
    map.symbol("x-opt-partition-key").text(event.origin.device.as_str());
    map.symbol(annotations::ENQUEUED_TIME).timestamp(enqueued);
    for (name, text) in annotations::list(event) {
        map.symbol(name).text(text);
    }
}

fn standard(event: &Event) -> Properties {
    let system = &event.message.system;
    Properties {
        message_id: system.message_id.as_deref().map(Text::from).map(MessageId::String),
        user_id: system.user_id.as_deref().map(|id| Bytes::copy_from_slice(id.as_bytes())),
        to: system.to.as_deref().map(Text::from),
        correlation_id: system.correlation_id.as_deref().map(Text::from).map(MessageId::String),
        content_type: system.content_type.as_deref().map(Symbol::lossy),
        content_encoding: system.content_encoding.as_deref().map(Symbol::lossy),
        absolute_expiry_time: system.absolute_expiry_time.as_deref().and_then(milliseconds),
        ..Properties::default()
    }
}

/// Converts ISO 8601 to milliseconds since 1970. Other texts are omitted.
fn milliseconds(text: &str) -> Option<i64> {
    i64::try_from(UnixMs::parse_iso8601(text)?.0).ok()
}

#[cfg(test)]
mod tests {
    use ironhub_domain::event::{
        AppProperty, AuthMethod, AuthScope, AuthType, D2cMessage, MessageSource, Origin,
    };
    use ironhub_domain::ids::DeviceId;
    use ironhub_wire::amqp::{Message, Value};

    use super::*;

    fn event() -> Event {
        let property = |name: &str, value: Option<&str>| AppProperty {
            name: name.into(),
            value: value.map(Into::into),
        };
        Event {
            sequence: 7,
            offset: 4096,
            enqueued: UnixMs(1_767_323_045_678),
            origin: Origin {
                device: DeviceId::new("dev1").expect("an id"),
                module: None,
                generation: "638987654321098765".into(),
                auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey },
                model_id: Some("dtmi:x;1".into()),
                source: MessageSource::Telemetry,
            },
            message: D2cMessage {
                system: ironhub_domain::event::SystemProperties {
                    message_id: Some("m1".into()),
                    to: Some("/devices/dev1/messages/events".into()),
                    content_type: Some("application/json".into()),
                    creation_time: Some("2026-01-02T03:04:05.678Z".into()),
                    absolute_expiry_time: Some("tomorrow".into()),
                    user_id: Some("u".into()),
                    ..Default::default()
                },
                properties: vec![property("k", Some("v")), property("n", None)],
                body: Bytes::from_static(b"{}"),
            },
        }
    }

    #[test]
    fn annotations_have_the_correct_types() {
        let bytes = render(&event(), None);
        let message = Message::split(&bytes).expect("splits");
        let got = message.message_annotations().expect("annotations");
        let string = |text: &'static str| Value::string(text);
        let auth =
            r#"{"scope":"device","type":"sas","issuer":"iothub","acceptingIpFilterRule":null}"#;
        for (key, value) in [
            ("x-opt-sequence-number", Value::Long(7)),
            ("x-opt-offset", string("4096")),
            ("x-opt-enqueued-time", Value::Timestamp(1_767_323_045_678)),
            ("x-opt-partition-key", string("dev1")),
            ("iothub-connection-device-id", string("dev1")),
            ("iothub-connection-auth-generation-id", string("638987654321098765")),
            ("iothub-connection-auth-method", string(auth)),
            ("iothub-enqueuedtime", Value::Timestamp(1_767_323_045_678)),
            ("iothub-message-source", string("Telemetry")),
            ("dt-dataschema", string("dtmi:x;1")),
            ("iothub-creation-time-utc", string("2026-01-02T03:04:05.678Z")),
        ] {
            assert_eq!(got.get(key), Some(&value), "{key}");
        }
        assert_eq!(got.0.len(), 11);
        assert!(got.0.iter().all(|(key, _)| matches!(key, Value::Symbol(_))));
    }

    #[test]
    fn keeps_the_properties_and_body_of_the_device() {
        let bytes = render(&event(), None);
        let message = Message::split(&bytes).expect("splits");
        let properties = message.properties().expect("properties");
        assert_eq!(properties.message_id, Some(MessageId::String("m1".into())));
        assert_eq!(properties.content_type, Some(Symbol::from_static("application/json")));
        assert_eq!(properties.user_id, Some(Bytes::from_static(b"u")));
        assert_eq!(properties.to, Some("/devices/dev1/messages/events".into()));
        assert_eq!(properties.absolute_expiry_time, None, "not a valid time");
        let application = message.application_properties().expect("application properties");
        assert_eq!(application.get("k"), Some(&Value::string("v")));
        assert_eq!(application.get("n"), Some(&Value::Null));
        assert_eq!(application.text("iothub-creation-time-utc"), Some("2026-01-02T03:04:05.678Z"));
        assert_eq!(message.body().bytes().expect("data"), Bytes::from_static(b"{}"));
        assert_eq!(message.delivery_annotations().expect("none").0, []);
    }

    #[test]
    fn omits_an_empty_properties_section() {
        let mut event = event();
        event.message.system = ironhub_domain::event::SystemProperties::default();
        event.message.properties.clear();
        assert_eq!(sections(&render(&event, None)), [0x72, 0x75]);
    }

    #[test]
    fn parses_expiry_times_with_and_without_time_zone() {
        assert_eq!(milliseconds("2026-01-02T03:04:05.678Z"), Some(1_767_323_045_678));
        assert_eq!(milliseconds("2026-01-02T04:04:05.678+01:00"), Some(1_767_323_045_678));
        assert_eq!(milliseconds("2026-01-02T03:04:05"), Some(1_767_323_045_000));
        assert_eq!(milliseconds("2026-01-02"), None);
    }

    #[test]
    fn runtime_metrics_are_delivery_annotations() {
        let log = EventLog {
            next_sequence: 10,
            last_offset: 5000,
            last_enqueued: UnixMs(9),
            ..EventLog::default()
        };
        let bytes = render(&event(), Some((&log, UnixMs(11))));
        let got = Message::split(&bytes).expect("splits").delivery_annotations().expect("map");
        for (key, value) in [
            ("last_enqueued_sequence_number", Value::Long(9)),
            ("last_enqueued_offset", Value::string("5000")),
            ("last_enqueued_time_utc", Value::Timestamp(9)),
            ("runtime_info_retrieval_time_utc", Value::Timestamp(11)),
        ] {
            assert_eq!(got.get(key), Some(&value), "{key}");
        }
    }

    #[test]
    fn sections_have_the_standard_order() {
        let bytes = render(&event(), Some((&EventLog::default(), UnixMs(0))));
        assert_eq!(sections(&bytes), [0x71, 0x72, 0x73, 0x74, 0x75]);
    }

    fn sections(mut bytes: &[u8]) -> Vec<u8> {
        let mut sections = Vec::new();
        while let [0x00, 0x53, code, ctor, rest @ ..] = bytes {
            sections.push(*code);
            let size = match ctor {
                0xd0 | 0xd1 => 4 + u32::from_be_bytes(rest[..4].try_into().expect("four")) as usize,
                0xa0 => 1 + usize::from(rest[0]),
                other => panic!("constructor {other:02x}"),
            };
            bytes = &rest[size..];
        }
        sections
    }
}
