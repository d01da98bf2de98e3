//! The replies of `/kafkaGroups` (docs/features/kafka.md).

use std::collections::BTreeMap;

use ironhub_domain::kafka::GroupPhase;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::event_logs::GroupLag;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KafkaGroup {
    pub name: String,
    pub state: GroupPhase,
    pub generation: i32,
    /// The assignment strategy, such as `range`. Empty without members.
    pub strategy: String,
    pub members: Vec<KafkaMember>,
    /// The committed offsets and the lag, by the name of the event log.
    pub logs: BTreeMap<String, GroupLag>,
    /// The lag lacks these partitions, which could not be read.
    pub missing_partitions: Vec<u32>,
    /// The newest comes first.
    pub rebalances: Vec<KafkaRebalance>,
    /// When the hub deletes the group with its offsets. `None` while it has members.
    pub expiry_time: Option<UnixMs>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KafkaMember {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub address: String,
    /// By the name of the event log.
    pub partitions: BTreeMap<String, Vec<u32>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KafkaRebalance {
    pub time: UnixMs,
    /// The generation that it has created.
    pub generation: i32,
    /// A stable name, such as `session_timeout`.
    pub cause: String,
    pub description: String,
    pub member: Option<String>,
}

/// The effect of a reset on one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OffsetChange {
    pub log: String,
    pub partition: u32,
    pub from: Option<u64>,
    pub to: u64,
    /// Stored events that the group will not read.
    pub skipped_events: u64,
    /// Stored events that it will read again.
    pub repeated_events: u64,
}
