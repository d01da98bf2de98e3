//! Encodes direct method calls as AMQP messages, and decodes the responses (device-protocols.md 3.11).

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::method::MethodAnswer;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::{DecodeError, Message, MessageId, Properties, Value};

use super::d2c_message::BadMessage;
use crate::router::request::MethodRequest;

/// Common prefix of the correlation ids of a session. Responses to calls of earlier sessions have another prefix.
pub(super) type Nonce = [u8; 12];

/// Creates a nonce that makes the correlation ids valid random UUIDs.
pub(super) fn nonce() -> Nonce {
    let uuid = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
    let [nonce @ .., _, _, _, _] = uuid.into_bytes();
    nonce
}

/// Encodes a call. The correlation id must be a UUID, because SDKs do not accept other types.
pub(super) fn render(request: &MethodRequest, nonce: &Nonce) -> Bytes {
    let mut id = [0; 16];
    id[..12].copy_from_slice(nonce);
    id[12..].copy_from_slice(&request.id.to_be_bytes());
    let correlation_id = Some(MessageId::Uuid(id));
    MessageBuilder::with_capacity(192 + request.name.len() + request.payload.len())
        .properties(&Properties { correlation_id, ..Properties::default() })
        .application_properties(|map| {
            map.text("IoThub-methodname").text(&request.name);
        })
        .data(&request.payload)
        .finish()
}

/// Returns the id of the call and the response, or `None` if the call is unknown or belongs to an earlier session.
pub(super) fn answer(
    message: &Message,
    nonce: &Nonce,
) -> Result<Option<(u32, MethodAnswer)>, BadMessage> {
    let id = match message.properties()?.correlation_id {
        Some(MessageId::Uuid(id)) => id,
        Some(MessageId::Binary(id)) => match <[u8; 16]>::try_from(&id[..]) {
            Ok(id) => id,
            Err(_) => return Ok(None),
        },
        Some(MessageId::Ulong(_) | MessageId::String(_)) | None => {
            return Err(DecodeError::Expected("a UUID as correlation-id").into());
        }
    };
    let keys = message.application_properties()?;
    let status = keys.get("IoThub-status").and_then(Value::as_integer);
    let Some(status) = status.and_then(|status| i32::try_from(status).ok()) else {
        let text = "application property IoThub-status must be an int".to_owned();
        return Err(HubError::InvalidArgument(text).into());
    };
    let payload = message.body().bytes()?;
    let [own @ .., a, b, c, d] = id;
    if own != *nonce {
        return Ok(None);
    }
    Ok(Some((u32::from_be_bytes([a, b, c, d]), MethodAnswer { status, payload })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> MethodRequest {
        MethodRequest {
            id: 5,
            name: "reboot".into(),
            payload: Bytes::from_static(b"null"),
            timeout_ms: 0,
        }
    }

    fn answered(id: Option<MessageId>, status: Value) -> Message {
        let properties = Properties { correlation_id: id, ..Properties::default() };
        let builder = MessageBuilder::default().properties(&properties);
        let builder =
            builder.application_properties(|map| _ = map.text("IoThub-status").value(&status));
        Message::split(&builder.data(b"{}").finish()).unwrap()
    }

    #[test]
    fn responses_are_matched_to_calls() {
        let nonce = nonce();
        let call = Message::split(&render(&request(), &nonce)).unwrap();
        let keys = call.application_properties().unwrap();
        assert_eq!(keys.get("IoThub-methodname"), Some(&Value::string("reboot")));
        assert_eq!(&call.body().bytes().unwrap()[..], b"null");
        let id = call.properties().unwrap().correlation_id;
        assert!(matches!(id, Some(MessageId::Uuid(_))));
        for status in [Value::Int(-3), Value::Long(-3), Value::Byte(-3)] {
            let found = answer(&answered(id.clone(), status), &nonce).unwrap();
            let payload = Bytes::from_static(b"{}");
            assert_eq!(found, Some((5, MethodAnswer { status: -3, payload })));
        }
    }

    #[test]
    fn responses_to_unknown_calls_are_ignored_and_malformed_ones_refused() {
        let own = nonce();
        let other = nonce();
        let id = Message::split(&render(&request(), &other)).unwrap().properties().unwrap();
        let ok = Value::Int(200);
        assert!(matches!(answer(&answered(id.correlation_id, ok.clone()), &own), Ok(None)));
        let short = Some(MessageId::Binary(Bytes::from_static(b"x")));
        assert!(matches!(answer(&answered(short, ok.clone()), &own), Ok(None)));
        assert!(answer(&answered(None, ok.clone()), &own).is_err());
        assert!(answer(&answered(Some(MessageId::String("5".into())), ok), &own).is_err());
        let uuid = || Some(MessageId::Uuid([0; 16]));
        for status in [Value::string("200"), Value::Null, Value::Long(1 << 40)] {
            assert!(answer(&answered(uuid(), status), &own).is_err());
        }
    }
}
