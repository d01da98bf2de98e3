//! Applies configurations to the existing twins after a configuration was changed or deleted.
//!
//! A twin that changes is updated by its actor. The rollout handles all other twins. It reads only twins that a
//! configuration targets or was applied to, and activates only the actors of twins that need an update. The document of
//! the configuration shows whether the rollout is complete. If the node stops before that, the rollout starts again,
//! and skips twins that are already up to date. Each leader updates its own partition. It also checks all configurations
//! once in each term, because some twins may have changed just before.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use ironhub_api::requests::reads::{ScanOutput, ScanPartition, SelectionText};
use ironhub_api::requests::steps::RollOut;
use ironhub_domain::HubError;
use ironhub_domain::configuration::{
    Configuration, ConfigurationId, TargetCondition, TargetSource,
};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::registry::IfMatch;

use super::{ConfigurationDocument, Configurator};
use crate::leader::query::start_of;
use crate::leader::run_blocking;
use crate::leader::system::QUIET_TIME;
use crate::metrics::configurations as meters;

/// Number of twins that are read at a time.
pub(super) const PAGE: usize = 256;
/// Maximum number of twins of a partition that are updated at the same time.
pub(super) const UPDATES_AT_ONCE: usize = 16;
/// Delay before a failed rollout is retried.
const RETRY_AFTER: Duration = Duration::from_secs(2);

