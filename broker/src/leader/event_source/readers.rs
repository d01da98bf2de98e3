//! The readers for which the retention keeps events: active consumer groups, and endpoints with their dead letters.

use std::collections::BTreeMap;
use std::ops::Range;

use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::kafka::GroupRecord;
use ironhub_domain::loss::{LossKind, LossReport};
use ironhub_domain::partition::{EventLog, Stream};
use ironhub_domain::time::UnixMs;

use super::EventLogs;
use crate::clock;

/// The hub knows which events it has sent to an Event Hubs client, but the client restarts at an earlier checkpoint. So a group that
/// is behind also holds this many events before its position. SDKs prefetch up to 8,000.
const CHECKPOINT_LAG_EVENTS: u64 = 10_000;
/// A Kafka group holds no events in this time before it is deleted, so that its loss is counted.
const LAST_MS: u64 = 10 * 60_000;

/// Somebody who can lose events.
#[derive(Clone)]
pub(super) enum Reader {
    Group {
        log: String,
        name: String,
    },
    KafkaGroup {
        log: String,
        name: String,
    },
    Endpoint(String),
    /// The unsent dead letters of an endpoint.
    DeadLetters(String),
}

impl Reader {
    /// The subject of its problems.
    pub(super) fn subject(&self) -> String {
        match self {
            Self::Group { log, name } => format!("{log}/{name}"),
            Self::KafkaGroup { log, name } => format!("{log}/kafka/{name}"),
            Self::Endpoint(name) => name.clone(),
            Self::DeadLetters(name) => format!("{name}/dead-letters"),
        }
    }

    /// Describes the loss of the events with these sequence numbers. Returns `None` for an empty range.
    pub(super) fn report_loss(
        &self,
        stream: Stream,
        partition: PartitionId,
        log: &EventLog,
        sequences: Range<u64>,
    ) -> Option<LossReport> {
        // Without the gaps of restores.
        let numbers = log.count(0..sequences.start)..log.count(0..sequences.end);
        (!numbers.is_empty()).then(|| LossReport {
            kind: LossKind::Events,
            subject: self.subject(),
            source: format!("{}/{partition}", stream.0),
            numbers,
            summary: self.describe_loss(),
            advice: "Check that the reader runs, the free disk space, `events.retention_bytes` and `events.keep_unread`.".into(),
        })
    }

    /// `{}` stands for the number of events.
    fn describe_loss(&self) -> String {
        match self {
            Self::Group { log, name } => {
                format!(
                    "{{}} events of `{log}` were deleted before the consumer group `{name}` had read them"
                )
            }
            Self::KafkaGroup { log, name } => format!(
                "{{}} events of `{log}` were deleted before the Kafka group `{}` had read them",
                name.replace('`', "'")
            ),
            Self::Endpoint(name) => {
                format!("{{}} messages were deleted before the endpoint `{name}` had got them")
            }
            Self::DeadLetters(name) => {
                format!("{{}} unsent dead letters of the endpoint `{name}` were deleted")
            }
        }
    }
}

/// A consumer group in a log that it has read.
pub(super) struct GroupReader {
    pub(super) reader: Reader,
    pub(super) log: Stream,
    next: BTreeMap<PartitionId, u64>,
    /// Set for a Kafka group: its creation, and whether it is about to be deleted.
    kafka: Option<(UnixMs, bool)>,
}

impl GroupReader {
    /// Returns `None` for a group that has committed no offset in the log.
    fn of_kafka(group: &GroupRecord, log: Stream, log_name: &str) -> Option<Self> {
        let keys = group.offsets.keys().filter(|key| key.log == log);
        let next =
            BTreeMap::from_iter(keys.filter_map(|key| {
                Some((PartitionId::Device(key.partition), group.position(*key)?))
            }));
        let is_ending = group.expiry().is_some_and(|expiry| {
            expiry.0 <= clock::cautious_now(expiry.0 - group.last_active.0).0 + LAST_MS
        });
        (!next.is_empty()).then(|| Self {
            reader: Reader::KafkaGroup { log: log_name.into(), name: group.name.clone() },
            log,
            next,
            kafka: Some((group.created, is_ending)),
        })
    }
}

impl EventLogs<'_> {
    pub(super) async fn list_group_readers(self) -> Result<Vec<GroupReader>, HubError> {
        let all = self.collect_positions().await?;
        let mut readers = Vec::new();
        for log in &all.logs {
            for (group, stored) in all.groups.iter().zip(&log.groups) {
                let positions = stored.positions.iter();
                let next = BTreeMap::from_iter(positions.map(|it| (it.partition, it.next)));
                if !next.is_empty() {
                    let reader = Reader::Group { log: log.name.clone(), name: group.name.clone() };
                    readers.push(GroupReader { reader, log: log.stream, next, kafka: None });
                }
            }
            let kafka = all.kafka_groups.iter();
            readers.extend(
                kafka.filter_map(|group| GroupReader::of_kafka(group, log.stream, &log.name)),
            );
        }
        Ok(readers)
    }

    /// The next event of a group in a partition, and the first one that it holds.
    pub(super) async fn locate(
        self,
        group: &GroupReader,
        partition: PartitionId,
    ) -> Result<(u64, Option<u64>), HubError> {
        let known = group.next.get(&partition).copied();
        let (log, _) = self.find_backlog(partition, group.log, u64::MAX).await?;
        let Some((created, is_ending)) = group.kafka else {
            let next = known.unwrap_or(0);
            let margin = if log.count_from(next) > 0 { CHECKPOINT_LAG_EVENTS } else { 0 };
            return Ok((next, Some(next.saturating_sub(margin))));
        };
        let next = match known {
            Some(next) => next,
            None => self.find_first_since(partition, group.log, &log, created).await?,
        };
        Ok((next, (!is_ending).then_some(next)))
    }
}
