//! The answers of the admin listener: whether the node is ready, and the state of the cluster
//! (docs/operations/cluster.md describes the JSON).

use std::collections::{BTreeMap, BTreeSet};

use ironhub_api::replies::cluster::{
    ClusterStatus, NodeState, NodeStatus, PartitionStatus, Readiness,
};
use ironhub_cluster::ReplicaId;
use ironhub_cluster::partition::{GroupStatus, Membership as Replicas};
use ironhub_domain::ids::{NodeId, PartitionId};

use crate::node::members::membership::{Membership, NODES_MAX, NodeEntry};
use crate::node::peers::calls::{LeadReport, Report};

/// The state of the hub as its leader knows it: all nodes with their reports, and all partitions.
pub(crate) fn cluster(
    is_ready: bool,
    membership: &Membership,
    reports: &BTreeMap<NodeId, Report>,
    partitions: &[(PartitionId, GroupStatus)],
) -> ClusterStatus {
    let nodes = membership.nodes.iter().map(|(id, entry)| {
        let report = reports.get(id);
        let is_copying =
            membership.nodes.len() > 1 && report.is_some_and(|report| report.is_fetching_files);
        NodeStatus {
            id: *id,
            address: host(&entry.address).into(),
            zone: entry.zone.clone(),
            host: report.map(|report| report.host.clone()),
            state: match state(*id, entry, report, membership, partitions) {
                NodeState::Up if is_copying => NodeState::Joining,
                state => state,
            },
            draining: entry.draining,
            // 0 is before all turns.
            stop_turn: match report {
                Some(report) if report.stopping => Some(0),
                _ => Some(entry.stop_turn).filter(|turn| *turn > 0),
            },
            version: report.map(|report| report.version.clone()),
            connections: report.map_or(0, |report| report.connections),
            leaders: partitions
                .iter()
                .filter(|(_, status)| status.leadership.leader == Some(*id))
                .count(),
            unreachable: report.iter().flat_map(|report| &report.unreachable).copied().collect(),
            loses_large_packets: report
                .iter()
                .flat_map(|report| &report.loses_large_packets)
                .copied()
                .collect(),
            missing_files: report.map_or(0, |report| report.missing_files),
            lost_files: report.map_or(0, |report| report.lost_files),
        }
    });
    ClusterStatus {
        hub: if is_ready { Readiness::Ready } else { Readiness::Starting },
        lowest_version: membership.lowest_version,
        nodes: nodes.collect::<Vec<_>>(),
        partitions: partitions.iter().map(|status| describe_partition(status, reports)).collect(),
    }
}

fn state(
    id: NodeId,
    entry: &NodeEntry,
    report: Option<&Report>,
    membership: &Membership,
    partitions: &[(PartitionId, GroupStatus)],
) -> NodeState {
    let Some(report) = report else { return NodeState::Down };
    let reported: BTreeSet<u64> = report.replicas.iter().map(|own| own.replica).collect();
    let has_all_places = partitions.iter().all(|(_, status)| {
        // The leader does not know the replicas of a partition if its own one has stopped.
        status.members.voters.is_empty()
            || has_replica(id, &reported, &status.members.voters)
            || membership.nodes.len() < NODES_MAX
                && has_replica(id, &reported, &status.members.learners)
    });
    if entry.draining || report.stopping {
        NodeState::Draining
    } else if has_all_places {
        NodeState::Up
    } else {
        NodeState::Joining
    }
}

/// Whether the node reports one of these replicas.
fn has_replica(node: NodeId, reported: &BTreeSet<u64>, replicas: &[ReplicaId]) -> bool {
    replicas.iter().any(|replica| replica.node() == node && reported.contains(&replica.0))
}

fn node_ids(replicas: &[ReplicaId]) -> BTreeSet<NodeId> {
    replicas.iter().map(|replica| replica.node()).collect()
}

/// The report of this node about a partition, if it leads it.
pub(crate) fn report_lead(partition: PartitionId, status: &GroupStatus) -> Option<LeadReport> {
    let behind = status.lag.iter().filter(|(_, lag)| lag.is_none_or(|lag| lag > LAG_MAX));
    let behind = behind.map(|(replica, _)| *replica).chain(status.unsettled.iter().copied());
    let successors = status.lag.iter().filter(|(replica, lag)| {
        status.members.voters.contains(replica) && lag.is_some_and(|lag| lag <= LEADER_LAG_MAX)
    });
    status.leadership.leading.then(|| LeadReport {
        partition,
        term: status.leadership.term,
        successors: successors.map(|(replica, _)| replica.node()).collect(),
        behind: node_ids(&behind.collect::<Vec<_>>()).into_iter().collect(),
        is_changing: !status.members.outgoing.is_empty() || !status.unsettled.is_empty(),
    })
}

