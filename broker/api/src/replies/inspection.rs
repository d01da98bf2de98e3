//! The replies about the activity of a device and the path of its messages (docs/features/console.md).

use std::collections::BTreeMap;

use ironhub_domain::routing::ExplainedRoute;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::MissingNode;
use super::status::HealthReport;

/// Pairs of name and value, because a name may occur more than once.
pub type Properties = Vec<(String, Option<String>)>;

/// The start of a body. It is a text, never a JSON value, so that clients show exactly what was sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BodyPreview {
    /// `text` or `hex`.
    pub body_encoding: String,
    #[serde(rename = "body")]
    pub text: String,
    /// The length of the whole body.
    pub bytes: usize,
    pub is_truncated: bool,
}

/// A message of a device, or an event of the hub about it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessagePreview {
    /// Always `telemetry`, which tells it from the other entries of [`DeviceActivity`].
    pub kind: String,
    pub key: String,
    pub time: UnixMs,
    pub source: String,
    pub device_id: String,
    pub message_id: Option<String>,
    /// Set for a dead letter: the last error of its webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_reason: Option<String>,
    /// The numbers in the body, if a search has asked for them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub numbers: BTreeMap<String, f64>,
    /// `None` if no log has the message any more.
    #[serde(flatten)]
    pub content: Option<MessageContent>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageContent {
    pub module_id: Option<String>,
    pub properties: Properties,
    /// Only in a trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system_properties: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    pub body: BodyPreview,
}

/// `GET /messages`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MessagePage {
    /// Newest first.
    pub messages: Vec<MessagePreview>,
    /// The start of the next page.
    pub before: Option<UnixMs>,
}

/// `GET /devices/{id}/series`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceSeries {
    /// For each path in the bodies, such as `motor.rpm`: times in Unix milliseconds with their values, the oldest first.
    pub series: BTreeMap<String, Vec<(u64, f64)>>,
    /// The end of the page with the earlier values.
    pub before: Option<UnixMs>,
}

/// `GET /devices/{id}/activity`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceActivity {
    /// The parameter `after` of the next request.
    pub next: String,
    /// The recording of the previous request has ended, so entries may be missing.
    pub has_gap: bool,
    pub omitted: u64,
    pub entries: Vec<ActivityEntry>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActivityEntry {
    pub number: String,
    #[serde(flatten)]
    pub event: ActivityEvent,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum ActivityEvent {
    Telemetry {
        #[serde(flatten)]
        message: MessagePreview,
        /// The reason of a refusal.
        error: Option<String>,
    },
    /// Anything else between the device and the hub.
    Note {
        kind: String,
        time: UnixMs,
        module_id: Option<String>,
        text: String,
        #[serde(flatten)]
        body: BodyPreview,
    },
}

/// `GET /devices/{id}/traces/{key}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageTrace {
    pub time: UnixMs,
    /// The number of the event partition.
    pub partition: Option<u32>,
    /// `None` if only the receipts of its deliveries remain.
    pub message: Option<MessagePreview>,
    pub routes: Vec<ExplainedRoute>,
    /// Only the recording of a device has `store_seconds` or `error`.
    pub is_recorded: bool,
    pub store_seconds: Option<f64>,
    pub error: Option<String>,
    pub destinations: Vec<TracedDestination>,
    pub missing_nodes: Vec<MissingNode>,
}

/// The state of a message in one endpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TracedDestination {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub sequence_number: Option<u64>,
    #[serde(flatten)]
    pub state: DeliveryState,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum DeliveryState {
    /// A route has selected the endpoint, but its log does not have the message.
    Missing,
    /// In an event log. For each consumer group, it is `read`, `unread` or `passed`.
    Stored {
        consumer_groups: BTreeMap<String, String>,
    },
    /// `ahead` is the number of messages that will be delivered first.
    Waiting {
        ahead: u64,
        health: Box<HealthReport>,
    },
    /// The delivery has ended, but no node remembers how.
    Ended,
    /// `detail` is the name of the blob, if there is one.
    Delivered {
        time: UnixMs,
        detail: String,
    },
    /// `detail` is the last error.
    DeadLettered {
        time: UnixMs,
        detail: String,
    },
    Dropped {
        time: UnixMs,
        detail: String,
    },
}

/// `GET /devices/{id}/commands`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct C2dQueue {
    pub messages: Vec<QueuedMessage>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueuedMessage {
    pub sequence_number: u64,
    pub message_id: Option<String>,
    pub enqueued_time: UnixMs,
    pub expiry_time: UnixMs,
    pub delivery_count: u32,
    pub is_locked: bool,
    pub properties: Properties,
    #[serde(flatten)]
    pub body: BodyPreview,
}

impl MessagePreview {
    /// The start of the body; empty if no log has the message any more.
    pub fn body(&self) -> &str {
        self.content.as_ref().map_or("", |content| &content.body.text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TIME: &str = "2026-01-02T03:04:05.678Z";

    #[test]
    fn activity_keeps_its_members_between_nodes() {
        let activity = json!({"next": "1-3", "hasGap": false, "omitted": 0, "entries": [
            {"number": "1-1", "kind": "telemetry", "key": "k", "time": TIME, "source": "DeviceMessages", "deviceId": "d",
             "moduleId": null, "messageId": null, "properties": [["a", null]], "error": "why",
             "bodyEncoding": "text", "body": "x", "bytes": 1, "isTruncated": false},
            {"number": "1-2", "kind": "twin", "time": TIME, "moduleId": "m", "text": "reported",
             "bodyEncoding": "hex", "body": "ff", "bytes": 9, "isTruncated": true},
        ]});
        assert_eq!(json!(DeviceActivity::deserialize(&activity).unwrap()), activity);
    }

    #[test]
    fn a_trace_keeps_its_members_between_nodes() {
        let trace = json!({
            "time": TIME, "partition": 1, "isRecorded": true, "storeSeconds": 0.5, "error": null, "missingNodes": [],
            "message": {"kind": "telemetry", "key": "k", "time": TIME, "source": "s", "deviceId": "d", "messageId": "m"},
            "routes": [{"name": "r", "source": "s", "condition": "c", "endpointNames": [], "isEnabled": true, "matches": false,
                "parts": [
                    {"operator": "", "text": "a", "result": null, "values": {"a": null}, "hint": null},
                    {"operator": "OR", "text": "?"},
                ]}],
            "destinations": [
                {"name": "a", "type": "eventLog", "sequenceNumber": 7, "state": "stored", "consumerGroups": {"g": "read"}},
                {"name": "b", "type": "webhook", "sequenceNumber": 7, "state": "waiting", "ahead": 2, "health": HealthReport::default()},
                {"name": "c", "type": "webhook", "sequenceNumber": null, "state": "deadLettered", "time": TIME, "detail": "why"},
                {"name": "d", "type": "storage", "sequenceNumber": null, "state": "missing"},
            ],
        });
        assert_eq!(json!(MessageTrace::deserialize(&trace).unwrap()), trace);
    }
}
