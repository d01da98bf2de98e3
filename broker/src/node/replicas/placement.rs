//! Gives each partition the replicas that the [table](PlacementTable) wants. [`reconcile`](placement::reconcile) has the rules.
//!
//! The system leader creates and deletes replicas, because only it can assign serial numbers. The leader of each partition decides
//! about its members, because only it knows them for certain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::future::join_all;
use ironhub_cluster::ReplicaId;
use ironhub_cluster::partition::MemberChange;
use ironhub_cluster::placement::{self, Action, NodeReplica, REPLICAS, ReplicaState};
use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};

use super::balancer::Balancer;
use super::survey::{PartitionSurvey, Survey};
use super::table::PlacementTable;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::{ChangeReplicas, Reconcile, ReplicaReport, WantedReplicas};
use crate::partition::Partition;

/// One step of all partitions towards their wanted replicas. Only on the system leader.
pub(crate) async fn reconcile(
    cluster: &Cluster,
    survey: &Survey<'_>,
    table: &PlacementTable,
    balancer: &mut Balancer,
) -> Result<(), HubError> {
    let mut steps: BTreeMap<NodeId, Vec<WantedReplicas>> = BTreeMap::new();
    let mut new = Vec::new();
    for partition in &survey.partitions {
        let Some(mut wanted) = find_difference(survey, partition, table.wanted(partition.id))
        else {
            continue;
        };
        let is_wanted = |node| wanted.voters.contains(node) || wanted.standby.contains(node);
        let missing =
            wanted.replicas.iter().filter(|(node, replica)| replica.is_none() && is_wanted(node));
        new.extend(missing.map(|(node, _)| (*node, partition.id)));
        if let Some((leader, lead)) = partition.lead() {
            // A leader that moves with its replica takes its sessions along, too.
            if !wanted.voters.contains(&leader) {
                wanted.successor =
                    wanted.successor.filter(|_| balancer.take_turn(lead.devices, Instant::now()));
            }
            steps.entry(leader).or_default().push(wanted);
        }
    }
    let steps = steps.into_iter().map(|(leader, partitions)| {
        cluster.call(leader, Reconcile { version: table.version, partitions })
    });
    let mut orders: BTreeMap<NodeId, ChangeReplicas> = BTreeMap::new();
    // The next round repeats a step that has failed.
    for (partition, replica) in join_all(steps).await.into_iter().flatten().flatten() {
        orders.entry(ReplicaId(replica).node()).or_default().destroy.push((partition, replica));
    }
    if !new.is_empty() {
        // One number is enough: it only has to be new for each partition and node.
        let serial = cluster.members().assign_serial().await?;
        for (node, partition) in new {
            orders
                .entry(node)
                .or_default()
                .create
                .push((partition, ReplicaId::new(node, serial).0));
        }
    }
    let calls = orders.into_iter().map(|(node, order)| async move {
        if let Err(error) = cluster.call(node, order).await {
            tracing::info!(node = node.0, %error, "replicas not changed yet");
        }
    });
    join_all(calls).await;
    Ok(())
}

/// Returns `None` if a partition has exactly the wanted replicas, and all of them are intact.
fn find_difference(
    survey: &Survey<'_>,
    partition: &PartitionSurvey<'_>,
    voters: &[NodeId],
) -> Option<WantedReplicas> {
    let all =
        survey.membership.nodes.keys().copied().filter(|_| partition.id == PartitionId::System);
    let standby = Vec::from_iter(all.filter(|node| !voters.contains(node)));
    let wanted = BTreeSet::from_iter(voters.iter().chain(&standby).copied());
    let members = &partition.voters() | &partition.learners();
    let mut nodes = &wanted | &members;
    nodes.extend(partition.replicas.keys());
    nodes.retain(|node| survey.reports.get(node).is_some_and(|report| !report.starting));
    let is_settled = members == wanted
        // Otherwise a learner waits to replace a lost voter on its own node.
        && partition.voters().is_disjoint(&partition.learners())
        && (voters.len() < REPLICAS || partition.voters().iter().eq(voters))
        && nodes.iter().all(|node| partition.has_member_on(*node, true))
        && partition.replicas.values().all(|replica| !replica.failed);
    (!is_settled && !voters.is_empty()).then(|| WantedReplicas {
        partition: partition.id,
        term: partition.newest().map_or(0, |newest| newest.term),
        voters: voters.to_vec(),
        standby,
        successor: find_successor(survey, partition, voters),
        replicas: nodes
            .into_iter()
            .map(|node| (node, partition.replicas.get(&node).copied().cloned()))
            .collect(),
    })
}

