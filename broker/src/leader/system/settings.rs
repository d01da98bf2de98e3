//! The settings of the hub: one document in the system partition.

use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::registry::{IfMatch, PutMode};
use serde_json::Value;

use super::{SystemRecords, stored_settings};
use crate::leader::dispatch::hub_state::HubState;

/// Maximum attempts to change the settings if they are changed concurrently.
const ATTEMPTS_MAX: usize = 16;

impl HubState {
    /// Puts the stored settings into force, if this node has applied a change.
    pub(in crate::leader) fn refresh_settings(&self) -> Result<(), HubError> {
        if let Some((settings, _)) = stored_settings::load(self.store())? {
            self.facts().settings.replace(settings);
        }
        Ok(())
    }
}

impl SystemRecords<'_> {
    /// The stored settings and their ETag.
    pub(crate) fn settings(self) -> Result<(HubSettings, String), HubError> {
        let stored = stored_settings::load(self.leader.state.store())?;
        stored.ok_or_else(|| HubError::Internal("the hub has no settings".into()))
    }

    /// Changes some settings, as [`HubSettings::with_changes`] describes, and returns all of them with their ETag. They are
    /// in force on all nodes when this function returns.
    ///
    /// Errors: `InvalidArgument` with the key and the reason, `PreconditionFailed`.
    pub(crate) async fn change_settings(
        self,
        changes: &Value,
        if_match: Option<IfMatch>,
    ) -> Result<(HubSettings, String), HubError> {
        let condition = if_match.unwrap_or(IfMatch::Any);
        for _ in 0..ATTEMPTS_MAX {
            let (settings, etag) = self.settings()?;
            condition.check_tag(&etag)?;
            let updated = settings
                .with_changes(changes)
                .map_err(|error| HubError::InvalidArgument(error.to_string()))?;
            if updated == settings {
                return Ok((settings, etag));
            }
            for changed in settings.differences(&updated) {
                self.leader
                    .cluster_version()
                    .require(changed.required_version(), changed.setting.key)?;
            }
            let mode = PutMode::Update(IfMatch::Tags(vec![etag]));
            let body = updated.to_json().to_string().into();
            let put =
                self.put_document(DocumentKind::Settings, stored_settings::ID, body, mode).await;
            match put {
                Ok(document) => {
                    for changed in settings.differences(&updated) {
                        tracing::info!(
                            key = changed.setting.key,
                            from = %changed.from,
                            to = %changed.to,
                            "setting changed"
                        );
                    }
                    return Ok((updated, document.etag));
                }
                Err(HubError::PreconditionFailed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Err(HubError::Busy)
    }
}
