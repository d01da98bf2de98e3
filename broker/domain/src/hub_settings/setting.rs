//! A single setting of the hub, and the errors in keys and values.

use serde_json::Value;

use super::rule::{DEFAULT, Rule};
use super::{HubSettings, SETTINGS, value_text};
use crate::duration::Unit;
use crate::version::ClusterVersion;

/// Maximum length of a key or value in an error text, in characters.
const ECHO_CHARS_MAX: usize = 100;
/// Minimum similarity of a suggested key. The command line parser uses the same value for flags.
const SIMILARITY_MIN: f64 = 0.7;

/// Keys of the configuration file that apply to one node, at its start. Each also stands for all keys below it.
const NODE_SETTINGS: &[&str] = &[
    "cluster",
    "console.hostname",
    "console.oidc.client_secret",
    "data_dir",
    "hub.owner_key_file",
    "limits.connections",
    "limits.connections_per_device",
    "limits.disconnects_per_second",
    "limits.disk_reserve_bytes",
    "limits.handshake_seconds",
    "limits.log_bytes",
    "limits.memory_bytes",
    "limits.passivate_seconds",
    "limits.pending_per_address",
    "listen",
    "outbound",
    "sync_interval_ms",
    "tls",
    "traces",
    "upload.key",
    "upload.key_id",
    "upload.storage",
    "workers",
];

/// A setting of the hub.
#[derive(Clone, Debug)]
pub struct Setting {
    /// The key in the configuration file, such as `events.retention_hours`.
    pub key: &'static str,
    /// A short description, with unit.
    pub purpose: &'static str,
    /// The valid values.
    pub rule: Rule,
    /// Whether the value is fixed when the hub is created.
    pub is_fixed: bool,
    /// A hub with an earlier version refuses to change it, because some nodes would ignore it.
    pub since: ClusterVersion,
    pub(super) get: fn(&HubSettings) -> Value,
    pub(super) set: fn(&mut HubSettings, Value) -> serde_json::Result<()>,
}

/// An invalid key or value. Each text starts with the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// The settings are not a JSON object.
    #[error("the settings must be a JSON object")]
    NotAnObject,
    /// There is no such key.
    #[error("{key}: unknown setting{}", .similar.map(|key| format!("; did you mean {key}?")).unwrap_or_default())]
    Unknown {
        /// The key.
        key: String,
        /// A similar key.
        similar: Option<&'static str>,
    },
    /// The key belongs to the nodes.
    #[error(
        "{0}: is a setting of each node; change its flag, variable or configuration file, and restart the node"
    )]
    OfNode(String),
    /// Consumer groups are not part of the settings.
    #[error(
        "events.consumer_groups: applies only when a hub is created; use ironhub consumer-group"
    )]
    ConsumerGroups,
    /// The value cannot be changed.
    #[error("{key}: is {value} since the hub was created, and cannot be changed")]
    Fixed {
        /// The key.
        key: &'static str,
        /// The current value.
        value: String,
    },
    /// The value is not valid.
    #[error("{key}: must be {expected}, found {found}")]
    Invalid {
        /// The key.
        key: &'static str,
        /// The valid values.
        expected: String,
        /// The invalid value.
        found: String,
    },
}

impl Setting {
    /// Finds a setting by its key.
    pub fn find(key: &str) -> Result<&'static Self, SettingError> {
        SETTINGS.iter().find(|setting| setting.key == key).ok_or_else(|| unknown(key))
    }

    /// The value in these settings.
    pub fn read(&self, settings: &HubSettings) -> Value {
        (self.get)(settings)
    }

    pub(super) fn write(
        &self,
        settings: &mut HubSettings,
        value: &Value,
    ) -> Result<(), SettingError> {
        let invalid = || SettingError::Invalid {
            key: self.key,
            expected: self.rule.describe(),
            found: echo(&value_text(value)),
        };
        let value = if value.is_null() || value == DEFAULT {
            self.read(&HubSettings::default())
        } else {
            let in_unit = match (Unit::of_key(self.key), value.as_str()) {
                (Some(unit), Some(text)) => {
                    unit.parse(text).map(Value::from).map_err(|reason| {
                        let expected = reason.trim_start_matches("must be ").to_owned();
                        SettingError::Invalid { key: self.key, expected, found: echo(text) }
                    })?
                }
                _ => value.clone(),
            };
            self.rule.normalize(&in_unit).ok_or_else(invalid)?
        };
        (self.set)(settings, value).map_err(|_| invalid())
    }
}

/// Whether the key of the configuration file is a setting of each node.
pub fn is_node_setting(key: &str) -> bool {
    // The section `cluster` has both kinds.
    super::SETTINGS.iter().all(|setting| setting.key != key)
        && NODE_SETTINGS.iter().any(|known| {
            key.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
}

fn unknown(key: &str) -> SettingError {
    if key == "events.consumer_groups" {
        return SettingError::ConsumerGroups;
    }
    if is_node_setting(key) {
        return SettingError::OfNode(echo(key));
    }
    let key = echo(key);
    // Flags have the same names, but with hyphens.
    let wanted = key.trim_start_matches('-').replace('-', "_");
    let similar = SETTINGS
        .iter()
        .map(|setting| (strsim::jaro(&wanted, setting.key), setting.key))
        .filter(|(similarity, _)| *similarity > SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, key)| key);
    SettingError::Unknown { key, similar }
}

fn echo(text: &str) -> String {
    text.chars().take(ECHO_CHARS_MAX).collect()
}
