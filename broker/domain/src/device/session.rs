//! Persistent MQTT sessions (device-protocols.md 2.5).

use crate::error::{HubError, refuse};
use crate::limits::{FILTER_BYTES_MAX, SUBSCRIPTIONS_MAX};

/// The topics that a topic filter matches (device-protocols.md 2.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FilterKind {
    /// Cloud-to-device messages: `devices/{d}/messages/devicebound/#` and its variants, also those for modules.
    C2d,
    /// `devices/{d}/modules/{m}/inputs/#`
    Inputs,
    /// `devices/{d}/modules/{m}/#`: all topics of a module.
    Module,
    /// `$iothub/twin/res/#`
    TwinResponses,
    /// `$iothub/twin/PATCH/properties/desired/#`
    Desired,
    /// `$iothub/methods/POST/#`
    Methods,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The topics that the filter matches.
    pub kind: FilterKind,
    /// The topic filter that the client sent.
    pub filter: String,
    /// The granted QoS: 0 or 1.
    pub qos: u8,
    /// The Subscription Identifier of MQTT 5, or 0. Since version 0.2.
    pub identifier: u32,
}

/// The state of a session with clean session 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSession {
    /// At most [`SUBSCRIPTIONS_MAX`](crate::limits::SUBSCRIPTIONS_MAX).
    pub subscriptions: Vec<Subscription>,
    /// The Session Expiry Interval of MQTT 5. Sessions of MQTT 3.1.1 do not expire. Since version 0.2.
    pub expiry_seconds: Option<u32>,
}

impl StoredSession {
    /// Checks the limits of stored sessions.
    pub fn validate(&self) -> Result<(), HubError> {
        if self.subscriptions.len() > SUBSCRIPTIONS_MAX {
            return refuse(format!("too many subscriptions, the maximum is {SUBSCRIPTIONS_MAX}"));
        }
        if self.subscriptions.iter().any(|granted| granted.filter.len() > FILTER_BYTES_MAX) {
            return refuse(format!(
                "topic filter too long, the maximum is {FILTER_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }
}
