//! `/routing`: routes, endpoints and enrichments (service-protocols.md 4.11). [choice: Azure IoT Hub offers this only
//! in its management API. Ironhub uses the JSON of its `properties.routing` with shorter paths, and requires a policy
//! with all permissions, such as `iothubowner`. For testing routes, the paths of the management API work as well]

use ironhub_api::requests::hub::{GetRouting, PutRouting};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::event::MessageSource;
use ironhub_domain::limits::ROUTING_JSON_BYTES_MAX;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::routing::{
    EndpointKind, Part, Routing, RoutingTable, TestAllRoutes, TestRoute,
};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use serde_json::Value;

use super::request::{created_if, if_match, json_reply, no_content, with_etag};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, NEW_OR_UPDATED, OBJECT, OWNER, Operation, Path, Subject,
};
use crate::frontends::http::{HttpContext, audit, body};
use crate::router::Router;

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
pub(super) const ACCESS: Access = Access::Policy(OWNER, Path("routing"));

/// The operations on routes, endpoints and enrichments.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["routing"], "get_routing", ACCESS, |call| Box::pin(get(call)))
        .role(Role::Owner)
        .doc("Get the routing configuration", OBJECT),
    Operation::new("PUT", &["routing"], "put_routing", ACCESS, |call| Box::pin(put(call)))
        .role(Role::Owner)
        .doc("Replace the routing configuration", NEW_OR_UPDATED)
        .body(Json("Object"))
        .conditional()
        .changes(Subject::Hub, "Replaced all routes, endpoints and enrichments"),
    Operation::new("GET", PARTS, "get_routing_part", ACCESS, |call| Box::pin(get_part(call)))
        .doc("Get a route, endpoint or enrichment", OBJECT),
    Operation::new("PUT", PARTS, "put_routing_part", ACCESS, |call| Box::pin(put_part(call)))
        .role(Role::Owner)
        .doc("Create or update a route, endpoint or enrichment", NEW_OR_UPDATED)
        .body(Json("Object"))
        .conditional()
        .changes(Subject::Hub, "Saved the route, endpoint or enrichment {}"),
    Operation::new("DELETE", PARTS, "delete_routing_part", ACCESS, |call| {
        Box::pin(delete_part(call))
    })
    .role(Role::Owner)
    .doc("Delete a route, endpoint or enrichment", DONE)
    .conditional()
    .changes(Subject::Hub, "Deleted the route, endpoint or enrichment {}"),
    Operation::new("POST", TEST_ALL, "test_routes", ACCESS, |call| {
        Box::pin(test_all(call, TestAllRoutes::run))
    })
    .doc("Test a message against all routes", OBJECT)
    .body(Json("Object")),
    Operation::new("POST", &["routing/explain"], "explain_routes", ACCESS, |call| {
        Box::pin(test_all(call, TestAllRoutes::explain))
    })
    .role(Role::Owner)
    .doc("Test a message against all routes, and explain the result of each", OBJECT)
    .body(Json("Object")),
    Operation::new("POST", TEST_NEW, "test_route", ACCESS, |call| Box::pin(test_new(call)))
        .role(Role::Owner)
        .doc("Test a message against one route", OBJECT)
        .body(Json("Object")),
];

/// How often a change of one part is retried after a conflicting change.
const TRIES: usize = 8;

/// The part of the document that the path names.
fn part<'a>(call: &Call<'a>) -> Part<'a> {
    match call.matched.pattern.split('/').nth(1) {
        Some("endpoints") => Part::Endpoint(call.id()),
        Some("enrichments") => Part::Enrichment(call.id()),
        _ => Part::Route(call.id()),
    }
}

fn noun(part: Part<'_>) -> &'static str {
    match part {
        Part::Route(_) => "route",
        Part::Endpoint(_) => "endpoint",
        Part::Enrichment(_) => "enrichment",
    }
}

fn not_found(part: Part<'_>) -> HttpError {
    let (Part::Route(name) | Part::Endpoint(name) | Part::Enrichment(name)) = part;
    HttpError::not_found(noun(part), name)
}

/// `GET /routing`: returns the document without its secrets.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let (routing, etag) = call.context.router.call(GetRouting {}).await?;
    Ok(with_etag(json_reply(&routing.to_json_masked()), &etag))
}

/// `PUT /routing`: replaces the document. Masked secrets stay unchanged.
async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let condition = if_match(&call.head.headers)?;
    let text = body::read(call.body, ROUTING_JSON_BYTES_MAX).await?;
    let hub = &call.context.router;
    let etag = store(hub, Routing::parse(&text)?, condition).await?;
    let (routing, _) = hub.call(GetRouting {}).await?;
    Ok(with_etag(json_reply(&routing.to_json_masked()), &etag))
}

/// `GET /routing/routes/{name}`, `/routing/endpoints/{name}`, `/routing/enrichments/{key}`.
async fn get_part(call: Call<'_>) -> Result<Reply, HttpError> {
    let part = part(&call);
    let (routing, etag) = call.context.router.call(GetRouting {}).await?;
    let found = routing.part_json(part).ok_or_else(|| not_found(part))?;
    Ok(with_etag(json_reply(&found), &etag))
}

