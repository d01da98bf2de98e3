//! The settings of the hub that a node is started with. They apply when the node creates a hub (docs/SETTINGS.md).

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::hub_settings::{HubSettings, SettingError, flattened};
use ironhub_domain::limits::{PARTITIONS_DEFAULT, PARTITIONS_DEFAULT_CLUSTER};
use ironhub_domain::partition::ConsumerGroup;
use ironhub_domain::time::UnixMs;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::ConfigError;
use super::file::FileConfig;

/// Flags and environment variables. The serialized names are the keys of the settings.
#[derive(Clone, Debug, Default, clap::Args, Serialize)]
pub struct HubArgs {
    /// Host name for certificates and connection strings [default: localhost]
    #[arg(long, env = "IRONHUB_HOSTNAME", value_name = "NAME")]
    #[serde(rename = "hostname")]
    pub hostname: Option<String>,

    /// Number of partitions, 1 to 1024; cannot be changed later [default: 4, or 32 with --advertise]
    #[arg(long, env = "IRONHUB_HUB_PARTITIONS", value_name = "N")]
    #[serde(rename = "hub.partitions")]
    pub hub_partitions: Option<u32>,

    /// File with the primary key of the policy iothubowner in a new hub, 16 to 64 bytes in base64 [default: generated]
    #[arg(long, env = "IRONHUB_OWNER_KEY_FILE", value_name = "FILE")]
    #[serde(skip)]
    pub owner_key_file: Option<PathBuf>,

    /// Retention time of events in hours, 1 to 168 [default: 24]
    #[arg(long, env = "IRONHUB_EVENTS_RETENTION_HOURS", value_name = "HOURS")]
    #[serde(rename = "events.retention_hours")]
    pub events_retention_hours: Option<u64>,

    /// Maximum size of the events in each partition, in bytes [default: unlimited]
    #[arg(long, env = "IRONHUB_EVENTS_RETENTION_BYTES", value_name = "BYTES")]
    #[serde(rename = "events.retention_bytes")]
    pub events_retention_bytes: Option<u64>,

    /// Consumer groups in addition to $Default, separated by commas
    #[arg(
        long,
        env = "IRONHUB_EVENTS_CONSUMER_GROUPS",
        value_name = "NAMES",
        value_delimiter = ','
    )]
    #[serde(skip)]
    pub events_consumer_groups: Option<Vec<String>>,

    /// Tags with an index for queries, such as floor,location.building; up to 16
    #[arg(long, env = "IRONHUB_QUERY_INDEXED_TAGS", value_name = "PATHS", value_delimiter = ',')]
    #[serde(rename = "query.indexed_tags")]
    pub query_indexed_tags: Option<Vec<String>>,

    /// Time until an MQTT connection with an expired token is closed, in seconds [default: 600]
    #[arg(long, env = "IRONHUB_MQTT_SAS_GRACE_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "mqtt.sas_grace_seconds")]
    pub mqtt_sas_grace_seconds: Option<u64>,

    /// Time until the AMQP links of a device with an expired token are detached, in seconds [default: 600]
    #[arg(long, env = "IRONHUB_AMQP_SAS_GRACE_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "amqp.sas_grace_seconds")]
    pub amqp_sas_grace_seconds: Option<u64>,

    /// Default TTL of cloud-to-device messages in seconds, 60 to 172800 [default: 3600]
    #[arg(long, env = "IRONHUB_C2D_DEFAULT_TTL_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "c2d.default_ttl_seconds")]
    pub c2d_default_ttl_seconds: Option<u64>,

    /// Maximum delivery count of cloud-to-device messages, 1 to 100 [default: 10]
    #[arg(long, env = "IRONHUB_C2D_MAX_DELIVERY_COUNT", value_name = "N")]
    #[serde(rename = "c2d.max_delivery_count")]
    pub c2d_max_delivery_count: Option<u32>,

    /// Send desired properties to a device that missed changes when it subscribes again [default: true]
    #[arg(long, env = "IRONHUB_TWIN_NOTIFY_AT_RECONNECT", value_name = "BOOL")]
    #[serde(rename = "twin.notify_at_reconnect")]
    pub twin_notify_at_reconnect: Option<bool>,

    /// Sizes of twins and direct methods: `default`, or `classic` with 8 KB each [default: default]
    #[arg(long, env = "IRONHUB_LIMITS_PROFILE", value_name = "NAME")]
    #[serde(rename = "limits.profile")]
    pub limits_profile: Option<String>,

    /// TTL of feedback in seconds, 60 to 172800 [default: 3600]
    #[arg(long, env = "IRONHUB_FEEDBACK_TTL_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "feedback.ttl_seconds")]
    pub feedback_ttl_seconds: Option<u64>,

    /// Lock time of feedback in seconds, 5 to 300 [default: 60]
    #[arg(long, env = "IRONHUB_FEEDBACK_LOCK_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "feedback.lock_seconds")]
    pub feedback_lock_seconds: Option<u64>,

    /// Maximum delivery count of feedback, 1 to 100 [default: 10]
    #[arg(long, env = "IRONHUB_FEEDBACK_MAX_DELIVERY_COUNT", value_name = "N")]
    #[serde(rename = "feedback.max_delivery_count")]
    pub feedback_max_delivery_count: Option<u64>,

    /// TTL of file notifications in seconds, 60 to 172800 [default: 3600]
    #[arg(long, env = "IRONHUB_FILE_NOTIFICATIONS_TTL_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "file_notifications.ttl_seconds")]
    pub file_notifications_ttl_seconds: Option<u64>,

    /// Lock time of file notifications in seconds, 5 to 300 [default: 60]
    #[arg(long, env = "IRONHUB_FILE_NOTIFICATIONS_LOCK_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "file_notifications.lock_seconds")]
    pub file_notifications_lock_seconds: Option<u64>,

    /// Maximum delivery count of file notifications, 1 to 100 [default: 100]
    #[arg(long, env = "IRONHUB_FILE_NOTIFICATIONS_MAX_DELIVERY_COUNT", value_name = "N")]
    #[serde(rename = "file_notifications.max_delivery_count")]
    pub file_notifications_max_delivery_count: Option<u64>,

    /// Validity of an upload URL in seconds, 60 to 86400 [default: 3600]
    #[arg(long, env = "IRONHUB_UPLOAD_SAS_SECONDS", value_name = "SECONDS")]
    #[serde(rename = "upload.sas_seconds")]
    pub upload_sas_seconds: Option<u64>,

    /// Storage quota of each device in the hub's own storage, in bytes; 0 is unlimited [default: a tenth of the file
    /// system]
    #[arg(long, env = "IRONHUB_UPLOAD_DEVICE_QUOTA_BYTES", value_name = "BYTES")]
    #[serde(rename = "upload.device_quota_bytes")]
    pub upload_device_quota_bytes: Option<u64>,

    /// Time after which uploaded files in the hub's own storage are deleted, in hours [default: never]
    #[arg(long, env = "IRONHUB_UPLOAD_RETENTION_HOURS", value_name = "HOURS")]
    #[serde(rename = "upload.retention_hours")]
    pub upload_retention_hours: Option<u64>,

    /// Send file notifications to services [default: true]
    #[arg(long, env = "IRONHUB_UPLOAD_NOTIFICATIONS", value_name = "BOOL")]
    #[serde(rename = "upload.notifications")]
    pub upload_notifications: Option<bool>,

    /// Allow devices to break their own connections, for tests of clients; not for production [default: false]
    #[arg(
        long,
        env = "IRONHUB_FAULT_INJECTION",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true"
    )]
    #[serde(rename = "fault_injection")]
    pub fault_injection: Option<bool>,
}

