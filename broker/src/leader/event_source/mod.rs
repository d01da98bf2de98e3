//! The event logs, as consumers see them. [`EventSource`] reads them, and [`Receivers`] decides which receivers can read a
//! partition at the same time. Both are independent of the consumer protocol.
//!
//! Events are read from the replica on this node, because applied events never change. The leader finds start positions, and
//! has the events if this replica lags or the node has none.

mod cursors;
mod hub_events;
mod kafka_lag;
mod lag;
mod read_pool;
mod readers;
mod receivers;
mod retention;
mod start;
pub(super) mod trimming;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ironhub_domain::HubError;
use ironhub_domain::event::{Event, StartPosition};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::EventLog;
use ironhub_domain::time::UnixMs;
use tokio::sync::watch;

use super::Leader;

pub(crate) use cursors::{Cursor, Cursors};
pub(crate) use hub_events::HubEvents;
pub(super) use kafka_lag::find_kafka_position;
pub(super) use lag::EventTimes;
pub(crate) use read_pool::read_stored;
pub(crate) use receivers::Receivers;

/// Events that are at most this far from the end of the log are still in memory, so reading them does not block the thread.
pub(crate) const RECENT_EVENTS: u64 = 1_024;
/// Time without new events on this node after which a consumer asks the leader, because the replica here may lag.
pub(crate) const LAG_TIME: Duration = Duration::from_secs(1);

/// Resolves to events from the leader, with the counters of its log.
pub type LeaderRead = BoxFuture<'static, Result<(Vec<Event>, EventLog), HubError>>;

/// An event log, as consumers see it: the built-in one, or the log of an endpoint. Partitions are numbered from 0.
pub trait EventSource: Send + Sync + 'static {
    /// Number of partitions.
    fn partition_count(&self) -> u32;

    /// Name of the event hub, which is the EntityPath in connection strings.
    fn entity_name(&self) -> &str;

    /// Finds the event log of an endpoint by name, in any letter case. Only the built-in log supports this.
    fn other(&self, _name: &str) -> Option<Arc<dyn EventSource>> {
        None
    }

    /// Unique number of this log, also among deleted logs of the same name. The built-in log is 0.
    fn log(&self) -> u32 {
        0
    }

    /// Whether a log with this number exists. Only the built-in log knows the others.
    fn has_log(&self, log: u32) -> bool {
        log == self.log()
    }

    /// Names of the other event logs.
    fn others(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether this is the built-in event log, which also has the path `messages/events`.
    fn is_built_in(&self) -> bool {
        true
    }

    /// When the hub was created.
    fn created_at(&self) -> UnixMs;

    /// Whether this consumer group exists. Names are case-insensitive.
    fn has_consumer_group(&self, name: &str) -> bool;

    /// Subscribes to the counters of a partition, which change when events are added or deleted. Returns `None` if
    /// there is no such partition.
    fn watch(&self, partition: PartitionId) -> Option<watch::Receiver<EventLog>>;

    /// The counters of a partition, with all acknowledged events.
    fn bounds(&self, partition: PartitionId) -> BoxFuture<'static, Result<EventLog, HubError>>;

    /// Returns the sequence number of the first event at or after this position, or `InvalidArgument` if the position
    /// is beyond the end.
    fn resolve(
        &self,
        partition: PartitionId,
        position: StartPosition,
    ) -> BoxFuture<'static, Result<u64, HubError>>;

    /// Whether [`EventSource::watch`] and [`EventSource::read`] work for a partition at the moment.
    fn has_replica(&self, _partition: PartitionId) -> bool {
        true
    }

    /// Like [`EventSource::read`], from the leader, which waits a moment if it has no such events. `None` if no other node can
    /// have more events than this one.
    fn read_from_leader(
        &self,
        _partition: PartitionId,
        _sequence: u64,
        _bytes_max: usize,
    ) -> Option<LeaderRead> {
        None
    }

    /// Whether another node may have events that this one cannot read.
    fn has_other_nodes(&self) -> bool {
        true
    }

    /// Reads events from `sequence` or the oldest one on: at least one if there is any, and about `bytes_max` in total.
    /// Reads from disk, which takes long only for old events.
    fn read(
        &self,
        partition: PartitionId,
        sequence: u64,
        bytes_max: usize,
    ) -> Result<Vec<Event>, HubError>;
}

/// Reads event logs, and admits their receivers.
#[derive(Clone, Copy)]
pub(crate) struct EventLogs<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn event_logs(&self) -> EventLogs<'_> {
        EventLogs { leader: self }
    }
}
