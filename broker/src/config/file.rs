//! The TOML file. Unknown keys are errors, so that misspelled keys are not ignored.

use std::path::{Path, PathBuf};

use ironhub_domain::duration::Unit;
use ironhub_domain::hub_settings::value_text;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Value, json};

use super::ConfigError;
use super::cluster::ClusterFile;
use super::console::ConsoleFile;
use super::listeners::ListenFile;
use super::traces::TraceFile;
use super::upload::UploadFile;

/// The configuration file. All keys are optional.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileConfig {
    pub data_dir: Option<PathBuf>,
    pub hostname: Option<String>,
    pub workers: Option<usize>,
    pub sync_interval_ms: Option<u64>,
    pub fault_injection: Option<bool>,
    pub hub: Option<HubSection>,
    pub listen: Option<ListenFile>,
    pub tls: Option<Tls>,
    pub events: Option<Events>,
    pub query: Option<Query>,
    pub mqtt: Option<Mqtt>,
    pub topics: Option<Topics>,
    pub amqp: Option<SasGrace>,
    pub kafka: Option<Kafka>,
    pub c2d: Option<C2d>,
    pub twin: Option<Twin>,
    pub limits: Option<Limits>,
    pub cluster: Option<ClusterFile>,
    pub upload: Option<UploadFile>,
    pub provisioning: Option<Provisioning>,
    pub outbound: Option<Outbound>,
    pub traces: Option<TraceFile>,
    pub console: Option<ConsoleFile>,
    pub feedback: Option<Notices>,
    pub file_notifications: Option<Notices>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HubSection {
    pub partitions: Option<u32>,
    #[serde(skip_serializing)]
    pub owner_key_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tls {
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub names: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Events {
    pub retention_hours: Option<Value>,
    pub retention_bytes: Option<u64>,
    pub keep_unread: Option<bool>,
    pub max_lag_seconds: Option<Value>,
    #[serde(skip_serializing)]
    pub consumer_groups: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    pub indexed_tags: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SasGrace {
    pub sas_grace_seconds: Option<Value>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mqtt {
    pub sas_grace_seconds: Option<Value>,
    pub receive_maximum: Option<u64>,
    pub max_packet_bytes: Option<u64>,
    pub max_keep_alive_seconds: Option<Value>,
    pub max_session_expiry_seconds: Option<Value>,
    pub anonymous_account: Option<String>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Topics {
    pub max_sessions: Option<u64>,
    pub max_subscriptions: Option<u64>,
    pub max_messages_per_minute: Option<u64>,
    pub max_offline_messages: Option<u64>,
    pub max_online_messages: Option<u64>,
    pub max_queued_bytes: Option<u64>,
    pub max_retained_messages: Option<u64>,
    pub max_retained_per_account: Option<u64>,
    pub max_retained_bytes: Option<u64>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Kafka {
    pub headers: Option<String>,
    pub advertise_port: Option<u16>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct C2d {
    pub default_ttl_seconds: Option<Value>,
    pub max_delivery_count: Option<u32>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Twin {
    pub notify_at_reconnect: Option<bool>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Notices {
    pub ttl_seconds: Option<Value>,
    pub lock_seconds: Option<Value>,
    pub max_delivery_count: Option<u64>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Provisioning {
    pub enabled: Option<bool>,
    pub id_scope: Option<String>,
    pub registrations_per_second: Option<u32>,
    pub max_registrations: Option<u64>,
    pub certificate_hours: Option<Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Limits {
    pub profile: Option<String>,
    pub device_messages_per_minute: Option<u64>,
    pub device_bytes_per_minute: Option<u64>,
    #[serde(default, deserialize_with = "seconds")]
    pub handshake_seconds: Option<u64>,
    #[serde(default, deserialize_with = "seconds")]
    pub passivate_seconds: Option<u64>,
    pub connections: Option<usize>,
    pub pending_per_address: Option<usize>,
    pub connections_per_device: Option<usize>,
    pub disconnects_per_second: Option<u32>,
    pub memory_bytes: Option<u64>,
    pub disk_reserve_bytes: Option<u64>,
    pub log_bytes: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Outbound {
    pub allow: Option<Vec<String>>,
    pub ca_file: Option<PathBuf>,
}

/// Reads a number of seconds, or a text with a unit. The durations among the settings of the hub are JSON values instead,
/// because `HubSettings` checks them.
pub(super) fn seconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let text = value_text(&Value::deserialize(deserializer)?);
    Unit::Seconds.parse(&text).map(Some).map_err(de::Error::custom)
}

impl FileConfig {
    pub fn read(path: Option<&Path>) -> Result<Self, ConfigError> {
        let Some(path) = path else { return Ok(Self::default()) };
        let text = std::fs::read_to_string(path)
            .map_err(|error| ConfigError(format!("--config {}: {error}", path.display())))?;
        toml::from_str(&text)
            .map_err(|error| ConfigError(format!("--config {}: {error}", path.display())))
    }

    /// The settings of the hub in this file. Absent ones are null.
    pub fn hub_settings(&self) -> Value {
        let upload = self.upload.as_ref().map(|upload| {
            json!({
                "sas_seconds": upload.sas_seconds,
                "device_quota_bytes": upload.device_quota_bytes,
                "retention_hours": upload.retention_hours,
                "notifications": upload.notifications,
            })
        });
        let cluster = self.cluster.as_ref().map(|cluster| {
            json!({
                "replace_after_seconds": cluster.replace_after_seconds,
                "move_bytes_per_second": cluster.move_bytes_per_second,
            })
        });
        let limits = self.limits.as_ref().map(|limits| {
            json!({
                "profile": limits.profile,
                "device_messages_per_minute": limits.device_messages_per_minute,
                "device_bytes_per_minute": limits.device_bytes_per_minute,
            })
        });
        json!({
            "hostname": self.hostname,
            "fault_injection": self.fault_injection,
            "hub": self.hub,
            "events": self.events,
            "query": self.query,
            "mqtt": self.mqtt,
            "topics": self.topics,
            "amqp": self.amqp,
            "kafka": self.kafka,
            "c2d": self.c2d,
            "twin": self.twin,
            "limits": limits,
            "upload": upload,
            "cluster": cluster,
            "console": self.console,
            "provisioning": self.provisioning,
            "feedback": self.feedback,
            "file_notifications": self.file_notifications,
        })
    }
}
