//! The settings of the hub that a node is started with. They apply when the node creates a hub (docs/reference/settings.md).

use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, Once};

use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::hub_settings::{HubSettings, SettingError, flatten};
use ironhub_domain::limits::{PARTITIONS_DEFAULT, PARTITIONS_DEFAULT_CLUSTER};
use ironhub_domain::partition::ConsumerGroup;
use ironhub_domain::time::UnixMs;

use serde_json::{Map, Value};

use super::ConfigError;
use super::file::FileConfig;
use super::hub_flags::HubArgs;

/// The settings of the hub that this node was started with.
#[derive(Clone, Debug)]
pub struct HubOptions {
    /// The given settings by key, as [`HubSettings::with_overrides`] reads them. Settings without an option are absent.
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
    /// The host name, if an option sets it.
    pub fn hostname(&self) -> Option<&str> {
        self.settings.get("hostname")?.as_str()
    }

    /// `has_peers` is true if other nodes can connect to this one.
    pub(super) fn merge(
        args: HubArgs,
        file: &mut FileConfig,
        has_peers: bool,
    ) -> Result<Self, ConfigError> {
        let from_file = file.events.as_mut().and_then(|events| events.consumer_groups.take());
        let consumer_groups = args.consumer_groups.or(from_file).unwrap_or_default();
        for group in &consumer_groups {
            check_consumer_group(group)?;
        }
        let from_file = file.hub.as_mut().and_then(|hub| hub.owner_key_file.take());
        let owner_key = args.owner_key_file.or(from_file);
        let owner_key = owner_key.as_deref().map(read_key).transpose()?;
        let mut settings = Map::new();
        for source in [file.hub_settings(), args.settings.into()] {
            let Value::Object(members) = source else { continue };
            let given = flatten(&members).into_iter().filter(|(_, value)| !value.is_null());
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
        defaults.with_overrides(&self.settings)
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
