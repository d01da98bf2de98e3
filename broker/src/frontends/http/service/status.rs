//! `/status`: whether everything works, and the figures of the last hour and day (docs/features/console.md) [choice: Azure IoT Hub
//! sends such data to Azure Monitor].

use std::time::Duration;

use futures_util::future::join_all;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::changes::ChangeKind;
use ironhub_api::replies::event_logs::{GroupLag, GroupProtocol, GroupState};
use ironhub_api::replies::status::{
    DestinationStatus, DeviceCounts, HealthReport, HealthStatus, HubStatus,
};
use ironhub_api::requests::hub::{ChangeSearch, ListChanges};
use ironhub_domain::duration::describe_seconds;

use ironhub_api::requests::registry::CountRegistry;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::loss::Loss;
use ironhub_domain::monitor::{Problem, Severity, Span};

use ironhub_domain::partition::hub::DEFAULT_CONSUMER_GROUP;
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use tokio::time::timeout;

use super::cluster::cluster;
use super::losses;
use super::request::{parameter, typed_reply};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, OBJECT, Operation, Path, Policy, READ};
use crate::links::merge_missing;
use crate::router::Router;

/// Time after which a part of the status is null. People need the rest most when a part of the hub does not answer.
const PART_TIME: Duration = Duration::from_secs(2);

/// The system leader finds these problems, but they are not about its node.
const HUB_PROBLEMS: [&str; 3] = ["EventsOverdue", "LoginsRefused", "RolloutHalted"];

/// Number of changes in the status.
const CHANGES_MAX: usize = 20;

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
    let search =
        ChangeSearch { kind: Some(ChangeKind::Hub), max: CHANGES_MAX, ..ChangeSearch::default() };
    let cluster = cluster(&call)?;
    let ((monitoring, losses), counts, destinations, changes) = tokio::join!(
        // The first call stores the losses that only this node knows.
        async { (cluster.read_monitoring().await, timeout(PART_TIME, losses::list(router)).await) },
        timeout(PART_TIME, router.call(CountRegistry {})),
        timeout(PART_TIME, list_destinations(router)),
        timeout(PART_TIME, router.call(ListChanges { search })),
    );
    let mut monitoring = monitoring?;
    let destinations = destinations.ok().and_then(Result::ok).map(|found| {
        monitoring.missing_nodes =
            merge_missing(std::mem::take(&mut monitoring.missing_nodes), found.missing_nodes);
        monitoring.problems.extend(found.problems);
        found.rows
    });
    let losses = losses.ok().and_then(Result::ok);
    monitoring.problems.extend(losses.iter().flatten().map(Loss::problem));
    let is_whole =
        destinations.is_some() && losses.is_some() && monitoring.missing_nodes.is_empty();
    let problems = &mut monitoring.problems;
    if problems.is_empty() && !is_whole {
        let summary = "A part of the hub has not reported its state in time";
        let advice =
            "It may have problems that are not shown. If this lasts, check the load of the nodes.";
        problems.push(Problem::new("StatusIncomplete", "", summary, advice, clock::now()));
    }
    for problem in problems.iter_mut().filter(|problem| HUB_PROBLEMS.contains(&&*problem.name)) {
        problem.nodes.clear();
    }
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
        changes: changes.ok().and_then(Result::ok).unwrap_or_default().0.changes,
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
#[derive(Default)]
struct Destinations {
    rows: Vec<DestinationStatus>,
    problems: Vec<Problem>,
    missing_nodes: Vec<MissingNode>,
}

async fn list_destinations(router: &Router) -> Result<Destinations, HubError> {
    let mut endpoints = router.list_endpoints();
    endpoints.retain(|(_, _, kind)| *kind != EndpointKind::EventLog);
    let reports = join_all(endpoints.iter().map(|(name, ..)| router.endpoint_health(name)));
    let (list, reports) = tokio::join!(router.list_event_logs(), reports);
    let (list, now) = (list?, clock::now());
    let mut found = Destinations { missing_nodes: list.missing_nodes, ..Destinations::default() };
    for log in &list.logs {
        found.rows.extend(log.groups.iter().map(|group| describe_group(&log.name, group)));
        let groups = log.groups.iter();
        found
            .problems
            .extend(groups.filter_map(|group| find_lag(&log.name, group, list.keeps_unread, now)));
    }
    for ((name, _, kind), health) in endpoints.into_iter().zip(reports) {
        found.problems.extend(find_failure(&name, &health, now));
        found.problems.extend(find_dead_letters(&name, &health, now));
        let oldest = health.oldest_message_time.unwrap_or(now);
        found.rows.push(DestinationStatus {
            name,
            kind: kind.type_name().into(),
            waiting: health.backlog,
            delay_seconds: now.0.saturating_sub(oldest.0) as f64 / 1000.0,
            last_active_time: health.last_successful_send_attempt_time,
            health: Some(health),
            ..DestinationStatus::default()
        });
    }
    Ok(found)
}

