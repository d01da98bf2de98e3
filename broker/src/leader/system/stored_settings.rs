//! The settings of the hub: loads them when the hub starts, and applies changes at run time.
//!
//! They are one document in the system partition, which applies to all nodes. The options of the node that creates the
//! hub are its initial content. `leader/system/settings.rs` changes it, and docs/reference/settings.md describes it for users.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::hub_settings::{Difference, HubSettings, value_text};
use ironhub_domain::partition::Command;
use ironhub_domain::registry::{IfMatch, PutMode};

use crate::blob::Storage;
use crate::config::{HubOptions, LiveSettings};
use crate::leader::context::PartitionContext;
use crate::partition::reader::hub_error;
use crate::partition::{Partition, records};

/// The id of the only document of this kind.
pub(crate) const ID: &str = "settings";
/// Delay before a failed change of the indexed tags is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns the stored settings and their ETag, or `None` if the hub has none yet.
pub(crate) fn load(store: &dyn StateStore) -> Result<Option<(HubSettings, String)>, HubError> {
    let document = records::document(store, DocumentKind::Settings, ID).map_err(hub_error)?;
    let Some(document) = document else { return Ok(None) };
    let settings = HubSettings::parse(&document.body)
        .map_err(|error| HubError::Internal(format!("the stored settings: {error}")))?;
    Ok(Some((settings, document.etag)))
}

/// Returns the settings of the hub. If it has none yet, creates them from the options of this node. Otherwise logs a
/// warning for each option that differs.
///
/// The only node of a hub can change its host name with an option. In a cluster, the nodes could disagree about it.
pub(crate) async fn load_or_create(
    system: &Partition,
    store: &dyn StateStore,
    options: &HubOptions,
    partitions: u32,
    is_only_node: bool,
) -> anyhow::Result<HubSettings> {
    let Some((mut settings, etag)) = load(store)? else {
        let settings = HubSettings { partitions, ..options.new_hub()? };
        return match put(system, &settings, PutMode::Create).await {
            Ok(()) => {
                compare(store, options)?;
                Ok(settings)
            }
            // An interrupted attempt to create the hub has stored them.
            Err(HubError::ConfigurationAlreadyExists(_)) => {
                Ok(load(store)?.context("the settings are missing after they were written")?.0)
            }
            Err(error) => Err(error.into()),
        };
    };
    let hostname = settings.with_overrides(&options.settings)?.hostname;
    if is_only_node && hostname != settings.hostname {
        tracing::info!(from = settings.hostname, to = hostname, "changing the host name");
        settings.hostname = hostname;
        put(system, &settings, PutMode::Update(IfMatch::Tags(vec![etag]))).await?;
    }
    compare(store, options)?;
    Ok(settings)
}

/// Logs a warning for each option of this node that differs from the stored settings of the hub. Only the first call has
/// an effect, so that a node does not repeat the warnings whenever it takes the lead.
pub(crate) fn compare(store: &dyn StateStore, options: &HubOptions) -> anyhow::Result<()> {
    let Some((settings, _)) = load(store)? else { return Ok(()) };
    let mut wanted = settings.with_overrides(&options.settings)?;
    // The option is right for the creation of the hub, also after a doubling.
    if records::hub(store)?.is_some_and(|hub| hub.partitions == wanted.partitions) {
        wanted.partitions = settings.partitions;
    }
    let differences = settings.differences(&wanted);
    let groups = records::consumer_groups(store)?;
    let missing = options
        .consumer_groups
        .iter()
        .filter(|name| !groups.iter().any(|group| group.is_named(name)));
    options.compared.call_once(|| {
        for difference in &differences {
            tracing::warn!("{}", warning(difference));
        }
        for name in missing {
            tracing::warn!(
                "events.consumer_groups: this hub has no consumer group {name}; to create it, run: ironhub \
                 consumer-group create {name}"
            );
        }
    });
    Ok(())
}

/// Explains why an option of this node has no effect. `from` is the value of the hub, and `to` that of the option.
fn warning(Difference { setting, from, to }: &Difference) -> String {
    let key = setting.key;
    let hub = value_text(from);
    let option = value_text(to);
    let solution = if key == "hub.partitions" {
        "only `ironhub partition double` changes it".to_owned()
    } else if setting.is_fixed {
        "it cannot be changed".to_owned()
    } else {
        format!("to change it, run: ironhub hub set {key}={option}")
    };
    format!("{key} is {hub} in this hub, not {option} as in the options of this node; {solution}")
}

async fn put(system: &Partition, settings: &HubSettings, mode: PutMode) -> Result<(), HubError> {
    let etag = format!("{:016x}", rand::random::<u64>());
    let document = Document {
        id: ID.into(),
        etag,
        body: settings.to_json().to_string().into(),
        label: String::new(),
    };
    let put = Command::PutDocument { kind: DocumentKind::Settings, document, mode };
    system.change(&put).await.map(drop)
}

/// Applies the limits of uploaded files, now and after each change of the settings.
pub(crate) async fn follow_uploads(settings: LiveSettings, blobs: Arc<Storage>) {
    let mut changes = settings.subscribe();
    loop {
        limit_uploads(&blobs, &settings.load());
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Sets the indexed tags of a partition, now and after each change of the settings. New paths require reading all twins.
pub(in crate::leader) async fn follow_tags(context: &PartitionContext) {
    let settings = &context.facts().settings;
    let mut changes = settings.subscribe();
    loop {
        if let Err(error) = index_tags(context, &settings.load_full().indexed_tags).await {
            tracing::warn!(%error, "failed to change the indexed tags");
            tokio::time::sleep(RETRY_AFTER).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn index_tags(context: &PartitionContext, paths: &[String]) -> Result<(), HubError> {
    let partition = context.partition();
    if context.read(records::indexed_tags)? != paths {
        tracing::info!(partition = %partition.id(), ?paths, "indexing tags");
        partition.change(&Command::SetIndexedTags(paths.to_vec())).await?;
    }
    Ok(())
}

fn limit_uploads(blobs: &Storage, settings: &HubSettings) {
    blobs.limit_uploads(settings.upload_device_quota_bytes, settings.upload_retention_hours);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warnings_contain_both_values_and_the_solution() {
        let hub = HubSettings::default();
        let options = json!({"hub.partitions": 8, "query.indexed_tags": ["a", "b"]});
        let options = hub.with_overrides(&options).unwrap();
        let warnings: Vec<String> = hub.differences(&options).iter().map(warning).collect();
        assert_eq!(
            warnings,
            [
                "hub.partitions is 4 in this hub, not 8 as in the options of this node; only `ironhub partition double` changes it",
                "query.indexed_tags is default in this hub, not a,b as in the options of this node; to change it, \
                 run: ironhub hub set query.indexed_tags=a,b",
            ]
        );
    }
}
