//! The lag of Kafka groups. Their position is their committed offset.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use ironhub_api::replies::event_logs::{GroupLag, GroupProtocol, GroupState};
use ironhub_api::replies::kafka::{KafkaGroup, KafkaMember, KafkaRebalance};
use ironhub_api::requests::inspection::Position;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::kafka::{GroupRecord, LogPartition};
use ironhub_domain::partition::{EventLog, Stream};
use ironhub_domain::routing::EndpointKind;

use super::EventLogs;
use super::lag::describe_group;
use crate::clock;
use crate::leader::inspection::BACKLOGS_AT_ONCE;

impl EventLogs<'_> {
    /// Describes groups for people.
    pub(crate) async fn describe_kafka_groups(self, records: &[GroupRecord]) -> Vec<KafkaGroup> {
        let mut groups = Vec::from_iter(records.iter().map(describe_without_logs));
        let used = BTreeSet::from_iter(records.iter().flat_map(GroupRecord::logs));
        let mut logs = self.leader.inspector().list_endpoints();
        logs.retain(|(_, log, kind)| *kind == EndpointKind::EventLog && used.contains(log));
        for (name, log, _) in logs {
            let (sizes, missing) = self.read_sizes(log).await;
            for (record, group) in records.iter().zip(&mut groups) {
                if !record.logs().contains(&log) {
                    continue;
                }
                group
                    .logs
                    .insert(name.clone(), self.measure_kafka_group(record, log, &sizes).await);
                group.missing_partitions.clone_from(&missing);
                for (member, shown) in record.members.values().zip(&mut group.members) {
                    for assigned in
                        member.assignment.partitions.iter().filter(|assigned| assigned.log == log)
                    {
                        shown.partitions.entry(name.clone()).or_default().push(assigned.partition);
                    }
                }
            }
        }
        groups
    }

    pub(super) async fn measure_kafka_group(
        self,
        group: &GroupRecord,
        log: Stream,
        sizes: &[(PartitionId, EventLog)],
    ) -> GroupLag {
        let owners = &BTreeMap::from_iter(group.owners());
        let has_commits = group.offsets.keys().any(|key| key.log == log);
        let reads = Vec::from_iter(sizes.iter().map(|&(id, size)| async move {
            let key = LogPartition { log, partition: id.device_index() as u32 };
            let position = find_kafka_position(group, key);
            let start = match &position {
                None if has_commits => {
                    self.find_first_since(id, log, &size, group.created).await.unwrap_or(0)
                }
                // The group keeps its offsets elsewhere, or has just started.
                _ => size.next_sequence,
            };
            let mut partition =
                self.measure_partition(id, log, size, position.as_ref(), start).await;
            partition.receiver = owners
                .get(&key)
                .map(|member| format!("{} at {}", member.client_id, member.address));
            partition.lag.receivers = partition.receiver.is_some().into();
            partition
        }));
        let partitions = stream::iter(reads).buffered(BACKLOGS_AT_ONCE).collect().await;
        let state =
            if group.members.is_empty() { GroupState::Stopped } else { GroupState::Reading };
        let lag = describe_group(
            &group.name,
            state,
            partitions,
            &self.leader.facts().settings.load(),
            clock::now(),
        );
        GroupLag { protocol: GroupProtocol::Kafka, ..lag }
    }
}

/// The committed offset, in the form that AMQP receivers report.
pub(in crate::leader) fn find_kafka_position(
    group: &GroupRecord,
    key: LogPartition,
) -> Option<Position> {
    let next = group.position(key)?;
    Some(Position {
        stream: key.log,
        group: format!("{} (Kafka)", group.name),
        partition: PartitionId::Device(key.partition),
        // As in Kafka, all events before the offset count as read.
        first: 0,
        next,
        waiting: 0,
        oldest: None,
        readers: 0,
        last_active: group.last_active,
        receiver: None,
    })
}

fn describe_without_logs(record: &GroupRecord) -> KafkaGroup {
    let members = record.members.iter().map(|(id, member)| KafkaMember {
        id: id.0.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        address: member.address.clone(),
        partitions: BTreeMap::new(),
    });
    let rebalances = record.rebalances.iter().rev().map(|rebalance| KafkaRebalance {
        time: rebalance.time,
        generation: rebalance.generation,
        cause: rebalance.cause.label().into(),
        description: rebalance.cause.description().into(),
        member: rebalance.member.as_ref().map(|id| id.0.clone()),
    });
    KafkaGroup {
        name: record.name.clone(),
        state: record.phase,
        generation: record.generation,
        strategy: record.protocol.clone(),
        members: members.collect(),
        logs: BTreeMap::new(),
        missing_partitions: Vec::new(),
        rebalances: rebalances.collect(),
        expiry_time: record.expiry(),
    }
}
