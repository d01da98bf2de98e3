//! The answers of the admin listener: whether the node is ready, and the state of the cluster
//! (docs/operations/cluster.md describes the JSON).

use std::collections::{BTreeMap, BTreeSet};

use ironhub_api::replies::cluster::{
    ClusterStatus, MoveCause, MoveState, Moves, NodeState, NodeStatus, PartitionStatus, Readiness,
};
use ironhub_cluster::ReplicaId;
use ironhub_cluster::partition::GroupStatus;
use ironhub_cluster::placement::REPLICAS;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::PartitionLayout;

use super::{doubling, warnings};
use crate::node::members::membership::NodeEntry;
use crate::node::peers::calls::{LeadReport, Report};
use crate::node::replicas::planner::find_removal_step;
use crate::node::replicas::survey::{PartitionSurvey, Survey};
use crate::node::replicas::table::PlacementTable;

/// The state of the hub: all nodes with their reports, and all partitions.
pub(crate) fn cluster(
    is_ready: bool,
    survey: &Survey<'_>,
    table: &PlacementTable,
    moves: Moves,
    layout: Option<&PartitionLayout>,
) -> ClusterStatus {
    let partitions = survey
        .partitions
        .iter()
        .map(|partition| describe_partition(partition, survey.reports, table));
    let mut status = ClusterStatus {
        hub: if is_ready { Readiness::Ready } else { Readiness::Starting },
        version: survey.membership.version,
        partitions: partitions.collect(),
        moves,
        ..ClusterStatus::default()
    };
    status.nodes = survey
        .membership
        .nodes
        .iter()
        .map(|(id, entry)| describe_node(*id, entry, survey, table, &status))
        .collect();
    status.doubling = layout.and_then(|layout| doubling::describe(layout, &status));
    status.warnings = warnings::list(&status);
    status
}

fn describe_node(
    id: NodeId,
    entry: &NodeEntry,
    survey: &Survey<'_>,
    table: &PlacementTable,
    hub: &ClusterStatus,
) -> NodeStatus {
    let held = hub.partitions[1..].iter().filter(|partition| partition.replicas.contains(&id));
    let removal = entry.is_leaving.then(|| {
        if survey.membership.is_closing(id) {
            return "it is closing its connections".into();
        }
        find_removal_step(survey, table, id)
            .unwrap_or_else(|| "it waits a few seconds for uploads that may be running".into())
    });
    let down = NodeStatus {
        id,
        address: host(&entry.address).into(),
        zone: entry.zone.clone(),
        draining: entry.draining,
        stop_turn: Some(entry.stop_turn).filter(|turn| *turn > 0),
        leaders: hub.partitions.iter().filter(|partition| partition.leader == Some(id)).count(),
        replicas: held.clone().count(),
        bytes: held.map(|partition| partition.bytes).sum(),
        replaced: entry.is_replaced,
        removal,
        ..NodeStatus::default()
    };
    let Some(report) = survey.reports.get(&id) else { return down };
    let fetching_files = survey.membership.nodes.len() > 1 && report.is_fetching_files;
    NodeStatus {
        host: Some(report.host.clone()),
        state: if entry.is_leaving {
            NodeState::Leaving
        } else if entry.draining || report.stopping {
            NodeState::Draining
        } else if fetching_files || entry.is_replaced || !has_share(id, survey, hub) {
            NodeState::Joining
        } else {
            NodeState::Up
        },
        // 0 is before all turns.
        stop_turn: if report.stopping { Some(0) } else { down.stop_turn },
        version: Some(report.version.clone()),
        connections: report.connections,
        bytes: down.bytes + report.file_bytes,
        room_bytes: survey.room(id).unwrap_or(0),
        unreachable: report.unreachable.iter().copied().collect(),
        loses_large_packets: report.loses_large_packets.iter().copied().collect(),
        fetching_files: fetching_files
            || survey.membership.nodes.len() > REPLICAS && report.file_layout != survey.file_layout,
        missing_files: report.missing_files,
        lost_files: report.lost_files,
        ..down
    }
}

/// Whether a node has all replicas that it should have, apart from those that it takes over from a leaving or lost node.
fn has_share(node: NodeId, survey: &Survey<'_>, hub: &ClusterStatus) -> bool {
    let mut incoming = hub
        .moves
        .replicas
        .iter()
        .filter(|planned| planned.to == Some(node) && planned.state != MoveState::Blocked);
    let has_all = survey.partitions.iter().zip(&hub.partitions).all(|(partition, status)| {
        let must_vote = status.wanted.len() >= REPLICAS && status.wanted.contains(&node);
        // Only a leader lists the learners.
        let is_unknown = partition.newest().is_none() || !must_vote && partition.lead().is_none();
        is_unknown || !is_expected(status, node) || partition.has_member_on(node, !must_vote)
    });
    has_all
        && incoming.all(|planned| matches!(planned.cause, MoveCause::Repair | MoveCause::Removal))
}

/// Whether a partition counts on a replica on this node. It does not while the replica moves there or away.
pub(super) fn is_expected(partition: &PartitionStatus, node: NodeId) -> bool {
    let is_placed = partition.replicas.contains(&node) || partition.replicas.len() < REPLICAS;
    partition.name == PartitionId::System || partition.wanted.contains(&node) && is_placed
}

fn node_ids(replicas: &[ReplicaId]) -> BTreeSet<NodeId> {
    replicas.iter().map(|replica| replica.node()).collect()
}

