//! Ends an upgrade: raises the version that the hub works with (docs/operations/upgrades.md).

use std::sync::Arc;

use ironhub_api::replies::cluster::Finalization;
use ironhub_cluster::log::LogStore;
use ironhub_domain::HubError;
use ironhub_domain::version::ClusterVersion;

use super::membership::Membership;
use crate::clock;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::{AdoptVersion, GetReport};
use crate::node::rounds::ROUND;

/// Only on the node that leads. Fails unless all members run, with the same version.
pub(crate) async fn finalize(cluster: &Cluster) -> Result<Finalization, HubError> {
    let reports = cluster.call_all(GetReport {}).await?.replies;
    let programs = reports
        .into_iter()
        .filter_map(|(node, report)| Some((node, report.version.parse().ok()?)))
        .collect();
    let mut previous = ClusterVersion::default();
    let change = cluster.members().change(|membership| {
        previous = membership.version;
        membership.finalize(&programs).map_err(HubError::InvalidArgument)
    });
    let version = change.await?.version;
    if version > previous {
        tracing::info!(%previous, %version, "finalized the upgrade; older programs can no longer use this data");
        // The caller may use a new feature next, through any node.
        cluster.call_all(AdoptVersion { version: version.0.into() }).await?;
    }
    Ok(Finalization { version, previous })
}

/// Finalizes the upgrade of a hub with one node. Call it when the hub is ready, so that a program that fails to start can be replaced.
pub(crate) async fn finalize_if_alone(cluster: &Cluster, membership: &Membership) {
    if membership.version < ClusterVersion::OWN
        && membership.nodes.len() == 1
        && cluster.config().cluster.auto_finalize
        && let Err(error) = finalize(cluster).await
    {
        tracing::debug!(%error, "the upgrade is not finalized yet");
    }
}

/// Waits until the hub is too new for this program, which happens if the node was rolled back during the finalization. Returns the reason.
pub(crate) async fn detect_old_program(cluster: &Cluster) -> String {
    loop {
        if let Ok(system) = cluster.replicas().system()
            && let Err(reason) = system.cluster_version().admit(ClusterVersion::OWN)
        {
            return reason;
        }
        clock::sleep_aligned(ROUND).await;
    }
}

/// Gives a log of version 0.2 secret sequence numbers when the upgrade is finalized. That version would take the jump for lost writes.
///
/// It also waits until the node serves: the others recognize an old disk by these numbers, so they must see the old ones first.
pub(crate) async fn conceal_log(cluster: Arc<Cluster>, log: Arc<dyn LogStore>) {
    let is_finalized = || {
        let stored = cluster.members().load().ok().flatten();
        stored.is_some_and(|(hub, _)| hub.version >= ClusterVersion::V0_3)
    };
    while !(cluster.hub().link_entry.is_open() && is_finalized()) {
        clock::sleep_aligned(2 * ROUND).await;
    }
    // This waits for the running sync of the log.
    drop(tokio::task::spawn_blocking(move || log.conceal_writes(rand::random())).await);
}
