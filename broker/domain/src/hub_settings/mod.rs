//! The settings of the hub. They are one document in the system partition and apply to all nodes (docs/reference/settings.md).
//!
//! The document is JSON with the structure of the configuration file, so `events.retention_hours` has the same name in
//! the file, in the document and on the command line. [`SETTINGS`] lists all keys. Settings of a single node, such as
//! its addresses and memory limit, are not part of it.

mod notices;
mod provisioning;
mod rule;
mod setting;
mod table;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::console::OidcSettings;
use crate::device::rate_limit::Volume;
use crate::limits::{
    METHOD_PAYLOAD_BYTES_MAX, METHOD_PAYLOAD_BYTES_MAX_CLASSIC, PARTITIONS_DEFAULT, TwinLimits,
};
use crate::topics::TopicSettings;
use crate::version::ClusterVersion;

pub use notices::NoticeSettings;
pub use provisioning::ProvisioningSettings;
pub use rule::Rule;
pub use setting::{Setting, SettingError, is_node_setting};
pub use table::SETTINGS;

/// The settings of the hub. Each field names its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubSettings {
    /// `hostname`: the DNS name of the hub in certificates, connection strings and tokens.
    pub hostname: String,
    /// `hub.partitions`: the number of device partitions.
    pub partitions: u32,
    /// `events.retention_hours`: the retention time of events.
    pub events_retention_hours: u64,
    /// `events.retention_bytes`: maximum size of the events in each partition; `None` is unlimited.
    pub events_retention_bytes: Option<u64>,
    /// `events.keep_unread`: whether events outlive the retention time while a reader needs them and the disks have room.
    pub events_keep_unread: bool,
    /// `events.max_lag_seconds`: a consumer group is behind if its oldest unread event is older.
    pub events_lag_seconds_max: u64,
    /// `query.indexed_tags`: the paths of indexed tags, sorted.
    pub indexed_tags: Vec<String>,
    /// `mqtt.sas_grace_seconds`: time until an MQTT session with an expired token is closed (device-protocols.md 1.6).
    pub mqtt_sas_grace_seconds: u64,
    /// `mqtt.receive_maximum`: unacknowledged messages that an MQTT 5 client may send.
    pub mqtt_receive_maximum: u16,
    /// `mqtt.max_packet_bytes`: for clients that may use free topics.
    pub mqtt_packet_bytes_max: u32,
    /// `mqtt.max_keep_alive_seconds`: MQTT 5 clients with a longer keep alive, or none, must use this one.
    pub mqtt_keep_alive_seconds_max: u16,
    /// `mqtt.max_session_expiry_seconds`: also the expiry of MQTT 3.1.1 sessions on free topics.
    pub mqtt_session_seconds_max: u32,
    /// `mqtt.anonymous_account`: the account of clients without a login on the loopback interface. Empty for none.
    pub mqtt_anonymous_account: String,
    /// `topics.…`: the limits of free topics.
    pub topics: TopicSettings,
    /// `amqp.sas_grace_seconds`: time until the AMQP links of a device with an expired token are detached.
    pub amqp_sas_grace_seconds: u64,
    /// `kafka.headers`: the encoding of header values for Kafka clients.
    pub kafka_headers: HeaderEncoding,
    /// `kafka.advertise_port`: the port to which Kafka clients connect. `None` is that of the listener.
    pub kafka_advertise_port: Option<u16>,
    /// `c2d.default_ttl_seconds`: default TTL of cloud-to-device messages.
    pub c2d_ttl_seconds: u64,
    /// `c2d.max_delivery_count`: maximum number of deliveries of a cloud-to-device message.
    pub c2d_deliveries_max: u32,
    /// `feedback.…`: feedback on cloud-to-device messages.
    pub feedback: NoticeSettings,
    /// `file_notifications.…`: notifications of file uploads.
    pub file_notifications: NoticeSettings,
    /// `twin.notify_at_reconnect`: whether a device that missed changes of its desired properties receives them when it
    /// subscribes again (device-protocols.md 7.3).
    pub notify_at_reconnect: bool,
    /// `limits.profile`: the size limits of twins and direct methods.
    pub limits_profile: LimitsProfile,
    /// `limits.device_messages_per_minute` and `limits.device_bytes_per_minute`: the telemetry that each device may send.
    pub device_rate: Volume,
    /// `upload.sas_seconds`: validity of an upload URL.
    pub upload_sas_seconds: u64,
    /// `upload.device_quota_bytes`: quota of each device in the hub's own storage. 0 is unlimited, `None` a tenth of the
    /// file system.
    pub upload_device_quota_bytes: Option<u64>,
    /// `upload.retention_hours`: time after which uploaded files in the hub's own storage are deleted; `None` keeps them.
    pub upload_retention_hours: Option<u64>,
    /// `upload.notifications`: whether services receive notifications of finished uploads.
    pub upload_notifications: bool,
    /// `provisioning.…`: the registration of devices.
    pub provisioning: ProvisioningSettings,
    /// `cluster.replace_after_seconds`: the time for which a node may be down before its data is rebuilt on the others.
    pub replace_after_seconds: u64,
    /// `cluster.move_bytes_per_second`: the rate at which a node receives replicas that move.
    pub move_bytes_per_second: u64,
    /// `fault_injection`: whether devices can break their own connections for tests (`docs/features/fault-injection.md`).
    pub fault_injection: bool,
    /// `console.enabled`: whether the HTTPS listener serves the pages of the console and lets people sign in.
    pub console_enabled: bool,
    /// `console.oidc.…`: sign-in to the console with OpenID Connect.
    pub oidc: OidcSettings,
}

