//! Refuses the requests that would write, with errors that clients do not retry.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, CreateTopicsRequest, CreateTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, InitProducerIdRequest,
    InitProducerIdResponse, ProduceRequest, ProduceResponse, ProducerId, alter_configs_response,
    incremental_alter_configs_response,
};

use super::Session;
use super::connection::CloseCause;

pub(super) const READ_ONLY: &str = "This event log is read-only. Send telemetry as a device.";
const NO_NEW_TOPICS: &str = "Topics are read-only event logs without compaction. Add one with `ironhub endpoint create event-log`.";
const NO_CONFIGS: &str =
    "Event logs have no compaction. Set their retention with `ironhub hub set`.";

pub(super) fn produce(request: ProduceRequest) -> Result<ProduceResponse, CloseCause> {
    if request.acks == 0 {
        // This client reads no responses. Kafka reports errors in the same way.
        return Err(CloseCause::invalid(READ_ONLY));
    }
    let topics = request.topic_data.into_iter().map(|topic| {
        let partitions = topic.partition_data.iter().map(|partition| {
            PartitionProduceResponse::default()
                .with_index(partition.index)
                .with_base_offset(-1)
                .with_error_code(ResponseError::TopicAuthorizationFailed.code())
                .with_error_message(Some(READ_ONLY.into()))
        });
        TopicProduceResponse::default()
            .with_name(topic.name)
            .with_partition_responses(partitions.collect())
    });
    Ok(ProduceResponse::default().with_responses(topics.collect()))
}

/// An idempotent producer gets an id, so that it goes on to [`produce`], whose error has a text.
pub(super) fn init_producer(request: &InitProducerIdRequest) -> InitProducerIdResponse {
    match request.transactional_id {
        Some(_) => InitProducerIdResponse::default()
            .with_error_code(ResponseError::TransactionalIdAuthorizationFailed.code()),
        None => InitProducerIdResponse::default().with_producer_id(ProducerId(0)),
    }
}

/// Some frameworks create their topics at each start, and continue if they exist.
pub(super) fn create_topics(
    session: &Session<'_>,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let (error, message) = match session.find_topic(&topic.name) {
            Ok(_) => (ResponseError::TopicAlreadyExists, None),
            Err(_) => (ResponseError::PolicyViolation, Some(NO_NEW_TOPICS.into())),
        };
        CreatableTopicResult::default()
            .with_name(topic.name)
            .with_error_code(error.code())
            .with_error_message(message)
    });
    CreateTopicsResponse::default().with_topics(topics.collect())
}

pub(super) fn alter_configs(request: AlterConfigsRequest) -> AlterConfigsResponse {
    let responses = request.resources.into_iter().map(|resource| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(ResponseError::PolicyViolation.code())
            .with_error_message(Some(NO_CONFIGS.into()))
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

pub(super) fn alter_single_configs(
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let responses = request.resources.into_iter().map(|resource| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(ResponseError::PolicyViolation.code())
            .with_error_message(Some(NO_CONFIGS.into()))
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}
