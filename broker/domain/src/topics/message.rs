//! Messages of free topics.

use std::sync::Arc;

use crate::event::{AppProperty, D2cMessage};
use crate::partition::KeyHash;
use crate::time::RunningMs;

/// Identifies a session, a subscription, a message or another row in a partition. Later ones have higher numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serial(pub u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Qos {
    #[default]
    AtMostOnce,
    AtLeastOnce,
    ExactlyOnce,
}

/// Owns its bytes, because a slow subscriber would otherwise keep whole read buffers in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicMessage {
    pub topic: String,
    pub payload: Box<[u8]>,
    /// The properties that subscribers get unchanged, in the encoding of MQTT 5.
    pub properties: Box<[u8]>,
    pub qos: Qos,
    pub retain: bool,
    pub expires: Option<RunningMs>,
    /// The [run](crate::time::HubTime::run) in which `expires` was set. Later stops of the hub bring the expiry forward.
    pub expiry_run: u32,
    /// The [fingerprint](super::SessionKey::fingerprint) of the session, for the option No Local.
    pub publisher: KeyHash,
}

impl TopicMessage {
    /// Bytes for limits, in memory and on disk.
    pub fn size(&self) -> usize {
        const OVERHEAD_BYTES: usize = 128;
        OVERHEAD_BYTES + self.topic.len() + self.payload.len() + self.properties.len()
    }

    pub fn has_expired(&self, now: RunningMs) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// The message for routes. `routed` has the properties of the publisher.
    pub fn to_routed(&self, client_id: &str, mut routed: D2cMessage) -> D2cMessage {
        // Routes and consumers rely on these, so a publisher must not set them.
        routed.properties.retain(|property| {
            !property.name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("mqtt-"))
        });
        let own = [("mqtt-topic", self.topic.as_str()), ("mqtt-client-id", client_id)]
            .into_iter()
            .chain(self.retain.then_some(("mqtt-retain", "true")));
        routed.properties.extend(
            own.map(|(name, value)| AppProperty { name: name.into(), value: Some(value.into()) }),
        );
        // MQTT 3.1.1 has no content type, without which conditions do not read the body.
        if self.payload.trim_ascii_start().starts_with(b"{")
            && serde_json::from_slice::<&serde_json::value::RawValue>(&self.payload).is_ok()
        {
            routed.system.content_type.get_or_insert_with(|| "application/json".into());
            routed.system.content_encoding.get_or_insert_with(|| "utf-8".into());
        }
        D2cMessage { body: self.payload.clone().into(), ..routed }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    pub message: Arc<TopicMessage>,
    pub delay_seconds: u32,
    /// Counts from the publication.
    pub expiry_seconds: Option<u32>,
}

/// The reason for which a receiver does not get an accepted message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropReason {
    QueueFull,
    PartitionFull,
    Expired,
    SessionEnded,
    /// Only with QoS 0.
    Offline,
    NotAllowed,
    /// For the Maximum Packet Size of a subscriber, or for a route.
    TooLarge,
    /// It reaches its subscribers, but is not retained.
    RetainedFull,
}

impl DropReason {
    pub const ALL: [Self; 8] = [
        Self::QueueFull,
        Self::PartitionFull,
        Self::Expired,
        Self::SessionEnded,
        Self::Offline,
        Self::NotAllowed,
        Self::TooLarge,
        Self::RetainedFull,
    ];

    /// The stable name in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::PartitionFull => "partition_full",
            Self::Expired => "expired",
            Self::SessionEnded => "session_ended",
            Self::Offline => "offline",
            Self::NotAllowed => "not_allowed",
            Self::TooLarge => "too_large",
            Self::RetainedFull => "retained_full",
        }
    }
}