impl Default for HubSettings {
    fn default() -> Self {
        Self {
            hostname: "localhost".into(),
            partitions: PARTITIONS_DEFAULT,
            events_retention_hours: 24,
            events_retention_bytes: None,
            events_keep_unread: true,
            events_lag_seconds_max: 120,
            indexed_tags: Vec::new(),
            mqtt_sas_grace_seconds: 600,
            mqtt_receive_maximum: 1024,
            mqtt_packet_bytes_max: 1 << 20,
            mqtt_keep_alive_seconds_max: 1177,
            mqtt_session_seconds_max: 7 * 24 * 3600,
            mqtt_anonymous_account: String::new(),
            topics: TopicSettings::default(),
            amqp_sas_grace_seconds: 600,
            kafka_headers: HeaderEncoding::Amqp,
            kafka_advertise_port: None,
            c2d_ttl_seconds: 3600,
            c2d_deliveries_max: 10,
            feedback: NoticeSettings::FEEDBACK,
            file_notifications: NoticeSettings::FILE_UPLOAD,
            notify_at_reconnect: true,
            limits_profile: LimitsProfile::Default,
            device_rate: Volume::default(),
            upload_sas_seconds: 3600,
            upload_device_quota_bytes: None,
            upload_retention_hours: None,
            upload_notifications: true,
            provisioning: ProvisioningSettings::default(),
            replace_after_seconds: 900,
            move_bytes_per_second: 50_000_000,
            fault_injection: false,
            console_enabled: true,
            oidc: OidcSettings::default(),
        }
    }
}

/// A named set of size limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LimitsProfile {
    /// The current limits of Azure IoT Hub.
    Default,
    /// Twin sections and direct methods of at most 8 KB.
    Classic,
}

/// The encoding of the header values in Kafka records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HeaderEncoding {
    /// Annotations and application properties are AMQP values, as in Azure Event Hubs.
    Amqp,
    /// All values are UTF-8.
    Text,
}

/// A setting that differs between two versions of the settings.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The setting.
    pub setting: &'static Setting,
    /// Its value in the first version.
    pub from: Value,
    /// Its value in the second version.
    pub to: Value,
}

impl Difference {
    /// The version from which all nodes understand the new value.
    pub fn required_version(&self) -> ClusterVersion {
        let is_long = self.setting.key == "events.retention_hours"
            && self.to.as_u64() > Some(table::WEEK_HOURS);
        if is_long { ClusterVersion::V0_3 } else { self.setting.since }
    }
}

