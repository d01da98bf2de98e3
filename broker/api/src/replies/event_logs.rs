//! The reply of `/eventLogs`: the size of each event log, and the lag of its consumer groups (docs/features/event-logs.md).

use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::MissingNode;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventLogList {
    pub time: UnixMs,
    pub retention_seconds: u64,
    /// Whether unread events outlive the retention time while the disks have room.
    #[serde(default)]
    pub keeps_unread: bool,
    /// The built-in log comes first.
    pub logs: Vec<EventLogStatus>,
    /// The receivers on these nodes count as stopped.
    pub missing_nodes: Vec<MissingNode>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventLogStatus {
    pub name: String,
    pub events: u64,
    /// The size of one replica.
    pub bytes: u64,
    pub groups: Vec<GroupLag>,
    /// The figures lack these partitions, which could not be read.
    pub missing_partitions: Vec<u32>,
}

/// The progress of a consumer group in one event log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupLag {
    pub name: String,
    pub protocol: GroupProtocol,
    pub state: GroupState,
    /// Set while the lag is a problem.
    pub behind_since: Option<UnixMs>,
    /// When the oldest unread event reaches the end of the retention time.
    pub expiry_time: Option<UnixMs>,
    #[serde(flatten)]
    pub lag: Lag,
    /// Empty for an unused group.
    pub partitions: Vec<PartitionLag>,
}

/// Each protocol has its own groups, so two groups can have the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GroupProtocol {
    #[default]
    Amqp,
    Kafka,
}

impl GroupProtocol {
    pub const fn label(self) -> &'static str {
        match self {
            Self::Amqp => "amqp",
            Self::Kafka => "kafka",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GroupState {
    /// The group has not read this log, or was forgotten. It has no lag.
    #[default]
    Unused,
    /// Somebody has created the group, and it has read no log. If no group has read this log, `$Default` has all events as its lag.
    NeverRead,
    /// A receiver is attached.
    Reading,
    /// The group has read this log, but has no receiver now.
    Stopped,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionLag {
    pub partition: u32,
    /// The next event that the group gets. `None` if it has not read this partition.
    pub sequence_number: Option<u64>,
    /// The name and the address of the newest receiver.
    pub receiver: Option<String>,
    #[serde(flatten)]
    pub lag: Lag,
}

/// An event counts as read when the hub has sent it to an AMQP receiver, or when a Kafka group has committed a later offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lag {
    pub receivers: u32,
    pub lag_events: u64,
    /// The age of the oldest unread event.
    pub lag_seconds: f64,
    /// Events after the position of the group that the retention has deleted.
    pub expired_events: u64,
    pub last_active_time: Option<UnixMs>,
}

impl Lag {
    /// The lag in the partitions of both.
    pub fn plus(self, other: Self) -> Self {
        Self {
            receivers: self.receivers + other.receivers,
            lag_events: self.lag_events + other.lag_events,
            lag_seconds: self.lag_seconds.max(other.lag_seconds),
            expired_events: self.expired_events + other.expired_events,
            last_active_time: self.last_active_time.max(other.last_active_time),
        }
    }
}

/// A receiver with this link property does not change the position of its consumer group.
pub const UNTRACKED: &str = "ironhub:untracked";
