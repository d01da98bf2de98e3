//! The lag of consumer groups.
//!
//! Event Hubs clients keep their checkpoints outside the hub, so the position of a group is the next event that it would be sent.
//! The node of a receiver knows it. The system leader stores these positions, so that a group that has stopped is still
//! behind after a restart.

use std::collections::{BTreeMap, HashMap};

use futures_util::{StreamExt, stream};
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::event_logs::{
    EventLogList, EventLogStatus, GroupLag, GroupProtocol, GroupState, Lag, PartitionLag,
};
use ironhub_api::requests::inspection::{GetPositions, Position, StoredPositions};
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::kafka::GroupRecord;
use ironhub_domain::partition::{ConsumerGroup, EventLog, Stream};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use parking_lot::Mutex;

use super::EventLogs;
use crate::clock;
use crate::leader::inspection::BACKLOGS_AT_ONCE;
use crate::leader::system::documents;
use crate::metrics::hub::{self as meters, GaugeSet};

/// A log that nobody has ever read is a problem after this part of the retention time. Earlier, its reader may not exist yet.
const NEVER_READ_DIVISOR: u64 = 4;

/// Entries of [`EventTimes`], above which it starts again.
const EVENT_TIMES_MAX: usize = 50_000;

/// The times of the events at which groups stand, by sequence number. Without it, each stopped group would cost a read from the disk
/// for each partition and each request.
pub(in crate::leader) type EventTimes = Mutex<HashMap<(Stream, PartitionId, u64), UnixMs>>;

/// The positions of all groups in all logs.
pub(super) struct AllPositions {
    /// `$Default` comes first.
    pub(super) groups: Vec<ConsumerGroup>,
    pub(super) logs: Vec<LogPositions>,
    pub(super) kafka_groups: Vec<GroupRecord>,
    missing_nodes: Vec<MissingNode>,
}

pub(super) struct LogPositions {
    pub(super) name: String,
    pub(super) stream: Stream,
    /// In the order of [`AllPositions::groups`].
    pub(super) groups: Vec<StoredPositions>,
}

