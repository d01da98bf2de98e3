//! `/routing/endpoints/{name}`: examines and repairs an endpoint (docs/features/routing.md) [choice: Azure IoT Hub has only the health].

use std::time::{Duration, Instant};

use ironhub_api::replies::status::{DiscardedLetters, Redelivery};
use ironhub_api::requests::hub::GetRouting;
use ironhub_api::requests::inspection::{Redeliver, RetryEndpoint, Search};
use ironhub_api::requests::retention::DiscardDeadLetters;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::ROUTING_JSON_BYTES_MAX;
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::{Endpoint, EndpointKind, Part, Routing, RoutingTable};
use ironhub_domain::twin::Object;
use ironhub_domain::version::ClusterVersion;

use super::inspection::{MESSAGES_MAX, read_before, read_search, search_messages};
use super::request::{if_match, json_reply, no_content, typed_reply, with_etag};
use super::routing::{ACCESS, change_routing};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Call, DONE, Json, OBJECT, Operation, Subject};
use crate::frontends::http::{audit, body};

/// Time after which a redelivery replies with its progress.
const REDELIVERY_TIME: Duration = Duration::from_secs(10);

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["routing/endpoints/{}/health"], "endpoint_health", ACCESS, |call| {
        Box::pin(health(call))
    })
    .role(Role::Owner)
    .doc("Get the health of an endpoint, with its last response and its next attempt", OBJECT),
    Operation::new("PATCH", &["routing/endpoints/{}"], "patch_endpoint", ACCESS, |call| {
        Box::pin(patch(call))
    })
    .role(Role::Owner)
    .doc("Change some settings of an endpoint, and keep its secrets and its backlog", OBJECT)
    .body(Json("EndpointPatch"))
    .conditional()
    .changes(Subject::Hub, "Changed the endpoint {}"),
    Operation::new("POST", &["routing/endpoints/{}/pause"], "pause_endpoint", ACCESS, |call| {
        Box::pin(set_paused(call, true))
    })
    .role(Role::Owner)
    .doc("Stop the deliveries to an endpoint, and keep its messages", OBJECT)
    .changes(Subject::Hub, "Paused the endpoint {}"),
    Operation::new("POST", &["routing/endpoints/{}/resume"], "resume_endpoint", ACCESS, |call| {
        Box::pin(set_paused(call, false))
    })
    .role(Role::Owner)
    .doc("Continue the deliveries to a paused endpoint", OBJECT)
    .changes(Subject::Hub, "Resumed the endpoint {}"),
    Operation::new("POST", &["routing/endpoints/{}/retry"], "retry_endpoint", ACCESS, |call| {
        Box::pin(retry(call))
    })
    .role(Role::Owner)
    .doc("Make the next attempt of a failing endpoint now", DONE)
    .changes(Subject::Hub, ""),
    Operation::new("POST", &["routing/endpoints/{}/test"], "test_endpoint", ACCESS, |call| {
        Box::pin(test(call))
    })
    .role(Role::Owner)
    .doc("Send a request without messages. The body can have changes, which are not stored", OBJECT)
    .changes(Subject::Hub, "")
    .body(Json("EndpointPatch")),
    Operation::new(
        "GET",
        &["routing/endpoints/{}/deadLetters"],
        "list_dead_letters",
        ACCESS,
        |call| Box::pin(list_dead_letters(call)),
    )
    .role(Role::Owner)
    .doc("List the unsent dead letters of an endpoint, the newest first", OBJECT)
    .query(&[("deviceId", "Id"), ("contains", "Text"), ("before", "Text"), ("top", "Top")]),
    Operation::new("POST", &["routing/endpoints/{}/redeliver"], "redeliver", ACCESS, |call| {
        Box::pin(redeliver(call))
    })
    .role(Role::Owner)
    .doc("Send the dead letters of an endpoint again", OBJECT)
    .query(&[("before", "Text")])
    .changes(Subject::Hub, "Sent the dead letters of {} again"),
    Operation::new(
        "POST",
        &["routing/endpoints/{}/discard"],
        "discard_dead_letters",
        ACCESS,
        |call| Box::pin(discard(call)),
    )
    .role(Role::Owner)
    .doc("Give up the unsent dead letters of an endpoint", OBJECT)
    .changes(Subject::Hub, "Discarded the dead letters of {}"),
];

fn find<'a>(routing: &'a mut Routing, name: &str) -> Result<&'a mut Endpoint, HttpError> {
    let found = routing.endpoints.iter_mut().find(|endpoint| endpoint.is_named(name));
    found.ok_or_else(|| HttpError::not_found("endpoint", name))
}

/// Like [`find`], but refuses an event log.
fn find_delivering<'a>(
    routing: &'a mut Routing,
    name: &str,
) -> Result<&'a mut Endpoint, HttpError> {
    match find(routing, name)? {
        Endpoint { kind: EndpointKind::EventLog, .. } => refuse(format!(
            "endpoint {name:?} is an event log, which has no deliveries and no settings"
        )),
        endpoint => Ok(endpoint),
    }
}

