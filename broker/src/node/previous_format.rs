//! Works with old nodes, whose calls and documents are JSON instead of the codec of [`ironhub_api`].
//!
//! Delete this file after the first release, together with `leader/previous_format.rs` and the fields `has_codec`,
//! `replicates_files` and `has_provisioning`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ironhub_api::wire;
use ironhub_cluster::NodeId;
use ironhub_domain::HubError;
use ironhub_peer::{CallError, Handler, Peers};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::calls::{
    Announce, Call, ChangeReplicas, GetDigest, GetReport, GetStatus, Leave, Report, ReportDamage,
    SetDraining, UNKNOWN_CALL,
};
use super::cluster::Cluster;
use super::membership::Membership;

/// Old nodes know the methods without it.
const PREFIX: &str = "v2/";

pub(super) trait Json: Serialize + DeserializeOwned {}

impl<T: Serialize + DeserializeOwned> Json for T {}

/// Notes whether the hub has old nodes. Only on the node that leads. The list of members keeps the result, because a
/// node that is down does not report its version.
pub(super) async fn follow_versions(
    cluster: &Cluster,
    membership: &Membership,
    reports: &BTreeMap<u64, Report>,
) {
    let has_codec = (membership.nodes.keys())
        .all(|node| reports.get(node).map_or(membership.has_codec, |report| report.has_codec));
    let replicates_files = (membership.nodes.keys()).all(|node| {
        reports.get(node).map_or(membership.replicates_files, |report| report.replicates_files)
    });
    // A node that is down keeps leaders together only if they are not spread yet.
    let spreads_leaders = (membership.nodes.keys()).all(|node| {
        reports.get(node).map_or(membership.spreads_leaders, |report| report.can_spread)
    });
    let has_provisioning = (membership.nodes.keys()).all(|node| {
        reports.get(node).map_or(membership.has_provisioning, |report| report.has_provisioning)
    });
    cluster.condition.old_nodes.store(!has_codec, Ordering::Relaxed);
    if spreads_leaders != membership.spreads_leaders
        || has_codec != membership.has_codec
        || has_provisioning != membership.has_provisioning
        || replicates_files != membership.replicates_files
    {
        let change = cluster.change(|hub: &mut Membership| {
            hub.has_codec = has_codec;
            hub.has_provisioning = has_provisioning;
            hub.spreads_leaders = spreads_leaders;
            hub.replicates_files = replicates_files;
            Ok::<_, HubError>(true)
        });
        match change.await {
            Ok(_) => {
                tracing::info!(
                    has_old_nodes = !has_provisioning,
                    spreads_leaders,
                    "the versions of the nodes have changed"
                )
            }
            // The next round tries again.
            Err(error) => tracing::debug!(%error, "failed to store the versions of the nodes"),
        }
    }
}

/// Calls an old node.
pub(super) async fn call<C: Call>(
    peers: &Peers,
    node: NodeId,
    call: &C,
) -> Result<C::Answer, CallError> {
    let body = serde_json::to_vec(call).map_err(|error| CallError::Failed(error.to_string()))?;
    let answer =
        peers.call(node, C::METHOD.trim_start_matches(PREFIX), body.into(), C::TIME).await?;
    serde_json::from_slice(&answer).map_err(|error| CallError::Failed(error.to_string()))
}

/// Answers the call of an old node.
pub(super) async fn answer(
    handler: &impl Handler,
    from: NodeId,
    method: &str,
    body: &[u8],
) -> Result<Bytes, String> {
    let answer = match format!("{PREFIX}{method}").as_str() {
        GetReport::METHOD => translate::<GetReport>(handler, from, body).await,
        GetStatus::METHOD => translate::<GetStatus>(handler, from, body).await,
        Announce::METHOD => translate::<Announce>(handler, from, body).await,
        ChangeReplicas::METHOD => translate::<ChangeReplicas>(handler, from, body).await,
        SetDraining::METHOD => translate::<SetDraining>(handler, from, body).await,
        Leave::METHOD => translate::<Leave>(handler, from, body).await,
        GetDigest::METHOD => translate::<GetDigest>(handler, from, body).await,
        ReportDamage::METHOD => translate::<ReportDamage>(handler, from, body).await,
        // A newer version may ask more.
        _ => return Err(format!("{UNKNOWN_CALL} {method:?}")),
    };
    answer.map_err(|error| error.to_string())
}

async fn translate<C: Call>(
    handler: &impl Handler,
    from: NodeId,
    body: &[u8],
) -> anyhow::Result<Bytes> {
    let body = wire::encode(&serde_json::from_slice::<C>(body)?);
    let answer = handler.call(from, C::METHOD, body.into()).await.map_err(anyhow::Error::msg)?;
    Ok(serde_json::to_vec(&wire::decode::<C::Answer>(answer)?)?.into())
}
