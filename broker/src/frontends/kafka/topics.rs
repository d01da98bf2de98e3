//! Describes the event logs as topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures_util::{StreamExt, stream};
use ironhub_api::requests::reads::GetBacklog;
use ironhub_domain::HubError;
use ironhub_domain::event::StartPosition;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::kafka::LogPartition;
use ironhub_domain::limits::D2C_MESSAGE_BYTES_MAX;
use ironhub_domain::partition::Stream;
use ironhub_domain::time::UnixMs;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeConfigsRequest, DescribeConfigsResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, TopicName,
};
use sha2::{Digest, Sha256};

use super::Session;
use super::codec::{code, text};
use crate::leader::event_source::EventSource;

/// The only broker.
pub(super) const BROKER: BrokerId = BrokerId(0);
/// Partitions of one request whose offsets are searched at the same time.
const SEARCHES_AT_ONCE: usize = 16;
/// The special times of ListOffsets.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// The type of resource, and the source of a value, in DescribeConfigs.
const TOPIC_RESOURCE: i8 = 2;
const TOPIC_SOURCE: i8 = 1;

/// The event log of a name in a request, or the error for all its partitions.
pub(super) type Topic = Result<Arc<dyn EventSource>, ResponseError>;

pub(super) fn list_logs(
    built_in: &Arc<dyn EventSource>,
) -> impl Iterator<Item = Arc<dyn EventSource>> {
    // As over AMQP, the built-in log hides an endpoint with its name.
    let others = built_in.others().into_iter().filter(|name| name != built_in.entity_name());
    [built_in.clone()].into_iter().chain(others.filter_map(|name| built_in.other(&name)))
}

pub(super) fn find_partition(topic: &Topic, index: i32) -> Result<LogPartition, ResponseError> {
    let log = topic.as_ref().map_err(|error| *error)?;
    let partition = u32::try_from(index).ok().filter(|number| *number < log.partition_count());
    Ok(LogPartition {
        log: Stream(log.log()),
        partition: partition.ok_or(ResponseError::UnknownTopicOrPartition)?,
    })
}

