//! `/status`: whether everything works, and the figures of the last hour and day (docs/features/console.md) [choice: Azure IoT Hub
//! sends such data to Azure Monitor].

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::status::{DestinationStatus, DeviceCounts, HealthStatus, HubStatus};
use ironhub_api::requests::hub::ListConsumerGroups;
use ironhub_api::requests::inspection::{GetPositions, Position};
use ironhub_api::requests::registry::CountRegistry;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::monitor::{Problem, Severity, Span};
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use tokio::time::timeout;

use super::cluster::cluster;
use super::request::{parameter, typed_reply};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, OBJECT, Operation, Path, Policy, READ};
use crate::links::{NodeReplies, merge_missing};
use crate::router::Router;

/// Time after which a part of the status is null. People need the rest most when a part of the hub does not answer.
const PART_TIME: Duration = Duration::from_secs(2);

const ACCESS: Access = Policy(READ, Path("status"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["status"], "get_status", ACCESS, |call| Box::pin(get(call)))
        .role(Role::Viewer)
        .doc("Get the problems, figures, destinations and nodes of the hub", OBJECT),
    Operation::new("GET", &["status/history"], "get_status_history", ACCESS, |call| {
        Box::pin(get_history(call))
    })
    .role(Role::Viewer)
    .doc("Get the figures of the last hour, or with span=day of the last day", OBJECT)
    .query(&[("span", "Text")]),
];

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let (monitoring, counts, destinations) = tokio::join!(
        cluster(&call)?.read_monitoring(),
        timeout(PART_TIME, router.call(CountRegistry {})),
        timeout(PART_TIME, list_destinations(router)),
    );
    let mut monitoring = monitoring?;
    let (destinations, missing) = destinations.ok().and_then(Result::ok).unzip();
    monitoring.missing_nodes = merge_missing(monitoring.missing_nodes, missing.unwrap_or_default());
    let is_whole = destinations.is_some() && monitoring.missing_nodes.is_empty();
    let problems = &mut monitoring.problems;
    if problems.is_empty() && !is_whole {
        let summary = "A part of the hub has not reported its state in time";
        let advice =
            "It may have problems that are not shown. If this lasts, check the load of the nodes.";
        problems.push(Problem::new("StatusIncomplete", "", summary, advice, clock::now()));
    }
    problems.extend(destinations.iter().flatten().filter_map(find_problem));
    problems.sort_by_key(|problem| problem.severity != Severity::Critical);
    let devices = counts.ok().and_then(Result::ok).map(|counts| DeviceCounts {
        total: counts.devices,
        connected: counts.connected,
        disabled: counts.disabled,
    });
    typed_reply(&HubStatus {
        hostname: router.hub_host().into(),
        time: clock::now(),
        monitoring,
        devices,
        destinations,
        has_messages: router.has_messages().await,
        indexed_tags: call.context.settings.load().indexed_tags.clone(),
    })
}

async fn get_history(call: Call<'_>) -> Result<Reply, HttpError> {
    let span = match parameter(call.head, "span").as_deref() {
        None | Some("hour") => Span::Hour,
        Some("day") => Span::Day,
        Some(_) => return Err(HubError::InvalidArgument("span must be hour or day".into()).into()),
    };
    typed_reply(&cluster(&call)?.read_history(span).await?)
}

/// Each webhook and storage endpoint, and each consumer group of each event log.
async fn list_destinations(
    router: &Router,
) -> Result<(Vec<DestinationStatus>, Vec<MissingNode>), HubError> {
    let (groups, NodeReplies { replies, missing }) = tokio::join!(
        router.call(ListConsumerGroups {}),
        router.call_nodes(|node| GetPositions { node, partition: None }),
    );
    let groups = &groups?;
    let positions = &Vec::from_iter(replies.into_values().flatten());
    let endpoints = router.list_endpoints();
    let rows = endpoints.into_iter().map(|(name, stream, kind)| async move {
        let row = |group: Option<&str>| DestinationStatus {
            name: name.clone(),
            kind: kind.type_name().into(),
            consumer_group: group.map(Into::into),
            ..sum_positions(positions, stream, group.unwrap_or_default(), clock::now())
        };
        if kind == EndpointKind::EventLog {
            return groups.iter().map(|group| row(Some(&group.name))).collect();
        }
        let health = Some(router.endpoint_health(&name).await);
        vec![DestinationStatus { health, ..row(None) }]
    });
    Ok((join_all(rows).await.concat(), missing))
}

/// The delay of one destination. It is known only for the partitions that were read since the start of a node.
fn sum_positions(
    positions: &[Position],
    stream: Stream,
    group: &str,
    now: UnixMs,
) -> DestinationStatus {
    let own = positions
        .iter()
        .filter(|position| position.stream == stream && position.group.eq_ignore_ascii_case(group));
    // A receiver may have moved to another node.
    let mut latest: Vec<&Position> = own.clone().collect();
    latest.sort_by_key(|position| (position.readers > 0, position.last_active));
    let latest: BTreeMap<_, &Position> =
        latest.into_iter().map(|position| (position.partition, position)).collect();
    let oldest = latest.values().filter_map(|position| position.oldest).min();
    DestinationStatus {
        readers: own.clone().map(|position| position.readers).sum::<u32>(),
        partitions: latest.len(),
        waiting: latest.values().map(|position| position.waiting).sum::<u64>(),
        delay_seconds: oldest.map_or(0.0, |oldest| now.0.saturating_sub(oldest.0) as f64 / 1000.0),
        last_active_time: own.map(|position| position.last_active).max(),
        ..DestinationStatus::default()
    }
}

fn find_problem(destination: &DestinationStatus) -> Option<Problem> {
    let DestinationStatus { name, waiting, health, .. } = destination;
    let health =
        health.as_ref().filter(|health| health.health_status == HealthStatus::Unhealthy)?;
    let error = health.last_known_error.as_ref()?;
    let summary = format!("The endpoint `{name}` is failing");
    let advice = format!("Its last error: {error}. Messages that wait: {waiting}.");
    Some(Problem::new("EndpointFailing", name, &summary, &advice, health.unhealthy_since?))
}
