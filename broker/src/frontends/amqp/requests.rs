//! Requests and responses of `$cbs` and `$management` (service-protocols.md 3.1 E11 to E13, 3.3, 4.3).

use bytes::Bytes;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::{DecodeError, Map, Message, MessageId, Properties, Text, Value};

use super::address;

/// Maximum number of application properties of a request. No client sends more.
const KEYS_MAX: usize = 64;

/// A decoded request message.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) message: Message,
    /// Application properties whose values are strings.
    keys: Map,
    /// Size of the encoded message, which includes all other fields.
    bytes: usize,
    id: Option<MessageId>,
    /// Address for the response. Many clients omit it.
    pub(super) reply_to: Option<Text>,
}

impl Request {
    pub(super) fn read(bytes: &Bytes) -> Result<Self, DecodeError> {
        // Copies the message: the request may wait, and would otherwise keep the whole read buffer in memory.
        let bytes = Bytes::copy_from_slice(bytes);
        let message = Message::split(&bytes)?;
        let properties = message.properties()?;
        let mut keys = message.application_properties()?;
        keys.0.retain(|(_, value)| value.as_text().is_some());
        if keys.0.len() > KEYS_MAX {
            return Err(DecodeError::TooLong("application-properties"));
        }
        let id = properties.message_id;
        let reply_to = properties.reply_to;
        Ok(Self { bytes: bytes.len(), message, keys, id, reply_to })
    }

    /// Memory that the request uses.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes + self.keys.0.len() * size_of::<(Value, Value)>()
    }

    /// Returns the text of an application property.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.keys.text(key)
    }

    /// Encodes the response. Its correlation id is the message id of the request, with the same type.
    pub(super) fn answer(&self, answer: &Response) -> Bytes {
        let properties = Properties {
            correlation_id: self.id.clone(),
            to: self.reply_to.clone(),
            ..Properties::default()
        };
        let builder = MessageBuilder::with_capacity(256)
            .properties(&properties)
            .application_properties(|map| {
                map.text("status-code").value(&Value::Int(answer.status));
                map.text("status-description").text(&answer.description);
                if let Some(condition) = answer.condition {
                    map.text("error-condition").symbol(condition);
                }
            });
        builder.value(&answer.body).finish()
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Response {
    pub(super) status: i32,
    pub(super) description: String,
    condition: Option<&'static str>,
    body: Value,
}

impl Response {
    pub(super) fn ok(body: Value) -> Self {
        Self { status: 200, description: "OK".to_owned(), condition: None, body }
    }

    /// The response to an accepted token. The Rust SDK for Event Hubs accepts only 202, and the Node SDK for IoT hubs
    /// only 200. The audience shows which kind of client it is.
    pub(super) fn accept_token(audience: &str) -> Self {
        let status = if address::is_below_event_hub(audience) { 202 } else { 200 };
        Self { status, ..Self::ok(Value::Null) }
    }

    pub(super) fn bad_request(text: &str) -> Self {
        Self::error(400, None, text)
    }

    /// An error with an HTTP-like status code.
    pub(super) fn error(status: i32, condition: Option<&'static str>, text: &str) -> Self {
        Self { status, description: text.to_owned(), condition, body: Value::Null }
    }
}
