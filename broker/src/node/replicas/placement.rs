//! Gives every node a replica of every partition. [`reconcile`](placement::reconcile) has the rules.

use std::collections::BTreeMap;

use ironhub_cluster::ReplicaId;
use ironhub_cluster::partition::{GroupStatus, MemberChange};
use ironhub_cluster::placement::{self, Action, NodeReplica, ReplicaState};
use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};

use crate::node::cluster::Cluster;
use crate::node::members::membership::Membership;
use crate::node::peers::calls::{ChangeReplicas, Report};
use crate::partition::Partition;

/// The replicas of one partition on the nodes that have started.
fn replicas(reports: &BTreeMap<NodeId, Report>, partition: PartitionId) -> Vec<NodeReplica> {
    let started = reports.iter().filter(|(_, report)| !report.starting);
    let replicas = started.map(|(node, report)| {
        let replica = report.find_replica(partition).map(|own| ReplicaState {
            id: ReplicaId(own.replica),
            is_empty: own.empty,
            is_damaged: own.damaged,
            is_partly_damaged: own.partly_damaged,
        });
        NodeReplica { node: *node, replica }
    });
    replicas.collect()
}

/// One step towards the wanted replicas of the partitions that this node leads. The leader of the system partition also creates the
/// missing replicas of all partitions, because only it can assign serial numbers.
pub(crate) async fn reconcile(
    cluster: &Cluster,
    membership: &Membership,
    reports: &BTreeMap<NodeId, Report>,
    statuses: &[(PartitionId, GroupStatus)],
) -> Result<(), HubError> {
    let leads_system = statuses.first().is_some_and(|(_, system)| system.leadership.leading);
    let wanted: Vec<NodeId> = membership.nodes.keys().copied().collect();
    let mut orders: BTreeMap<NodeId, ChangeReplicas> = BTreeMap::new();
    let mut new = Vec::new();
    for (partition, status) in statuses {
        let replicas = replicas(reports, *partition);
        if leads_system {
            let missing = replicas.iter().filter(|node| node.replica.is_none());
            new.extend(missing.map(|missing| (missing.node, *partition)));
        }
        for action in placement::reconcile(status, &wanted, &replicas) {
            match action {
                Action::Create(_) => {}
                Action::Destroy(replica) => {
                    orders.entry(replica.node()).or_default().destroy(*partition, replica);
                }
                Action::ChangeMembers(changes) => {
                    tracing::info!(%partition, ?changes, "changing the replicas of a partition");
                    actix_rt::spawn(change(cluster.replicas().partition(*partition)?, changes));
                }
                Action::TransferLeader(to) => {
                    cluster.replicas().partition(*partition)?.transfer_leader(to)?;
                }
            }
        }
    }
    if !new.is_empty() {
        // One number is enough: it only has to be new for each partition and node.
        let mut serial = 0;
        cluster
            .members()
            .change::<HubError>(|membership| {
                serial = membership.serial();
                Ok(true)
            })
            .await?;
        for (node, partition) in new {
            orders.entry(node).or_default().create(partition, ReplicaId::new(node, serial));
        }
    }
    for (node, order) in orders {
        if let Err(error) = cluster.call(node, order).await {
            tracing::info!(node = node.0, %error, "replicas not changed yet");
        }
    }
    Ok(())
}

async fn change(partition: Partition, changes: Vec<MemberChange>) {
    if let Err(error) = partition.change_membership(changes).await {
        tracing::info!(partition = %partition.id(), %error, "replicas not changed yet");
    }
}