impl Session<'_> {
    /// The host and the port of the only broker.
    pub(super) fn address(&self) -> (&str, i32) {
        let port = self.context.router.live_settings().load().kafka_advertise_port;
        (self.host, port.unwrap_or(self.context.port).into())
    }

    pub(super) fn list_topics(&self) -> impl Iterator<Item = Arc<dyn EventSource>> {
        list_logs(&self.context.events).filter(|log| self.access.may_see(&**log))
    }

    /// Names are case-sensitive, because clients look for their own spelling in the metadata.
    pub(super) fn find_topic(&self, name: &str) -> Topic {
        let built_in = &self.context.events;
        let log = if name == built_in.entity_name() {
            Some(built_in.clone())
        } else {
            built_in.other(name)
        };
        match log.filter(|log| log.entity_name() == name) {
            Some(log) if self.access.may_see(&*log) => Ok(log),
            Some(_) => Err(ResponseError::TopicAuthorizationFailed),
            None => Err(ResponseError::UnknownTopicOrPartition),
        }
    }

    pub(super) fn describe_topics(
        &self,
        request: MetadataRequest,
        version: i16,
    ) -> MetadataResponse {
        // Version 0 has no null, and asks for all topics with an empty list.
        let names: BTreeSet<TopicName> =
            match request.topics.filter(|topics| version > 0 || !topics.is_empty()) {
                Some(topics) => topics.into_iter().filter_map(|topic| topic.name).collect(),
                None => self.list_topics().map(|log| TopicName(text(log.entity_name()))).collect(),
            };
        let topics = names.into_iter().map(|name| {
            let count = self.find_topic(&name).map(|log| log.partition_count() as i32);
            let partitions = (0..count.unwrap_or(0)).map(|index| {
                MetadataResponsePartition::default()
                    .with_partition_index(index)
                    .with_leader_id(BROKER)
                    .with_replica_nodes(vec![BROKER])
                    .with_isr_nodes(vec![BROKER])
            });
            MetadataResponseTopic::default()
                .with_error_code(code(&count))
                .with_name(Some(name))
                .with_partitions(partitions.collect())
        });
        let (host, port) = self.address();
        let hub = Sha256::digest(format!(
            "{}/{}",
            self.context.events.entity_name(),
            self.context.events.created_at().0
        ));
        MetadataResponse::default()
            .with_brokers(vec![
                MetadataResponseBroker::default()
                    .with_node_id(BROKER)
                    .with_host(text(host))
                    .with_port(port),
            ])
            .with_cluster_id(Some(BASE64_URL_SAFE_NO_PAD.encode(&hub[..16]).into()))
            .with_controller_id(BROKER)
            .with_topics(topics.collect())
    }

    pub(super) async fn list_offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let mut response = ListOffsetsResponse::default();
        let mut seen = BTreeSet::new();
        for wanted in request.topics {
            let topic = &self.find_topic(&wanted.name);
            let searches = wanted.partitions.into_iter().map(|partition| {
                let is_first = find_partition(topic, partition.partition_index)
                    .ok()
                    .is_none_or(|key| seen.insert(key));
                async move {
                    let found = if is_first {
                        self.find_offset(topic, &partition).await
                    } else {
                        Err(ResponseError::InvalidRequest)
                    };
                    let (offset, time) = found.unwrap_or((-1, -1));
                    ListOffsetsPartitionResponse::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(code(&found))
                        .with_offset(offset)
                        .with_timestamp(time)
                }
            });
            let partitions = stream::iter(searches).buffered(SEARCHES_AT_ONCE).collect().await;
            response.topics.push(
                ListOffsetsTopicResponse::default()
                    .with_name(wanted.name)
                    .with_partitions(partitions),
            );
        }
        response
    }

    /// Returns an offset and its time, or -1 for each. The leader answers, so the end of a log never goes back.
    async fn find_offset(
        &self,
        topic: &Topic,
        wanted: &ListOffsetsPartition,
    ) -> Result<(i64, i64), ResponseError> {
        let partition =
            PartitionId::Device(find_partition(topic, wanted.partition_index)?.partition);
        let log = topic.clone()?;
        let found = match wanted.timestamp {
            ..EARLIEST => return Err(ResponseError::UnsupportedVersion),
            EARLIEST => log.bounds(partition).await.map(|log| (log.first_sequence as i64, -1)),
            LATEST => log.bounds(partition).await.map(|log| (log.next_sequence as i64, -1)),
            time => self.find_time(&*log, partition, UnixMs(time as u64)).await,
        };
        found.map_err(|_| ResponseError::NotLeaderOrFollower)
    }

    async fn find_time(
        &self,
        log: &dyn EventSource,
        partition: PartitionId,
        time: UnixMs,
    ) -> Result<(i64, i64), HubError> {
        let from =
            log.resolve(partition, StartPosition::EnqueuedTime { time, inclusive: true }).await?;
        let (_, found) = self
            .context
            .router
            .call(GetBacklog { partition, stream: Stream(log.log()), from })
            .await?;
        Ok(found
            .filter(|found| *found >= time)
            .map_or((-1, -1), |found| (from as i64, found.0 as i64)))
    }

    /// Web consoles fail without it.
    pub(super) fn describe_configs(
        &self,
        mut request: DescribeConfigsRequest,
    ) -> DescribeConfigsResponse {
        let mut seen = BTreeSet::new();
        request.resources.retain(|resource| {
            seen.insert((resource.resource_type, resource.resource_name.clone()))
        });
        let results = request.resources.into_iter().map(|resource| {
            let configs = self.list_configs(&resource);
            DescribeConfigsResult::default()
                .with_error_code(code(&configs))
                .with_error_message(None)
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name)
                .with_configs(configs.unwrap_or_default())
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    fn list_configs(
        &self,
        resource: &DescribeConfigsResource,
    ) -> Result<Vec<DescribeConfigsResourceResult>, ResponseError> {
        if resource.resource_type != TOPIC_RESOURCE {
            return Ok(Vec::new());
        }
        self.find_topic(&resource.resource_name)?;
        let settings = self.context.router.live_settings().load();
        let all = [
            ("cleanup.policy", "delete".to_owned()),
            ("max.message.bytes", D2C_MESSAGE_BYTES_MAX.to_string()),
            (
                "retention.bytes",
                settings.events_retention_bytes.map_or("-1".into(), |bytes| bytes.to_string()),
            ),
            ("retention.ms", settings.events_retention_ms().to_string()),
        ];
        let keys = resource.configuration_keys.as_deref().unwrap_or_default();
        let wanted = all
            .into_iter()
            .filter(|(name, _)| keys.is_empty() || keys.iter().any(|key| key == *name));
        let configs = wanted.map(|(name, value)| {
            DescribeConfigsResourceResult::default()
                .with_name(name.into())
                .with_value(Some(value.into()))
                .with_read_only(true)
                .with_config_source(TOPIC_SOURCE)
        });
        Ok(configs.collect())
    }
}
