//! The replies of `/status` (docs/features/console.md), and the health of endpoints.

use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::monitor::{Figures, Problem};
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::MissingNode;
use super::changes::HubChange;
use super::cluster::{ClusterStatus, NodeDetails, NodeState};
use super::event_logs::GroupProtocol;

/// `GET /health/ready` of the admin listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "status")]
pub enum Readiness {
    #[serde(rename = "ready")]
    Ready {
        /// The node refuses the devices of these partitions.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        partitions_without_leader: Vec<PartitionId>,
    },
    #[serde(rename = "not ready")]
    NotReady { reasons: Vec<String> },
}

/// `GET /status`. A part is `None` if the hub has not reported it in time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubStatus {
    pub hostname: String,
    pub time: UnixMs,
    #[serde(flatten)]
    pub monitoring: Monitoring,
    pub devices: Option<DeviceCounts>,
    pub destinations: Option<Vec<DestinationStatus>>,
    /// The last changes of the hub itself, the newest first.
    pub changes: Vec<HubChange>,
    pub has_messages: bool,
    pub indexed_tags: Vec<String>,
}

/// The part of the status that the nodes know without a leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    pub problems: Vec<Problem>,
    pub figures: Traffic,
    pub cluster: ClusterStatus<NodeDetails>,
    /// Newest first.
    pub events: Vec<NodeEvent>,
    pub missing_nodes: Vec<MissingNode>,
}

/// The current [`FIGURES`](ironhub_domain::monitor::FIGURES) of the hub.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    pub connected: f64,
    pub received: f64,
    pub delivered: f64,
    pub sent: f64,
    pub refused: f64,
    pub waiting: f64,
}

impl From<Figures> for Traffic {
    fn from([connected, received, delivered, sent, refused, waiting]: Figures) -> Self {
        Self { connected, received, delivered, sent, refused, waiting }
    }
}

/// The devices in the registry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceCounts {
    pub total: u64,
    pub connected: u64,
    pub disabled: u64,
}

/// A node has got another state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeEvent {
    pub time: UnixMs,
    pub node: NodeId,
    pub state: NodeState,
}

/// The delay of a webhook, of a storage endpoint, or of one consumer group of an event log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DestinationStatus {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub consumer_group: Option<String>,
    /// The protocol of the consumer group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<GroupProtocol>,
    pub readers: u32,
    /// The number of partitions that the consumer group has read.
    pub partitions: usize,
    pub waiting: u64,
    pub delay_seconds: f64,
    pub last_active_time: Option<UnixMs>,
    /// Whether the lag of the consumer group is a problem.
    #[serde(default)]
    pub is_behind: bool,
    /// Absent for an event log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthReport>,
}

/// The health of an endpoint, with the member names of Azure Resource Manager and some additional ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthReport {
    pub endpoint_id: String,
    pub health_status: HealthStatus,
    pub unhealthy_since: Option<UnixMs>,
    pub last_known_error: Option<String>,
    pub last_known_error_time: Option<UnixMs>,
    pub last_successful_send_attempt_time: Option<UnixMs>,
    pub last_send_attempt_time: Option<UnixMs>,
    /// Messages that wait for delivery.
    pub backlog: u64,
    pub delivered: u64,
    pub failed_attempts: u64,
    pub dead_lettered: u64,
    pub dropped: u64,
    /// Each node counts from its own start. This is the latest one.
    pub counting_since: Option<UnixMs>,
    #[serde(default)]
    pub is_paused: bool,
    /// Only the health of a single endpoint has it, because it needs all permissions.
    pub last_response: Option<WebhookResponse>,
    pub next_attempt_time: Option<UnixMs>,
    pub oldest_message_time: Option<UnixMs>,
    /// When the first waiting message becomes a dead letter, or is deleted on time. An estimate. `None` if it waits while the disks have room.
    pub give_up_time: Option<UnixMs>,
    /// The dead letters that were neither sent again nor discarded. `None` if they go to a container, or to a log with other events.
    pub waiting_dead_letters: Option<u64>,
    /// The time of the oldest of them.
    pub oldest_dead_letter_time: Option<UnixMs>,
    pub missing_nodes: Vec<MissingNode>,
}

/// The response of a webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookResponse {
    pub time: UnixMs,
    pub status: u16,
    /// The start of the body, without the secrets of the endpoint.
    pub body: String,
}

/// `POST /routing/endpoints/{name}/test`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EndpointTest {
    /// `None` if the test has succeeded.
    pub error: Option<String>,
    pub response: Option<WebhookResponse>,
    pub seconds: f64,
}

/// `POST /routing/endpoints/{name}/redeliver`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Redelivery {
    /// The dead letters that now wait for their webhook again.
    pub count: u64,
    /// Set if more remain: the parameter `before` of the next request.
    pub before: Option<UnixMs>,
}

/// `POST /routing/endpoints/{name}/discard`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DiscardedLetters {
    pub count: u64,
}

/// Whether deliveries to an endpoint succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HealthStatus {
    Healthy,
    /// The last attempt of a partition has failed.
    Unhealthy,
    /// There was no attempt yet, or the endpoint is an event log.
    #[default]
    Unknown,
}

/// `GET /status/history`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusHistory {
    pub time: UnixMs,
    /// The length of the history.
    pub seconds: u64,
    pub step_seconds: u64,
    /// The names of the values of each point.
    pub figures: Vec<String>,
    /// Times and values, oldest first.
    pub points: Vec<(u64, Figures)>,
    pub missing_nodes: Vec<MissingNode>,
}
