//! The custom endpoints of message routing.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use serde::{Deserialize, Serialize};

use super::blob_name::BlobNameFormat;
use super::json::MASKED;
use super::json::write::masked_uri;
use super::postgres::Postgres;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Letters, digits, `-`, `.` and `_`. Must be unique, ignoring letter case, and not `events`, `fileNotifications`
    /// or `$default`.
    pub name: String,
    /// The type of the endpoint with its settings.
    #[serde(flatten)]
    pub kind: EndpointKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum EndpointKind {
    /// An event log of this hub with the name of the endpoint. Event Hubs clients read it like the built-in one.
    #[serde(rename = "eventHub")]
    EventLog,
    /// A webhook: an HTTP server that receives messages.
    #[serde(rename = "webhook")]
    Webhook(Webhook),
    /// A blob container.
    #[serde(rename = "storageContainer")]
    Storage(Storage),
    /// A table of a PostgreSQL database. Since version 0.2.
    #[serde(rename = "postgresTable")]
    Postgres(Postgres),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// The URL, with `https://` or `http://`.
    pub url: String,
    /// The key for the signatures of the messages.
    pub secret: String,
    /// Additional headers of each request, such as `Authorization`, by name. Their values are secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    #[serde(rename = "timeoutInSeconds")]
    pub timeout_seconds: u64,
    /// The maximum number of delivery attempts. After that, the message becomes a dead letter. With `None`, attempts continue
    /// while the hub has the message.
    #[serde(rename = "maxDeliveryCount", skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u64>,
    /// The delay before the first retry. Each further delay is twice as long.
    #[serde(rename = "retryDelayInSeconds")]
    pub pause_seconds: u64,
    /// The maximum delay between attempts.
    #[serde(rename = "maxRetryDelayInSeconds")]
    pub pause_seconds_max: u64,
    /// The endpoint for dead letters, which must be an event log or a container. With `None`, they stay in a log
    /// of this webhook.
    #[serde(rename = "deadLetterEndpointName", skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<String>,
    /// See [`EndpointKind::is_paused`].
    #[serde(rename = "isPaused", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

/// Prefix of secrets in base64 (Standard Webhooks 1.0.0).
const ENCODED_SECRET: &str = "whsec_";

impl Webhook {
    /// The key for the signatures. `None` if the secret claims to be base64, but is not.
    pub fn key(&self) -> Option<Vec<u8>> {
        let Some(text) = self.secret.strip_prefix(ENCODED_SECRET) else {
            return Some(self.secret.as_bytes().to_vec());
        };
        // As lenient as the reference libraries.
        let config = NO_PAD.with_decode_allow_trailing_bits(true);
        GeneralPurpose::new(&STANDARD, config).decode(text.trim_end_matches('=')).ok()
    }

    /// Masks the secrets of the request in the text of a response, because some servers echo it.
    pub fn mask_secrets(&self, text: &str) -> String {
        /// Shorter words, such as `Bearer`, are no secrets, and occur by chance.
        const SECRET_BYTES_MIN: usize = 8;
        let query = self.url.split_once('?').map_or("", |(_, query)| query);
        let texts = self.headers.values().map(String::as_str).chain([query, &self.secret]);
        let secrets = texts
            .flat_map(|text| text.split([' ', '&', '=']))
            .filter(|word| word.len() >= SECRET_BYTES_MIN);
        secrets.fold(text.to_owned(), |text, secret| text.replace(secret, MASKED))
    }
}

/// Omits the secrets, so that they never appear in logs.
impl std::fmt::Debug for Webhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Webhook").field("url", &masked_uri(&self.url)).finish_non_exhaustive()
    }
}

/// The settings of a storage endpoint. Each blob contains the messages of some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storage {
    #[serde(flatten)]
    pub container: ContainerLocation,
    #[serde(rename = "fileNameFormat")]
    pub name_format: BlobNameFormat,
    /// Maximum time for which messages are collected for one blob.
    #[serde(rename = "batchFrequencyInSeconds")]
    pub batch_seconds: u64,
    /// Maximum size of one blob.
    #[serde(rename = "maxChunkSizeInBytes")]
    pub batch_bytes: u64,
    /// The format of messages in a blob.
    pub encoding: Encoding,
    /// See [`EndpointKind::is_paused`].
    #[serde(rename = "isPaused", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerLocation {
    /// The name of a container in the hub's own storage.
    #[serde(rename = "containerName")]
    Own(String),
    /// The URI of a container, including its SAS.
    #[serde(rename = "containerUri")]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encoding {
    /// An Avro container file.
    Avro,
    /// One JSON object on each line.
    #[serde(rename = "JSON")]
    JsonLines,
}

impl EndpointKind {
    /// Whether messages wait in the log of the endpoint without attempts to deliver them.
    pub const fn is_paused(&self) -> bool {
        match self {
            Self::EventLog => false,
            Self::Webhook(Webhook { is_paused, .. })
            | Self::Storage(Storage { is_paused, .. })
            | Self::Postgres(Postgres { is_paused, .. }) => *is_paused,
        }
    }

    /// The name of the endpoint that gets the undeliverable messages, unless they stay with this one.
    pub fn dead_letters(&self) -> Option<&str> {
        match self {
            Self::Webhook(webhook) => webhook.dead_letters.as_deref(),
            Self::Postgres(postgres) => Some(&postgres.dead_letters),
            Self::EventLog | Self::Storage(_) => None,
        }
    }

    /// The name in the JSON of the status and of traces.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::EventLog => "eventLog",
            Self::Webhook(_) => "webhook",
            Self::Storage(_) => "storage",
            Self::Postgres(_) => "postgres",
        }
    }
}

impl Endpoint {
    /// Compares names without letter case.
    pub fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// The URL of a webhook, database or external container.
    pub fn url(&self) -> Option<&str> {
        match &self.kind {
            EndpointKind::Webhook(webhook) => Some(&webhook.url),
            EndpointKind::Postgres(postgres) => Some(&postgres.url),
            EndpointKind::Storage(Storage { container: ContainerLocation::Uri(uri), .. }) => {
                Some(uri)
            }
            EndpointKind::Storage(Storage { container: ContainerLocation::Own(_), .. })
            | EndpointKind::EventLog => None,
        }
    }
}
