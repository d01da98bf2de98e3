//! The routing settings of a hub.

use serde::{Deserialize, Serialize};

use super::endpoint::Endpoint;
use crate::event::MessageSource;

pub(super) const BUILT_IN: &str = "events";
pub(super) const FALLBACK: &str = "$fallback";

/// A route. It sends the messages from a source that meet a condition to one or more endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// Letters, digits, `-`, `.` and `_`. Must be unique.
    pub name: String,
    pub source: MessageSource,
    /// The condition, see [`Dialect::Routing`](crate::query::Dialect::Routing). If it is empty, all messages match.
    pub condition: String,
    /// The names of the endpoints, at least one. `events` is the built-in endpoint. Azure IoT Hub allows only one
    /// endpoint.
    pub endpoints: Vec<String>,
    pub enabled: bool,
}

/// The fallback route: sends device messages that match no other route to the built-in endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fallback {
    pub enabled: bool,
}

/// An enrichment: an application property that the hub adds to messages for some endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrichment {
    /// The name of the property: letters, digits, `-`, `_` and `.`.
    pub key: String,
    /// The value: a text, `$iothubname`, or a path in the twin of the sender that starts with `$twin.tags.`,
    /// `$twin.properties.desired.` or `$twin.properties.reported.`.
    pub value: String,
    #[serde(rename = "endpointNames")]
    pub endpoints: Vec<String>,
}

/// The routing document of a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routing {
    /// The routes. A message is sent to the endpoints of all matching routes.
    pub routes: Vec<Route>,
    pub endpoints: Vec<Endpoint>,
    pub enrichments: Vec<Enrichment>,
    pub fallback: Fallback,
}

impl Default for Routing {
    /// The settings of a new hub: device messages go to the built-in endpoint, and other events are not stored.
    fn default() -> Self {
        Self {
            routes: Vec::new(),
            endpoints: Vec::new(),
            enrichments: Vec::new(),
            fallback: Fallback { enabled: true },
        }
    }
}
