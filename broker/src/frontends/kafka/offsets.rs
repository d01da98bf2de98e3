//! Translates the requests about committed offsets.

use std::collections::BTreeSet;

use ironhub_api::requests::kafka::{CommitOffsets, DeleteOffsets, GetOffsets};
use ironhub_domain::kafka::limits::OFFSET_METADATA_BYTES_MAX;
use ironhub_domain::kafka::{CommittedOffset, LogPartition, Offsets};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};

use super::Session;
use super::codec::{code, text};
use super::groups::caller;
use super::topics::{Topic, find_partition};

impl Session<'_> {
    /// Ignores the retention time of the request, because some clients send 0.
    pub(super) async fn commit_offsets(
        &self,
        request: OffsetCommitRequest,
    ) -> OffsetCommitResponse {
        let mut offsets = Offsets::new();
        let mut response = OffsetCommitResponse::default();
        for sent in request.topics {
            let topic = self.find_topic(&sent.name);
            let partitions = sent.partitions.iter().map(|partition| {
                let result =
                    read_offset(&topic, partition).map(|(key, offset)| offsets.insert(key, offset));
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code(&result))
            });
            response.topics.push(
                OffsetCommitResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_name(sent.name),
            );
        }
        let caller = caller(
            &request.member_id,
            request.group_instance_id.as_deref(),
            request.generation_id_or_member_epoch,
        );
        let result = match self
            .call_group(&request.group_id, |group| CommitOffsets { group, caller, offsets })
            .await
        {
            Err(ResponseError::GroupMaxSizeReached) => Err(ResponseError::InvalidCommitOffsetSize),
            other => other,
        };
        for valid in response
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
            .filter(|partition| partition.error_code == 0)
        {
            valid.error_code = code(&result);
        }
        response
    }

    pub(super) async fn fetch_offsets(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let stored = self.call_group(&request.group_id, |group| GetOffsets { group }).await;
        let mut response = OffsetFetchResponse::default().with_error_code(code(&stored));
        let wanted = match request.topics {
            Some(topics) => Vec::from_iter(
                topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)),
            ),
            None => stored.as_ref().map(|offsets| self.list_committed(offsets)).unwrap_or_default(),
        };
        let mut seen = BTreeSet::new();
        for (name, mut indexes) in wanted {
            let topic = self.find_topic(&name);
            // Each duplicate could add 4 KB of metadata.
            indexes.retain(|index| {
                find_partition(&topic, *index).ok().is_none_or(|key| seen.insert(key))
            });
            let partitions = indexes.into_iter().map(|index| {
                // Each partition has the error too, or a client could mistake it for one without an offset.
                let found =
                    stored.as_ref().map_err(|error| *error).and_then(
                        |offsets| match find_partition(&topic, index) {
                            Err(ResponseError::UnknownTopicOrPartition) => Ok(None),
                            key => Ok(offsets.get(&key?)),
                        },
                    );
                let committed = found.ok().flatten().cloned().unwrap_or(CommittedOffset::at(-1));
                OffsetFetchResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(code(&found))
                    .with_committed_offset(committed.offset)
                    .with_committed_leader_epoch(committed.leader_epoch.unwrap_or(-1))
                    .with_metadata(Some(committed.metadata.into()))
            });
            response.topics.push(
                OffsetFetchResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_name(name),
            );
        }
        response
    }

    fn list_committed(&self, offsets: &Offsets) -> Vec<(TopicName, Vec<i32>)> {
        let topics = self.list_topics().map(|log| {
            let own = offsets.keys().filter(|key| key.log.0 == log.log());
            (
                TopicName(text(log.entity_name())),
                Vec::from_iter(own.map(|key| key.partition as i32)),
            )
        });
        topics.filter(|(_, partitions)| !partitions.is_empty()).collect()
    }

    pub(super) async fn delete_offsets(
        &self,
        request: OffsetDeleteRequest,
    ) -> OffsetDeleteResponse {
        let topics = Vec::from_iter(
            request.topics.into_iter().map(|sent| (self.find_topic(&sent.name), sent)),
        );
        let partitions = topics.iter().flat_map(|(topic, sent)| {
            sent.partitions
                .iter()
                .filter_map(|partition| find_partition(topic, partition.partition_index).ok())
        });
        let in_use = match self
            .call_group(&request.group_id, |group| DeleteOffsets {
                group,
                partitions: partitions.collect(),
            })
            .await
        {
            Ok(logs) => logs,
            Err(error) => return OffsetDeleteResponse::default().with_error_code(error.code()),
        };
        let topics = topics.into_iter().map(|(topic, sent)| {
            let partitions = sent.partitions.iter().map(|partition| {
                let result = match find_partition(&topic, partition.partition_index) {
                    Ok(key) if in_use.contains(&key.log) => {
                        Err(ResponseError::GroupSubscribedToTopic)
                    }
                    other => other,
                };
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code(&result))
            });
            OffsetDeleteResponseTopic::default()
                .with_partitions(partitions.collect())
                .with_name(sent.name)
        });
        OffsetDeleteResponse::default().with_topics(topics.collect())
    }
}

fn read_offset(
    topic: &Topic,
    sent: &OffsetCommitRequestPartition,
) -> Result<(LogPartition, CommittedOffset), ResponseError> {
    let key = find_partition(topic, sent.partition_index)?;
    let metadata = sent.committed_metadata.as_deref().unwrap_or_default();
    if metadata.len() > OFFSET_METADATA_BYTES_MAX {
        return Err(ResponseError::OffsetMetadataTooLarge);
    }
    let leader_epoch = Some(sent.committed_leader_epoch).filter(|epoch| *epoch >= 0);
    Ok((
        key,
        CommittedOffset { offset: sent.committed_offset, leader_epoch, metadata: metadata.into() },
    ))
}
