//! `/routing`: routes, endpoints and enrichments (service-protocols.md 4.11). [choice: Azure IoT Hub offers this only
//! in its management API. Ironhub uses the JSON of its `properties.routing` with shorter paths, and requires a policy
//! with all permissions, such as `iothubowner`. For testing routes, the paths of the management API work as well]

use http::request::Parts;
use hyper::StatusCode;
use hyper::header::{ETAG, HeaderValue};
use ironhub_api::requests::hub::{GetRouting, PutRouting};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::limits::ROUTING_JSON_BYTES_MAX;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::routing::{Part, Routing, RoutingTable, TestAllRoutes, TestRoute};
use ironhub_domain::time::UnixMs;
use serde_json::Value;

use super::request::{if_match, json_reply, no_content, typed_reply};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, DONE, Json, NEW_OR_UPDATED, OBJECT, OWNER, Operation, Path, RequestBody, Subject,
};
use crate::frontends::http::{HttpContext, body};

const PARTS: &[&str] = &["routing/routes/{}", "routing/endpoints/{}", "routing/enrichments/{}"];
// The second path is that of the management API of Azure IoT Hub.
const TEST_ALL: &[&str] = &[
    "routing/testall",
    "subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/routing/routes/$testall",
];
const TEST_NEW: &[&str] = &[
    "routing/testnew",
    "subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/routing/routes/$testnew",
];

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("routing"));

/// The operations on routes, endpoints and enrichments.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["routing"], "get_routing", ACCESS, |call| Box::pin(get(call.context)))
        .role(Role::Owner)
        .doc("Get the routing configuration", OBJECT),
    Operation::new("PUT", &["routing"], "put_routing", ACCESS, |call| {
        Box::pin(put(call.head, call.body, call.context))
    })
    .role(Role::Owner)
    .doc("Replace the routing configuration", NEW_OR_UPDATED)
    .body(Json("Object"))
    .conditional()
    .changes(Subject::Hub),
    Operation::new("GET", PARTS, "get_routing_part", ACCESS, |call| {
        Box::pin(get_part(PartKind::of(call.matched.pattern), call.id(), call.context))
    })
    .doc("Get a route, endpoint or enrichment", OBJECT),
    Operation::new("PUT", PARTS, "put_routing_part", ACCESS, |call| {
        Box::pin(put_part(
            PartKind::of(call.matched.pattern),
            call.id(),
            call.head,
            call.body,
            call.context,
        ))
    })
    .role(Role::Owner)
    .doc("Create or update a route, endpoint or enrichment", NEW_OR_UPDATED)
    .body(Json("Object"))
    .conditional()
    .changes(Subject::Hub),
    Operation::new("DELETE", PARTS, "delete_routing_part", ACCESS, |call| {
        Box::pin(delete_part(
            PartKind::of(call.matched.pattern),
            call.id(),
            call.head,
            call.context,
        ))
    })
    .role(Role::Owner)
    .doc("Delete a route, endpoint or enrichment", DONE)
    .conditional()
    .changes(Subject::Hub),
    Operation::new("GET", &["routing/endpoints/{}/health"], "endpoint_health", ACCESS, |call| {
        Box::pin(health(call.id(), call.context))
    })
    .doc("Get the health of endpoints", OBJECT),
    Operation::new("POST", TEST_ALL, "test_routes", ACCESS, |call| {
        Box::pin(test_all(call.body, call.context, TestAllRoutes::run))
    })
    .doc("Test a message against all routes", OBJECT)
    .body(Json("Object")),
    Operation::new("POST", &["routing/explain"], "explain_routes", ACCESS, |call| {
        Box::pin(test_all(call.body, call.context, TestAllRoutes::explain))
    })
    .role(Role::Owner)
    .doc("Test a message against all routes, and explain the result of each", OBJECT)
    .body(Json("Object")),
    Operation::new("POST", TEST_NEW, "test_route", ACCESS, |call| Box::pin(test_new(call.body)))
        .role(Role::Owner)
        .doc("Test a message against one route", OBJECT)
        .body(Json("Object")),
];

/// How often a change of one part is retried after a conflicting change.
const TRIES: usize = 8;

/// The list of the document that a path refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartKind {
    Route,
    Endpoint,
    Enrichment,
}

impl PartKind {
    /// The list that the second segment of a path names.
    fn of(pattern: &str) -> Self {
        match pattern.split('/').nth(1) {
            Some("endpoints") => Self::Endpoint,
            Some("enrichments") => Self::Enrichment,
            _ => Self::Route,
        }
    }

    fn not_found(self, name: &str) -> HttpError {
        let kind = match self {
            Self::Route => "route",
            Self::Endpoint => "endpoint",
            Self::Enrichment => "enrichment",
        };
        HttpError::not_found(kind, name)
    }

    fn part(self, name: &str) -> Part<'_> {
        match self {
            Self::Route => Part::Route(name),
            Self::Endpoint => Part::Endpoint(name),
            Self::Enrichment => Part::Enrichment(name),
        }
    }
}

/// `GET /routing`: returns the document without its secrets.
async fn get(context: &HttpContext) -> Result<Reply, HttpError> {
    let (routing, etag) = context.router.call(GetRouting {}).await?;
    Ok(with_etag(json_reply(&routing.to_json_masked()), &etag))
}

