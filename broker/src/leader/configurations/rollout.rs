//! Applies configurations to the existing twins after a configuration was changed or deleted.
//!
//! A twin that changes is updated by its actor. The rollout handles all other twins. It reads only twins that a
//! configuration targets or was applied to, and activates only the actors of twins that need an update. The document of
//! the configuration shows whether the rollout is complete. If the node stops before that, the rollout starts again,
//! and skips twins that are already up to date. After leaders have moved, all configurations are rolled out, because some
//! twins may have changed just before.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use ironhub_api::requests::steps::ConfigureTwin;
use ironhub_api::views::Cursor;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::query::{Condition, Dialect, Source, Target};
use ironhub_domain::registry::IfMatch;

use super::{ConfigurationDocument, Configurator};
use crate::leader::context::configuration_target;
use crate::leader::{internal_error, run_blocking};
use crate::metrics::configurations as meters;

/// Number of twins that are read at a time.
const PAGE: usize = 256;
/// Maximum number of twins that are updated at the same time.
const UPDATES_AT_ONCE: usize = 16;
/// Delay before a failed rollout is retried.
const RETRY_AFTER: Duration = Duration::from_secs(2);

impl Configurator<'_> {
    /// Rolls out changed configurations, until dropped.
    pub(crate) async fn keep_rolled_out(self) {
        let mut changes = self.leader.state.watch_documents(DocumentKind::Configuration);
        let mut moved = Box::pin(self.leader.wait_for_moves());
        let mut everything = true;
        loop {
            changes.mark_unchanged();
            match self.roll_out_all(everything).await {
                Ok(()) => tokio::select! {
                    _ = changes.changed() => everything = false,
                    () = &mut moved => {
                        moved.set(self.leader.wait_for_moves());
                        everything = true;
                    }
                },
                Err(HubError::ShuttingDown) => return,
                Err(error) => {
                    tracing::warn!(%error, "failed to roll out a configuration; it will be retried");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Rolls out the configurations that are not complete, or all.
    async fn roll_out_all(self, everything: bool) -> Result<(), HubError> {
        for document in self.leader.state.configuration_documents()? {
            if document.stored.rolled_out && !everything {
                continue;
            }
            let id = document.stored.id.clone();
            // A leader that does not know the configuration yet would find nothing to do.
            self.leader.spread_facts().await?;
            meters::set_rolling_out(true);
            let done = self.roll_out(&document).await;
            meters::set_rolling_out(false);
            if done? && !document.stored.rolled_out {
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
        let mut is_complete = true;
        if let Some(configuration) = &document.stored.configuration {
            let target = configuration_target(configuration).map_err(internal_error)?;
            is_complete &= self.visit(&target).await?;
        }
        // Twins to which the configuration was applied but which may no longer be targets.
        let text = format!("IS_DEFINED(configurations.[[{}]].status)", document.stored.id);
        for source in [Source::Devices, Source::Modules] {
            let condition = Condition::parse(&text, Dialect::Rows(source));
            let condition = condition.map_err(internal_error)?;
            is_complete &= self.visit(&Target::Where(source, condition)).await?;
        }
        Ok(is_complete)
    }

    /// Updates all twins of the target. If some fail, the others are still updated, and the first error is returned.
    /// Returns whether it has reached all partitions.
    async fn visit(self, target: &Target) -> Result<bool, HubError> {
        let mut is_complete = true;
        let queries = self.leader.current_queries().await;
        let mut after = None;
        let mut outcome = Ok(());
        loop {
            let (found, next) = match queries.targets(target, after, PAGE).await {
                // The rollout continues with the next partition. This one gets everything when it has a leader
                // again.
                Err(HubError::NoLeader { partition })
                    if partition != PartitionId::System
                        && self.leader.state.links.leaders.get(partition).is_none() =>
                {
                    is_complete = false;
                    (Vec::new(), Some(Cursor { partition: partition.next(), after: None }))
                }
                targets => targets?,
            };
            let results: Vec<_> = stream::iter(self.outdated_twins(found).await?)
                .map(|identity| self.leader.call(ConfigureTwin { identity }))
                .buffer_unordered(UPDATES_AT_ONCE)
                .collect()
                .await;
            outcome = results.into_iter().fold(outcome, Result::and);
            after = next;
            if after.is_none() {
                return outcome.map(|()| is_complete);
            }
        }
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

    pub(in crate::leader) async fn configure(self, identity: IdentityId) -> Result<(), HubError> {
        let configured = match self.leader.existing_actor(&identity.device) {
            Ok(handle) => {
                let module = identity.module;
                handle.ask(|actor, reply, ctx| actor.configure(module, reply, ctx)).await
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