/// The node that leads a partition, with its report. `status` is that of the replica on this node.
pub(crate) fn find_lead<'r>(
    reports: &'r BTreeMap<NodeId, Report>,
    partition: PartitionId,
    status: &GroupStatus,
) -> Option<(NodeId, &'r LeadReport)> {
    let leads =
        reports.iter().filter_map(|(node, report)| Some((*node, report.find_lead(partition)?)));
    let leads = leads.filter(|(_, lead)| lead.term >= status.leadership.term);
    leads.max_by_key(|(_, lead)| lead.term)
}

fn describe_partition(
    (partition, status): &(PartitionId, GroupStatus),
    reports: &BTreeMap<NodeId, Report>,
) -> PartitionStatus {
    let Replicas { voters, learners, outgoing } = &*status.members;
    let own = report_lead(*partition, status);
    let lead = find_lead(reports, *partition, status);
    let leader = lead.map(|(node, _)| node).or(status.leadership.leader);
    let lead = own.as_ref().or(lead.map(|(_, lead)| lead));
    let failed = reports.iter().filter(|(_, report)| {
        report.find_replica(*partition).is_some_and(|replica| replica.failed)
    });
    PartitionStatus {
        name: *partition,
        id: partition.index(),
        event_partition: partition.number().map(|number| number.to_string()),
        leader,
        replicas: node_ids(voters),
        learners: node_ids(learners),
        behind: lead.iter().flat_map(|lead| &lead.behind).copied().collect(),
        changing: !outgoing.is_empty() || lead.is_some_and(|lead| is_changing(lead, reports)),
        failed: failed.map(|(node, _)| *node).collect(),
        term: lead.map_or(status.leadership.term, |lead| lead.term),
        applied_index: status.applied,
    }
}

/// Whether a running node has yet to confirm the last change of the replicas. A new leader has no confirmation from a node that
/// is down, however old the change is.
fn is_changing(lead: &LeadReport, reports: &BTreeMap<NodeId, Report>) -> bool {
    lead.is_changing && lead.behind.iter().any(|node| reports.contains_key(node))
}

/// Enters the present leaders. A new leader of the system partition has to start its work first.
pub(crate) fn update_leaders(
    cluster: &mut ClusterStatus,
    partitions: &[(PartitionId, GroupStatus)],
) {
    for (known, (partition, status)) in cluster.partitions.iter_mut().zip(partitions) {
        let leader = status.leadership.leader;
        // A replica without a vote notices the end of a leader only when there is a new one.
        let is_newer = leader.is_none() && status.replica.is_some() && status.failure.is_none()
            || known.term < status.leadership.term;
        if known.name == *partition && known.leader != leader && is_newer {
            known.leader = leader;
            known.term = status.leadership.term;
            if *partition == PartitionId::System {
                cluster.hub = Readiness::Starting;
            }
        }
    }
    for node in &mut cluster.nodes {
        node.leaders =
            cluster.partitions.iter().filter(|partition| partition.leader == Some(node.id)).count();
    }
}

/// Reports in the log that the only copy of a partition is damaged. Returns whether there is such a partition.
pub(crate) fn report_lost_data(partitions: &[(PartitionId, GroupStatus)]) -> bool {
    let mut has_lost_data = false;
    for (partition, status) in partitions {
        if status.failure.as_ref().is_some_and(|failure| failure.needs_replacement()) {
            has_lost_data = true;
            tracing::error!(
                %partition,
                "the data of this partition is damaged, and no other node has a copy: restore the data directory from a backup"
            );
        }
    }
    has_lost_data
}

/// Whether a replica has applied all that it knows to be committed.
pub(crate) fn has_caught_up(status: &GroupStatus) -> bool {
    status.leadership.leader.is_some() && !status.fetching && status.applied >= status.committed
}

/// Whether at most one replica of this node has not caught up, and has no vote: it is damaged, or replaces a damaged one. Replicas
/// with a vote must catch up, because the other nodes may be restarted next.
fn misses_one_replica(partitions: &[(PartitionId, GroupStatus)]) -> bool {
    let mut missing =
        partitions.iter().map(|(_, status)| status).filter(|status| !has_caught_up(status));
    let has_vote = missing.next().is_some_and(|status| {
        status.replica.is_some_and(|replica| status.members.voters.contains(&replica))
    });
    !has_vote && missing.next().is_none()
}

/// Entries that a new leader may lack. It gets them within a moment, in which the partition accepts no writes.
const LEADER_LAG_MAX: u64 = 64;
/// Entries that a replica may lack and still count as up to date.
const LAG_MAX: u64 = 1000;

