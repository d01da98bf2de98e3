//! Decodes twin requests and encodes their responses (device-protocols.md 3.10).

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::DesiredNotice;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::{DecodeError, Map, Message, MessageId, Properties, Value};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TwinRequest {
    Get,
    /// Update the reported properties, if they have this version.
    Patch {
        if_version: Option<u64>,
        patch: Bytes,
    },
    /// Subscribe to changes of the desired properties.
    Subscribe,
    /// Cancel this subscription.
    Unsubscribe,
}

const REPORTED: &str = "/properties/reported";
const DESIRED: &str = "/notifications/twin/properties/desired";

/// Parses a request. The error is sent in the response.
pub(super) fn request(message: &Message) -> Result<TwinRequest, HubError> {
    let annotations = message.message_annotations().map_err(decode_error)?;
    let resource = annotations.text("resource").unwrap_or_default().trim_end_matches('/');
    let operation = annotations.text("operation").unwrap_or_default().to_ascii_uppercase();
    match operation.as_str() {
        "GET" => Ok(TwinRequest::Get),
        "PATCH" if resource.eq_ignore_ascii_case(REPORTED) => Ok(TwinRequest::Patch {
            if_version: version(&annotations)?,
            patch: message.body().bytes().map_err(decode_error)?,
        }),
        "PUT" if resource.eq_ignore_ascii_case(DESIRED) => Ok(TwinRequest::Subscribe),
        "DELETE" if resource.eq_ignore_ascii_case(DESIRED) => Ok(TwinRequest::Unsubscribe),
        _ => {
            let text = format!("operation {operation:?} is not supported on resource {resource:?}");
            Err(HubError::InvalidArgument(text))
        }
    }
}

fn version(annotations: &Map) -> Result<Option<u64>, HubError> {
    let version = match annotations.get("version") {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.as_str().parse().ok(),
        Some(value) => value.as_integer().and_then(|version| u64::try_from(version).ok()),
    };
    version.map(Some).ok_or_else(|| HubError::InvalidArgument("version must be an integer".into()))
}

fn decode_error(error: DecodeError) -> HubError {
    HubError::InvalidArgument(error.to_string())
}

/// Encodes the response to a request. The correlation id is returned unchanged.
pub(super) fn answer(
    correlation: Option<MessageId>,
    status: u16,
    version: Option<u64>,
    body: &[u8],
) -> Bytes {
    let properties = Properties { correlation_id: correlation, ..Properties::default() };
    let builder = MessageBuilder::with_capacity(256 + body.len())
        .message_annotations(|map| {
            // Must be an int and a long: one SDK does not read other types.
            map.symbol("status").value(&Value::Int(status.into()));
            if let Some(version) = version {
                map.symbol("version").long(i64::try_from(version).unwrap_or(i64::MAX));
            }
        })
        .properties(&properties);
    // Node's `azure-iot-device-amqp` 1.7.1 parses any body section as JSON, and crashes if it is empty.
    if body.is_empty() { builder.finish() } else { builder.data(body).finish() }
}

/// Encodes an error response. The body must be JSON, because one SDK parses it without a check.
pub(super) fn failure(correlation: Option<MessageId>, error: &HubError, now: UnixMs) -> Bytes {
    let tracking_id = rand::random();
    tracing::debug!(%error, tracking_id = format!("{tracking_id:032x}"), "twin request failed");
    answer(correlation, error.code().status(), None, &error.body(tracking_id, now))
}

