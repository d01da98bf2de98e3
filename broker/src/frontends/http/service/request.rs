//! Helpers for all service endpoints: conditions and responses.

use bytes::Bytes;
use http::request::Parts;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, ETAG, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::{HeaderMap, StatusCode};
use ironhub_domain::HubError;
use ironhub_domain::json::memory;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::text;
use ironhub_wire::mqtt::percent;
use ironhub_wire::query_string;
use serde_json::Value;

use crate::frontends::http::errors::{HttpError, JSON, Reply};
use crate::frontends::http::operation::RequestBody;
use crate::frontends::http::{HttpContext, body};
use crate::net::admission::Held;

/// Reads a body that stays in memory as parsed JSON while the request waits. This memory counts for the connection until
/// the second result is dropped.
pub(crate) async fn read_json(
    body: RequestBody<'_>,
    bytes_max: usize,
    context: &HttpContext,
) -> Result<(Bytes, Held), HttpError> {
    let text = body::read(body, bytes_max).await?;
    let held = context.login.hold(memory::check_text(&text, bytes_max)?);
    if context.login.must_close() {
        return Err(HubError::Busy.into());
    }
    Ok((text, held))
}

/// The `If-Match` condition of the request.
pub(crate) fn if_match(headers: &HeaderMap) -> Result<Option<IfMatch>, HubError> {
    let mut tags = Vec::new();
    for value in headers.get_all(IF_MATCH) {
        let text = value
            .to_str()
            .map_err(|_| HubError::InvalidArgument("the If-Match header must be ASCII".into()))?;
        tags.push(text);
    }
    Ok((!tags.is_empty()).then(|| IfMatch::parse(&tags.join(","))))
}

/// Whether the request has `If-None-Match: *`.
pub(crate) fn must_be_new(headers: &HeaderMap) -> bool {
    headers.get(IF_NONE_MATCH).is_some_and(|value| value == "*")
}

/// The decoded value of a query parameter.
pub(crate) fn parameter(head: &Parts, name: &str) -> Option<String> {
    Some(percent::decode(query_string::find(head.uri.query()?, name)?).into_owned())
}

/// A response with status 200 and a JSON body.
pub(crate) fn json_reply(body: &Value) -> Reply {
    json_text(text::json_text(body))
}

/// A response with status 200 and one of [`ironhub_api::replies`].
pub(crate) fn typed_reply(body: &impl serde::Serialize) -> Result<Reply, HttpError> {
    let text =
        serde_json::to_string(body).map_err(|error| HubError::Internal(error.to_string()))?;
    Ok(json_text(text))
}

/// A response with status 200 and a body that is already JSON.
pub(crate) fn json_text(body: String) -> Reply {
    content_reply(JSON, body)
}

/// A response with status 200 and a body of this type.
pub(crate) fn content_reply(content_type: HeaderValue, body: impl Into<Bytes>) -> Reply {
    let mut reply = Reply::new(Full::new(body.into()));
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

/// Sets the status 201 if the resource is new.
pub(crate) fn created_if(is_new: bool, mut reply: Reply) -> Reply {
    if is_new {
        *reply.status_mut() = StatusCode::CREATED;
    }
    reply
}

/// Adds an ETag, unless it is empty like that of the initial routing document.
pub(crate) fn with_etag(mut reply: Reply, etag: &str) -> Reply {
    if let (false, Ok(value)) = (etag.is_empty(), HeaderValue::from_str(&format!("\"{etag}\""))) {
        reply.headers_mut().insert(ETAG, value);
    }
    reply
}

/// A response with status 204.
pub(crate) fn no_content() -> Reply {
    let mut reply = Reply::new(Full::default());
    *reply.status_mut() = StatusCode::NO_CONTENT;
    reply
}
