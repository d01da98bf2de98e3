//! Moves leaders between the nodes. It runs on the leader of the system partition, and
//! [`balance`](ironhub_cluster::placement::balance) has the rules.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ironhub_cluster::placement::{Lead, Move, MoveReason, NodeCondition, balance};
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::DoublingPhase;

use super::survey::Survey;
use super::table::PlacementTable;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::{Report, TransferLeader};
use crate::node::rounds::ROUND;
use crate::{clock, metrics};

/// Time for which a node must be fit before it gets leaders only to even out the load: when it is new, when it has returned,
/// and after trouble with its disk.
const NEW_TIME: Duration = Duration::from_secs(2);
const RETURN_TIME: Duration = Duration::from_secs(10);
const DISK_TIME: Duration = Duration::from_secs(30);
/// Time in which the hub starts on a node. Until then the node keeps the partitions that have elected it.
const START_TIME: Duration = Duration::from_secs(2);

/// The devices whose leader moves in one second only to even out the load. Each session costs its nodes about 0.1 ms.
const DEVICES_PER_SECOND: f64 = 5_000.0;

#[derive(Default)]
pub(crate) struct Balancer {
    /// The history of each node, since this one leads.
    nodes: BTreeMap<NodeId, History>,
    /// When the sessions should have followed the leaders that were moved.
    busy_until: Option<Instant>,
    /// The last known leader of each partition.
    leaders: BTreeMap<PartitionId, NodeId>,
}

#[derive(Default)]
struct History {
    was_fit: bool,
    /// A node learns of the end of its draining a moment later. That must not look like a bad disk.
    was_draining: bool,
    /// When it counts as steady, if it stays fit.
    steady_at: Option<Instant>,
    /// Since when it answers without a hub.
    idle_since: Option<Instant>,
}

impl Balancer {
    /// Whether a partition with this many devices may move now.
    pub(super) fn take_turn(&mut self, devices: u64, now: Instant) -> bool {
        let is_due = self.busy_until <= Some(now + ROUND);
        if is_due {
            self.count_move(devices, now);
        }
        is_due
    }

    fn count_move(&mut self, devices: u64, now: Instant) {
        let start = self.busy_until.map_or(now, |until| until.max(now));
        self.busy_until =
            Some(start + Duration::from_secs_f64(devices as f64 / DEVICES_PER_SECOND));
    }

    /// After a failover, sessions reach their new leaders before these move again.
    fn count_failovers(&mut self, survey: &Survey<'_>, now: Instant) {
        for partition in &survey.partitions {
            if let Some((leader, lead)) = partition.lead()
                && let Some(former) = self.leaders.insert(partition.id, leader)
                && former != leader
                && !survey.reports.contains_key(&former)
            {
                self.count_move(lead.devices, now);
            }
        }
    }

    /// Plans and starts the next moves.
    pub(crate) async fn step(
        &mut self,
        cluster: &Cluster,
        survey: &Survey<'_>,
        table: &PlacementTable,
    ) {
        let Survey { membership, reports, partitions, .. } = survey;
        self.nodes.retain(|node, _| membership.nodes.contains_key(node));
        let now = Instant::now();
        self.count_failovers(survey, now);
        let nodes = membership.nodes.iter().filter_map(|(node, entry)| {
            let history = self.nodes.entry(*node).or_default();
            history.observe(*node, reports.get(node), entry.draining || entry.is_leaving, now)
        });
        let nodes: Vec<NodeCondition> = nodes.collect();
        let leads = partitions.iter().filter_map(|partition| {
            let (leader, _) = partition.lead()?;
            let id = partition.id;
            let mut successors = partition.list_successors();
            // A replica that is moving away would hand the partition back.
            successors.retain(|node| table.wanted(id).contains(node));
            Some(Lead {
                group: id.group(),
                leader,
                successors,
                pin: membership.find_pin(id, clock::now()),
            })
        });
        let leads: Vec<Lead> = leads.collect();
        let mut moves = balance(&nodes, &leads);
        // A move would discard the copy of a split, for which the devices have waited.
        let status = cluster.overview().latest();
        let is_splitting = status
            .doubling
            .as_ref()
            .is_some_and(|doubling| doubling.phase == DoublingPhase::Splitting);
        moves.retain(|planned| !is_splitting || planned.reason != MoveReason::Balance);
        // Last, because this node plans no more afterwards.
        moves.sort_by_key(|planned| planned.group.partition() == PartitionId::System);
        for Move { group, from, to, reason } in moves {
            let partition = group.partition();
            if reason == MoveReason::Balance
                && !self.take_turn(
                    partitions[partition.index()].lead().map_or(0, |(_, lead)| lead.devices),
                    now,
                )
            {
                continue;
            }
            tracing::debug!(
                %partition,
                from = from.0,
                to = to.0,
                ?reason,
                "moving a leader"
            );
            match cluster.call(from, TransferLeader { partition, to }).await {
                Ok(()) => metrics::leaders::count_move(reason),
                // The next round tries again.
                Err(error) => return tracing::debug!(error, "the leader has not moved"),
            }
        }
    }
}