fn refuse<T>(why: String) -> Result<T, HttpError> {
    Err(HubError::InvalidArgument(why).into())
}

async fn health(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let (mut routing, _) = router.call(GetRouting {}).await?;
    typed_reply(&router.health_with_response(&find(&mut routing, call.id())?.name).await)
}

async fn patch(mut call: Call<'_>) -> Result<Reply, HttpError> {
    call.context.router.cluster_version().require(ClusterVersion::V0_2, "updating an endpoint")?;
    let patch = body::read(call.body.as_mut(), ROUTING_JSON_BYTES_MAX).await?;
    let reply = change(call, &patch).await?;
    let members = serde_json::from_slice::<Object>(&patch).unwrap_or_default();
    let names = Vec::from_iter(members.keys().map(String::as_str)).join(", ");
    Ok(audit::describe(&format!("Changed the endpoint {{}}: {names}"), reply))
}

async fn set_paused(call: Call<'_>, is_paused: bool) -> Result<Reply, HttpError> {
    change(call, format!(r#"{{"isPaused":{is_paused}}}"#).as_bytes()).await
}

async fn change(call: Call<'_>, patch: &[u8]) -> Result<Reply, HttpError> {
    let name = call.id();
    let (changed, etag) = change_routing(call.context, if_match(&call.head.headers)?, |routing| {
        let endpoint = find_delivering(routing, name)?;
        *endpoint = endpoint.with_patch(patch)?;
        Ok(routing.part_json(Part::Endpoint(name)).unwrap_or_default())
    })
    .await?;
    Ok(with_etag(json_reply(&changed), &etag))
}

async fn retry(call: Call<'_>) -> Result<Reply, HttpError> {
    let (router, name) = (&call.context.router, call.id());
    router.cluster_version().require(ClusterVersion::V0_2, "retrying an endpoint")?;
    let (mut routing, _) = router.call(GetRouting {}).await?;
    if find_delivering(&mut routing, name)?.kind.is_paused() {
        return refuse(format!("endpoint {name:?} is paused; resume it instead"));
    }
    // The partitions of a node that is down get a new leader, which begins with an attempt.
    router.call_nodes(|node| RetryEndpoint { node, endpoint: name.into() }).await;
    Ok(no_content())
}

async fn test(call: Call<'_>) -> Result<Reply, HttpError> {
    let (router, name) = (&call.context.router, call.id());
    let patch = body::read(call.body, ROUTING_JSON_BYTES_MAX).await?;
    let (stored, _) = router.call(GetRouting {}).await?;
    let mut routing = stored.clone();
    let endpoint = find_delivering(&mut routing, name)?;
    if !patch.is_empty() {
        *endpoint = endpoint.with_patch(&patch)?;
        routing.keep_secrets(&stored);
        routing.add_dead_letter_logs();
        RoutingTable::compile(&routing, router.hub_host())?;
    }
    typed_reply(&router.test_endpoint(find(&mut routing, name)?).await?)
}

/// The logs with the dead letters of the endpoint in the path.
fn find_dead_letters(call: &Call<'_>) -> Result<Vec<Stream>, HttpError> {
    let (name, router) = (call.id(), &call.context.router);
    let mut logs =
        router.list_dead_letter_logs(name).ok_or_else(|| HttpError::not_found("endpoint", name))?;
    if router.cluster_version() < ClusterVersion::V0_3 {
        logs.retain(|log| *log != log.dead_letters());
    }
    if logs.is_empty() {
        return refuse(format!("endpoint {name:?} has no event log for dead letters"));
    }
    Ok(logs)
}

async fn list_dead_letters(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let first = find_dead_letters(&call)?.first().copied();
    let search = Search {
        stream: first.filter(|_| router.cluster_version() < ClusterVersion::V0_3),
        dead_letters_of: Some(call.id().into()),
        ..read_search(&call, MESSAGES_MAX)?
    };
    typed_reply(&search_messages(router, search).await?)
}

async fn redeliver(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_2, "sending dead letters again")?;
    // A message that fails again is a new dead letter, and must not keep this request running.
    let before = read_before(&call)?.unwrap_or_else(clock::now);
    let start = Instant::now();
    let mut count = 0;
    for stream in find_dead_letters(&call)? {
        let mut partition = PartitionId::Device(0);
        while partition.exists(router.partitions()) {
            if start.elapsed() > REDELIVERY_TIME {
                return typed_reply(&Redelivery { count, before: Some(before) });
            }
            let (sent, is_complete) = router.call(Redeliver { partition, stream, before }).await?;
            count += sent;
            if is_complete {
                partition = partition.next();
            }
        }
    }
    typed_reply(&Redelivery { count, before: None })
}

async fn discard(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_3, "discarding dead letters")?;
    let mut count = 0;
    for stream in find_dead_letters(&call)? {
        for partition in PartitionId::devices(router.partitions()) {
            count += router.call(DiscardDeadLetters { partition, stream }).await?;
        }
    }
    typed_reply(&DiscardedLetters { count })
}
