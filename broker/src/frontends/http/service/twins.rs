//! `/twins/{id}` and `/twins/{id}/modules/{mid}`: reads, updates and replaces twins, and calls direct methods
//! (service-protocols.md 2.6, 2.8).

use std::borrow::Cow;

use ironhub_api::requests::twins::{GetTwin, InvokeMethod, UpdateTwin};
use ironhub_domain::console::Role;
use ironhub_domain::limits::{METHOD_PAYLOAD_BYTES_MAX, TWIN_JSON_BYTES_MAX};
use ironhub_domain::method::MethodCall;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::TwinUpdate;
use ironhub_domain::{HubError, json};

use super::request::{if_match, json_reply, json_text, read_json, with_etag};
use super::twin_json;
use crate::frontends::http::body;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Json, Operation, Resource, SERVICE, Subject,
};
use crate::router::request::TwinView;

/// Maximum size of a method request in addition to its payload: its name and timeouts.
const METHOD_BODY_BYTES_MAX: usize = METHOD_PAYLOAD_BYTES_MAX + 4096;

const ONE: &[&str] = &["twins/{}", "twins/{}/modules/{}"];
const METHODS: &[&str] = &["twins/{}/methods", "twins/{}/modules/{}/methods"];

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(SERVICE, Resource::Twin);

/// The operations on twins.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", ONE, "get_twin", ACCESS, |call| Box::pin(get(call)))
        .role(Role::Operator)
        .doc("Get a twin", &[(200, Json("Twin"))]),
    Operation::new("PATCH", ONE, "patch_twin", ACCESS, |call| {
        Box::pin(change(TwinUpdate::parse_patch, call))
    })
    .role(Role::Operator)
    .doc("Update tags and desired properties", &[(200, Json("Twin"))])
    .body(Json("Twin"))
    .conditional()
    .changes(Subject::Twin, "Changed the twin of {}"),
    Operation::new("PUT", ONE, "replace_twin", ACCESS, |call| {
        Box::pin(change(TwinUpdate::parse_replace, call))
    })
    .role(Role::Operator)
    .doc("Replace tags or desired properties", &[(200, Json("Twin"))])
    .body(Json("Twin"))
    .conditional()
    .changes(Subject::Twin, "Replaced the twin of {}"),
    Operation::new("POST", METHODS, "invoke_method", ACCESS, |call| Box::pin(invoke(call)))
        .role(Role::Operator)
        .doc("Call a direct method", &[(200, Json("MethodAnswer"))])
        .body(Json("Method"))
        .errors(&[504])
        .ends_with_client()
        .changes(Subject::Twin, "Called a method of {}"),
];

/// `GET /twins/…`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    Ok(reply(&call.context.router.call(GetTwin { identity }).await?))
}

/// `PATCH` (a JSON merge patch) and `PUT` (replaces the sections that the body contains) on `/twins/…`. Without
/// `If-Match`, the ETag is ignored.
async fn change(
    parse: fn(&[u8]) -> Result<TwinUpdate, HubError>,
    call: Call<'_>,
) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    let condition = if_match(&call.head.headers)?.unwrap_or(IfMatch::Any);
    let (text, _held) = read_json(call.body, TWIN_JSON_BYTES_MAX, call.context).await?;
    let update = UpdateTwin { identity, update: parse(&text)?, if_match: condition };
    Ok(reply(&call.context.router.call(update).await?))
}

/// `POST /twins/…/methods`. The HTTP status is that of the hub. The status of the device is in the body.
async fn invoke(request: Call<'_>) -> Result<Reply, HttpError> {
    let identity = request.identity()?;
    let text = body::read(request.body, METHOD_BODY_BYTES_MAX).await?;
    let call = MethodCall::parse(&text, METHOD_PAYLOAD_BYTES_MAX)?;
    let answer = request.context.router.call(InvokeMethod { identity, call }).await;
    let answer = answer.map_err(HttpError::Method)?;
    let payload = json::answer(&answer.payload);
    let payload = payload_text(&payload);
    Ok(json_text(format!(r#"{{"status":{},"payload":{payload}}}"#, answer.status)))
}

/// The text of a device's response. An empty one is null (service-protocols.md 2.8).
pub(super) fn payload_text(payload: &[u8]) -> Cow<'_, str> {
    if payload.is_empty() { "null".into() } else { String::from_utf8_lossy(payload) }
}

fn reply(view: &TwinView) -> Reply {
    with_etag(json_reply(&twin_json::write(view)), &view.twin.etag())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_unchanged_response_of_the_device() {
        let check = |answered: &'static str, expected: &str| {
            assert_eq!(payload_text(&json::answer(&answered.into())), expected, "{answered}");
        };
        let large = r#"{"n":12345678901234567890123,"f":1.10,"a":1,"a":2}"#;
        check(large, large);
        check(" [1, 2]\n", "[1, 2]");
        check("", "null");
        check(" \n", "null");
        check("nope", r#""nope""#);
    }
}