impl HubSettings {
    /// Returns the settings after a change. `changes` has the structure of the configuration file, and settings that it
    /// does not contain keep their value. A value can also be text as on the command line, and null or `default` restores
    /// the default value. Host name and number of partitions are fixed, so only their current value is accepted.
    pub fn with_changes(&self, changes: &Value) -> Result<Self, SettingError> {
        let updated = self.with_overrides(changes)?;
        match self.differences(&updated).into_iter().find(|changed| changed.setting.is_fixed) {
            Some(Difference { setting, from, .. }) => {
                Err(SettingError::Fixed { key: setting.key, value: value_text(&from) })
            }
            None => Ok(updated),
        }
    }

    /// Like [`with_changes`](Self::with_changes), but permits other values for fixed settings. For the creation of a hub.
    pub fn with_overrides(&self, changes: &Value) -> Result<Self, SettingError> {
        let Value::Object(changes) = changes else { return Err(SettingError::NotAnObject) };
        let mut updated = self.clone();
        for (key, value) in flatten(changes) {
            Setting::find(&key)?.write(&mut updated, value)?;
        }
        Ok(updated)
    }

    /// Reads the stored document. Skips unknown keys, because a newer version may have written them. A limit below
    /// its minimum, which version 0.2 accepts, counts as none.
    pub fn parse(document: &[u8]) -> Result<Self, SettingError> {
        let members: Map<String, Value> =
            serde_json::from_slice(document).map_err(|_| SettingError::NotAnObject)?;
        let mut settings = Self::default();
        for (key, value) in flatten(&members) {
            if let Ok(setting) = Setting::find(&key) {
                match setting.write(&mut settings, value) {
                    Err(_) if matches!(setting.rule, Rule::Limit(_)) => {}
                    written => written?,
                }
            }
        }
        Ok(settings)
    }

    /// The document with all settings.
    pub fn to_json(&self) -> Value {
        let mut document = Value::Null;
        for setting in SETTINGS {
            let place = setting.key.split('.').fold(&mut document, |table, name| &mut table[name]);
            *place = setting.read(self);
        }
        document
    }

    /// The settings that differ, in the order of [`SETTINGS`].
    pub fn differences(&self, other: &Self) -> Vec<Difference> {
        let compare = |setting: &'static Setting| {
            let from = setting.read(self);
            let to = setting.read(other);
            (from != to).then_some(Difference { setting, from, to })
        };
        SETTINGS.iter().filter_map(compare).collect()
    }

    /// The retention time of events, in milliseconds.
    pub fn events_retention_ms(&self) -> u64 {
        self.events_retention_hours.saturating_mul(3_600_000)
    }

    /// Size limits of twin sections.
    pub fn twin_limits(&self) -> TwinLimits {
        match self.limits_profile {
            LimitsProfile::Default => TwinLimits::DEFAULT,
            LimitsProfile::Classic => TwinLimits::CLASSIC,
        }
    }

    /// Largest payload of a direct method, for requests and for responses, in bytes.
    pub fn method_payload_bytes_max(&self) -> usize {
        match self.limits_profile {
            LimitsProfile::Default => METHOD_PAYLOAD_BYTES_MAX,
            LimitsProfile::Classic => METHOD_PAYLOAD_BYTES_MAX_CLASSIC,
        }
    }
}

/// All values with their keys, such as `events.retention_hours`.
pub fn flatten(document: &Map<String, Value>) -> Vec<(String, &Value)> {
    let mut found = Vec::new();
    for (name, value) in document {
        match value {
            Value::Object(members) => {
                let members = flatten(members).into_iter();
                found.extend(members.map(|(key, value)| (format!("{name}.{key}"), value)));
            }
            value => found.push((name.clone(), value)),
        }
    }
    found
}

/// A value as text, which [`HubSettings::with_changes`] accepts for the same setting.
pub fn value_text(value: &Value) -> String {
    match value {
        Value::Null => rule::DEFAULT.to_owned(),
        Value::String(text) => text.clone(),
        // The only lists are empty by default.
        Value::Array(list) if list.is_empty() => rule::DEFAULT.to_owned(),
        Value::Array(list) => list.iter().map(value_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
