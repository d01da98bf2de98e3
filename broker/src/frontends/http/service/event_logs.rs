//! `/eventLogs`: the lag of consumer groups (docs/features/event-logs.md) [choice: Azure IoT Hub does not know it].

use ironhub_api::replies::event_logs::GroupProtocol;
use ironhub_api::requests::inspection::ForgetPositions;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::partition::Stream;
use ironhub_domain::version::ClusterVersion;

use super::consumer_groups;
use super::request::{no_content, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Call, DONE, OBJECT, OWNER, Operation, Path, Policy, READ, Subject,
};
use crate::router::Router;

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["eventLogs"],
        "list_event_logs",
        Policy(READ, Path("eventLogs")),
        |call| Box::pin(list(call)),
    )
    .role(Role::Viewer)
    .doc("List the event logs, with the lag of each consumer group and partition", OBJECT),
    Operation::new(
        "POST",
        &["eventLogs/{}/consumerGroups/{}/forget"],
        "forget_consumer_group",
        Policy(OWNER, Path("eventLogs")),
        |call| Box::pin(forget(call)),
    )
    .role(Role::Owner)
    .doc("Stop tracking the lag of a consumer group, until it reads again", DONE)
    .changes(Subject::Hub, "Stopped tracking the lag of {}"),
];

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&call.context.router.list_event_logs().await?)
}

async fn forget(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_2, "forgetting a consumer group")?;
    let group = consumer_groups::find(router, call.name()).await?.name;
    let logs = router.list_event_logs().await?.logs;
    let log = logs.iter().find(|log| log.name.eq_ignore_ascii_case(call.id()));
    let log = log.ok_or_else(|| HttpError::not_found("event log", call.id()))?;
    if log.groups.iter().any(|known| {
        known.protocol == GroupProtocol::Amqp && known.name == group && known.lag.receivers > 0
    }) {
        let why = format!("consumer group {group:?} is reading; stop its receivers first");
        return Err(HubError::InvalidArgument(why).into());
    }
    router.call(ForgetPositions { stream: find_stream(router, &log.name)?, group }).await?;
    Ok(no_content())
}

/// The log of an endpoint. That of a webhook or storage endpoint has the messages that wait for it.
pub(super) fn find_stream(router: &Router, name: &str) -> Result<Stream, HttpError> {
    let found =
        router.list_endpoints().into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
    found.map(|(_, stream, _)| stream).ok_or_else(|| HttpError::not_found("event log", name))
}
