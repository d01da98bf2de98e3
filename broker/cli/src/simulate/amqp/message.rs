//! Encodes and decodes the messages of a device (device-protocols.md 3.3, 3.8 to 3.11).

use bytes::Bytes;
use ironhub_wire::amqp::message::{MessageBuilder, Properties};
use ironhub_wire::amqp::{DecodeError, Map, Message, MessageId, Symbol, Text, Value};
use serde_json::Value as Json;

use crate::simulate::event::{C2dMessage, HubEvent, Ticket};
use crate::simulate::transport::Identity;

/// Requests for the twin.
pub(super) enum Request<'a> {
    Get,
    Patch(&'a Json),
    Subscribe,
}

/// Messages on the twin link.
#[derive(Debug, PartialEq)]
pub(super) enum Twin {
    /// The subscription to desired properties is active.
    Subscribed,
    /// An event for the device.
    HubEvent(HubEvent),
}

/// Prefixes of correlation ids, which identify the type of the response.
const GET: &str = "get-";
const PATCH: &str = "patch-";
const SUBSCRIBE: &str = "put-";

pub(super) fn telemetry(identity: &Identity, number: u64, body: &[u8]) -> Bytes {
    let properties = Properties {
        message_id: Some(MessageId::String(Text::from(number.to_string()))),
        content_type: identity.content_type.map(Symbol::from_static),
        content_encoding: identity.content_type.map(|_| Symbol::from_static("utf-8")),
        ..Properties::default()
    };
    MessageBuilder::with_capacity(body.len() + 512)
        .properties(&properties)
        .application_properties(|keys| {
            for (name, value) in &identity.properties {
                keys.text(name).text(value);
            }
        })
        .data(body)
        .finish()
}

pub(super) fn twin_request(request: &Request<'_>, number: u64) -> Bytes {
    const REPORTED: &str = "/properties/reported";
    const DESIRED: &str = "/notifications/twin/properties/desired";
    let (kind, operation, resource) = match request {
        Request::Get => (GET, "GET", None),
        Request::Patch(_) => (PATCH, "PATCH", Some(REPORTED)),
        Request::Subscribe => (SUBSCRIBE, "PUT", Some(DESIRED)),
    };
    let body = match request {
        Request::Patch(patch) => patch.to_string(),
        Request::Get | Request::Subscribe => " ".to_owned(),
    };
    MessageBuilder::default()
        .message_annotations(|keys| {
            keys.symbol("operation").text(operation);
            if let Some(resource) = resource {
                keys.symbol("resource").text(resource);
            }
        })
        .properties(&reply_properties(MessageId::String(Text::from(format!("{kind}{number}")))))
        .data(body.as_bytes())
        .finish()
}

pub(super) fn method_response(correlation: MessageId, status: i32, payload: &[u8]) -> Bytes {
    MessageBuilder::default()
        .properties(&reply_properties(correlation))
        .application_properties(|keys| {
            keys.text("IoThub-status").value(&Value::Int(status));
        })
        .data(payload)
        .finish()
}

fn reply_properties(id: MessageId) -> Properties {
    Properties { correlation_id: Some(id), ..Properties::default() }
}

/// Reads a status from the application properties.
pub(super) fn status(message: &Message, name: &str) -> Option<i64> {
    message.application_properties().ok()?.get(name)?.as_integer()
}

/// Decodes a cloud-to-device message.
pub(super) fn command(message: &Message, ticket: Ticket) -> Result<C2dMessage, DecodeError> {
    let id = match message.properties()?.message_id {
        Some(MessageId::String(text)) => Some(text.as_str().to_owned()),
        Some(MessageId::Ulong(number)) => Some(number.to_string()),
        Some(MessageId::Uuid(_) | MessageId::Binary(_)) | None => None,
    };
    let Map(entries) = message.application_properties()?;
    let entries = entries.iter().filter_map(|(name, value)| {
        let name = name.as_text().filter(|name| !name.starts_with("iothub-"))?;
        Some((name.to_owned(), value.as_text().map(str::to_owned)))
    });
    Ok(C2dMessage { ticket, id, properties: entries.collect(), body: message.body().bytes()? })
}

