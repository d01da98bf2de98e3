//! Automatic device configurations (service-protocols.md 2.11).
//!
//! [`rollout`] applies them to the twins, [`stages`] follows their plans, [`admission`] fills their stages, and [`counts`] calculates their metrics.

mod admission;
mod counts;
mod direct;
mod rollout;
mod stages;

use std::sync::Arc;

use ironhub_domain::HubError;
use ironhub_domain::configuration::rollout::RolloutProgress;
use ironhub_domain::configuration::tracker::Tracker;
use ironhub_domain::configuration::{
    Configuration, ConfigurationId, ConfigurationItem, ConfigurationRequest, MetricResults,
    StoredConfiguration, TargetSource, delete, put,
};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::partition::RestoreTime;
use ironhub_domain::query::Query;
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use super::Leader;
use super::dispatch::hub_state::HubState;
use super::system::documents;
use crate::clock;
use crate::leader::context::Configurations;
use crate::partition::reader::hub_error;
use crate::partition::records;

pub(super) use counts::Counts;
pub(super) use stages::RecentCounts;

/// Maximum attempts to change a configuration if it is changed concurrently.
const ATTEMPTS_MAX: usize = 5;

/// A stored configuration with the ETag of its document, which differs from the ETag of the configuration.
struct ConfigurationDocument {
    stored: StoredConfiguration,
    etag: String,
}

impl HubState {
    /// Loads the configurations from the applied records.
    pub(super) fn refresh_configurations(&self) -> Result<(), HubError> {
        let all = self.configuration_documents()?;
        let all = all.iter().filter_map(|document| document.stored.configuration.as_ref());
        self.facts().configurations.store(Arc::new(Configurations::new(all)));
        Ok(())
    }

    fn configuration_documents(&self) -> Result<Vec<ConfigurationDocument>, HubError> {
        let documents =
            records::documents(self.store(), DocumentKind::Configuration).map_err(hub_error)?;
        documents.iter().map(ConfigurationDocument::read).collect()
    }

    fn configuration_document(&self, id: &str) -> Result<Option<ConfigurationDocument>, HubError> {
        let document = records::document(self.store(), DocumentKind::Configuration, id);
        document.map_err(hub_error)?.as_ref().map(ConfigurationDocument::read).transpose()
    }
}

impl ConfigurationDocument {
    fn read(document: &ironhub_domain::document::Document) -> Result<Self, HubError> {
        Ok(Self { stored: documents::read(document)?, etag: document.etag.clone() })
    }
}

/// Stores configurations, and rolls them out to twins.
#[derive(Clone, Copy)]
pub(crate) struct Configurator<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn configurator(&self) -> Configurator<'_> {
        Configurator { leader: self }
    }
}

