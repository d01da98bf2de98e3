//! `/devices/{d}/messages/devicebound`, also for modules: receives and settles cloud-to-device messages
//! (device-protocols.md 4.3).

use http_body_util::Full;
use hyper::header::{ETAG, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use ironhub_api::requests::device::{ReceiveC2d, SettleC2d};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{Delivery, LockToken, Settlement};
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::percent;

use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Any, Call, DONE, Nothing, Operation};
use crate::frontends::http::service::request::no_content;
use crate::frontends::session::default_c2d_address;
use crate::net::header_case::AnswerNames;

const QUEUE: &[&str] =
    &["devices/{}/messages/deviceBound", "devices/{}/modules/{}/messages/deviceBound"];
const ONE: &[&str] =
    &["devices/{}/messages/deviceBound/{}", "devices/{}/modules/{}/messages/deviceBound/{}"];
const ABANDON: &[&str] = &[
    "devices/{}/messages/deviceBound/{}/abandon",
    "devices/{}/modules/{}/messages/deviceBound/{}/abandon",
];

/// The operations of devices on their messages.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", QUEUE, "receive_c2d", Access::Identity, |call| Box::pin(receive(call)))
        .doc("Receive the next message of a device", &[(200, Any), (204, Nothing)]),
    Operation::new("DELETE", ONE, "complete_c2d", Access::Identity, |call| {
        Box::pin(complete_or_reject(call))
    })
    .doc("Complete or reject a message", DONE)
    .query(&[("reject", "Text")]),
    Operation::new("POST", ABANDON, "abandon_c2d", Access::Identity, |call| {
        Box::pin(settle(Settlement::Abandon, call))
    })
    .doc("Abandon a message", DONE),
];

/// `GET …/devicebound`: locks and returns the oldest available message, or 204 if the queue is empty.
async fn receive(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.sender.identity()?.identity;
    Ok(match call.context.router.call(ReceiveC2d { identity: identity.clone() }).await? {
        Some(delivery) => delivery_reply(&identity, delivery),
        None => no_content(),
    })
}

/// `DELETE …/devicebound/{lock}`: completes the message, or rejects it with the parameter `reject`.
async fn complete_or_reject(call: Call<'_>) -> Result<Reply, HttpError> {
    let how = if wants_reject(call.head.uri.query().unwrap_or_default()) {
        Settlement::Reject
    } else {
        Settlement::Complete
    };
    settle(how, call).await
}

async fn settle(how: Settlement, call: Call<'_>) -> Result<Reply, HttpError> {
    let lock = call.name();
    let identity = call.sender.identity()?.identity;
    // An invalid token is treated like an expired one. The `If-Match` header is ignored, because SDKs format it in
    // different ways.
    let lock = LockToken::parse(lock.trim_matches('"')).ok_or(HubError::LockLost)?;
    call.context.router.call(SettleC2d { identity, lock, settlement: how }).await?;
    Ok(no_content())
}

/// Whether there is a parameter `reject`. The Java SDK sends the name with an encoded `?` before it.
pub(super) fn wants_reject(query: &str) -> bool {
    query.split('&').any(|pair| {
        let name = pair.split('=').next().unwrap_or_default();
        let name = name.strip_prefix("%3F").or_else(|| name.strip_prefix("%3f")).unwrap_or(name);
        name.trim_start_matches('?').eq_ignore_ascii_case("reject")
    })
}

pub(super) fn delivery_reply(identity: &IdentityId, delivery: Delivery) -> Reply {
    let Delivery { message, .. } = &delivery;
    let system = &message.system;
    let mut reply = Reply::new(Full::new(message.body.clone()));
    *reply.status_mut() = StatusCode::OK;
    // The C SDK compares these names case-sensitively.
    let mut names = ["ETag", "ContentType", "ContentEncoding"].map(str::to_owned).to_vec();
    let headers = reply.headers_mut();
    put(headers, ETAG.as_str(), Some(&format!("\"{}\"", delivery.lock)));
    let to = system.to.clone().unwrap_or_else(|| default_c2d_address(identity));
    let expiry = system.absolute_expiry.map(|_| delivery.expires.iso8601());
    let created = system.creation_time.map(|at| at.iso8601());
    for (name, value) in [
        ("iothub-messageid", system.message_id.as_deref()),
        ("iothub-correlationid", system.correlation_id.as_deref()),
        ("iothub-userid", system.user_id.as_deref()),
        ("iothub-to", Some(&*to)),
        ("iothub-expiry", expiry.as_deref()),
        ("iothub-creation-time-utc", created.as_deref()),
        ("iothub-ack", message.ack.property_value()),
        ("iothub-sequencenumber", Some(&*delivery.sequence.to_string())),
        ("iothub-enqueuedtime", Some(&*delivery.enqueued.iso8601())),
        ("iothub-deliverycount", Some(&*delivery.delivery_count.to_string())),
        // Java and C# read the first two headers, C the third and fourth.
        ("iothub-contenttype", system.content_type.as_deref()),
        ("iothub-contentencoding", system.content_encoding.as_deref()),
        ("contenttype", system.content_type.as_deref()),
        ("contentencoding", system.content_encoding.as_deref()),
    ] {
        put(headers, name, value);
    }
    for property in &message.properties {
        let name = field_name(&property.name);
        put(headers, &name, Some(property.value.as_deref().unwrap_or_default()));
        names.push(name);
    }
    reply.extensions_mut().insert(AnswerNames(names));
    reply
}

/// The header name of a property. Characters that are invalid in header names (RFC 9110 5.6.2) are percent-encoded, as
/// over MQTT.
fn field_name(property: &str) -> String {
    let mut name = super::properties::APP.to_owned();
    if HeaderName::from_bytes(property.as_bytes()).is_ok() {
        name.push_str(property);
    } else {
        percent::encode(property, &mut name);
    }
    name
}

/// Adds a header. Values that HTTP cannot represent were refused when the message was sent.
fn put(headers: &mut HeaderMap, name: &str, value: Option<&str>) {
    let Some(value) = value else { return };
    if let (Ok(name), Ok(value)) =
        (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
    {
        headers.append(name, value);
    }
}
