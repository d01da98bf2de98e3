//! The replies of `/statistics/troubles` and `/statistics/senders` (docs/features/fleet.md).

use ironhub_domain::device::trouble::TroubleKind;
use serde::{Deserialize, Serialize};

use super::MissingNode;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TroubleSummary {
    pub connected: u64,
    /// The most frequent cause comes first.
    pub devices: Vec<TroubledDevices>,
    /// Refused clients of the last hour that are not in the registry. Each node remembers a limited number.
    pub strangers: Vec<Strangers>,
    /// `strangers` lacks the clients of these nodes.
    pub missing_nodes: Vec<MissingNode>,
}

/// The registered devices with one trouble.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TroubledDevices {
    pub kind: TroubleKind,
    #[serde(flatten)]
    pub cause: CauseCount,
    /// Selects these devices in a query or a job.
    pub condition: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Strangers {
    #[serde(flatten)]
    pub cause: CauseCount,
    /// The first of the ids that they have claimed, or of their addresses.
    pub names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CauseCount {
    #[serde(rename = "cause")]
    pub label: String,
    pub summary: String,
    pub fix: String,
    pub count: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SenderList {
    /// The limit of each device, if there is one.
    pub max_messages_per_minute: Option<u64>,
    pub max_bytes_per_minute: Option<u64>,
    /// The device that sends most comes first.
    pub senders: Vec<SenderUsage>,
}

/// The telemetry that the hub has accepted from a device and its modules in about the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SenderUsage {
    pub device_id: String,
    pub messages: u64,
    /// Bodies and properties.
    pub bytes: u64,
    /// Whether the device has reached its limit in this time.
    pub is_limited: bool,
}