impl EventLogs<'_> {
    pub(crate) async fn list(self) -> Result<EventLogList, HubError> {
        Ok(self.measure(&self.collect_positions().await?).await)
    }

    /// Stores the positions and updates the metrics, until dropped.
    pub(in crate::leader) async fn keep_positions(self) {
        let gauges = GaugeSet::new();
        loop {
            if let Err(error) = self.update_positions(&gauges).await {
                tracing::debug!(%error, "failed to store the positions of consumer groups");
            }
            clock::sleep_aligned(meters::INTERVAL).await;
        }
    }

    async fn update_positions(self, gauges: &GaugeSet) -> Result<(), HubError> {
        let _turn = self.leader.system()?.positions.lock().await;
        let all = self.collect_positions().await?;
        let lag = self.measure(&all).await;
        let stored = self.store_positions(all).await;
        gauges.set_lag(&lag);
        stored
    }

    async fn store_positions(self, all: AllPositions) -> Result<(), HubError> {
        if self.leader.cluster_version() < ClusterVersion::V0_2 {
            return Ok(());
        }
        let records = self.leader.system_records();
        let mut stored = self.load_positions()?;
        for mut group in all.logs.into_iter().flat_map(|log| log.groups).filter(is_known) {
            for position in &mut group.positions {
                *position = Position { readers: 0, receiver: None, ..position.clone() };
            }
            if stored.remove(&group.id).as_ref() != Some(&group) {
                records.put_body(&group, PutMode::CreateOrUpdate(IfMatch::Any)).await?;
            }
        }
        for id in stored.keys() {
            records.delete_document(DocumentKind::Positions, id, IfMatch::Any).await?;
        }
        Ok(())
    }

    pub(in crate::leader) async fn forget_positions(
        self,
        stream: Stream,
        group: &str,
    ) -> Result<(), HubError> {
        let _turn = self.leader.system()?.positions.lock().await;
        let forgotten = Some(clock::now());
        let stored =
            StoredPositions { id: document_id(stream, group), positions: Vec::new(), forgotten };
        self.leader.system_records().put_body(&stored, PutMode::CreateOrUpdate(IfMatch::Any)).await
    }

    /// The stored positions of a group. Empty if it has none, or this node cannot read them.
    pub(super) fn find_positions(self, stream: Stream, group: &str) -> Vec<Position> {
        let id = document_id(stream, group);
        let document = self.leader.system_records().document(DocumentKind::Positions, &id);
        let stored = document.and_then(|document| documents::read::<StoredPositions>(&document));
        stored.unwrap_or_default().positions
    }

    fn load_positions(self) -> Result<BTreeMap<String, StoredPositions>, HubError> {
        let all = self.leader.system_records().documents(DocumentKind::Positions)?;
        all.iter().map(|document| Ok((document.id.clone(), documents::read(document)?))).collect()
    }

    pub(super) async fn collect_positions(self) -> Result<AllPositions, HubError> {
        let nodes = self
            .leader
            .call_nodes(|node| GetPositions { node, partition: None, is_brief: true })
            .await;
        let mut known = self.load_positions()?;
        for position in nodes.replies.into_values().flatten() {
            known
                .entry(document_id(position.stream, &position.group))
                .or_default()
                .positions
                .push(position);
        }
        let groups = self.leader.system_records().consumer_groups()?;
        let mut logs = Vec::new();
        for (name, stream, kind) in self.leader.inspector().list_endpoints() {
            if kind == EndpointKind::EventLog {
                let groups = groups.iter().map(|group| {
                    let id = document_id(stream, &group.name);
                    let known = known.remove(&id).unwrap_or_default();
                    keep_newest(StoredPositions { id, ..known }, group.created)
                });
                logs.push(LogPositions { name, stream, groups: groups.collect() });
            }
        }
        let kafka_groups = self.leader.system_records().kafka_groups()?;
        Ok(AllPositions { groups, logs, kafka_groups, missing_nodes: nodes.missing })
    }

    async fn measure(self, all: &AllPositions) -> EventLogList {
        let mut logs = Vec::new();
        for log in &all.logs {
            logs.push(self.measure_log(log, all).await);
        }
        EventLogList {
            time: clock::now(),
            retention_seconds: self.leader.facts().settings.load().events_retention_ms() / 1000,
            keeps_unread: self.leader.facts().settings.load().events_keep_unread,
            logs,
            missing_nodes: all.missing_nodes.clone(),
        }
    }

    async fn measure_log(self, log: &LogPositions, all: &AllPositions) -> EventLogStatus {
        let (sizes, missing_partitions) = self.read_sizes(log.stream).await;
        let mut status = EventLogStatus {
            name: log.name.clone(),
            events: sizes.iter().map(|(_, log)| log.count_from(0)).sum(),
            bytes: sizes.iter().map(|(_, log)| log.bytes()).sum(),
            ..EventLogStatus::default()
        };
        let kafka_groups = Vec::from_iter(
            all.kafka_groups.iter().filter(|group| group.logs().contains(&log.stream)),
        );
        let is_never_read = status.events > 0
            && kafka_groups.is_empty()
            && !log.groups.iter().any(is_known)
            && !self.leader.facts().routes.load().has_only_dead_letters(log.stream);
        for (index, (group, StoredPositions { positions, .. })) in
            all.groups.iter().zip(&log.groups).enumerate()
        {
            // Somebody has created the group for a back end. Groups belong to all logs, so the built-in one stands for them.
            let is_awaited = index > 0
                && log.stream == Stream::BUILT_IN
                && !all.logs.iter().any(|log| is_known(&log.groups[index]));
            let state = match positions.iter().map(|position| position.readers).max() {
                Some(0) => GroupState::Stopped,
                Some(_) => GroupState::Reading,
                None if is_awaited || is_never_read && index == 0 => GroupState::NeverRead,
                None => GroupState::Unused,
            };
            let mut partitions = Vec::new();
            if state != GroupState::Unused {
                let positions = BTreeMap::from_iter(
                    positions.iter().map(|position| (position.partition, position)),
                );
                let positions = &positions;
                let reads = Vec::from_iter(sizes.iter().map(|&(id, size)| async move {
                    let start = if is_awaited {
                        self.find_first_since(id, log.stream, &size, group.created)
                            .await
                            .unwrap_or(0)
                    } else {
                        0
                    };
                    self.measure_partition(id, log.stream, size, positions.get(&id).copied(), start)
                        .await
                }));
                partitions = stream::iter(reads).buffered(BACKLOGS_AT_ONCE).collect().await;
            }
            let settings = self.leader.facts().settings.load_full();
            status.groups.push(describe_group(
                &group.name,
                state,
                partitions,
                &settings,
                clock::now(),
            ));
        }
        for group in kafka_groups {
            status.groups.push(self.measure_kafka_group(group, log.stream, &sizes).await);
        }
        EventLogStatus { missing_partitions, ..status }
    }

    /// Returns the counters of a log in each partition, and the numbers of the partitions that have failed.
    pub(super) async fn read_sizes(
        self,
        stream: Stream,
    ) -> (Vec<(PartitionId, EventLog)>, Vec<u32>) {
        let mut reads = stream::iter(PartitionId::devices(self.leader.partition_count()))
            .map(|id| async move { (id, self.find_backlog(id, stream, u64::MAX).await) })
            .buffered(BACKLOGS_AT_ONCE);
        let (mut sizes, mut missing) = (Vec::new(), Vec::new());
        while let Some((id, read)) = reads.next().await {
            match read {
                Ok((log, _)) => sizes.push((id, log)),
                Err(_) => missing.extend(id.number()),
            }
        }
        (sizes, missing)
    }

    /// A group without a position lacks the events from `start` on.
    pub(super) async fn measure_partition(
        self,
        id: PartitionId,
        stream: Stream,
        log: EventLog,
        position: Option<&Position>,
        start: u64,
    ) -> PartitionLag {
        let from = position.map_or(start, |position| position.next);
        let known = self
            .leader
            .state
            .event_times
            .lock()
            .get(&(stream, id, from.max(log.first_sequence)))
            .copied();
        let (log, oldest) = if log.count_from(from) == 0 {
            (log, None)
        } else if known.is_some() {
            (log, known)
        } else {
            // A group that cannot read past a damaged event is behind, too.
            let estimate = position.map_or(log.last_enqueued, |position| position.last_active);
            let backlog = self.find_backlog(id, stream, from).await;
            if let Ok((log, Some(time))) = backlog {
                let mut times = self.leader.state.event_times.lock();
                if times.len() >= EVENT_TIMES_MAX {
                    times.clear();
                }
                times.insert((stream, id, from.max(log.first_sequence)), time);
            }
            backlog.unwrap_or((log, Some(estimate)))
        };
        describe_partition(id, position, from, &log, oldest, clock::now())
    }
}