/// A node that would refuse the lead must not be offered it, because each attempt pauses the partition.
pub(crate) fn find_successor(
    survey: &Survey<'_>,
    partition: &PartitionSurvey<'_>,
    voters: &[NodeId],
) -> Option<NodeId> {
    let successors = partition.list_successors();
    let current = successors.iter().filter(|node| voters.contains(node));
    // A hub whose disks are all full can gain room only by moves.
    let mut staying = voters.iter().filter(|node| partition.has_member_on(**node, false));
    let are_all_full = staying.all(|node| survey.reports[node].refuses_telemetry);
    let fit = current.filter_map(|node| {
        let report = survey.reports.get(node)?;
        let is_willing = report.has_hub
            && !report.is_reluctant
            && !report.stopping
            && (are_all_full || !report.refuses_telemetry);
        let led = report.replicas.iter().filter(|replica| replica.lead.is_some()).count();
        (is_willing && !partition.replicas.get(node)?.failed).then_some((
            report.unreachable.len(),
            led,
            *node,
        ))
    });
    fit.min().map(|(.., node)| node)
}

/// Changes the members of partitions that this node leads. Returns the replicas that must be deleted.
pub(crate) fn take_step(
    cluster: &Cluster,
    call: &Reconcile,
) -> anyhow::Result<Vec<(PartitionId, u64)>> {
    let known =
        PlacementTable::load(&**cluster.replicas().store()).map_or(0, |(table, _)| table.version);
    anyhow::ensure!(call.version >= known, "an old plan would undo a move");
    let mut unused = Vec::new();
    for wanted in &call.partitions {
        let partition = cluster.replicas().partition(wanted.partition)?;
        // Read after the reports: an older status would not know a new member, and delete it.
        let status = partition.status();
        if status.leadership.term != wanted.term {
            continue;
        }
        let replicas = wanted.replicas.iter().map(|(node, replica)| NodeReplica {
            node: *node,
            replica: replica.as_ref().map(to_state),
        });
        for action in placement::reconcile(
            &status,
            &wanted.voters,
            &wanted.standby,
            &Vec::from_iter(replicas),
        ) {
            match action {
                Action::Create(_) => {}
                Action::Destroy(replica) => unused.push((wanted.partition, replica.0)),
                Action::ChangeMembers(changes) => {
                    drop(tokio::spawn(change(partition.clone(), changes)))
                }
                Action::TransferLeader(_) => {
                    wanted.successor.map_or(Ok(()), |to| partition.transfer_leader(to))?
                }
            }
        }
    }
    Ok(unused)
}

fn to_state(report: &ReplicaReport) -> ReplicaState {
    ReplicaState {
        id: ReplicaId(report.replica),
        is_empty: report.empty,
        is_damaged: report.damaged,
        is_partly_damaged: report.partly_damaged,
    }
}

async fn change(partition: Partition, changes: Vec<MemberChange>) {
    tracing::info!(partition = %partition.id(), ?changes, "changing the replicas of a partition");
    if let Err(error) = partition.change_membership(changes).await {
        tracing::info!(partition = %partition.id(), %error, "replicas not changed yet");
    }
}