fn describe_group(log: &str, group: &GroupLag) -> DestinationStatus {
    DestinationStatus {
        name: log.into(),
        kind: EndpointKind::EventLog.type_name().into(),
        consumer_group: Some(group.name.clone()),
        protocol: Some(group.protocol),
        readers: group.lag.receivers,
        partitions: group
            .partitions
            .iter()
            .filter_map(|partition| partition.sequence_number)
            .count(),
        waiting: group.lag.lag_events,
        delay_seconds: group.lag.lag_seconds,
        last_active_time: group.lag.last_active_time,
        is_behind: group.behind_since.is_some(),
        health: None,
    }
}

fn find_lag(log: &str, group: &GroupLag, keeps_unread: bool, now: UnixMs) -> Option<Problem> {
    let GroupLag { name, lag, .. } = group;
    let since = group.behind_since?;
    // Kafka clients choose the name, and people copy these commands.
    let is_plain =
        !name.starts_with('-') && name.chars().all(|c| c.is_alphanumeric() || "$._-: ".contains(c));
    let argument = if is_plain { name } else { "NAME" };
    let (kind, command, forget, subject) = match group.protocol {
        GroupProtocol::Amqp => (
            "consumer",
            "consumer-group",
            format!("forget '{name}' --log {log}"),
            format!("{log}/{name}"),
        ),
        GroupProtocol::Kafka => {
            ("Kafka", "kafka-group", format!("delete '{argument}'"), format!("{log}/kafka/{name}"))
        }
    };
    let name = name.replace('`', "'");
    let forget = format!("If that is intended, run `ironhub {command} {forget}`.");
    let (summary, next_step) = match group.state {
        GroupState::NeverRead if name != DEFAULT_CONSUMER_GROUP => {
            (format!("The consumer group `{name}` has never read"), forget)
        }
        GroupState::NeverRead | GroupState::Unused => {
            (format!("Nobody reads the event log `{log}`"), forget)
        }
        GroupState::Stopped => {
            (format!("The {kind} group `{name}` has stopped reading `{log}`"), forget)
        }
        GroupState::Reading => (
            format!(
                "The {kind} group `{name}` is {} behind in `{log}`",
                describe_seconds(lag.lag_seconds as u64)
            ),
            format!("`ironhub {command} show '{argument}'` lists its partitions."),
        ),
    };
    let loss = match (lag.expired_events, group.expiry_time) {
        (0, _) if keeps_unread && group.state != GroupState::NeverRead => {
            "The hub keeps them beyond the retention time while its disks have room".into()
        }
        (0, Some(expiry)) => {
            format!("The first one expires in {}", describe_time_until(expiry, now))
        }
        (expired, _) => format!("Events that have expired unread: {expired}"),
    };
    let advice = format!("Events that wait: {}. {loss}. {next_step}", lag.lag_events);
    Some(Problem::new("ConsumerBehind", &subject, &summary, &advice, since))
}

fn find_failure(name: &str, health: &HealthReport, now: UnixMs) -> Option<Problem> {
    let mut waiting = format!("Messages that wait: {}.", health.backlog);
    if let Some(time) = health.give_up_time {
        waiting +=
            &format!(" The hub gives up on the first one in {}.", describe_time_until(time, now));
    }
    if health.is_paused {
        let summary = format!("Messages wait for the paused endpoint `{name}`");
        let advice = format!("{waiting} Run `ironhub endpoint resume {name}`.");
        return Some(Problem::new(
            "EndpointPaused",
            name,
            &summary,
            &advice,
            health.oldest_message_time?,
        ));
    }
    let error = health
        .last_known_error
        .as_ref()
        .filter(|_| health.health_status == HealthStatus::Unhealthy)?;
    let summary = format!("The endpoint `{name}` is failing");
    let advice = format!(
        "Its last error: {error}. {waiting} `ironhub endpoint status {name}` shows the response."
    );
    Some(Problem::new("EndpointFailing", name, &summary, &advice, health.unhealthy_since?))
}

fn find_dead_letters(name: &str, health: &HealthReport, now: UnixMs) -> Option<Problem> {
    let count = health.waiting_dead_letters.filter(|count| *count > 0)?;
    let summary = format!("The endpoint `{name}` has unsent dead letters: {count}");
    let advice = format!(
        "`ironhub endpoint dead-letters {name}` shows their reasons. Then run `ironhub endpoint redeliver {name}`, or `ironhub endpoint discard {name}`."
    );
    let since = health.oldest_dead_letter_time.unwrap_or(now);
    Some(Problem::new("DeadLetters", name, &summary, &advice, since))
}

fn describe_time_until(time: UnixMs, now: UnixMs) -> String {
    describe_seconds(time.0.saturating_sub(now.0) / 1000)
}
