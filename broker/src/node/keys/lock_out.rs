//! Takes the hub away from somebody who has the disk of a node (docs/operations/keys.md).
//!
//! New keys travel to all members, and the old join token makes members. So no node is admitted from the first step to the last,
//! and no key changes before the lost nodes are disconnected.

use std::time::Duration;

use ironhub_api::replies::cluster::PartitionStatus;
use ironhub_domain::HubError;
use ironhub_domain::ids::NodeId;
use tokio::time::{Instant, sleep};

use crate::frontends::http::{HubKey, KeyStep};
use crate::node::cluster::Cluster;
use crate::node::members::membership::Membership;
use crate::node::{internal_error, refuse};

/// Time for which a step waits for the other nodes.
const STEP_TIME: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Returns the nodes that are locked out. Only on the node that leads. After an error, it can be repeated.
pub(crate) async fn run(cluster: &Cluster, keep: &[NodeId]) -> Result<Vec<NodeId>, HubError> {
    let _closure = cluster.members().close().await;
    for node in keep {
        if cluster.report_of(*node).await.is_none() {
            return refuse(format!("node {node} does not answer; start it, or do not keep it"));
        }
    }
    let partitions = cluster.overview().latest().partitions.clone();
    let mut lost = Vec::new();
    let fencing = cluster.members().change::<HubError>(|membership| {
        lost = list_lost(membership, keep, cluster.node())?;
        for PartitionStatus { name, replicas, .. } in &partitions {
            if 2 * replicas.iter().filter(|node| lost.contains(node)).count() > replicas.len() {
                return refuse(format!(
                    "partition {name} would lose its majority; keep more nodes, or recover it first"
                ));
            }
        }
        lost.iter().for_each(|node| membership.fence(*node));
        Ok(!lost.is_empty())
    });
    fencing.await?;
    let deadline = Instant::now() + STEP_TIME;
    for node in &lost {
        while cluster.report_of(*node).await.is_some() {
            wait(deadline, format!("node {node} is still connected")).await?;
        }
    }
    // A node that has the new authority then also has the new token.
    take_steps(cluster, HubKey::JoinToken, &[KeyStep::Renew, KeyStep::End]).await?;
    take_steps(cluster, HubKey::NodeAuthority, &[KeyStep::Renew]).await?;
    let deadline = Instant::now() + STEP_TIME;
    loop {
        let outdated = cluster.outdated_nodes().await?;
        let Some(node) = outdated.into_iter().find(|node| keep.contains(node)) else { break };
        wait(deadline, format!("node {node} does not have the new node-ca")).await?;
    }
    take_steps(cluster, HubKey::NodeAuthority, &[KeyStep::End]).await?;
    tracing::warn!(nodes = ?lost, "locked out nodes, and replaced the join token and node-ca");
    Ok(lost)
}

/// Stores only the result of all steps for the other nodes.
async fn take_steps(
    cluster: &Cluster,
    key: HubKey,
    steps: &'static [KeyStep],
) -> Result<(), HubError> {
    cluster.keys().write_steps(key, steps.to_vec()).await?;
    cluster.keys().share(&cluster.replicas().system()?).await.map_err(internal_error)?;
    cluster.keys().load_secrets().map_err(internal_error)
}

async fn wait(deadline: Instant, problem: String) -> Result<(), HubError> {
    if Instant::now() > deadline {
        return refuse(format!(
            "{problem}; the old keys may still be valid, so repeat the command"
        ));
    }
    sleep(CHECK_EVERY).await;
    Ok(())
}

/// The nodes that are not in `keep`. Fails if the hub could not continue without them.
fn list_lost(
    membership: &Membership,
    keep: &[NodeId],
    leader: NodeId,
) -> Result<Vec<NodeId>, HubError> {
    let (kept, lost): (Vec<NodeId>, Vec<NodeId>) =
        membership.nodes.keys().partition(|node| keep.contains(node));
    if kept.len() <= lost.len() {
        return refuse(format!(
            "the hub needs a majority of its {} nodes. To continue with fewer, stop them and run `ironhub cluster recover` first",
            membership.nodes.len()
        ));
    }
    if lost.contains(&leader) {
        return refuse(format!(
            "node {leader} leads the hub; first run `ironhub partition transfer --name system --to {}`",
            kept[0]
        ));
    }
    Ok(lost)
}
