//! Configurations in import and export files: one JSON object on each line (service-protocols.md 2.10). The format is
//! that of the REST API. Imported lines can also contain an `importMode`.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::configuration::id::ConfigurationId;
use crate::configuration::metrics::MetricResults;
use crate::configuration::record::Configuration;
use crate::configuration::request::ConfigurationRequest;
use crate::configuration::rollout::{ALL_POSITIONS, RolloutProgress, RolloutState};
use crate::configuration::target::ConfigurationTarget;
use crate::error::{HubError, invalid, refuse, truncate};
use crate::json::ValueFields;
use crate::limits::{CONFIGURATION_ID_CHARS_MAX, CONFIGURATION_JSON_BYTES_MAX};
use crate::registry::import::fault::LoggedError;
use crate::registry::{IfMatch, ImportMode};
use crate::twin::parse::read;

/// A valid line.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigurationItem {
    /// The configuration to create or update.
    pub request: ConfigurationRequest,
    /// The condition for the ETag of an existing configuration.
    pub precondition: IfMatch,
    /// The state in which a new rollout continues. Since version 0.2.
    pub progress: Option<RolloutProgress>,
}

/// The member `rollout` of a line.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExportedRollout {
    target_condition: String,
    progress: RolloutProgress,
}

/// A line that could not be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigurationFault {
    /// The id in the line, which may be invalid. Empty if it is missing.
    pub id: String,
    pub error: HubError,
}

impl ConfigurationItem {
    /// Parses and checks a line. `importMode` is `createOrUpdateIfMatchETag` (the default, and the only mode in Azure
    /// IoT Hub) or `createOrUpdate`, which ignores ETags. As with devices, a line with the default mode and without an
    /// ETag can create a configuration, but not update one.
    pub fn parse(json: &[u8]) -> Result<Self, ConfigurationFault> {
        let object = read(json, CONFIGURATION_JSON_BYTES_MAX)
            .map_err(|error| ConfigurationFault { id: String::new(), error })?;
        let fields = ValueFields::new(&object).in_item();
        let id = fields.value("id").and_then(Value::as_str).unwrap_or_default();
        Self::read(id, &fields, json)
            .map_err(|error| ConfigurationFault { id: id.to_owned(), error })
    }

    fn read(id: &str, fields: &ValueFields<'_>, json: &[u8]) -> Result<Self, HubError> {
        let id = ConfigurationId::new(id)?;
        let precondition = read_precondition(fields)?;
        let mut request = ConfigurationRequest::parse(id, json)?;
        let Some(rollout) = fields.value("rollout") else {
            return Ok(Self { request, precondition, progress: None });
        };
        let rollout = ExportedRollout::deserialize(rollout)
            .map_err(|error| invalid(format!("rollout: {error}")))?;
        if request.target_condition.is_empty() {
            ConfigurationTarget::of(&rollout.target_condition, &request.content)?;
            request.target_condition = rollout.target_condition;
        }
        Ok(Self { request, precondition, progress: Some(rollout.progress) })
    }

    /// Whether the configuration already equals the line, except for ETags.
    pub fn is_already_applied(&self, found: &Configuration) -> bool {
        found.request() == self.request
    }
}

fn read_precondition(fields: &ValueFields<'_>) -> Result<IfMatch, HubError> {
    let mode = match fields.nonempty_text("importMode")? {
        None => Some(ImportMode::CreateOrUpdateIfMatch),
        Some(word) => ImportMode::parse(&word),
    };
    match mode {
        Some(ImportMode::CreateOrUpdate) => Ok(IfMatch::Any),
        Some(ImportMode::CreateOrUpdateIfMatch) => Ok(fields
            .nonempty_text("etag")?
            .as_deref()
            .map_or(IfMatch::Tags(Vec::new()), IfMatch::parse)),
        Some(
            ImportMode::Create
            | ImportMode::Update
            | ImportMode::UpdateIfMatch
            | ImportMode::Delete
            | ImportMode::DeleteIfMatch
            | ImportMode::UpdateTwin
            | ImportMode::UpdateTwinIfMatch,
        )
        | None => refuse(
            "importMode of a configuration must be createOrUpdateIfMatchETag or createOrUpdate",
        ),
    }
}

impl ConfigurationFault {
    /// A line of `importConfigErrors.log`, without line break. Line numbers start at 1.
    pub fn log_line(&self, line: u64) -> String {
        // The id may be any text.
        let configuration_id = Some(truncate(&self.id, CONFIGURATION_ID_CHARS_MAX));
        json!(LoggedError { configuration_id, ..LoggedError::new(line, &self.error) }).to_string()
    }
}

impl Configuration {
    /// A line of an export, without line break and without metric results. A rollout that holds devices back has its targets only in the member
    /// `rollout`, because a hub that does not know stages would update them all.
    pub fn line(&self) -> String {
        let mut line = self.json(&MetricResults::default());
        if let Some(progress) = self.progress {
            line["rollout"] = json!(ExportedRollout {
                target_condition: self.target_condition.clone(),
                progress
            });
            let is_active =
                matches!(progress.state, RolloutState::Running | RolloutState::Completed);
            if !is_active || progress.threshold < ALL_POSITIONS {
                line["targetCondition"] = "".into();
            }
        }
        line.to_string()
    }
}