/// `PUT` of one part: returns 201 for a new one, and 200 for an updated one. The ETag is that of the whole document.
async fn put_part(call: Call<'_>) -> Result<Reply, HttpError> {
    let part = part(&call);
    let condition = if_match(&call.head.headers)?;
    let text = body::read(call.body, ROUTING_JSON_BYTES_MAX).await?;
    let (is_new, etag) =
        change_routing(call.context, condition, |routing| Ok(routing.put_part(part, &text)?))
            .await?;
    let (routing, _) = call.context.router.call(GetRouting {}).await?;
    let value = routing.part_json(part).unwrap_or_default();
    let verb = if is_new { "Created" } else { "Changed" };
    let state = if value["isEnabled"] == false { ", which is now disabled" } else { "" };
    let sentence = format!("{verb} the {} {{}}{state}", noun(part));
    Ok(audit::describe(&sentence, created_if(is_new, with_etag(json_reply(&value), &etag))))
}

/// The check of the whole document would only say that the deleted endpoint is missing.
fn check_unused(routing: &Routing, name: &str) -> Result<(), HubError> {
    let routes = routing
        .routes
        .iter()
        .filter(|route| route.endpoints.iter().any(|used| used.eq_ignore_ascii_case(name)));
    let endpoints = routing.endpoints.iter().filter(|endpoint| {
        endpoint.kind.dead_letters().is_some_and(|used| used.eq_ignore_ascii_case(name))
    });
    let mut users = routes.map(|route| ("route", &route.name)).chain(endpoints.map(|endpoint| {
        match endpoint.kind {
            EndpointKind::Webhook(_) => ("webhook", &endpoint.name),
            _ => ("endpoint", &endpoint.name),
        }
    }));
    let Some((kind, user)) = users.next() else { return Ok(()) };
    Err(HubError::InvalidArgument(format!(
        "{kind} {user:?} uses endpoint {name:?}; change or delete the {kind} first"
    )))
}

/// `DELETE` of one part. Undelivered events of a deleted endpoint are deleted as well.
async fn delete_part(call: Call<'_>) -> Result<Reply, HttpError> {
    let part = part(&call);
    let condition = if_match(&call.head.headers)?;
    change_routing(call.context, condition, |routing| {
        if let Part::Endpoint(name) = part {
            check_unused(routing, name)?;
        }
        if routing.remove_part(part) { Ok(()) } else { Err(not_found(part)) }
    })
    .await?;
    Ok(audit::describe(&format!("Deleted the {} {{}}", noun(part)), no_content()))
}

/// `POST /routing/testall` and `/routing/explain`: tests a message against the routes of the hub.
async fn test_all(
    call: Call<'_>,
    run: fn(&TestAllRoutes, &RoutingTable, UnixMs) -> Value,
) -> Result<Reply, HttpError> {
    let text = body::read(call.body, ROUTING_JSON_BYTES_MAX).await?;
    let trial = TestAllRoutes::parse(&text)?;
    let hub = &call.context.router;
    let host = hub.hub_host();
    let (routing, _) = hub.call(GetRouting {}).await?;
    let table = RoutingTable::compile(&routing, host.split('.').next().unwrap_or(host))?;
    Ok(json_reply(&run(&trial, &table, clock::now())))
}

/// `POST /routing/testnew`: returns whether a message matches a route, which does not have to exist.
async fn test_new(call: Call<'_>) -> Result<Reply, HttpError> {
    let text = body::read(call.body, ROUTING_JSON_BYTES_MAX).await?;
    Ok(json_reply(&TestRoute::parse(&text)?.run(clock::now())))
}

/// Reads, changes and writes the document. Retries after a conflicting change, unless the client sent an ETag.
pub(super) async fn change_routing<T>(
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
        match store(hub, routing, if_match).await {
            Ok(etag) => return Ok((changed, etag)),
            Err(HubError::PreconditionFailed { .. }) if tries < TRIES => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Nodes of version 0.1 assume this number if a webhook has none.
const ATTEMPTS_OF_V0_1: u64 = 20;

async fn store(
    hub: &Router,
    mut routing: Routing,
    if_match: Option<IfMatch>,
) -> Result<String, HubError> {
    let version = hub.cluster_version();
    if routing.routes.iter().any(|route| route.source == MessageSource::FreeTopic) {
        version.require(ClusterVersion::V0_2, "a route for free topics")?;
    }
    routing.add_dead_letter_logs();
    for endpoint in &mut routing.endpoints {
        if let EndpointKind::Postgres(_) = endpoint.kind {
            version.require(ClusterVersion::V0_2, "a PostgreSQL endpoint")?;
        }
        if endpoint.kind.is_paused() {
            version.require(ClusterVersion::V0_2, "pausing an endpoint")?;
        }
        if let EndpointKind::Webhook(webhook) = &mut endpoint.kind
            && version < ClusterVersion::V0_2
        {
            webhook.attempts.get_or_insert(ATTEMPTS_OF_V0_1);
        }
    }
    hub.call(PutRouting { routing, if_match }).await
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use hyper::header::ETAG;

    use super::*;

    #[test]
    fn the_initial_document_has_no_etag() {
        assert!(with_etag(no_content(), "").headers().get(ETAG).is_none());
        assert_eq!(with_etag(no_content(), "7").headers()[ETAG], "\"7\"");
    }

    #[test]
    fn errors_name_what_was_not_found() {
        let error = not_found(Part::Endpoint("e"));
        assert_eq!(error.to_string(), "endpoint \"e\" not found");
        assert_eq!(error.error_info().status, StatusCode::NOT_FOUND);
    }
}