/// The report of this node about a partition, if it leads it.
pub(crate) fn report_lead(
    status: &GroupStatus,
    measure: impl FnOnce() -> (u64, u64),
) -> Option<LeadReport> {
    let behind = status.lag.iter().filter(|(_, lag)| lag.is_none_or(|lag| lag > LAG_MAX));
    let behind = behind.map(|(replica, _)| *replica).chain(status.unsettled.iter().copied());
    let successors = status.lag.iter().filter(|(replica, lag)| {
        status.members.voters.contains(replica) && lag.is_some_and(|lag| lag <= LEADER_LAG_MAX)
    });
    status.leadership.leading.then(measure).map(|(devices, bytes)| LeadReport {
        devices,
        bytes,
        successors: successors.map(|(replica, _)| replica.node()).collect(),
        behind: node_ids(&behind.collect::<Vec<_>>()).into_iter().collect(),
        is_changing: !status.members.outgoing.is_empty() || !status.unsettled.is_empty(),
    })
}

fn describe_partition(
    partition: &PartitionSurvey<'_>,
    reports: &BTreeMap<NodeId, Report>,
    table: &PlacementTable,
) -> PartitionStatus {
    let name = partition.id;
    let lead = partition.lead().map(|(_, lead)| lead);
    let failed = partition.replicas.iter().filter(|(_, replica)| replica.failed);
    let wanted = BTreeSet::from_iter(table.wanted(name).iter().copied());
    PartitionStatus {
        name,
        id: name.index(),
        event_partition: name.number().map(|number| number.to_string()),
        leader: partition.leader(),
        replicas: partition.voters(),
        learners: partition.learners(),
        wanted: if wanted.is_empty() { partition.voters() } else { wanted },
        bytes: lead.map_or(0, |lead| lead.bytes),
        devices: lead.map_or(0, |lead| lead.devices),
        behind: lead.iter().flat_map(|lead| &lead.behind).copied().collect(),
        changing: lead.is_some_and(|lead| is_changing(lead, reports)),
        damaged: failed
            .clone()
            .filter(|(_, replica)| replica.partly_damaged)
            .map(|(node, _)| *node)
            .collect(),
        failed: failed.map(|(node, _)| *node).collect(),
        term: partition.newest().map_or(0, |newest| newest.term),
        applied_index: partition.newest().map_or(0, |newest| newest.applied),
    }
}

/// Whether a running node has yet to confirm the last change of the replicas. A new leader has no confirmation from a node that
/// is down, however old the change is.
fn is_changing(lead: &LeadReport, reports: &BTreeMap<NodeId, Report>) -> bool {
    lead.is_changing && lead.behind.iter().any(|node| reports.contains_key(node))
}

/// Enters the present leaders and terms. A new leader of the system partition has to start its work first.
pub(crate) fn update_leaders(
    cluster: &mut ClusterStatus,
    partitions: &[(PartitionId, GroupStatus)],
) {
    for (known, (partition, status)) in cluster.partitions.iter_mut().zip(partitions) {
        let leader = status.leadership.leader;
        // A replica without a vote notices the end of a leader only when there is a new one.
        let is_newer = leader.is_none()
            && has_vote(status)
            && status.replica.is_some_and(|replica| known.wanted.contains(&replica.node()))
            || known.term < status.leadership.term;
        if known.name == *partition && is_newer {
            if *partition == PartitionId::System && known.leader != leader {
                cluster.hub = Readiness::Starting;
            }
            known.leader = leader;
            known.term = known.term.max(status.leadership.term);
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

/// Whether the replica on this node runs, and votes as far as it knows.
pub(crate) fn has_vote(status: &GroupStatus) -> bool {
    status.replica.is_some_and(|replica| status.members.voters.contains(&replica))
}

/// Whether at most one replica of this node has not caught up, and has no vote: it is damaged, or replaces a damaged one. Replicas
/// with a vote must catch up, because the other nodes may be restarted next.
fn misses_one_replica(partitions: &[(PartitionId, GroupStatus)]) -> bool {
    let mut missing =
        partitions.iter().map(|(_, status)| status).filter(|status| !has_caught_up(status));
    !missing.next().is_some_and(has_vote) && missing.next().is_none()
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
    } else if !has_contact
        && system.is_none_or(|status| {
            status.leadership.leader.is_none()
                || is_served && status.members.voters.len() > 1 && !has_vote(status)
        })
    {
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
    use ironhub_cluster::partition::{Leadership, Membership as Replicas};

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
    fn the_status_has_the_leader_of_the_newest_term() {
        let name = PartitionId::Device(0);
        let cached =
            PartitionStatus { name, leader: Some(NodeId(3)), term: 8, ..Default::default() };
        for ((leader, term), expected) in [((2, 9), (2, 9)), ((3, 10), (3, 10)), ((2, 7), (3, 8))] {
            let mut cluster =
                ClusterStatus { partitions: vec![cached.clone()], ..Default::default() };
            let mut own = led_by(Some(leader));
            own.leadership.term = term;
            update_leaders(&mut cluster, &[(name, own)]);
            let shown = &cluster.partitions[0];
            assert_eq!((shown.leader.unwrap().0, shown.term), expected);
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
                report_lead(&status, || (0, 0)).unwrap().successors,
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
        for (running, expected) in [(&[1, 2][..], false), (&[1, 2, 3], true)] {
            let reports = running.iter().map(|node| (NodeId(*node), Report::default())).collect();
            assert_eq!(is_changing(&report_lead(&status, || (0, 0)).unwrap(), &reports), expected);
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
