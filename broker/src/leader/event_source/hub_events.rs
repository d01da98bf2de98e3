//! The event logs of the hub.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ironhub_api::Request;
use ironhub_api::requests::reads::GetBacklog;
use ironhub_api::requests::receivers::{FindPosition, GetEventLog, ReadEvents};
use ironhub_domain::HubError;
use ironhub_domain::event::{Event, StartPosition};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::hub::DEFAULT_CONSUMER_GROUP;
use ironhub_domain::partition::{EventLog, HubInfo, Stream};
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use tokio::sync::watch;
use tokio::time::timeout;

use super::read_stored;
use super::{EventLogs, EventSource, LeaderRead};
use crate::leader::dispatch::calls::confirm_lead;
use crate::leader::{Answer, Leader, run_blocking};
use crate::partition::records;

/// Maximum number of events of one read. Together with the size limit, it bounds the memory for each consumer.
const READ_EVENTS_MAX: usize = 1024;

/// Time for which the leader waits for events that another node asks for.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// One event log in all device partitions.
pub(crate) struct HubEvents {
    info: HubInfo,
    leader: Leader,
    stream: Stream,
}

impl HubEvents {
    /// Creates the event source for the built-in event log.
    pub(crate) fn new(info: HubInfo, leader: Leader) -> Self {
        Self { info, leader, stream: Stream::BUILT_IN }
    }

    /// The names and numbers of the event logs of endpoints. Only the built-in log knows them.
    fn list_others(&self) -> Vec<(String, Stream)> {
        let routes = self.leader.facts().routes.load();
        // If the kind of an endpoint was changed, its event log still exists but can no longer be read.
        let logs = routes
            .endpoint_streams()
            .filter(|(endpoint, _)| self.is_built_in() && endpoint.kind == EndpointKind::EventLog);
        logs.map(|(endpoint, stream)| (endpoint.name.clone(), stream)).collect()
    }

    fn call<R: Request>(&self, request: R) -> BoxFuture<'static, Result<R::Reply, HubError>>
    where
        Leader: Answer<R>,
    {
        let leader = self.leader.clone();
        Box::pin(async move { leader.call(request).await })
    }
}

impl EventLogs<'_> {
    pub(in crate::leader) async fn find_position(
        self,
        partition: PartitionId,
        stream: Stream,
        position: StartPosition,
    ) -> Result<u64, HubError> {
        let reader = self.leader.state.open_reader(partition, stream);
        if reader.bounds().check_position(position).is_err() {
            // The checkpoint may come from a follower that has applied more than this leader.
            confirm_lead(self.leader.state.context_at(partition)?.partition()).await?;
        }
        read_stored(move || reader.resolve(position)).await
    }

    pub(in crate::leader) async fn read_events(
        self,
        partition: PartitionId,
        stream: Stream,
        sequence: u64,
        bytes_max: usize,
    ) -> Result<(Vec<Event>, EventLog), HubError> {
        let reader = self.leader.state.open_reader(partition, stream);
        let mut log = reader.watermark();
        let has_more = log.wait_for(|log| log.next_sequence > sequence.max(log.first_sequence));
        if timeout(WAIT_MAX, has_more).await.is_err() {
            return Ok((Vec::new(), reader.bounds()));
        }
        let read = read_stored(move || {
            Ok((reader.read(sequence, bytes_max, READ_EVENTS_MAX)?, reader.bounds()))
        });
        match read.await {
            // This replica is damaged, and hands the partition over. The caller repeats the request there.
            Err(HubError::Internal(_)) if self.leader.state.may_move() => {
                Err(HubError::NoLeader { partition })
            }
            // The log ends with a hole.
            Ok((events, bounds)) if events.is_empty() => {
                drop(timeout(WAIT_MAX, log.changed()).await);
                Ok((events, bounds))
            }
            result => result,
        }
    }

    /// The counters of an event log in the replica on this node, and the time of its first event from `from` on.
    pub(in crate::leader) async fn read_backlog(
        self,
        partition: PartitionId,
        stream: Stream,
        from: u64,
    ) -> Result<(EventLog, Option<UnixMs>), HubError> {
        let reader = self.leader.state.open_reader(partition, stream);
        let log = reader.bounds();
        if from >= log.next_sequence {
            return Ok((log, None));
        }
        // Not limited like the searches: the status must not wait for them.
        run_blocking(move || {
            Ok((log, reader.read(from, 1, 1)?.first().map(|event| event.enqueued)))
        })
        .await?
    }

    /// The sequence number of the first event at or after a time, in a log with these counters.
    pub(super) async fn find_first_since(
        self,
        partition: PartitionId,
        stream: Stream,
        log: &EventLog,
        time: UnixMs,
    ) -> Result<u64, HubError> {
        if log.is_empty() || log.last_enqueued < time {
            return Ok(log.next_sequence);
        }
        let position = StartPosition::EnqueuedTime { time, inclusive: true };
        self.leader.try_call(FindPosition { partition, stream, position }).await
    }

    /// Like [`Self::read_backlog`], but asks the leader if this node has no replica.
    pub(in crate::leader) async fn find_backlog(
        self,
        partition: PartitionId,
        stream: Stream,
        from: u64,
    ) -> Result<(EventLog, Option<UnixMs>), HubError> {
        if self.leader.state.partition(partition).is_complete() {
            return self.read_backlog(partition, stream, from).await;
        }
        self.leader.try_call(GetBacklog { partition, stream, from }).await
    }
}

