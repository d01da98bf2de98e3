//! `/kafkaGroups`: the consumer groups of Kafka clients (docs/features/kafka.md) [choice: Azure has no such API].

use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_api::replies::kafka::OffsetChange;
use ironhub_api::replies::management::ResourceList;
use ironhub_api::requests::kafka::{CommitOffsets, DeleteGroup, GetGroup, ListGroups};
use ironhub_api::requests::receivers::{FindPosition, GetEventLog};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::event::StartPosition;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::json::TextFields;
use ironhub_domain::kafka::{
    Caller, CommittedOffset, GroupError, GroupRecord, LogPartition, Offsets,
};
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use super::request::{no_content, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, OBJECT, Operation, Path, Policy, READ, SERVICE, Subject,
};
use crate::frontends::http::{audit, body};
use crate::router::Router;

const BODY_BYTES_MAX: usize = 4096;
/// Groups that a list reads at the same time.
const READS_AT_ONCE: usize = 32;
const READER: Access = Policy(READ, Path("kafkaGroups"));
/// Kafka's own tools need no more for the same changes.
const WRITER: Access = Policy(SERVICE, Path("kafkaGroups"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["kafkaGroups"], "list_kafka_groups", READER, |call| {
        Box::pin(list(call))
    })
    .role(Role::Viewer)
    .doc("List the Kafka groups, with their members and their lag in each event log", OBJECT),
    Operation::new("GET", &["kafkaGroups/{}"], "get_kafka_group", READER, |call| {
        Box::pin(get(call))
    })
    .role(Role::Viewer)
    .doc("Get a Kafka group, with its offsets and the causes of its last rebalances", OBJECT),
    Operation::new("POST", &["kafkaGroups/{}/reset"], "reset_kafka_group", WRITER, |call| {
        Box::pin(reset(call))
    })
    .role(Role::Owner)
    .doc("Set the offsets of a Kafka group without members", OBJECT)
    .body(Json("OffsetReset"))
    .changes(Subject::Hub, "Reset the offsets of the Kafka group {}"),
    Operation::new("DELETE", &["kafkaGroups/{}"], "delete_kafka_group", WRITER, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete a Kafka group without members, and its offsets", DONE)
    .changes(Subject::Hub, "Deleted the Kafka group {}"),
];

fn check_version(router: &Router) -> Result<(), HubError> {
    router.cluster_version().require(ClusterVersion::V0_2, "a Kafka group")
}

fn explain(name: &str, error: GroupError) -> HttpError {
    match error {
        GroupError::NotFound => HttpError::not_found("Kafka group", name),
        // A member has joined during the reset.
        GroupError::UnknownMember => explain(name, GroupError::NotEmpty),
        _ => HubError::InvalidArgument(format!("Kafka group {name:?}: {error}")).into(),
    }
}

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let names =
        if check_version(router).is_ok() { router.call(ListGroups {}).await? } else { Vec::new() };
    let reads = stream::iter(names).map(|summary| router.call(GetGroup { group: summary.name }));
    let records: Vec<_> = reads.buffered(READS_AT_ONCE).try_collect().await?;
    let records = Vec::from_iter(records.into_iter().flatten());
    let mut value = router.describe_kafka_groups(&records).await;
    for group in &mut value {
        group.rebalances.truncate(1);
        group.logs.values_mut().for_each(|log| log.partitions.clear());
    }
    typed_reply(&ResourceList { value })
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let (router, name) = (&call.context.router, call.id());
    check_version(router)?;
    let record = router
        .call(GetGroup { group: name.into() })
        .await?
        .map_err(|error| explain(name, error))?;
    typed_reply(&router.describe_kafka_groups(&[record]).await.pop())
}

async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let (router, name) = (&call.context.router, call.id());
    check_version(router)?;
    router.call(DeleteGroup { group: name.into() }).await?.map_err(|error| explain(name, error))?;
    Ok(no_content())
}

