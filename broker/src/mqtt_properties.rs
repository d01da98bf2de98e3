//! The properties of MQTT 5 in telemetry, and in routed messages of free topics.

use ironhub_domain::event::{AppProperty, D2cMessage};
use ironhub_domain::limits::MESSAGE_ID_CHARS_MAX;
use ironhub_domain::topics::TopicMessage;
use ironhub_wire::mqtt::properties::{Properties, Property, Value};

/// Correlation data becomes the correlation id if it is a text that fits, and otherwise a property with hexadecimal digits.
pub(crate) fn add(properties: Properties<'_>, message: &mut D2cMessage) {
    let mut push = |name: &str, value: String| {
        message.properties.push(AppProperty { name: name.into(), value: Some(value) })
    };
    for property in properties.iter() {
        match property {
            (Property::User, Value::Pair(name, value)) if !AppProperty::is_reserved(name) => {
                push(name, value.into())
            }
            (Property::ContentType, Value::Text(text)) => {
                message.system.content_type = Some(text.into())
            }
            (Property::PayloadFormat, Value::Number(1)) => {
                message.system.content_encoding = Some("utf-8".into())
            }
            (Property::ResponseTopic, Value::Text(topic)) => push("response-topic", topic.into()),
            (Property::CorrelationData, Value::Binary(data)) => match str::from_utf8(data) {
                Ok(text)
                    if text.len() <= MESSAGE_ID_CHARS_MAX && !text.contains(char::is_control) =>
                {
                    message.system.correlation_id = Some(text.into())
                }
                _ => push("correlation-data", hex::encode(data)),
            },
            _ => {}
        }
    }
}

/// The form in which routes see a message of a free topic.
pub(crate) fn to_routed(message: &TopicMessage, client_id: &str) -> D2cMessage {
    let mut routed = D2cMessage::default();
    add(Properties::from_forwarded(&message.properties), &mut routed);
    message.to_routed(client_id, routed)
}