fn document_id(stream: Stream, group: &str) -> String {
    format!("{}/{}", stream.0, group.to_ascii_lowercase())
}

fn is_known(group: &StoredPositions) -> bool {
    !group.positions.is_empty() || group.forgotten.is_some()
}

/// Keeps one position for each partition, because a receiver may have moved to another node. Positions from before `created` belong to a
/// deleted group with the same name.
fn keep_newest(mut group: StoredPositions, created: UnixMs) -> StoredPositions {
    let start = created.max(group.forgotten.unwrap_or_default());
    group.positions.retain(|position| position.readers > 0 || position.last_active > start);
    group.positions.sort_by_key(|position| (position.readers > 0, position.last_active));
    let mut newest: BTreeMap<PartitionId, Position> = BTreeMap::new();
    for mut position in group.positions {
        position.readers += newest.get(&position.partition).map_or(0, |older| older.readers);
        newest.insert(position.partition, position);
    }
    StoredPositions { positions: newest.into_values().collect(), ..group }
}

fn describe_partition(
    id: PartitionId,
    position: Option<&Position>,
    from: u64,
    log: &EventLog,
    oldest: Option<UnixMs>,
    now: UnixMs,
) -> PartitionLag {
    let next = position.map(|position| position.next);
    PartitionLag {
        partition: id.number().unwrap_or_default(),
        sequence_number: next,
        receiver: position.and_then(|position| position.receiver.clone()),
        lag: Lag {
            receivers: position.map_or(0, |position| position.readers),
            lag_events: log.count_from(from),
            lag_seconds: oldest
                .map_or(0.0, |oldest| now.0.saturating_sub(oldest.0) as f64 / 1000.0),
            expired_events: next.map_or(0, |next| log.count(next..log.first_sequence)),
            last_active_time: position.map(|position| position.last_active),
        },
    }
}