/// `PUT /routing`: replaces the document. Masked secrets stay unchanged.
async fn put(
    head: &Parts,
    body: RequestBody<'_>,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let condition = if_match(&head.headers)?;
    let text = body::read(body, ROUTING_JSON_BYTES_MAX).await?;
    let hub = &context.router;
    let etag =
        hub.call(PutRouting { routing: Routing::parse(&text)?, if_match: condition }).await?;
    let (routing, _) = hub.call(GetRouting {}).await?;
    Ok(with_etag(json_reply(&routing.to_json_masked()), &etag))
}

/// `GET /routing/routes/{name}`, `/routing/endpoints/{name}`, `/routing/enrichments/{key}`.
async fn get_part(kind: PartKind, name: &str, context: &HttpContext) -> Result<Reply, HttpError> {
    let (routing, etag) = context.router.call(GetRouting {}).await?;
    let found = routing.part_json(kind.part(name)).ok_or_else(|| kind.not_found(name))?;
    Ok(with_etag(json_reply(&found), &etag))
}

/// `PUT` of one part: returns 201 for a new one, and 200 for an updated one. The ETag is that of the whole document.
async fn put_part(
    kind: PartKind,
    name: &str,
    head: &Parts,
    body: RequestBody<'_>,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let condition = if_match(&head.headers)?;
    let text = body::read(body, ROUTING_JSON_BYTES_MAX).await?;
    let (is_new, etag) =
        change_routing(context, condition, |routing| Ok(routing.put_part(kind.part(name), &text)?))
            .await?;
    let (routing, _) = context.router.call(GetRouting {}).await?;
    let value = routing.part_json(kind.part(name)).unwrap_or_default();
    let mut reply = with_etag(json_reply(&value), &etag);
    if is_new {
        *reply.status_mut() = StatusCode::CREATED;
    }
    Ok(reply)
}

/// `DELETE` of one part. Undelivered events of a deleted endpoint are deleted as well.
async fn delete_part(
    kind: PartKind,
    name: &str,
    head: &Parts,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let condition = if_match(&head.headers)?;
    change_routing(context, condition, |routing| {
        if routing.remove_part(kind.part(name)) { Ok(()) } else { Err(kind.not_found(name)) }
    })
    .await?;
    Ok(no_content())
}

/// `GET /routing/endpoints/{name}/health`: the health of an endpoint.
async fn health(name: &str, context: &HttpContext) -> Result<Reply, HttpError> {
    let (routing, _) = context.router.call(GetRouting {}).await?;
    let endpoint = routing.endpoints.iter().find(|e| e.name.eq_ignore_ascii_case(name));
    let endpoint = endpoint.ok_or_else(|| PartKind::Endpoint.not_found(name))?;
    typed_reply(&context.router.endpoint_health(&endpoint.name).await)
}

/// `POST /routing/testall` and `/routing/explain`: tests a message against the routes of the hub.
async fn test_all(
    body: RequestBody<'_>,
    context: &HttpContext,
    run: fn(&TestAllRoutes, &RoutingTable, UnixMs) -> Value,
) -> Result<Reply, HttpError> {
    let text = body::read(body, ROUTING_JSON_BYTES_MAX).await?;
    let trial = TestAllRoutes::parse(&text)?;
    let hub = &context.router;
    let host = hub.hub_host();
    let (routing, _) = hub.call(GetRouting {}).await?;
    let table = RoutingTable::compile(&routing, host.split('.').next().unwrap_or(host))?;
    Ok(json_reply(&run(&trial, &table, clock::now())))
}

/// `POST /routing/testnew`: returns whether a message matches a route, which does not have to exist.
async fn test_new(body: RequestBody<'_>) -> Result<Reply, HttpError> {
    let text = body::read(body, ROUTING_JSON_BYTES_MAX).await?;
    Ok(json_reply(&TestRoute::parse(&text)?.run(clock::now())))
}

/// Reads, changes and writes the document. Retries after a conflicting change, unless the client sent an ETag.
async fn change_routing<T>(
    context: &HttpContext,
    condition: Option<IfMatch>,
    change: impl Fn(&mut Routing) -> Result<T, HttpError>,
) -> Result<(T, String), HttpError> {
    let hub = &context.router;
    let mut tries = 0;
    loop {
        tries += 1;
        let (mut routing, etag) = hub.call(GetRouting {}).await?;
        condition.as_ref().unwrap_or(&IfMatch::Any).check_tag(&etag)?;
        let changed = change(&mut routing)?;
        let if_match = Some(IfMatch::Tags(vec![etag]));
        match hub.call(PutRouting { routing, if_match }).await {
            Ok(etag) => return Ok((changed, etag)),
            Err(HubError::PreconditionFailed { .. }) if tries < TRIES => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Adds the ETag of the document. The initial document has none.
pub(super) fn with_etag(mut reply: Reply, etag: &str) -> Reply {
    if let (false, Ok(value)) = (etag.is_empty(), HeaderValue::from_str(&format!("\"{etag}\""))) {
        reply.headers_mut().insert(ETAG, value);
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_initial_document_has_no_etag() {
        assert!(with_etag(no_content(), "").headers().get(ETAG).is_none());
        assert_eq!(with_etag(no_content(), "7").headers()[ETAG], "\"7\"");
    }

    #[test]
    fn errors_name_what_was_not_found() {
        let error = PartKind::Endpoint.not_found("e");
        assert_eq!(error.to_string(), "endpoint \"e\" not found");
        assert_eq!(error.error_info().status, StatusCode::NOT_FOUND);
    }
}
