//! Converts AMQP messages of devices, single or in batches, to D2C messages (device-protocols.md 3.8).

use ironhub_domain::HubError;
use ironhub_domain::event::{AppProperty, D2cMessage};
use ironhub_domain::limits::D2C_MESSAGE_BYTES_MAX;
use ironhub_wire::amqp::message::{BATCH_FORMAT, Body};
use ironhub_wire::amqp::{DecodeError, Message, Properties, Value};

use crate::frontends::amqp::errors;
use crate::frontends::amqp::value_text::{NotText, id_text, iso8601, text_of};

/// Maximum number of application properties of a message. Each one needs far more memory than its encoded size.
const PROPERTIES_MAX: usize = 1024;

/// The reason for which a message is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadMessage {
    #[error("{0}")]
    Decode(#[from] DecodeError),
    #[error("{0}")]
    Hub(#[from] HubError),
}

impl From<NotText> for BadMessage {
    fn from(why: NotText) -> Self {
        Self::Hub(why.into())
    }
}

impl BadMessage {
    /// The error that the device receives.
    pub(super) fn error(self) -> ironhub_wire::amqp::Error {
        match self {
            Self::Decode(error) => error.into(),
            Self::Hub(error) => errors::error(&error),
        }
    }
}

/// Converts the messages of one delivery and checks the limits. The messages of a batch together may be as large as one
/// message.
pub(super) fn messages(format: u32, outer: &Message) -> Result<Vec<D2cMessage>, BadMessage> {
    if format != BATCH_FORMAT {
        return Ok(vec![message(outer)?]);
    }
    let Body::Data(parts) = outer.body() else {
        return Err(DecodeError::Expected("a data section for each message of the batch").into());
    };
    let mut messages = Vec::with_capacity(parts.len());
    let mut size = 0;
    for part in parts {
        let message = message(&Message::split(part)?)?;
        size += message.counted_size();
        if size > D2C_MESSAGE_BYTES_MAX {
            return Err(HubError::MessageTooLarge { size, max: D2C_MESSAGE_BYTES_MAX }.into());
        }
        messages.push(message);
    }
    Ok(messages)
}

fn message(message: &Message) -> Result<D2cMessage, BadMessage> {
    let mut d2c = D2cMessage { body: message.body().bytes()?, ..D2cMessage::default() };
    standard(&mut d2c, message.properties()?)?;
    for (key, value) in message.message_annotations()?.0 {
        let Some(key) = key.as_text() else { continue };
        let slot = match key {
            "iothub-interface-id" => &mut d2c.system.interface_id,
            "dt-subject" => &mut d2c.system.component_name,
            "Diagnostic-Id" | "Correlation-Context" | "tracestate" => {
                let name = key.to_owned();
                let value = text_of(&value)?;
                d2c.properties.push(AppProperty { name, value });
                continue;
            }
            _ => continue,
        };
        *slot = text_of(&value)?;
    }
    for (key, value) in message.application_properties()?.0 {
        let Some(key) = key.as_text() else {
            return Err(invalid("the names of application properties must be strings"));
        };
        // The hub adds the sender to each message, and ignores any sender that the device sets.
        if AppProperty::is_reserved(key) {
            continue;
        }
        let value = text_of(&value)?;
        match key {
            "iothub-creation-time-utc" => d2c.system.creation_time = value,
            "iothub-outputname" => d2c.system.output_name = value,
            "iothub-message-schema" => d2c.system.message_schema = value,
            name => d2c.properties.push(AppProperty { name: name.to_owned(), value }),
        }
        if d2c.properties.len() > PROPERTIES_MAX {
            let text = format!(
                "too many application properties in a message, the maximum is {PROPERTIES_MAX}"
            );
            return Err(HubError::InvalidArgument(text).into());
        }
    }
    d2c.validate()?;
    Ok(d2c)
}

fn standard(d2c: &mut D2cMessage, properties: Properties) -> Result<(), BadMessage> {
    let system = &mut d2c.system;
    system.message_id = id_text(properties.message_id)?;
    system.correlation_id = id_text(properties.correlation_id)?;
    system.user_id = match properties.user_id {
        None => None,
        Some(user) => text_of(&Value::Binary(user))?,
    };
    system.to = properties.to.map(|text| text.as_str().to_owned());
    system.content_type = properties.content_type.map(|text| text.as_str().to_owned());
    system.content_encoding = properties.content_encoding.map(|text| text.as_str().to_owned());
    system.absolute_expiry_time = properties.absolute_expiry_time.map(iso8601);
    system.creation_time = properties.creation_time.map(iso8601);
    Ok(())
}

fn invalid(text: &str) -> BadMessage {
    BadMessage::Hub(HubError::InvalidArgument(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ironhub_wire::amqp::message::MessageBuilder;
    use ironhub_wire::amqp::{Map, condition};

    use ironhub_wire::amqp::{MessageId, Symbol};

    use super::*;

    fn messages(format: u32, bytes: &Bytes) -> Result<Vec<D2cMessage>, BadMessage> {
        super::messages(format, &Message::split(bytes)?)
    }

    fn only(bytes: &Bytes) -> D2cMessage {
        let mut all = messages(0, bytes).expect("a message");
        assert_eq!(all.len(), 1);
        all.remove(0)
    }

    #[test]
    fn system_properties_are_converted() {
        let properties = Properties {
            message_id: Some(MessageId::Uuid([0xab; 16])),
            correlation_id: Some(MessageId::String("c".into())),
            user_id: Some(Bytes::from_static(b"u")),
            to: Some("/devices/d/messages/events".into()),
            content_type: Some(Symbol::from_static("application/json")),
            content_encoding: Some(Symbol::from_static("utf-8")),
            absolute_expiry_time: Some(1_767_323_045_678),
            creation_time: Some(0),
            ..Properties::default()
        };
        let bytes = MessageBuilder::default()
            .message_annotations(|map| {
                map.symbol("iothub-interface-id").text("i").symbol("dt-subject").text("s");
                map.symbol("Diagnostic-Id").text("diag").symbol("x-other").text("dropped");
            })
            .properties(&properties)
            .application_properties(|map| {
                map.text("iothub-creation-time-utc").text("2026-01-01T00:00:00Z");
                map.text("iothub-outputname").text("out").text("iothub-message-schema").text("m");
                map.text("iothub-connection-device-id").text("another-device");
                map.text("IoTHub-Connection-Auth-Method").text("none");
                map.text("k").text("v");
            })
            .data(b"body")
            .finish();
        let message = only(&bytes);
        let system = &message.system;
        let shown = [
            &system.message_id,
            &system.correlation_id,
            &system.user_id,
            &system.to,
            &system.content_type,
            &system.content_encoding,
            &system.absolute_expiry_time,
            &system.creation_time,
            &system.output_name,
            &system.interface_id,
            &system.component_name,
            &system.message_schema,
        ]
        .map(|text| text.as_deref().unwrap_or("-"));
        let expected = "abababab-abab-abab-abab-abababababab c u /devices/d/messages/events \
            application/json utf-8 2026-01-02T03:04:05.678Z 2026-01-01T00:00:00Z out i s m";
        assert_eq!(shown.join(" "), expected);
        let names: Vec<&str> = message.properties.iter().map(|p| p.name.as_str()).collect();
        assert_eq!(names, ["Diagnostic-Id", "k"]);
        assert_eq!(&message.body[..], b"body");
    }

    #[test]
    fn bodies_can_be_data_strings_or_binary() {
        let value = |value: Value| MessageBuilder::default().value(&value).finish();
        let several = MessageBuilder::default().data(b"a").data(b"b").finish();
        for (bytes, expected) in [
            (several, "ab"),
            (value(Value::string("text")), "text"),
            (value(Value::Binary(Bytes::from_static(b"bin"))), "bin"),
            (value(Value::Null), ""),
            (Bytes::new(), ""),
        ] {
            assert_eq!(&only(&bytes).body[..], expected.as_bytes());
        }
    }

    fn batch(parts: &[Bytes]) -> Result<Vec<D2cMessage>, BadMessage> {
        let outer = parts.iter().fold(MessageBuilder::default(), |outer, part| outer.data(part));
        messages(BATCH_FORMAT, &outer.finish())
    }

    fn of_size(size: usize) -> Bytes {
        MessageBuilder::default().data(&vec![7; size]).finish()
    }

    #[test]
    fn a_batch_is_split_and_counts_as_one_message() {
        let bodies: Vec<usize> = batch(&[of_size(1), of_size(0), of_size(300)])
            .expect("a batch")
            .iter()
            .map(|message| message.body.len())
            .collect();
        assert_eq!(bodies, [1, 0, 300]);
        assert_eq!(batch(&[of_size(131_072), of_size(131_072)]).expect("fits").len(), 2);
    }

    #[test]
    fn invalid_messages_have_the_correct_error_condition() {
        let condition_of = |result: Result<Vec<D2cMessage>, BadMessage>| {
            let error = result.expect_err("an error").error();
            error.condition.as_str().to_owned()
        };
        let property = |value: Value| {
            let builder = MessageBuilder::default();
            let builder = builder.application_properties(|map| _ = map.text("k").value(&value));
            messages(0, &builder.data(b"").finish())
        };
        let large = condition::MESSAGE_SIZE_EXCEEDED;
        let argument = condition::ARGUMENT_ERROR;
        let decode = condition::DECODE_ERROR;
        assert_eq!(condition_of(messages(0, &of_size(262_145))), large);
        assert_eq!(condition_of(batch(&[of_size(131_072), of_size(131_073)])), large);
        assert_eq!(condition_of(property(Value::List(Vec::new()))), argument);
        assert_eq!(condition_of(property(Value::Map(Map::default()))), argument);
        assert_eq!(condition_of(property(Value::Binary(Bytes::from_static(&[0xff])))), argument);
        assert_eq!(condition_of(messages(0, &Bytes::from_static(b"\xde\xad"))), decode);
        assert_eq!(condition_of(batch(&[Bytes::from_static(b"garbage")])), decode);
        assert_eq!(condition_of(messages(BATCH_FORMAT, &Bytes::new())), decode);
        let many = MessageBuilder::default().application_properties(|map| {
            (0..=PROPERTIES_MAX).for_each(|n| _ = map.text(&n.to_string()).null());
        });
        assert_eq!(condition_of(messages(0, &many.data(b"").finish())), argument);
        let id = Properties {
            message_id: Some(MessageId::String("x".repeat(129).into())),
            ..Properties::default()
        };
        let bytes = MessageBuilder::default().properties(&id).data(b"").finish();
        assert_eq!(condition_of(messages(0, &bytes)), argument);
    }
}