/// Encodes a change of the desired properties, which is not a response to a request.
pub(super) fn notice(notice: &DesiredNotice) -> Bytes {
    MessageBuilder::with_capacity(128 + notice.body.len())
        .message_annotations(|map| {
            map.symbol("resource").text("/properties/desired");
            map.symbol("version").long(i64::try_from(notice.version).unwrap_or(i64::MAX));
        })
        .data(&notice.body)
        .finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request with these annotations and the body `{}`.
    #[track_caller]
    fn check(annotations: &[(&'static str, Value)], expected: Result<TwinRequest, ()>) {
        let builder = MessageBuilder::default().message_annotations(|map| {
            for (key, value) in annotations {
                map.symbol(key).value(value);
            }
        });
        let message = Message::split(&builder.data(b"{}").finish()).unwrap();
        assert_eq!(request(&message).map_err(|_| ()), expected, "{annotations:?}");
    }

    fn text(text: &'static str) -> Value {
        Value::string(text)
    }

    #[test]
    fn parses_the_requests_of_all_sdks() {
        let reported = || ("resource", text("/properties/reported"));
        let desired = || ("resource", text("/notifications/twin/properties/desired"));
        let patch =
            |if_version| Ok(TwinRequest::Patch { if_version, patch: Bytes::from_static(b"{}") });
        check(&[("operation", text("GET"))], Ok(TwinRequest::Get));
        check(&[("operation", text("GET")), ("resource", text("/"))], Ok(TwinRequest::Get));
        check(&[("operation", text("PATCH")), reported()], patch(None));
        check(&[("operation", text("PATCH")), reported(), ("version", Value::Null)], patch(None));
        check(
            &[("operation", text("PATCH")), reported(), ("version", Value::Int(7))],
            patch(Some(7)),
        );
        check(
            &[("operation", text("PATCH")), reported(), ("version", Value::Long(8))],
            patch(Some(8)),
        );
        check(&[("operation", text("PUT")), desired()], Ok(TwinRequest::Subscribe));
        check(&[("operation", text("DELETE")), desired()], Ok(TwinRequest::Unsubscribe));
    }

    #[test]
    fn refuses_unknown_operations_resources_and_versions() {
        let reported = || ("resource", text("/properties/reported"));
        check(&[], Err(()));
        check(&[("operation", text("POST")), reported()], Err(()));
        check(&[("operation", text("PATCH"))], Err(()));
        check(&[("operation", text("PATCH")), ("resource", text("/properties/desired"))], Err(()));
        check(&[("operation", text("PUT")), reported()], Err(()));
        check(&[("operation", Value::Int(1)), reported()], Err(()));
        for version in [Value::Long(-1), text("x"), Value::Double(1.0), Value::List(Vec::new())] {
            check(&[("operation", text("PATCH")), reported(), ("version", version)], Err(()));
        }
    }

    #[test]
    fn responses_have_a_correlation_id_status_and_version() {
        let id = MessageId::Uuid([7; 16]);
        let message = Message::split(&answer(Some(id.clone()), 204, Some(8), b"")).unwrap();
        assert_eq!(message.properties().unwrap().correlation_id, Some(id));
        assert!(matches!(message.body(), ironhub_wire::amqp::message::Body::Empty));
        let annotations = message.message_annotations().unwrap();
        assert_eq!(annotations.get("status"), Some(&Value::Int(204)));
        assert_eq!(annotations.get("version"), Some(&Value::Long(8)));
        assert!(annotations.0.iter().all(|(key, _)| matches!(key, Value::Symbol(_))));

        let error = HubError::InvalidArgument("x".into());
        let message = Message::split(&failure(None, &error, UnixMs(0))).unwrap();
        let annotations = message.message_annotations().unwrap();
        assert_eq!(annotations.get("status"), Some(&Value::Int(400)));
        let body: serde_json::Value =
            serde_json::from_slice(&message.body().bytes().unwrap()).unwrap();
        assert_eq!(body["errorCode"], 400_004);
    }

    #[test]
    fn notifications_have_no_correlation_id() {
        let body = Bytes::from_static(br#"{"a":1,"$version":5}"#);
        let bytes = notice(&DesiredNotice { version: 5, body: body.clone() });
        let message = Message::split(&bytes).unwrap();
        assert_eq!(message.properties().unwrap().correlation_id, None);
        let annotations = message.message_annotations().unwrap();
        assert_eq!(annotations.get("resource"), Some(&text("/properties/desired")));
        assert_eq!(annotations.get("version"), Some(&Value::Long(5)));
        assert_eq!(message.body().bytes().unwrap(), body);
    }
}
