//! Sessions and messages in the REST API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::TopicMessage;

/// The part of a payload that lists show.
const PAYLOAD_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SessionView {
    /// `account:NAME`, `device:ID`, or `shared` for the queue of a shared subscription.
    pub owner: String,
    pub client_id: String,
    pub partition: u32,
    /// For a shared subscription: whether one of its members is connected.
    pub connected: bool,
    pub address: Option<String>,
    /// The time for which the session stays after a disconnect, or still stays.
    pub expiry_seconds: u64,
    /// Includes those without an acknowledgement.
    pub queued_messages: usize,
    pub dropped_messages: u64,
    pub will_topic: Option<String>,
    /// Only for a shared subscription.
    pub members: Option<usize>,
    pub subscription_count: usize,
    /// Lists have only the first ones.
    pub subscriptions: Vec<SubscriptionView>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SubscriptionView {
    pub filter: String,
    pub qos: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageView {
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    /// The size of the whole payload.
    pub bytes: usize,
    /// Its first 4,096 bytes.
    pub payload: String,
    /// The payload is not UTF-8.
    pub is_base64: bool,
    /// The publisher of a retained message.
    pub owner: Option<String>,
}

impl From<&TopicMessage> for MessageView {
    fn from(message: &TopicMessage) -> Self {
        let bytes = message.payload.len();
        let (payload, is_base64) = match str::from_utf8(&message.payload) {
            Ok(text) => (text[..text.floor_char_boundary(PAYLOAD_BYTES_MAX)].to_owned(), false),
            Err(_) => (STANDARD.encode(&message.payload[..bytes.min(PAYLOAD_BYTES_MAX)]), true),
        };
        Self {
            topic: message.topic.clone(),
            qos: message.qos as u8,
            retain: message.retain,
            bytes,
            payload,
            is_base64,
            owner: None,
        }
    }
}

/// The newest messages of a watched filter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchPage {
    pub value: Vec<MessageView>,
    /// The `after` of the next request.
    pub next: String,
    /// More messages have arrived since the last request than the hub keeps.
    pub has_gap: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ShardFigures {
    pub sessions: usize,
    pub connections: usize,
    pub subscriptions: usize,
    /// A message counts for each of its receivers.
    pub queued_messages: usize,
    /// Accepted messages that have not reached all partitions of their subscribers.
    pub undistributed_messages: usize,
}
