//! Configurations as they are stored, and the rules for changing them.

use std::collections::BTreeMap;

use base64::Engine as _;

use crate::HubError;
use crate::auth::symmetric_keys::BASE64;
use crate::configuration::content::{Content, PreparedConfiguration};
use crate::configuration::id::ConfigurationId;
use crate::configuration::request::ConfigurationRequest;
use crate::configuration::rollout::{RolloutPlan, RolloutProgress, RolloutState};
use crate::configuration::target::{ConfigurationTarget, TargetCondition, TargetSource};
use crate::limits::CONFIGURATIONS_MAX;
use crate::registry::IfMatch;
use crate::time::UnixMs;

/// An automatic device configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Configuration {
    pub id: ConfigurationId,
    /// `schemaVersion`, as the service sent it.
    pub schema_version: String,
    pub labels: BTreeMap<String, String>,
    pub content: Content,
    /// `targetCondition`, as the service sent it.
    pub target_condition: String,
    /// If two configurations set the same property, the one with the higher priority wins.
    pub priority: u32,
    /// `metrics.queries`
    pub metrics: BTreeMap<String, String>,
    /// If the priorities are equal, the configuration that was created later wins.
    pub created: UnixMs,
    pub updated: UnixMs,
    /// The ETag is derived from this number. Increases with every change.
    pub etag_counter: u64,
    /// Since version 0.2, like `progress`.
    pub plan: Option<RolloutPlan>,
    /// See [`Self::progress`]. It does not affect the ETag.
    pub progress: Option<RolloutProgress>,
}

impl Configuration {
    /// The ETag without quotes: the decimal digits of the counter in base64. The first one is `MQ==`
    /// (service-protocols.md 2.11).
    pub fn etag(&self) -> String {
        BASE64.encode(self.etag_counter.to_string())
    }

    /// A request that would create this configuration.
    pub fn request(&self) -> ConfigurationRequest {
        ConfigurationRequest {
            id: self.id.clone(),
            schema_version: self.schema_version.clone(),
            labels: self.labels.clone(),
            content: self.content.clone(),
            target_condition: self.target_condition.clone(),
            priority: self.priority,
            metrics: self.metrics.clone(),
            plan: self.plan.clone(),
        }
    }

    /// The twins to which the configuration applies.
    pub fn target(&self) -> ConfigurationTarget {
        // The condition was checked when the configuration was stored. If it were invalid, it would match nothing.
        let mut target = ConfigurationTarget::of(&self.target_condition, &self.content).unwrap_or(
            ConfigurationTarget {
                source: TargetSource::Devices,
                condition: TargetCondition::Nothing,
            },
        );
        if self.content.is_for_gateways() {
            target.condition = target.condition.and("capabilities.iotEdge = true");
        }
        target
    }

    /// Parses the content for use on many twins.
    pub fn prepare(&self) -> PreparedConfiguration {
        let mut prepared = PreparedConfiguration::new(
            self.id.clone(),
            self.priority,
            self.created,
            &self.content,
            self.plan.is_some(),
        );
        prepared.is_stopped = self.progress().state.is_stopped();
        prepared.is_rolled_back = self.progress().state == RolloutState::RolledBack;
        prepared
    }
}

/// The document of a configuration. After a deletion, it remains until the configuration is removed from all twins.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredConfiguration {
    /// Also known after a deletion.
    pub id: ConfigurationId,
    /// `None` if the configuration was deleted.
    pub configuration: Option<Configuration>,
    /// Whether all twins were checked since the last change or the deletion.
    pub rolled_out: bool,
}

impl StoredConfiguration {
    /// Whether twins may still have the values of a configuration that was deleted or rolled back.
    pub fn is_being_removed(&self) -> bool {
        !self.rolled_out
            && self
                .configuration
                .as_ref()
                .is_none_or(|rollout| rollout.progress().state == RolloutState::RolledBack)
    }
}

/// Creates a configuration, or replaces it if the request has If-Match. Azure IoT Hub does not allow changing the
/// content of a configuration. This hub does, and updates the twins.
///
/// `count` is the number of configurations. At most [`CONFIGURATIONS_MAX`] can exist.
pub fn put(
    existing: Option<&Configuration>,
    count: usize,
    request: ConfigurationRequest,
    precondition: Option<&IfMatch>,
    now: UnixMs,
) -> Result<Configuration, HubError> {
    let name = request.id.as_str().to_owned();
    let (created, etag_counter) = match (existing, precondition) {
        (Some(_), None) => return Err(HubError::ConfigurationAlreadyExists(name)),
        (None, Some(_)) => return Err(HubError::ConfigurationNotFound(name)),
        (None, None) if count >= CONFIGURATIONS_MAX => {
            return Err(HubError::TooManyConfigurations { max: CONFIGURATIONS_MAX });
        }
        (None, None) => (now, 1),
        (Some(existing), Some(precondition)) => {
            precondition.check_tag(&existing.etag())?;
            (existing.created, existing.etag_counter + 1)
        }
    };
    let ConfigurationRequest {
        id,
        schema_version,
        labels,
        content,
        target_condition,
        priority,
        metrics,
        plan,
    } = request;
    let progress = existing
        .map_or(plan.as_ref().map(|_| RolloutProgress::new(now)), |existing| existing.progress);
    let configuration = Configuration {
        id,
        schema_version,
        labels,
        content,
        target_condition,
        priority,
        metrics,
        created,
        updated: now,
        etag_counter,
        // Azure's SDKs do not send the plan back.
        plan: plan.or_else(|| existing?.plan.clone()),
        progress,
    };
    configuration.check_plan(existing)?;
    Ok(configuration)
}

/// Checks whether a configuration can be deleted. The next [`resolve`](super::resolve()) removes its settings from the
/// twins.
pub fn delete(
    existing: Option<&Configuration>,
    id: &ConfigurationId,
    precondition: Option<&IfMatch>,
) -> Result<(), HubError> {
    let existing =
        existing.ok_or_else(|| HubError::ConfigurationNotFound(id.as_str().to_owned()))?;
    precondition.map_or(Ok(()), |precondition| precondition.check_tag(&existing.etag()))
}