/// The host of `HOST:PORT`.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// The reasons for which a node is not ready. `is_served` says whether a hub accepted clients through this node since its
/// start. A node that `has_contact` with the majority stays ready during an election.
pub(crate) fn not_ready(
    partitions: &[(PartitionId, GroupStatus)],
    has_caught_up: bool,
    is_served: bool,
    is_stopping: bool,
    has_contact: bool,
) -> Vec<String> {
    let mut reasons = Vec::new();
    if is_stopping {
        reasons.push("the node is stopping".to_owned());
    }
    let system = partitions.first().map(|(_, status)| status);
    if let Some(failure) = system.and_then(|status| status.failure.as_deref()) {
        reasons.push(format!("partition system has stopped on this node: {failure}"));
    } else if !has_contact && system.is_none_or(|status| status.leadership.leader.is_none()) {
        reasons.push(
            "no contact with a majority of the nodes: partition system has no leader".to_owned(),
        );
    }
    if !has_caught_up && !misses_one_replica(partitions) {
        reasons.push("the replicas of this node have not caught up yet".to_owned());
    }
    if reasons.is_empty() && !is_served {
        reasons.push("the hub is starting".to_owned());
    }
    reasons
}

#[cfg(test)]
mod tests {
    use ironhub_cluster::partition::Leadership;

    use super::*;

    fn led_by(leader: Option<u64>) -> GroupStatus {
        let leadership = Leadership { leader: leader.map(NodeId), ..Leadership::default() };
        GroupStatus { leadership, ..GroupStatus::default() }
    }

    fn behind(has_vote: bool) -> GroupStatus {
        let replica = ReplicaId::first(NodeId(2));
        let voters = if has_vote { vec![replica] } else { Vec::new() };
        GroupStatus {
            replica: Some(replica),
            members: Replicas { voters, ..Replicas::default() }.into(),
            committed: 5,
            ..led_by(Some(1))
        }
    }

    #[test]
    fn a_node_waits_for_its_votes_but_not_for_one_damaged_replica() {
        let good = || led_by(Some(1));
        for (partitions, is_ready) in [
            (vec![good(), good(), led_by(None)], true),
            (vec![good(), good(), behind(false)], true),
            (vec![good(), good(), behind(true)], false),
            (vec![good(), behind(false), behind(false)], false),
        ] {
            let partitions: Vec<_> = PartitionId::all(2).zip(partitions).collect();
            let reasons = not_ready(&partitions, false, true, false, false);
            assert_eq!(reasons.is_empty(), is_ready, "{partitions:?}: {reasons:?}");
        }
    }

    #[test]
    fn a_node_that_lags_or_is_silent_cannot_take_over() {
        let [second, third] = [2, 3].map(|node| ReplicaId::first(NodeId(node)));
        for (lag, successors) in [(Some(0), &[2, 3][..]), (Some(65), &[2]), (None, &[2])] {
            let mut status =
                GroupStatus { lag: vec![(second, Some(3)), (third, lag)], ..led_by(Some(1)) };
            status.leadership.leading = true;
            status.members = Replicas { voters: vec![second, third], ..Replicas::default() }.into();
            assert_eq!(
                report_lead(PartitionId::System, &status).unwrap().successors,
                Vec::from_iter(successors.iter().copied().map(NodeId)),
                "{lag:?}"
            );
        }
    }

    #[test]
    fn a_node_that_is_down_does_not_make_replicas_look_changing() {
        let mut status = led_by(Some(1));
        status.leadership.leading = true;
        status.unsettled = vec![ReplicaId::first(NodeId(3))];
        for (running, is_changing) in [(&[1, 2][..], false), (&[1, 2, 3], true)] {
            let reports = running.iter().map(|node| (NodeId(*node), Report::default())).collect();
            assert_eq!(
                describe_partition(&(PartitionId::Device(0), status.clone()), &reports).changing,
                is_changing
            );
        }
    }

    #[test]
    fn trouble_in_one_partition_does_not_make_a_node_unready() {
        for (system, other, has_caught_up, is_stopping, is_ready) in [
            (Some(1), Some(1), true, false, true),
            (Some(1), None, true, false, true),
            (None, Some(1), true, false, false),
            (Some(1), Some(1), true, true, false),
        ] {
            let partitions =
                [(PartitionId::System, led_by(system)), (PartitionId::Device(0), led_by(other))];
            let reasons = not_ready(&partitions, has_caught_up, true, is_stopping, false);
            assert_eq!(reasons.is_empty(), is_ready, "{system:?}, {other:?}: {reasons:?}");
        }
    }
}