/// The settings of the hub that this node was started with.
#[derive(Clone, Debug)]
pub struct HubOptions {
    /// The given settings by key, as [`HubSettings::overridden`] reads them. Settings without an option are absent.
    pub settings: Value,
    /// Number of partitions of a new hub if `settings` does not contain it.
    partitions_default: u32,
    /// Consumer groups in addition to `$Default`.
    pub consumer_groups: Vec<String>,
    /// Primary key of the policy `iothubowner`.
    pub owner_key: Option<String>,
    /// Set when the options have been compared with the settings of the hub: once for each start of the node.
    pub compared: Arc<Once>,
}

impl HubOptions {
    /// `has_peers` is true if other nodes can connect to this one.
    pub(super) fn merge(
        args: HubArgs,
        file: &mut FileConfig,
        has_peers: bool,
    ) -> Result<Self, ConfigError> {
        let from_file = file.events.as_mut().and_then(|events| events.consumer_groups.take());
        let consumer_groups = args.events_consumer_groups.clone().or(from_file).unwrap_or_default();
        for group in &consumer_groups {
            check_consumer_group(group)?;
        }
        let from_file = file.hub.as_mut().and_then(|hub| hub.owner_key_file.take());
        let owner_key = args.owner_key_file.clone().or(from_file);
        let owner_key = owner_key.as_deref().map(read_key).transpose()?;
        let mut settings = Map::new();
        for source in [file.hub_settings(), json!(args)] {
            let Value::Object(members) = source else { continue };
            let given = flattened(&members).into_iter().filter(|(_, value)| !value.is_null());
            settings.extend(given.map(|(key, value)| (key, value.clone())));
        }
        let compared = Arc::new(Once::new());
        let partitions_default =
            if has_peers { PARTITIONS_DEFAULT_CLUSTER } else { PARTITIONS_DEFAULT };
        let settings = settings.into();
        let options = Self { settings, partitions_default, consumer_groups, owner_key, compared };
        options.new_hub().map_err(|error| ConfigError(error.to_string()))?;
        Ok(options)
    }

    /// The settings of a new hub that is created with these options.
    pub fn new_hub(&self) -> Result<HubSettings, SettingError> {
        let defaults =
            HubSettings { partitions: self.partitions_default, ..HubSettings::default() };
        defaults.overridden(&self.settings)
    }
}

fn read_key(file: &Path) -> Result<String, ConfigError> {
    let key = std::fs::read_to_string(file).map_err(|reason| invalid_key(file, reason))?;
    SymmetricKeys::check_key(key.trim()).map_err(|reason| invalid_key(file, reason))?;
    Ok(key.trim().to_owned())
}

fn invalid_key(file: &Path, reason: impl Display) -> ConfigError {
    ConfigError(format!("hub.owner_key_file: {}: {reason}", file.display()))
}

fn check_consumer_group(name: &str) -> Result<(), ConfigError> {
    let group = ConsumerGroup { name: name.to_owned(), created: UnixMs::default() };
    group
        .validate()
        .map_err(|error| ConfigError(format!("events.consumer_groups: {name:?}: {error}")))
}
