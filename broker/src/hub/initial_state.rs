//! Creates the initial data of the system partition: settings, hub properties, shared access policies and consumer
//! groups.

use anyhow::Context;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::auth::{Authority, PolicySet};
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::partition::{Command, ConsumerGroup, HubInfo};

use crate::clock;
use crate::config::HubOptions;
use crate::leader::new_key;
use crate::leader::system::stored_settings;
use crate::partition::{Partition, records};

/// The policy with all permissions.
const OWNER: &str = "iothubowner";

/// The data of the hub that its start needs.
pub(crate) struct InitialState {
    pub(crate) info: HubInfo,
    pub(crate) settings: HubSettings,
    pub(crate) policies: PolicySet,
    pub(crate) authorities: Vec<Authority>,
}

/// Reads the data of the hub. `None` if its creation is not complete, as far as this node knows.
pub(crate) fn load(store: &dyn StateStore) -> anyhow::Result<Option<InitialState>> {
    let (Some(info), Some((settings, _)), Some(policies)) =
        (records::hub(store)?, stored_settings::load(store)?, records::policies(store)?)
    else {
        return Ok(None);
    };
    Ok(Some(InitialState { info, settings, policies, authorities: records::authorities(store)? }))
}

/// Creates missing data in the system partition and returns the data of the hub. It can be interrupted and repeated:
/// existing data is not changed, except for the host name (see [`stored_settings::load_or_create`]).
pub(crate) async fn bootstrap_hub(
    system: &Partition,
    store: &dyn StateStore,
    options: &HubOptions,
    partitions: u32,
    is_only_node: bool,
) -> anyhow::Result<InitialState> {
    let created = clock::now();
    // Only a new hub gets these consumer groups: in an existing one, somebody may have deleted them. The settings are
    // stored afterwards, so that an interrupted first start creates the missing groups.
    if stored_settings::load(store)?.is_none() {
        for name in &options.consumer_groups {
            let group = ConsumerGroup { name: name.clone(), created };
            system.change(&Command::PutConsumerGroup(group)).await?;
        }
    }
    let settings =
        stored_settings::load_or_create(system, store, options, partitions, is_only_node).await?;
    if records::hub(store)?.is_none() {
        let name = settings.hostname.split('.').next().unwrap_or_default().to_owned();
        let info = HubInfo { entity: name.clone(), name, partitions, created };
        system.change(&Command::PutHub(info)).await?;
    }
    if records::policies(store)?.is_none() {
        system.change(&Command::PutPolicies(new_policies(options.owner_key.clone()))).await?;
    }
    let info =
        records::hub(store)?.context("the hub properties are missing after they were written")?;

    let policies =
        records::policies(store)?.context("the policies are missing after they were written")?;
    if let Some(key) = &options.owner_key
        && policies
            .get(OWNER)
            .is_none_or(|owner| ![&owner.keys.primary, &owner.keys.secondary].contains(&key))
    {
        tracing::warn!(
            "hub.owner_key_file contains no key of the policy {OWNER}: the file applies only to a new hub. Programs that \
             use this key cannot log in; `ironhub policy show {OWNER}` prints the current keys"
        );
    }
    Ok(InitialState { info, settings, policies, authorities: records::authorities(store)? })
}

/// The policies of a new hub.
fn new_policies(owner_key: Option<String>) -> PolicySet {
    let mut policies = PolicySet::defaults(new_key);
    if let Some(key) = owner_key
        && let Some(mut owner) = policies.get(OWNER).cloned()
    {
        owner.keys.primary = key;
        policies.put(owner);
    }
    policies
}