/// Returns the correlation id, name and payload of a method call.
pub(super) fn call(message: &Message) -> Result<([u8; 16], String, Bytes), DecodeError> {
    let Some(MessageId::Uuid(correlation)) = message.properties()?.correlation_id else {
        return Err(DecodeError::Missing("correlation-id"));
    };
    let keys = message.application_properties()?;
    let name = keys.text("IoThub-methodname").ok_or(DecodeError::Missing("IoThub-methodname"))?;
    Ok((correlation, name.to_owned(), message.body().bytes()?))
}

/// Decodes a response to a twin request, or a change of desired properties.
pub(super) fn twin(message: &Message) -> Result<Twin, DecodeError> {
    let keys = message.message_annotations()?;
    let version = read_number(&keys, "version");
    let body = message.body().bytes()?;
    let correlation = match message.properties()?.correlation_id {
        Some(MessageId::String(text)) => text,
        Some(_) => return Err(DecodeError::Expected("the request's own correlation-id")),
        None => {
            let hub_event = HubEvent::Desired { version: version?, patch: parse_json(&body)? };
            return Ok(Twin::HubEvent(hub_event));
        }
    };
    let kind = correlation.as_str();
    Ok(Twin::HubEvent(match read_number::<u16>(&keys, "status")? {
        200..=299 if kind.starts_with(SUBSCRIBE) => return Ok(Twin::Subscribed),
        200..=299 if kind.starts_with(GET) => HubEvent::Twin(parse_json(&body)?),
        200..=299 => HubEvent::Reported { version: version? },
        status => {
            HubEvent::TwinRejected { status, reason: String::from_utf8_lossy(&body).into_owned() }
        }
    }))
}

fn read_number<T: TryFrom<i64>>(keys: &Map, name: &'static str) -> Result<T, DecodeError> {
    let number = keys.get(name).and_then(Value::as_integer);
    number.and_then(|number| number.try_into().ok()).ok_or(DecodeError::Missing(name))
}

fn parse_json(body: &[u8]) -> Result<Json, DecodeError> {
    serde_json::from_slice(body).map_err(|_| DecodeError::Expected("JSON"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn response_to(correlation: Option<&str>, status: i32, version: i64, body: &str) -> Twin {
        let properties = Properties {
            correlation_id: correlation.map(|id| MessageId::String(Text::from(id))),
            ..Properties::default()
        };
        let bytes = MessageBuilder::default()
            .message_annotations(|keys| {
                keys.symbol("status").value(&Value::Int(status));
                keys.symbol("version").long(version);
            })
            .properties(&properties)
            .data(body.as_bytes())
            .finish();
        twin(&Message::split(&bytes).unwrap()).unwrap()
    }

    #[test]
    fn responses_are_identified_by_their_correlation_id() {
        let event = |hub_event| Twin::HubEvent(hub_event);
        assert_eq!(response_to(Some("put-1"), 200, 0, ""), Twin::Subscribed);
        let document = json!({"desired": {"$version": 1}});
        let found = response_to(Some("get-2"), 200, 0, &document.to_string());
        assert_eq!(found, event(HubEvent::Twin(document)));
        let reported = event(HubEvent::Reported { version: 8 });
        assert_eq!(response_to(Some("patch-3"), 204, 8, ""), reported);
        let refused = HubEvent::TwinRejected { status: 429, reason: "{}".into() };
        assert_eq!(response_to(Some("patch-4"), 429, 0, "{}"), event(refused));
        let desired = HubEvent::Desired { version: 5, patch: json!({"a": 1}) };
        assert_eq!(response_to(None, 0, 5, r#"{"a":1}"#), event(desired));
    }

    #[test]
    fn a_method_response_has_the_correlation_id_of_the_call() {
        let bytes = MessageBuilder::default()
            .properties(&reply_properties(MessageId::Uuid([7; 16])))
            .application_properties(|keys| {
                keys.text("IoThub-methodname").text("reboot");
            })
            .data(b"{}")
            .finish();
        let (correlation, name, payload) = call(&Message::split(&bytes).unwrap()).unwrap();
        assert_eq!((correlation, name.as_str(), &payload[..]), ([7; 16], "reboot", &b"{}"[..]));
        let bytes = method_response(MessageId::Uuid(correlation), 200, &payload);
        let response = Message::split(&bytes).unwrap();
        assert_eq!(status(&response, "IoThub-status"), Some(200));
        assert_eq!(response.properties().unwrap().correlation_id, Some(MessageId::Uuid([7; 16])));
        assert_eq!(response.body().bytes().unwrap(), payload);
    }
}
