//! `POST /devices/{d}/messages/events`, also for modules: sends a message or a batch (device-protocols.md 4.2).

use base64::Engine as _;
use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::GeneralPurposeConfig;
use hyper::HeaderMap;
use hyper::header::CONTENT_TYPE;
use ironhub_api::requests::device::SendD2c;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::fault_injection::FaultRequest;
use ironhub_domain::json::{self, TextFields};
use ironhub_domain::limits::{BATCH_MESSAGES_MAX, D2C_MESSAGE_BYTES_MAX};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::properties;
use crate::frontends::http::access::Identified;
use crate::frontends::http::body;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Any, Call, DONE, Operation};
use crate::frontends::http::service::request::no_content;
use crate::net::header_case::RequestHead;

/// Telemetry of devices.
pub(crate) const OPERATIONS: &[Operation] = &[Operation::new(
    "POST",
    &["devices/{}/messages/events", "devices/{}/modules/{}/messages/events"],
    "send_d2c",
    Access::Identity,
    |call| Box::pin(send(call)),
)
.role(Role::Owner)
.doc("Send telemetry from a device", DONE)
.body(Any)];

/// Content type of a batch.
const BATCH_TYPE: &str = "application/vnd.microsoft.iothub.json";
/// Maximum size of a batch: messages of 256 KiB in total, encoded as base64, with the names of their members.
const BATCH_BYTES_MAX: usize = 4 * D2C_MESSAGE_BYTES_MAX;

/// Accepts base64 with and without padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::Indifferent),
);

/// Returns 204 when all messages are stored.
async fn send(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { sender, head, body, context, .. } = call;
    let Identified { identity, auth, .. } = sender.identity()?;
    let turn = head.extensions.get();
    let messages = if is_batch(&head.headers) {
        batch(&body::read_large(body, BATCH_BYTES_MAX, turn).await?)?
    } else {
        let mut message = single(&head.headers, head.extensions.get())?;
        message.body = body::read_large(body, D2C_MESSAGE_BYTES_MAX, turn).await?;
        if context.settings.load().fault_injection
            && let Some(request) = FaultRequest::read(&message.properties)
            && let Some(refusal) = request.kind.https
        {
            return Err(HttpError::Injected(refusal));
        }
        vec![message]
    };
    match context.router.call(SendD2c { identity, auth, messages, table_key: None }).await {
        Ok(()) => Ok(no_content()),
        Err(HubError::Busy) if !context.settings.load().device_rate.is_zero() => {
            Err(HttpError::RateLimit)
        }
        Err(error) => Err(error.into()),
    }
}

fn is_batch(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case(BATCH_TYPE))
}

/// Creates a message from the headers, without its body. `written` contains the header names in their original letter
/// case.
pub(super) fn single(
    headers: &HeaderMap,
    written: Option<&RequestHead>,
) -> Result<D2cMessage, HubError> {
    let mut message = D2cMessage::default();
    for (name, value) in headers {
        // Some clients send UTF-8 in headers.
        match std::str::from_utf8(value.as_bytes()) {
            Ok(value) => {
                let name = written.map_or(name.as_str(), |written| written.name(name));
                properties::assign(&mut message, name, value);
            }
            Err(_) => {
                return Err(HubError::InvalidArgument(format!("header {name} must be ASCII")));
            }
        }
    }
    Ok(message)
}

/// Parses a batch. A single invalid message refuses all of them. Their total size is limited to 256 KiB.
pub(super) fn batch(text: &[u8]) -> Result<Vec<D2cMessage>, HttpError> {
    // Counts first, without allocating anything for the items.
    let count = json::parse::<Vec<IgnoredAny>>(text, "an array of messages")?.len();
    if count == 0 {
        return Err(HubError::InvalidArgument("the batch has no messages".into()).into());
    }
    if count > BATCH_MESSAGES_MAX {
        let why = format!("too many messages in the batch, the maximum is {BATCH_MESSAGES_MAX}");
        return Err(HubError::InvalidArgument(why).into());
    }
    let items: Vec<Box<RawValue>> = json::parse(text, "an array of messages")?;
    let mut size = 0;
    let mut messages = Vec::with_capacity(items.len());
    for (at, item) in items.iter().enumerate() {
        let message = message(at, item)?;
        size += message.counted_size();
        if size > D2C_MESSAGE_BYTES_MAX {
            return Err(HubError::MessageTooLarge { size, max: D2C_MESSAGE_BYTES_MAX }.into());
        }
        messages.push(message);
    }
    Ok(messages)
}

fn message(at: usize, item: &RawValue) -> Result<D2cMessage, HubError> {
    let item = TextFields::parse(item.get().as_bytes())
        .map_err(|_| HubError::InvalidArgument(format!("message {at} must be an object")))?
        .named(format!("message {at}"));
    let properties = item.read::<Map<String, Value>>("properties", "must be an object")?;
    let mut message = D2cMessage::default();
    for (name, value) in properties.unwrap_or_default() {
        let text = match value {
            Value::String(text) => text,
            Value::Null => continue,
            Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                let why = format!("property {name:?} of message {at} must be a string");
                return Err(HubError::InvalidArgument(why));
            }
        };
        properties::assign(&mut message, &name, &text);
    }
    let body = item.required_text("body")?;
    message.body = if item.flag("base64Encoded")?.unwrap_or(true) {
        let decoded = BASE64.decode(&body).map_err(|error| {
            HubError::InvalidArgument(format!("body of message {at} is not valid base64: {error}"))
        })?;
        decoded.into()
    } else {
        body.into()
    };
    Ok(message)
}