impl Configurator<'_> {
    /// Rolls out changed configurations, until dropped.
    pub(crate) async fn keep_rolled_out(self) {
        let mut changes = self.leader.state.watch_documents(DocumentKind::Configuration);
        loop {
            changes.mark_unchanged();
            let moved = self.leader.wait_for_moves();
            match self.roll_out_all().await {
                Ok(()) => tokio::select! {
                    _ = changes.changed() => {}
                    () = moved => {}
                },
                Err(HubError::ShuttingDown) => return,
                Err(error) => {
                    tracing::warn!(%error, "failed to roll out a configuration; it will be retried");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Rolls out the configurations that are not complete.
    async fn roll_out_all(self) -> Result<(), HubError> {
        for document in self.leader.state.configuration_documents()? {
            if document.stored.rolled_out {
                continue;
            }
            let id = document.stored.id.clone();
            // A leader that does not know the configuration yet would find nothing to do.
            self.leader.spread_facts().await?;
            meters::set_rolling_out(true);
            let done = self.leader.repeat_after_split(|| self.roll_out(&document)).await;
            meters::set_rolling_out(false);
            if done? {
                tracing::info!(%id, "configuration rolled out");
                self.mark_rolled_out(document).await?;
            }
        }
        Ok(())
    }

    /// Marks the rollout as complete. If the configuration was changed in the meantime, the mark is not stored, and the
    /// change starts the next rollout.
    async fn mark_rolled_out(self, document: ConfigurationDocument) -> Result<(), HubError> {
        let ConfigurationDocument { mut stored, etag } = document;
        stored.rolled_out = true;
        let result = if stored.configuration.is_some() {
            self.store_configuration(&stored, Some(etag)).await
        } else {
            self.leader
                .system_records()
                .delete_document(
                    DocumentKind::Configuration,
                    stored.id.as_str(),
                    IfMatch::parse(&etag),
                )
                .await
        };
        match result {
            Err(error) if super::is_conflict(&error) => Ok(()),
            other => other,
        }
    }

    /// Returns whether it has reached all partitions.
    async fn roll_out(self, document: &ConfigurationDocument) -> Result<bool, HubError> {
        let links = &self.leader.state.links;
        let calls = stream::iter(self.leader.device_partitions()).map(|partition| async move {
            let configuration = document.stored.id.to_string();
            match self.leader.call(RollOut { partition, configuration }).await {
                // The rollout is repeated when the partition has a leader again.
                Err(HubError::NoLeader { .. }) if links.leaders.get(partition).is_none() => {
                    Ok(false)
                }
                result => result.map(|()| true),
            }
        });
        let results: Vec<_> = calls.buffer_unordered(links.nodes().len()).collect().await;
        results.into_iter().try_fold(true, |all, one| Ok(one? && all))
    }

    /// Applies all configurations to a partition that this node has begun to lead.
    pub(crate) async fn review_partition(self, partition: PartitionId) {
        tokio::time::sleep(QUIET_TIME).await;
        while let Err(error) = self.try_review_partition(partition).await {
            tracing::debug!(%partition, %error, "failed to apply the configurations; it will be retried");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn try_review_partition(self, partition: PartitionId) -> Result<(), HubError> {
        self.leader.wait_for_facts().await?;
        let _turn = self.leader.state.twin_review.lock().await;
        for document in self.leader.state.configuration_documents()? {
            self.roll_out_in(partition, document.stored.id.as_str()).await?;
        }
        Ok(())
    }

    /// Rolls out a configuration in a partition that this node leads.
    pub(in crate::leader) async fn roll_out_in(
        self,
        partition: PartitionId,
        id: &str,
    ) -> Result<(), HubError> {
        let document = self.leader.state.configuration_document(id)?;
        let targets = document.and_then(|document| select_targets(&document.stored.configuration?));
        // Twins to which the configuration was applied but which may no longer be targets.
        let applied = format!("IS_DEFINED(configurations.[[{id}]].status)");
        let applied = [SelectionText::Devices(applied.clone()), SelectionText::Modules(applied)];
        for selection in targets.into_iter().chain(applied) {
            self.visit(partition, selection).await?;
        }
        Ok(())
    }

    /// Updates the selected twins. If some fail, the others are still updated, and the first error is returned.
    async fn visit(self, partition: PartitionId, selection: SelectionText) -> Result<(), HubError> {
        let mut next = Some(start_of(partition));
        let mut outcome = Ok(());
        while let Some(from) = next {
            let output = ScanOutput::Identities(PAGE);
            let request =
                ScanPartition { from, selection: selection.clone(), output, is_short: false };
            let found = self.leader.queries().scan_partition(request).await?;
            let results: Vec<_> = stream::iter(self.outdated_twins(found.identities).await?)
                .map(|identity| self.configure(identity, None))
                .buffer_unordered(UPDATES_AT_ONCE)
                .collect()
                .await;
            outcome = results.into_iter().fold(outcome, Result::and);
            next = found.next;
        }
        outcome
    }

    async fn outdated_twins(
        self,
        mut identities: Vec<IdentityId>,
    ) -> Result<Vec<IdentityId>, HubError> {
        let state = self.leader.state.clone();
        run_blocking(move || {
            identities.retain(|identity| {
                let context = state.context(&identity.device);
                // If the twin cannot be read, the update will return the error.
                !context.is_configured(identity).unwrap_or(false)
            });
            identities
        })
        .await
    }

    /// `admitted` is a rollout that now reaches the twin.
    pub(super) async fn configure(
        self,
        identity: IdentityId,
        admitted: Option<ConfigurationId>,
    ) -> Result<(), HubError> {
        self.leader.wait_for_facts().await?;
        let configured = match self.leader.existing_actor(&identity.device) {
            Ok(handle) => {
                let module = identity.module;
                handle.ask(|actor, reply, ctx| actor.configure(module, admitted, reply, ctx)).await
            }
            Err(error) => Err(error),
        };
        meters::count_twin(configured.is_ok());
        match configured {
            Err(HubError::DeviceNotFound(_) | HubError::ModuleNotFound(_)) => Ok(()),
            other => other,
        }
    }
}

/// The targets of a configuration, or `None` if its condition is empty.
pub(super) fn select_targets(configuration: &Configuration) -> Option<SelectionText> {
    let target = configuration.target();
    Some(match (&target.condition, target.source) {
        (TargetCondition::Nothing, _) => return None,
        (TargetCondition::All, TargetSource::Devices) => SelectionText::Job("*".into()),
        (TargetCondition::All, TargetSource::Modules) => {
            SelectionText::Job("FROM devices.modules".into())
        }
        (TargetCondition::Where(text), TargetSource::Devices) => {
            SelectionText::Devices(text.to_string())
        }
        (TargetCondition::Where(text), TargetSource::Modules) => {
            SelectionText::Modules(text.to_string())
        }
    })
}