pub(super) fn describe_group(
    name: &str,
    state: GroupState,
    partitions: Vec<PartitionLag>,
    settings: &HubSettings,
    now: UnixMs,
) -> GroupLag {
    let lag = partitions.iter().map(|partition| partition.lag).fold(Lag::default(), Lag::plus);
    let retention_ms = settings.events_retention_ms();
    let limit_ms = match state {
        GroupState::NeverRead => retention_ms / NEVER_READ_DIVISOR,
        // With a higher limit, the warning would come too late.
        _ => (settings.events_lag_seconds_max * 1000).min(retention_ms / 2),
    };
    let lag_ms = (lag.lag_seconds * 1000.0) as u64;
    let oldest = UnixMs(now.0.saturating_sub(lag_ms));
    GroupLag {
        name: name.into(),
        protocol: GroupProtocol::Amqp,
        state,
        behind_since: match lag.expired_events {
            0 => (lag_ms > limit_ms).then_some(oldest),
            _ => lag.last_active_time.min(Some(oldest)),
        },
        expiry_time: (lag.lag_events > 0).then_some(UnixMs(oldest.0 + retention_ms)),
        lag,
        partitions,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(next: u64, readers: u32, last_active: u64) -> Position {
        Position {
            stream: Stream::BUILT_IN,
            group: "g".into(),
            partition: PartitionId::Device(0),
            first: 0,
            next,
            waiting: 0,
            oldest: None,
            readers,
            last_active: UnixMs(last_active),
            receiver: None,
        }
    }

    #[test]
    fn an_attached_receiver_decides_the_position_and_then_the_newest_one() {
        for (positions, forgotten, expected) in [
            (vec![position(9, 0, 20), position(5, 0, 30)], None, Some((5, 0))),
            (vec![position(5, 1, 20), position(9, 0, 30)], None, Some((5, 1))),
            (vec![position(9, 2, 30), position(5, 1, 20)], None, Some((9, 3))),
            (vec![position(9, 0, 5)], None, None),
            (vec![position(9, 0, 20)], Some(UnixMs(25)), None),
            (vec![position(9, 0, 30)], Some(UnixMs(25)), Some((9, 0))),
        ] {
            let group = StoredPositions { id: String::new(), positions, forgotten };
            let kept = keep_newest(group.clone(), UnixMs(10)).positions.pop();
            assert_eq!(kept.map(|kept| (kept.next, kept.readers)), expected, "{group:?}");
        }
    }

    #[test]
    fn a_group_is_behind_long_before_its_events_expire() {
        const HOUR: u64 = 3600;
        for (state, limit, seconds, expired_events, is_behind) in [
            (GroupState::Stopped, 120, 119, 0, false),
            (GroupState::Stopped, 120, 121, 0, true),
            (GroupState::Reading, 120, 121, 0, true),
            (GroupState::Stopped, 120, 0, 1, true),
            (GroupState::Stopped, 48 * HOUR, 13 * HOUR, 0, true),
            (GroupState::NeverRead, 120, 5 * HOUR, 0, false),
            (GroupState::NeverRead, 120, 7 * HOUR, 0, true),
        ] {
            let settings = HubSettings { events_lag_seconds_max: limit, ..HubSettings::default() };
            let last_active_time = Some(UnixMs(1));
            let lag = Lag {
                lag_seconds: seconds as f64,
                expired_events,
                last_active_time,
                ..Lag::default()
            };
            let partitions =
                vec![PartitionLag { lag, ..PartitionLag::default() }, PartitionLag::default()];
            let group = describe_group("g", state, partitions, &settings, UnixMs(1 << 40));
            assert_eq!(group.behind_since.is_some(), is_behind, "{group:?}");
        }
    }
}
