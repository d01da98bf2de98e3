//! Sends cloud-to-device messages over HTTPS, and purges queues (service-protocols.md 2.12, 6.2).

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use ironhub_api::replies::identities::PurgeResult;
use ironhub_api::requests::twins::{PurgeC2d, SendC2d};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{AckMode, C2dMessage, C2dProperties};
use ironhub_domain::console::Role;
use ironhub_domain::event::AppProperty;
use ironhub_domain::limits::C2D_MESSAGE_BYTES_MAX;
use ironhub_domain::time::UnixMs;

use super::request::{no_content, typed_reply};
use crate::frontends::http::body;
use crate::frontends::http::device::APP;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Any, Call, DONE, Device, OBJECT, Operation, Policy, SERVICE, Subject,
};
use crate::net::header_case::RequestHead;

const QUEUE: &[&str] =
    &["devices/{}/messages/deviceBound", "devices/{}/modules/{}/messages/deviceBound"];

/// The operations on cloud-to-device messages.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("POST", QUEUE, SEND, Policy(SERVICE, Device("/messages/devicebound")), |call| {
        Box::pin(send(call))
    })
    .role(Role::Operator)
    .doc("Send a message to a device", DONE)
    .body(Any),
    Operation::new(
        "DELETE",
        &["devices/{}/commands", "devices/{}/modules/{}/commands"],
        "purge_c2d",
        Policy(SERVICE, Device("/commands")),
        |call| Box::pin(purge(call)),
    )
    .role(Role::Operator)
    .doc("Delete all messages in the queue of a device", OBJECT)
    .changes(Subject::Device, "Deleted the queued messages of {}"),
];

/// Name of the operation that sends a message.
pub(crate) const SEND: &str = "send_c2d";

/// `POST /devices/{id}/messages/deviceBound`: the body is the body of the message.
async fn send(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    let head = call.head;
    let mut message = message(&head.headers, head.extensions.get())?;
    message.body = body::read(call.body, C2D_MESSAGE_BYTES_MAX).await?;
    call.context.router.call(SendC2d { identity, message }).await?;
    Ok(no_content())
}

/// `DELETE /devices/{id}/commands`, also for modules.
async fn purge(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    let purged = call.context.router.call(PurgeC2d { identity: identity.clone() }).await?;
    typed_reply(&PurgeResult {
        total_messages_purged: purged,
        device_id: identity.device.to_string(),
        module_id: identity.module.map(|module| module.to_string()).unwrap_or_default(),
    })
}

fn message(headers: &HeaderMap, written: Option<&RequestHead>) -> Result<C2dMessage, HubError> {
    let ack = match header_text(headers, "iothub-ack")? {
        None => AckMode::default(),
        Some(word) => AckMode::parse(&word).ok_or_else(|| {
            HubError::InvalidArgument(format!(
                "iothub-ack must be one of: none, positive, negative, full; found {word:?}"
            ))
        })?,
    };
    // The content type of the message. The HTTP header is the default.
    let content_type = match header_text(headers, "iothub-contenttype")? {
        None => header_text(headers, CONTENT_TYPE.as_str())?,
        own => own,
    };
    let content_encoding = match header_text(headers, "iothub-contentencoding")? {
        None => header_text(headers, CONTENT_ENCODING.as_str())?,
        own => own,
    };
    let mut properties = Vec::new();
    for name in headers.keys() {
        if name.as_str().starts_with(APP) {
            let value = Some(header_text(headers, name.as_str())?.unwrap_or_default());
            let name = written.map_or(name.as_str(), |written| written.name(name));
            properties.push(AppProperty { name: name[APP.len()..].to_owned(), value });
        }
    }
    Ok(C2dMessage {
        system: C2dProperties {
            to: None,
            message_id: header_text(headers, "iothub-messageid")?,
            correlation_id: header_text(headers, "iothub-correlationid")?,
            user_id: header_text(headers, "iothub-userid")?,
            content_type,
            content_encoding,
            creation_time: header_time(headers, "iothub-creation-time-utc")?,
            absolute_expiry: header_time(headers, "iothub-expiry")?,
        },
        ack,
        properties,
        body: Bytes::new(),
    })
}

/// Returns `None` also for an empty header.
fn header_text(headers: &HeaderMap, name: &str) -> Result<Option<String>, HubError> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    match value.to_str() {
        Ok("") => Ok(None),
        Ok(text) => Ok(Some(text.to_owned())),
        Err(_) => Err(HubError::InvalidArgument(format!("header {name} must be ASCII"))),
    }
}

fn header_time(headers: &HeaderMap, name: &str) -> Result<Option<UnixMs>, HubError> {
    let Some(text) = header_text(headers, name)? else { return Ok(None) };
    UnixMs::parse_iso8601(&text).map(Some).ok_or_else(|| {
        HubError::InvalidArgument(format!("header {name} is not a valid ISO 8601 time: {text:?}"))
    })
}