async fn reset(call: Call<'_>) -> Result<Reply, HttpError> {
    let (router, name) = (&call.context.router, call.id());
    check_version(router)?;
    let reset =
        Reset::parse(&body::read(call.body, BODY_BYTES_MAX).await?, router.layout().visible())?;
    let group = match router.call(GetGroup { group: name.into() }).await? {
        Ok(group) if !group.members.is_empty() => Err(GroupError::NotEmpty),
        Err(GroupError::NotFound) if reset.log.is_some() => Ok(GroupRecord::default()),
        other => other,
    };
    let (offsets, value) =
        reset.plan(router, &group.map_err(|error| explain(name, error))?).await?;
    let reply = typed_reply(&ResourceList { value })?;
    if reset.is_dry_run {
        return Ok(audit::describe("", reply));
    }
    router
        .call(CommitOffsets { group: name.into(), caller: Caller::default(), offsets })
        .await?
        .map_err(|error| explain(name, error))?;
    Ok(reply)
}

struct Reset {
    position: StartPosition,
    /// By default, all logs in which the group has offsets.
    log: Option<String>,
    partitions: std::ops::Range<u32>,
    is_dry_run: bool,
}

impl Reset {
    fn parse(body: &[u8], partition_count: u32) -> Result<Self, HubError> {
        let fields = TextFields::parse(body)?;
        fields.allow_only(&["to", "log", "partition", "dryRun"])?;
        let Some(position) = parse_position(&fields.required_text("to")?) else {
            return fields.refuse("to", "must be earliest, latest, time:RFC3339 or sequence:N");
        };
        let partitions = match (fields.number("partition")?, position) {
            (Some(number), _) if number < partition_count.into() => {
                number as u32..number as u32 + 1
            }
            (Some(_), _) => {
                return fields
                    .refuse("partition", &format!("must be from 0 to {}", partition_count - 1));
            }
            (None, StartPosition::Sequence { .. }) => {
                return fields.refuse("partition", "is required with a sequence number");
            }
            (None, _) => 0..partition_count,
        };
        Ok(Self {
            position,
            log: fields.text("log")?,
            partitions,
            is_dry_run: fields.flag("dryRun")?.unwrap_or(false),
        })
    }

    /// Returns the new offsets, and their effects.
    async fn plan(
        &self,
        router: &Router,
        group: &GroupRecord,
    ) -> Result<(Offsets, Vec<OffsetChange>), HttpError> {
        let mut logs = router.list_endpoints();
        logs.retain(|(name, log, kind)| {
            *kind == EndpointKind::EventLog
                && self
                    .log
                    .as_ref()
                    .map_or(group.logs().contains(log), |wanted| wanted.eq_ignore_ascii_case(name))
        });
        if logs.is_empty() {
            return Err(match &self.log {
                Some(name) => HttpError::not_found("event log", name),
                None => HubError::InvalidArgument(
                    "the group has no offsets, so name an event log, such as events".into(),
                )
                .into(),
            });
        }
        let (mut offsets, mut changes) = (Offsets::new(), Vec::new());
        for (name, stream, _) in logs {
            for number in self.partitions.clone() {
                let (partition, key) =
                    (PartitionId::Device(number), LogPartition { log: stream, partition: number });
                let to = router
                    .call(FindPosition { partition, stream, position: self.position })
                    .await?;
                let log = router.call(GetEventLog { partition, stream }).await?;
                let from = group.position(key);
                let (unread_before, unread_after) =
                    (log.count_from(from.unwrap_or(0)), log.count_from(to));
                offsets.insert(key, CommittedOffset::at(to as i64));
                changes.push(OffsetChange {
                    log: name.clone(),
                    partition: number,
                    from,
                    to,
                    skipped_events: unread_before.saturating_sub(unread_after),
                    repeated_events: unread_after.saturating_sub(unread_before),
                });
            }
        }
        Ok((offsets, changes))
    }
}

fn parse_position(text: &str) -> Option<StartPosition> {
    Some(match text.split_once(':').unwrap_or((text, "")) {
        ("earliest", "") => StartPosition::Earliest,
        ("latest", "") => StartPosition::Latest,
        ("time", time) => {
            StartPosition::EnqueuedTime { time: UnixMs::parse_iso8601(time)?, inclusive: true }
        }
        ("sequence", number) => {
            StartPosition::Sequence { value: number.parse().ok()?, inclusive: true }
        }
        _ => return None,
    })
}