impl EventSource for HubEvents {
    fn partition_count(&self) -> u32 {
        self.leader.state.layout().visible()
    }

    fn entity_name(&self) -> &str {
        &self.info.entity
    }

    fn other(&self, name: &str) -> Option<Arc<dyn EventSource>> {
        let mut others = self.list_others().into_iter();
        let (entity, stream) = others.find(|(other, _)| other.eq_ignore_ascii_case(name))?;
        let info = HubInfo { entity, ..self.info.clone() };
        Some(Arc::new(Self { info, leader: self.leader.clone(), stream }))
    }

    fn log(&self) -> u32 {
        self.stream.0
    }

    fn has_log(&self, log: u32) -> bool {
        log == self.log() || self.list_others().iter().any(|(_, stream)| stream.0 == log)
    }

    fn others(&self) -> Vec<String> {
        self.list_others().into_iter().map(|(name, _)| name).collect()
    }

    fn is_built_in(&self) -> bool {
        self.stream == Stream::BUILT_IN
    }

    fn created_at(&self) -> UnixMs {
        self.info.created
    }

    fn has_consumer_group(&self, name: &str) -> bool {
        if name.eq_ignore_ascii_case(DEFAULT_CONSUMER_GROUP) {
            return true;
        }
        match records::consumer_groups(self.leader.state.store()) {
            Ok(groups) => groups.iter().any(|group| group.is_named(name)),
            Err(error) => {
                tracing::error!(%error, "failed to read the consumer groups");
                // Clients give up after "not found". Receivers check again when the replica is back.
                true
            }
        }
    }

    fn watch(&self, partition: PartitionId) -> Option<watch::Receiver<EventLog>> {
        (partition.number()? < self.partition_count())
            .then(|| self.leader.state.watermarks.subscribe(partition, self.stream))
    }

    fn bounds(&self, partition: PartitionId) -> BoxFuture<'static, Result<EventLog, HubError>> {
        self.call(GetEventLog { partition, stream: self.stream })
    }

    fn resolve(
        &self,
        partition: PartitionId,
        position: StartPosition,
    ) -> BoxFuture<'static, Result<u64, HubError>> {
        self.call(FindPosition { partition, stream: self.stream, position })
    }

    fn has_replica(&self, partition: PartitionId) -> bool {
        self.leader.state.partition(partition).is_complete()
    }

    fn read_from_leader(
        &self,
        partition: PartitionId,
        sequence: u64,
        bytes_max: usize,
    ) -> Option<LeaderRead> {
        let request = ReadEvents { partition, stream: self.stream, sequence, bytes_max };
        self.has_other_nodes().then(|| self.call(request))
    }

    fn has_other_nodes(&self) -> bool {
        self.leader.state.links.has_others()
    }

    fn read(
        &self,
        partition: PartitionId,
        sequence: u64,
        bytes_max: usize,
    ) -> Result<Vec<Event>, HubError> {
        self.leader.state.open_reader(partition, self.stream).read(
            sequence,
            bytes_max,
            READ_EVENTS_MAX,
        )
    }
}