impl Configurator<'_> {
    /// The configurations in the order of their ids.
    pub(crate) fn configurations(self) -> Result<Vec<Configuration>, HubError> {
        let all = self.leader.state.configuration_documents()?;
        Ok(all.into_iter().filter_map(|document| document.stored.configuration).collect())
    }

    /// Returns one configuration, or `ConfigurationNotFound`.
    pub(crate) fn configuration(self, id: &ConfigurationId) -> Result<Configuration, HubError> {
        let document = self.leader.state.configuration_document(id.as_str())?;
        let found = document.and_then(|document| document.stored.configuration);
        found.ok_or_else(|| HubError::ConfigurationNotFound(id.as_str().to_owned()))
    }

    /// Creates a configuration, or updates it if `if_match` is given. Existing twins are updated in the background.
    /// Twins that change after this function has returned follow the new configuration immediately. Errors:
    /// `ConfigurationAlreadyExists`, `ConfigurationNotFound`, `PreconditionFailed`, `TooManyConfigurations`,
    /// `InvalidArgument`.
    pub(crate) async fn put_configuration(
        self,
        request: ConfigurationRequest,
        if_match: Option<&IfMatch>,
    ) -> Result<Configuration, HubError> {
        self.put_with_progress(request, if_match, None).await
    }

    /// `progress` is that of an imported rollout.
    async fn put_with_progress(
        self,
        request: ConfigurationRequest,
        if_match: Option<&IfMatch>,
        progress: Option<RolloutProgress>,
    ) -> Result<Configuration, HubError> {
        if request.plan.is_some() || progress.is_some() {
            self.leader.cluster_version().require(ClusterVersion::V0_2, "a rollout with a plan")?;
            if if_match.is_none() {
                self.wait_for_removal(&request.id).await?;
            }
        }
        for _ in 0..ATTEMPTS_MAX {
            let documents = self.leader.state.configuration_documents()?;
            // With equal priorities, the newer configuration wins, so all creation times must differ.
            let newest =
                documents.iter().filter_map(|document| document.stored.configuration.as_ref());
            let newest = newest.map(|one| UnixMs(one.created.0 + 1)).max().unwrap_or_default();
            let now = clock::now().max(newest);
            let count =
                documents.iter().filter(|document| document.stored.configuration.is_some()).count();
            let document = documents.into_iter().find(|document| document.stored.id == request.id);
            let existing =
                document.as_ref().and_then(|document| document.stored.configuration.as_ref());
            let mut configuration = put(existing, count, request.clone(), if_match, now)?;
            configuration.progress = progress.or(configuration.progress);
            self.require_admissions(&mut configuration);
            check(&configuration, existing)?;
            let stored = StoredConfiguration {
                id: request.id.clone(),
                configuration: Some(configuration),
                rolled_out: false,
            };
            match self.store_configuration(&stored, document.map(|document| document.etag)).await {
                Err(error) if is_conflict(&error) => {}
                Err(error) => return Err(error),
                Ok(()) => return self.configuration(&request.id),
            }
        }
        Err(HubError::Busy)
    }

    /// Imports a configuration: creates it, or updates it if the precondition of the line is met. Returns the same
    /// errors as [`Self::put_configuration`].
    pub(crate) async fn import_configuration(
        self,
        item: &ConfigurationItem,
    ) -> Result<(), HubError> {
        for _ in 0..ATTEMPTS_MAX {
            let document = self.leader.state.configuration_document(item.request.id.as_str())?;
            let exists = document.is_some_and(|document| document.stored.configuration.is_some());
            let precondition = exists.then_some(&item.precondition);
            let progress = item.progress.filter(|_| !exists);
            match self.put_with_progress(item.request.clone(), precondition, progress).await {
                // The configuration was created or deleted concurrently.
                Err(
                    HubError::ConfigurationAlreadyExists(_) | HubError::ConfigurationNotFound(_),
                ) => {}
                other => return other.map(drop),
            }
        }
        Err(HubError::Busy)
    }

    /// Deletes a configuration. Its values are removed from the twins in the background. Errors:
    /// `ConfigurationNotFound`, `PreconditionFailed`.
    pub(crate) async fn delete_configuration(
        self,
        id: &ConfigurationId,
        if_match: Option<&IfMatch>,
    ) -> Result<(), HubError> {
        // Twins must learn of a rollback before the rollout is gone: its successors could bring its values back.
        if self.configuration(id).is_ok() {
            self.wait_for_removal(id).await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let document = self.leader.state.configuration_document(id.as_str())?;
            let existing =
                document.as_ref().and_then(|document| document.stored.configuration.as_ref());
            delete(existing, id, if_match)?;
            let etag = document.map(|document| document.etag);
            let deleted =
                StoredConfiguration { id: id.clone(), configuration: None, rolled_out: false };
            match self.store_configuration(&deleted, etag).await {
                Err(error) if is_conflict(&error) => {}
                other => return other,
            }
        }
        Err(HubError::Busy)
    }

    /// Lets `change` set the progress of a rollout, again after a concurrent change. When this returns, all nodes follow the result.
    async fn change_progress(
        self,
        id: &ConfigurationId,
        change: impl Fn(&mut Configuration) -> Result<(), HubError>,
    ) -> Result<Configuration, HubError> {
        let not_found = || HubError::ConfigurationNotFound(id.to_string());
        for _ in 0..ATTEMPTS_MAX {
            let ConfigurationDocument { mut stored, etag } =
                self.leader.state.configuration_document(id.as_str())?.ok_or_else(not_found)?;
            let configuration = stored.configuration.as_mut().ok_or_else(not_found)?;
            let before = configuration.progress();
            change(configuration)?;
            self.require_admissions(configuration);
            let (after, changed) = (configuration.progress(), configuration.clone());
            if before == after {
                return Ok(changed);
            }
            stored.rolled_out &= (before.state, before.threshold) == (after.state, after.threshold);
            match self.store_configuration(&stored, Some(etag)).await {
                Err(error) if is_conflict(&error) => {}
                other => return other.map(|()| changed),
            }
        }
        Err(HubError::Busy)
    }

    /// Lets the ETags jump, because clients may know later ones from a lost history. Fails if a configuration changes meanwhile.
    pub(super) async fn skip_lost_etags(self, time: RestoreTime) -> Result<(), HubError> {
        for ConfigurationDocument { mut stored, etag } in
            self.leader.state.configuration_documents()?
        {
            if stored.configuration.as_mut().is_some_and(|it| time.raise_once(&mut it.etag_counter))
            {
                self.store_configuration(&stored, Some(etag)).await?;
            }
        }
        Ok(())
    }

    /// Nodes of version 0.2 know no admissions, so until the upgrade is finalized, stages have thresholds.
    fn has_admissions(self) -> bool {
        self.leader.cluster_version() >= ClusterVersion::V0_3
    }

    fn require_admissions(self, rollout: &mut Configuration) {
        let has_stages = rollout.plan.is_some() && self.has_admissions();
        if let Some(progress) = rollout.progress.as_mut().filter(|_| has_stages) {
            progress.require_admissions();
        }
    }

    /// Stores the document, if it still has this ETag, or if it still does not exist.
    async fn store_configuration(
        self,
        stored: &StoredConfiguration,
        etag: Option<String>,
    ) -> Result<(), HubError> {
        let mode = match etag {
            None => PutMode::Create,
            Some(etag) => PutMode::Update(IfMatch::parse(&etag)),
        };
        self.leader.system_records().put_body(stored, mode).await
    }

    /// The metrics of a configuration, which are at most a few seconds old. Metrics that take longer to calculate are
    /// missing at first.
    pub(crate) async fn configuration_results(
        self,
        configuration: &Configuration,
    ) -> MetricResults {
        match self.leader.system() {
            Ok(system) => system.counts.results(self.leader, configuration).await,
            Err(_) => MetricResults::default(),
        }
    }
}

/// Validates the condition and the queries of a configuration.
fn check(configuration: &Configuration, existing: Option<&Configuration>) -> Result<(), HubError> {
    let tracker = Tracker::new(configuration)?;
    if existing.is_none_or(|existing| existing.target_condition != configuration.target_condition) {
        tracker.check_target()?;
    }
    for (name, query) in &configuration.metrics {
        Query::parse(query)
            .map_err(|error| HubError::InvalidArgument(format!("metric {name:?}: {error}")))?;
    }
    Ok(())
}

fn is_conflict(error: &HubError) -> bool {
    matches!(
        error,
        HubError::PreconditionFailed { .. }
            | HubError::ConfigurationAlreadyExists(_)
            | HubError::ConfigurationNotFound(_)
    )
}

/// Whether the configuration targets modules and not devices.
fn has_modules(configuration: &Configuration) -> bool {
    configuration.target().source == TargetSource::Modules
}
