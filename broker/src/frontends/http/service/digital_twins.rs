//! `/digitaltwins/{id}`: twins and direct methods in the terms of Azure Digital Twins (service-protocols.md 2.12).

use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{HeaderName, HeaderValue, LOCATION};
use ironhub_api::requests::twins::{GetTwin, InvokeMethod, UpdateTwin};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::{METHOD_PAYLOAD_BYTES_MAX, TWIN_JSON_BYTES_MAX};
use ironhub_domain::method::MethodCall;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::digital;
use ironhub_domain::{HubError, json};
use ironhub_wire::query_string;

use super::request::{if_match, json_reply, json_text, read_json, with_etag};
use super::twins::payload_text;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Json, Nothing, OBJECT, Operation, Resource, SERVICE, Subject,
};
use crate::frontends::http::{HttpContext, body};
use crate::router::request::TwinView;

const COMMAND_STATUS: HeaderName = HeaderName::from_static("x-ms-command-statuscode");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-ms-request-id");
/// How often a patch without an ETag is retried if the twin has changed in the meantime.
const PATCH_TRIES: usize = 3;

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(SERVICE, Resource::DigitalTwin);

/// The operations on digital twins.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["digitaltwins/{}"], "get_digital_twin", ACCESS, |call| {
        Box::pin(get(call))
    })
    .doc("Get a digital twin", OBJECT),
    Operation::new("PATCH", &["digitaltwins/{}"], "patch_digital_twin", ACCESS, |call| {
        Box::pin(update(call))
    })
    .doc("Update desired properties with a JSON Patch", &[(202, Nothing)])
    .body(Json("JsonPatch"))
    .conditional()
    .changes(Subject::Twin, "Changed the twin of {}"),
    Operation::new(
        "POST",
        &["digitaltwins/{}/commands/{}", "digitaltwins/{}/components/{}/commands/{}"],
        "invoke_command",
        ACCESS,
        |call| Box::pin(command(call)),
    )
    .doc("Invoke a command, which is a direct method", &[(200, Json("Anything"))])
    .body(Json("Anything"))
    .query(&[("connectTimeoutInSeconds", "Seconds"), ("responseTimeoutInSeconds", "Seconds")])
    .errors(&[504])
    .changes(Subject::Twin, "Called the command {}"),
];

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    let twin = call.context.router.call(GetTwin { identity: identity.clone() }).await?;
    let model = twin.model_id.as_deref().unwrap_or_default();
    let reply = json_reply(&digital::view(&identity.device, model, &twin.twin).into());
    Ok(with_etag(reply, &twin.twin.etag()))
}

async fn update(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    let (text, _held) = read_json(call.body, TWIN_JSON_BYTES_MAX, call.context).await?;
    let twin = patch(&identity, &text, if_match(&call.head.headers)?, call.context).await?;
    let mut reply = with_etag(Reply::default(), &twin.twin.etag());
    *reply.status_mut() = StatusCode::ACCEPTED;
    if let Ok(place) = HeaderValue::from_str(call.head.uri.path()) {
        reply.headers_mut().insert(LOCATION, place);
    }
    Ok(reply)
}

async fn patch(
    identity: &IdentityId,
    steps: &[u8],
    condition: Option<IfMatch>,
    context: &HttpContext,
) -> Result<TwinView, HttpError> {
    let hub = &context.router;
    let mut tries = 0;
    loop {
        let current = hub.call(GetTwin { identity: identity.clone() }).await?.twin;
        let update = digital::patch(steps, &current)?;
        let etag = current.etag();
        if let Some(condition) = &condition {
            condition.check_tag(&etag)?;
        }
        tries += 1;
        let identity = identity.clone();
        let if_match = IfMatch::Tags(vec![etag]);
        match hub.call(UpdateTwin { identity, update, if_match }).await {
            Err(HubError::PreconditionFailed { .. }) if tries < PATCH_TRIES => {}
            outcome => return Ok(outcome?),
        }
    }
}

/// The status of the device is in a header, and its response is the body.
async fn command(request: Call<'_>) -> Result<Reply, HttpError> {
    let identity = request.identity()?;
    let name = request.matched.ids[1..].join("*");
    let payload = body::read(request.body, METHOD_PAYLOAD_BYTES_MAX).await?;
    let payload = json::payload(&payload)
        .ok_or_else(|| HttpError::Json("the body is not valid JSON".into()))?;
    // The Node device SDK fails if the payload is empty.
    let payload = if payload.is_empty() { Bytes::from_static(b"null") } else { payload };
    let query = request.head.uri.query().unwrap_or_default();
    let response = seconds(query, "responseTimeoutInSeconds")?;
    let call = MethodCall {
        name,
        payload,
        response_timeout: response.unwrap_or(MethodCall::RESPONSE_TIMEOUT_DEFAULT),
        connect_timeout: seconds(query, "connectTimeoutInSeconds")?.unwrap_or_default(),
    };
    let hub = &request.context.router;
    call.validate(hub.method_payload_bytes_max().min(METHOD_PAYLOAD_BYTES_MAX))?;
    let answer = hub.call(InvokeMethod { identity, call }).await.map_err(HttpError::Method)?;
    // The response is the whole body, so plain text needs no quotes. Azure IoT Hub adds none.
    let payload = json::payload(&answer.payload).unwrap_or_else(|| answer.payload.clone());
    let mut reply = json_text(payload_text(&payload).into_owned());
    let headers = reply.headers_mut();
    headers.insert(COMMAND_STATUS, HeaderValue::from(answer.status));
    let id: u128 = rand::random();
    if let Ok(id) = HeaderValue::from_str(&format!("{id:032x}")) {
        headers.insert(REQUEST_ID, id);
    }
    Ok(reply)
}

fn seconds(query: &str, name: &str) -> Result<Option<Duration>, HubError> {
    let seconds = query_string::find(query, name).map(str::parse).transpose();
    let seconds = seconds
        .map_err(|_| HubError::InvalidArgument(format!("{name} must be a number of seconds")))?;
    Ok(seconds.map(Duration::from_secs))
}
