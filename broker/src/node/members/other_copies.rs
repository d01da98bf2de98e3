//! Asks the running nodes for their copies before `ironhub cluster recover --partition`, because the hub deletes them afterwards.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::cluster::PartitionCopy;
use ironhub_api::wire;
use ironhub_cluster::ReplicaId;
use ironhub_domain::ids::NodeId;
use ironhub_peer::join::{Grant, JoinRequest, Refusal};
use ironhub_peer::{ClusterPort, Handler, PortConfig};
use tokio::sync::watch;

use super::identity::NodeFile;
use crate::links::{NodeReplies, ask_all};
use crate::node::keys::secrets;
use crate::node::peers::calls::{GetReport, Report};
use crate::node::peers::handler::NodeCall;

/// The time for connecting to a node, and for its answer.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// Connects to the other members with the identity of the stopped node in `dir`.
pub(super) async fn fetch_reports(
    dir: &Path,
    node_file: &NodeFile,
) -> anyhow::Result<NodeReplies<Report>> {
    let members = node_file.members();
    let others = members.nodes.keys().copied().filter(|node| *node != node_file.node_id).collect();
    let members = watch::Sender::new(Arc::new(members));
    let secrets = watch::Sender::new(Arc::new(secrets::read(dir)?));
    let config = PortConfig {
        identity: node_file.identity()?,
        secrets: secrets.subscribe(),
        members: members.subscribe(),
        // The others must keep the real address.
        address: String::new(),
        join: Vec::new(),
        program: env!("CARGO_PKG_VERSION").into(),
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = ClusterPort::start(listener, config, Arc::new(StoppedNode))?;
    let peers = &port.peers();
    let reports = ask_all(others, |node| async move {
        let call = wire::encode(&GetReport {}).into();
        anyhow::Ok(wire::decode(peers.call(node, GetReport::METHOD, call, REPORT_TIME).await?)?)
    });
    let mut reports: NodeReplies<Report> = reports.await;
    let unknown = list_unknown(&reports, node_file.node_id).into_iter();
    let reason = "it has joined since this node stopped; run this node once while the system partition has a leader";
    reports.missing.extend(unknown.map(|node| MissingNode { node, reason: reason.into() }));
    Ok(reports)
}

/// The members that the running nodes know, and this one does not.
fn list_unknown(reports: &NodeReplies<Report>, own: NodeId) -> BTreeSet<NodeId> {
    let replicas = reports.replies.values().flat_map(|report| &report.replicas);
    let members = replicas.flat_map(|replica| replica.voters.iter().chain(&replica.learners));
    let is_known = |node: &NodeId| {
        *node == own
            || reports.replies.contains_key(node)
            || reports.missing.iter().any(|missing| missing.node == *node)
    };
    members.map(|member| ReplicaId(*member).node()).filter(|node| !is_known(node)).collect()
}

/// Returns the reason why a partition should not continue with this copy: another one leads, or may have writes that this one lacks.
pub(super) fn find_objection(own: &PartitionCopy, reports: &NodeReplies<Report>) -> Option<String> {
    let &PartitionCopy { name, index, term, .. } = own;
    let mut copies = reports
        .replies
        .iter()
        .filter_map(|(node, report)| Some((node, report.find_replica(name)?)));
    if let Some((node, _)) = copies.clone().find(|(_, copy)| copy.lead.is_some()) {
        return Some(format!(
            "partition {name} needs no recovery, because node {node} leads it; start this node"
        ));
    }
    let intact = copies.clone().filter(|(_, copy)| !copy.failed);
    let newest = intact.map(|(node, copy)| ((copy.last_term, copy.last_index), node)).max();
    if let Some((_, node)) = newest.filter(|(position, _)| *position > (term, index)) {
        return Some(format!(
            "node {node} has a newer copy of partition {name}; recover the partition there"
        ));
    }
    if let Some((node, _)) = reports.replies.iter().find(|(_, report)| report.starting) {
        return Some(format!(
            "node {node} is starting, and may have a copy of partition {name}; try again"
        ));
    }
    // Any copy is better than none.
    let failed = copies.find(|(_, copy)| copy.failed).map(|(node, _)| *node);
    let silent =
        reports.missing.iter().map(|missing| missing.node).find(|node| own.nodes.contains(node));
    failed.or(silent).filter(|_| index == 0).map(|node| {
        format!("node {node} may have a usable copy of partition {name}; try the recovery there, or add --force if that copy is lost")
    })
}

/// Refuses all calls.
struct StoppedNode;

#[async_trait]
impl Handler for StoppedNode {
    async fn call(&self, _: NodeId, _: &str, _: Bytes) -> Result<Bytes, String> {
        Err("this node does not run".into())
    }

    async fn admit(&self, _: JoinRequest) -> Result<Grant, Refusal> {
        Err(Refusal::NotLeader(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::peers::calls::{LeadReport, ReplicaReport};

    #[test]
    fn nodes_that_have_joined_since_the_stop_are_noticed() {
        let [own, running, silent, new] = [1, 2, 3, 4].map(NodeId);
        let voters = [own, silent, new].map(|node| ReplicaId::new(node, 7).0).into();
        let replicas = vec![ReplicaReport { voters, ..ReplicaReport::default() }];
        let reports = NodeReplies {
            replies: [(running, Report { replicas, ..Report::default() })].into(),
            missing: vec![MissingNode { node: silent, reason: String::new() }],
        };
        assert_eq!(list_unknown(&reports, own), [new].into());
    }

    #[test]
    fn a_recovery_needs_the_best_copy() {
        let at = |last_term, last_index| ReplicaReport {
            last_term,
            last_index,
            ..ReplicaReport::default()
        };
        let with = |copy| Some(Report { replicas: vec![copy], ..Report::default() });
        let failed = with(ReplicaReport { failed: true, ..at(0, 0) });
        let leading = with(ReplicaReport { lead: Some(LeadReport::default()), ..at(4, 50) });
        for ((term, index), other, is_refused) in [
            ((4, 50), with(at(4, 50)), false),
            ((4, 50), with(at(4, 51)), true),
            ((4, 50), with(at(5, 20)), true),
            ((4, 50), with(at(3, 90)), false),
            ((4, 50), leading, true),
            ((4, 50), Some(Report { starting: true, ..Report::default() }), true),
            ((4, 50), failed.clone(), false),
            ((4, 50), None, false),
            ((0, 0), with(at(0, 0)), false),
            ((0, 0), failed, true),
            ((0, 0), None, true),
        ] {
            let node = NodeId(2);
            let own = PartitionCopy { term, index, nodes: vec![node], ..PartitionCopy::default() };
            let reports = NodeReplies {
                replies: other.iter().map(|report| (node, report.clone())).collect(),
                missing: Vec::from_iter(
                    other.is_none().then(|| MissingNode { node, reason: String::new() }),
                ),
            };
            assert_eq!(
                find_objection(&own, &reports).is_some(),
                is_refused,
                "{own:?} and {other:?}"
            );
        }
    }
}
