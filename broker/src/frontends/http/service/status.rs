//! `/status`: whether everything works, and the figures of the last hour and day (docs/features/console.md) [choice: Azure IoT Hub
//! sends such data to Azure Monitor].

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ironhub_api::requests::hub::ListConsumerGroups;
use ironhub_api::requests::inspection::{GetPositions, Position};
use ironhub_api::requests::registry::CountRegistry;
use ironhub_domain::HubError;
use ironhub_domain::monitor::Span;
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::cluster::{ClusterCommand, cluster};
use super::request::{json_reply, parameter};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, OBJECT, Operation, Path, Policy, READ};
use crate::router::Router;

/// Time after which a part of the status is null. People need the rest most when a part of the hub does not answer.
const PART_TIME: Duration = Duration::from_secs(2);

const ACCESS: Access = Policy(READ, Path("status"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["status"], "get_status", ACCESS, |it| Box::pin(get(it)))
        .doc("Get the problems, figures, destinations and nodes of the hub", OBJECT),
    Operation::new("GET", &["status/history"], "get_status_history", ACCESS, |it| {
        Box::pin(get_history(it))
    })
    .doc("Get the figures of the last hour, or with span=day of the last day", OBJECT)
    .query(&[("span", "Text")]),
];

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let (status, counts, destinations) = tokio::join!(
        cluster(&call)?.carry_out(ClusterCommand::ReadStatus),
        timeout(PART_TIME, router.call(CountRegistry {})),
        timeout(PART_TIME, list_destinations(router)),
    );
    let mut status = status?;
    let destinations = destinations.ok().and_then(Result::ok);
    let is_whole = destinations.is_some() && status["missingNodes"][0].is_null();
    if let Value::Array(problems) = &mut status["problems"] {
        if problems.is_empty() && !is_whole {
            problems.push(json!({
                "name": "StatusIncomplete",
                "subject": "",
                "severity": "warning",
                "summary": "A part of the hub has not reported its state in time",
                "advice": "It may have problems that are not shown. If this lasts, check the load of the nodes.",
                "since": clock::now().iso8601(),
                "nodes": [],
            }));
        }
        problems.extend(destinations.iter().flatten().filter_map(find_problem));
        problems.sort_by_key(|problem| problem["severity"] != "critical");
    }
    let counts = counts.ok().and_then(Result::ok);
    status["devices"] = json!(counts.map(|it| {
        json!({ "total": it.devices, "connected": it.connected, "disabled": it.disabled })
    }));
    status["destinations"] = json!(destinations);
    status["hostname"] = router.hub_host().into();
    status["time"] = clock::now().iso8601().into();
    status["hasMessages"] = router.leader().has_messages().into();
    status["indexedTags"] = json!(call.context.settings.load().indexed_tags);
    Ok(json_reply(&status))
}

async fn get_history(call: Call<'_>) -> Result<Reply, HttpError> {
    let span = match parameter(call.head, "span").as_deref() {
        None | Some("hour") => Span::Hour,
        Some("day") => Span::Day,
        Some(_) => return Err(HubError::InvalidArgument("span must be hour or day".into()).into()),
    };
    Ok(json_reply(&cluster(&call)?.carry_out(ClusterCommand::ReadHistory(span)).await?))
}

/// Each webhook and storage endpoint, and each consumer group of each event log.
async fn list_destinations(router: &Router) -> Result<Vec<Value>, HubError> {
    let (groups, positions) = tokio::join!(
        router.call(ListConsumerGroups {}),
        router.call_nodes(|node| GetPositions { node, partition: None }),
    );
    let groups = &groups?;
    let positions = &positions.concat();
    let endpoints = router.leader().list_endpoints();
    let rows = endpoints.into_iter().map(|(name, stream, kind)| async move {
        let row = |group: Option<&str>| {
            let mut row = sum_positions(positions, stream, group.unwrap_or_default(), clock::now());
            row["name"] = name.as_str().into();
            row["type"] = kind.type_name().into();
            row["consumerGroup"] = group.into();
            row
        };
        if kind == EndpointKind::EventLog {
            return groups.iter().map(|group| row(Some(&group.name))).collect();
        }
        let mut row = row(None);
        row["health"] = router.leader().endpoint_health(&name).await;
        vec![row]
    });
    Ok(join_all(rows).await.concat())
}

/// The delay of one destination. It is known only for the partitions that were read since the start of a node.
fn sum_positions(positions: &[Position], stream: Stream, group: &str, now: UnixMs) -> Value {
    let own =
        positions.iter().filter(|it| it.stream == stream && it.group.eq_ignore_ascii_case(group));
    // A receiver may have moved to another node.
    let mut latest: Vec<&Position> = own.clone().collect();
    latest.sort_by_key(|it| (it.readers > 0, it.last_active));
    let latest: BTreeMap<u32, &Position> =
        latest.into_iter().map(|it| (it.partition, it)).collect();
    let oldest = latest.values().filter_map(|it| it.oldest).min();
    json!({
        "readers": own.clone().map(|it| it.readers).sum::<u32>(),
        "partitions": latest.len(),
        "waiting": latest.values().map(|it| it.waiting).sum::<u64>(),
        "delaySeconds": oldest.map_or(0.0, |oldest| now.0.saturating_sub(oldest.0) as f64 / 1000.0),
        "lastActiveTime": own.map(|it| it.last_active).max().map(UnixMs::iso8601),
    })
}

fn find_problem(destination: &Value) -> Option<Value> {
    let health = &destination["health"];
    let name = destination["name"].as_str()?;
    let error = health["lastKnownError"].as_str()?;
    (health["healthStatus"] == "unhealthy").then(|| {
        json!({
            "name": "EndpointFailing",
            "subject": name,
            "severity": "critical",
            "summary": format!("The endpoint `{name}` is failing"),
            "advice": format!("Its last error: {error}. Messages that wait: {}.", destination["waiting"]),
            "since": health["unhealthySince"],
            "nodes": [],
        })
    })
}
