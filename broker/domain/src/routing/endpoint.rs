//! The custom endpoints of message routing.

use std::collections::BTreeMap;

use super::blob_name::BlobNameFormat;
use super::json::write::masked_uri;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Letters, digits, `-`, `.` and `_`. Must be unique, ignoring letter case, and not `events`, `fileNotifications`
    /// or `$default`.
    pub name: String,
    /// The type of the endpoint with its settings.
    pub kind: EndpointKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndpointKind {
    /// An event log of this hub with the name of the endpoint. Event Hubs clients read it like the built-in one.
    EventLog,
    /// A webhook: an HTTP server that receives messages.
    Webhook(Webhook),
    /// A blob container.
    Storage(Storage),
}

#[derive(Clone, PartialEq, Eq)]
pub struct Webhook {
    /// The URL, with `https://` or `http://`.
    pub url: String,
    /// The key for the signatures of the messages.
    pub secret: String,
    /// Additional headers of each request, such as `Authorization`, by name. Their values are secrets.
    pub headers: BTreeMap<String, String>,
    pub timeout_seconds: u64,
    /// The maximum number of delivery attempts. After that, the message becomes a dead letter.
    pub attempts: u64,
    /// The delay before the first retry. Each further delay is twice as long.
    pub pause_seconds: u64,
    /// The maximum delay between attempts.
    pub pause_seconds_max: u64,
    /// The endpoint for dead letters, which must not be a webhook. `None` discards them.
    pub dead_letters: Option<String>,
}

/// Omits the secrets, so that they never appear in logs.
impl std::fmt::Debug for Webhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Webhook").field("url", &masked_uri(&self.url)).finish_non_exhaustive()
    }
}

/// The settings of a storage endpoint. Each blob contains the messages of some time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    pub container: ContainerLocation,
    pub name_format: BlobNameFormat,
    /// Maximum time for which messages are collected for one blob.
    pub batch_seconds: u64,
    /// Maximum size of one blob.
    pub batch_bytes: u64,
    /// The format of messages in a blob.
    pub encoding: Encoding,
}

#[derive(Clone, PartialEq, Eq)]
pub enum ContainerLocation {
    /// The name of a container in the hub's own storage.
    Own(String),
    /// The URI of a container, including its SAS.
    Uri(String),
}

/// Omits the SAS, so that it never appears in logs.
impl std::fmt::Debug for ContainerLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Own(name) => f.debug_tuple("Own").field(name).finish(),
            Self::Uri(uri) => {
                f.debug_tuple("Uri").field(&uri.split('?').next().unwrap_or_default()).finish()
            }
        }
    }
}

/// The format of messages in a blob.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// An Avro container file.
    #[default]
    Avro,
    /// One JSON object on each line.
    JsonLines,
}

impl Encoding {
    /// The value in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Avro => "Avro",
            Self::JsonLines => "JSON",
        }
    }

    /// Parses an encoding, ignoring letter case.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Avro, Self::JsonLines].into_iter().find(|e| e.as_str().eq_ignore_ascii_case(text))
    }
}

impl EndpointKind {
    /// The name in the JSON of the status and of traces.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::EventLog => "eventLog",
            Self::Webhook(_) => "webhook",
            Self::Storage(_) => "storage",
        }
    }
}

impl Endpoint {
    /// Compares names without letter case.
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// The URL of a webhook or external container.
    pub fn url(&self) -> Option<&str> {
        match &self.kind {
            EndpointKind::Webhook(webhook) => Some(&webhook.url),
            EndpointKind::Storage(Storage { container: ContainerLocation::Uri(uri), .. }) => {
                Some(uri)
            }
            EndpointKind::Storage(Storage { container: ContainerLocation::Own(_), .. })
            | EndpointKind::EventLog => None,
        }
    }
}