impl History {
    /// Returns `None` for a node that must neither get nor lose leaders.
    fn observe(
        &mut self,
        node: NodeId,
        report: Option<&Report>,
        is_draining: bool,
        now: Instant,
    ) -> Option<NodeCondition> {
        let is_reluctant =
            report.is_some_and(|report| report.is_reluctant || report.refuses_telemetry);
        let is_willing =
            report.is_some_and(|report| !is_draining && !report.stopping && !is_reluctant);
        let can_lead = is_willing && report.is_some_and(|report| report.has_hub);
        let is_drained = std::mem::replace(&mut self.was_draining, is_draining) || is_draining;
        let wait = match report {
            _ if can_lead => self.steady_at.is_none().then_some(NEW_TIME),
            Some(report) if is_reluctant && !is_drained && !report.stopping => Some(DISK_TIME),
            _ => Some(if self.was_fit { RETURN_TIME } else { NEW_TIME }),
        };
        self.steady_at = self.steady_at.max(wait.map(|wait| now + wait));
        self.was_fit |= can_lead;
        self.idle_since = (is_willing && !can_lead).then(|| self.idle_since.unwrap_or(now));
        let report =
            report.filter(|_| self.idle_since.is_none_or(|since| now - since >= START_TIME))?;
        Some(NodeCondition {
            node,
            can_lead,
            is_steady: self.steady_at <= Some(now),
            unsteady: report.unsteady.clone(),
            unreachable: report.unreachable.clone(),
        })
    }
}

/// Lets this node lead in spite of a slow disk while it is the bridge between nodes that cannot reach each other. Takes
/// the previous result, and returns whether it is such a bridge.
pub(crate) fn update_bridge(cluster: &Cluster, was_bridge: bool) -> bool {
    if !was_bridge && !cluster.replicas().statuses().iter().any(|(_, status)| status.reluctant) {
        return false;
    }
    let reachable = cluster.neighbors().list_steady(Some(true));
    let is_bridge =
        cluster.overview().summary().unreachable.iter().any(|node| reachable.contains(node));
    if cluster.replicas().set_bridge(is_bridge) { is_bridge } else { was_bridge }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_waits_longer_for_leaders_the_worse_its_trouble_was() {
        let fit = Report { has_hub: true, ..Report::default() };
        let bad_disk = Report { is_reluctant: true, ..fit.clone() };
        let mut history = History::default();
        let mut now = Instant::now();
        for (trouble, wait) in [(None, NEW_TIME), (None, RETURN_TIME), (Some(&bad_disk), DISK_TIME)]
        {
            assert!(
                history
                    .observe(NodeId(1), trouble, false, now)
                    .is_none_or(|condition| !condition.can_lead)
            );
            let mut is_steady =
                |at| history.observe(NodeId(1), Some(&fit), false, at).unwrap().is_steady;
            assert!(!is_steady(now + wait / 2));
            now += wait;
            assert!(is_steady(now));
        }
    }

    #[test]
    fn a_node_keeps_its_leaders_while_its_hub_starts() {
        let mut history = History::default();
        let now = Instant::now();
        let mut observe = |at| history.observe(NodeId(1), Some(&Report::default()), false, at);
        assert_eq!(observe(now), None);
        assert!(!observe(now + START_TIME).unwrap().can_lead);
    }
}
