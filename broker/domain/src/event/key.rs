//! The name of one message, in all event logs that have a copy of it.

use std::fmt;

use sha2::{Digest, Sha256};

use super::{D2cMessage, Event, Origin, TableKey};
use crate::routing::Routing;
use crate::time::UnixMs;

/// The start of a body is enough to tell the messages of one moment apart.
const BODY_BYTES_MAX: usize = 1024;

/// Names a message by its time and its content. Sequence numbers cannot do this: each endpoint has its own, and a message
/// that matches no route has none. Equal messages of one device in the same millisecond share a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageKey {
    /// When the hub received the message.
    pub time: UnixMs,
    /// A hash of the sender, the message id, the body and the properties.
    pub hash: u32,
}

impl MessageKey {
    /// The largest difference between the times of two copies. A log raises a time that is below that of its last event.
    pub const SLACK_MS: u64 = 100;

    /// The key of a message that the hub received at `time`. Enrichments of `routing` and the [`TableKey`] do not count, because they differ
    /// between the copies.
    pub fn new(origin: &Origin, message: &D2cMessage, time: UnixMs, routing: &Routing) -> Self {
        let is_enrichment =
            |name: &str| routing.enrichments.iter().any(|enrichment| enrichment.key == name);
        let properties = message.properties.iter().filter(|property| {
            !is_enrichment(&property.name) && property.name != TableKey::PROPERTY
        });
        let digest = properties
            .flat_map(|property| {
                [&property.name, "=", property.value.as_deref().unwrap_or_default(), "&"]
            })
            .fold(Sha256::new(), Sha256::chain_update)
            .chain_update(origin.device.as_str())
            .chain_update(origin.module.as_ref().map_or("", |module| module.as_str()))
            .chain_update(message.system.message_id.as_deref().unwrap_or_default())
            .chain_update((message.body.len() as u64).to_be_bytes())
            .chain_update(&message.body[..message.body.len().min(BODY_BYTES_MAX)])
            .finalize();
        Self { time, hash: u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]) }
    }

    /// The key of a stored message.
    pub fn of(event: &Event, routing: &Routing) -> Self {
        Self::new(&event.origin, &event.message, event.enqueued, routing)
    }

    /// Reads the form of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<Self> {
        let (time, hash) = text.split_once('-')?;
        Some(Self { time: UnixMs(time.parse().ok()?), hash: u32::from_str_radix(hash, 16).ok()? })
    }

    /// The difference of the times in milliseconds, if both keys can belong to the same message.
    pub fn distance(self, other: Self) -> Option<u64> {
        let distance = self.time.0.abs_diff(other.time.0);
        (self.hash == other.hash && distance <= Self::SLACK_MS).then_some(distance)
    }
}

impl fmt::Display for MessageKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.time.0, self.hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{AppProperty, AuthMethod, AuthScope, AuthType, MessageSource};
    use crate::ids::DeviceId;
    use crate::routing::Enrichment;

    #[test]
    fn properties_tell_messages_apart_unless_they_are_enrichments() {
        let origin = Origin {
            device: DeviceId::new("d1").unwrap(),
            module: None,
            generation: String::new(),
            auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::Sas },
            model_id: None,
            source: MessageSource::Telemetry,
        };
        let site = Enrichment { key: "site".into(), value: "lyon".into(), endpoints: Vec::new() };
        let routing = Routing { enrichments: vec![site], ..Routing::default() };
        let key = |name: &str, value: &str| {
            let properties = vec![AppProperty { name: name.into(), value: Some(value.into()) }];
            let message = D2cMessage { properties, ..D2cMessage::default() };
            MessageKey::new(&origin, &message, UnixMs(0), &routing)
        };
        assert_ne!(key("level", "high"), key("level", "low"));
        assert_eq!(key("site", "lyon"), key("site", "nice"));
    }
}
