//! Changes the [table](PlacementTable) when nodes join, leave or are lost. It runs on the system leader, and
//! [`plan`] and [`schedule`] have the rules.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ironhub_api::replies::cluster::NodeState;
use ironhub_cluster::placement::{
    Holds, NodeRole, PlannedNode, PlannedPartition, REPLICAS, ReplicaMove, find_lost, plan,
    plan_system, schedule,
};
use ironhub_domain::HubError;
use ironhub_domain::blob::file::FileLayout;
use ironhub_domain::ids::{NodeId, PartitionId};

use super::survey::{PartitionSurvey, Survey};
use super::table::{DOCUMENT, PlacementTable};
use crate::node::admin::overview::Summary;
use crate::node::cluster::Cluster;
use crate::node::members::membership::{Membership, store_document};

/// Time after a change of the nodes in which no replica moves for balance, because nodes often join one after the other.
const SETTLE_TIME: Duration = Duration::from_secs(30);
/// The same in a hub with less than [`SMALL_HUB_BYTES`], in which a needless move costs nothing.
const SMALL_SETTLE_TIME: Duration = Duration::from_secs(2);
const SMALL_HUB_BYTES: u64 = 100 << 20;
/// Interval between plans while the nodes stay the same. Free disk space may have changed.
const PLAN_EVERY: Duration = Duration::from_secs(10);
/// Time for which a voter of the system partition may be down.
const SYSTEM_VOTER_SECONDS: u64 = 30;
/// Time for which a replaced node must run before it gets replicas again.
const RETURN_SECONDS: u64 = 30;
/// Time after a change of the nodes in which none is dismissed. An upload that had just reached a leaving node is committed
/// within it, and its new nodes notice that they miss it.
const UPLOAD_TIME: Duration = Duration::from_secs(10);
/// Time in which a dismissed node closes its connections. One whose disk hangs never learns of its dismissal.
const CLOSING_TIME: Duration = Duration::from_secs(60);

/// The memory of the planner.
#[derive(Default)]
pub(crate) struct Planner {
    /// Whether each node answers, and since when.
    presence: BTreeMap<NodeId, (bool, Instant)>,
    /// Since when each dismissed node is closing.
    closing: BTreeMap<NodeId, Instant>,
    /// The nodes with their zones and hosts, and since when they are the same.
    layout: Option<(FileLayout, Instant)>,
    /// The nodes that each device partition should have in the end, and when this was planned or last made progress.
    targets: Option<(Vec<Vec<NodeId>>, Instant)>,
}

impl Planner {
    /// Call it in each round in which this node does not lead. It keeps only the times since which nodes are down, so that a change of
    /// the leader does not postpone their replacement.
    pub(crate) fn follow(&mut self, summary: &Summary, now: Instant) {
        let down = summary.unusual.iter().filter(|(_, state)| **state == NodeState::Down);
        let presence = down.filter_map(|(node, _)| match self.presence.get(node) {
            Some(&(false, since)) => Some((*node, (false, since))),
            // Without a leader, this node itself may be cut off.
            _ => summary.has_leader.then_some((*node, (false, now))),
        });
        *self = Self { presence: presence.collect(), ..Self::default() };
    }

    /// Starts and cancels moves. Changes `table` only after it is stored. Returns the moves that remain. Only `visible`
    /// device partitions can have data.
    pub(crate) async fn step(
        &mut self,
        cluster: &Cluster,
        survey: &Survey<'_>,
        (table, etag): &mut (PlacementTable, Option<String>),
        visible: usize,
    ) -> anyhow::Result<Vec<ReplicaMove>> {
        let now = Instant::now();
        let nodes = self.observe_nodes(survey, table, now);
        let mut partitions = list_partitions(survey, table);
        // The node that has created a partition has no claim to it.
        for (partition, found) in partitions.iter_mut().zip(&survey.partitions[1..]).skip(visible) {
            (partition.voters, partition.wanted) = (Vec::new(), table.wanted(found.id).to_vec());
        }
        self.targets.take_if(|_| visible < partitions.len());
        let layout = survey.membership.file_layout();
        let has_changed = self.layout.take_if(|(known, _)| *known != layout).is_some();
        let (_, changed) = *self.layout.get_or_insert((layout, now));
        // A plan that makes progress stays, because a new one from halfway can need more moves.
        let mut receivers = partitions
            .iter()
            .flat_map(|partition| {
                let new = partition.wanted.iter().filter(|node| !partition.voters.contains(node));
                new.map(|node| survey.room(*node) >= Some(partition.bytes))
            })
            .peekable();
        let is_running = receivers.peek().is_some() && receivers.all(|has_room| has_room);
        if let Some((_, confirmed)) = self.targets.as_mut().filter(|_| is_running) {
            *confirmed = now;
        }
        let targets = match self.targets.take().filter(|(targets, planned)| {
            targets.len() == partitions.len() && !has_changed && now - *planned < PLAN_EVERY
        }) {
            Some(targets) => targets,
            None => {
                let (nodes, partitions) = (nodes.clone(), partitions.clone());
                (
                    tokio::task::spawn_blocking(move || plan_all(&nodes, &partitions, visible))
                        .await?,
                    now,
                )
            }
        };
        let is_small =
            partitions.iter().map(|partition| partition.bytes).sum::<u64>() < SMALL_HUB_BYTES;
        let is_settling = now - changed < if is_small { SMALL_SETTLE_TIME } else { SETTLE_TIME };
        let holds = Holds { is_paused: survey.membership.are_moves_paused, is_settling };
        let moves = schedule(&nodes, &mut partitions, &self.targets.insert(targets).0, holds);
        let mut voters =
            vec![plan_system(&nodes, table.wanted(PartitionId::System), SYSTEM_VOTER_SECONDS)];
        voters.extend(partitions.into_iter().map(|partition| partition.wanted));
        let settled = nodes.iter().filter(|node| {
            node.role == NodeRole::Active
                && (!node.is_new || moves.is_empty() && voters == table.voters)
        });
        let settled = Vec::from_iter(settled.map(|node| node.id));
        if voters != table.voters || settled != table.settled {
            let next = PlacementTable { version: table.version + 1, voters, settled };
            store_document(&cluster.replicas().system()?, DOCUMENT, &next, etag.take()).await?;
            *table = next;
        }
        self.advance_nodes(cluster, survey, table, &nodes).await?;
        Ok(moves)
    }

    fn observe_nodes(
        &mut self,
        survey: &Survey<'_>,
        table: &PlacementTable,
        now: Instant,
    ) -> Vec<PlannedNode> {
        self.presence.retain(|node, (was_up, _)| {
            survey.membership.nodes.contains_key(node)
                && *was_up == survey.reports.contains_key(node)
        });
        let mut nodes = list_nodes(survey, table);
        for node in &mut nodes {
            let (is_up, since) = *self
                .presence
                .entry(node.id)
                .or_insert((survey.reports.contains_key(&node.id), now));
            node.down_seconds = (!is_up).then(|| (now - since).as_secs());
        }
        nodes
    }

    /// Replaces lost nodes, takes back those that have returned, and ends removals.
    async fn advance_nodes(
        &mut self,
        cluster: &Cluster,
        survey: &Survey<'_>,
        table: &PlacementTable,
        nodes: &[PlannedNode],
    ) -> Result<(), HubError> {
        let patience = cluster.overview().settings().replace_after_seconds;
        let lost = find_lost(nodes, patience);
        let may_dismiss =
            self.layout.as_ref().is_some_and(|(_, changed)| changed.elapsed() >= UPLOAD_TIME);
        self.closing.retain(|node, _| survey.membership.is_closing(*node));
        let mut changes = Vec::new();
        for (&node, entry) in &survey.membership.nodes {
            let (is_up, since) = self.presence[&node];
            let change = if survey.membership.is_closing(node) {
                let is_late =
                    self.closing.entry(node).or_insert_with(Instant::now).elapsed() >= CLOSING_TIME;
                (!is_up || is_late).then_some(NodeChange::Removed)
            } else if entry.is_leaving
                && may_dismiss
                && find_removal_step(survey, table, node).is_none()
            {
                Some(NodeChange::Dismissed)
            } else if entry.is_replaced && is_up {
                (since.elapsed().as_secs() >= RETURN_SECONDS.min(patience))
                    .then_some(NodeChange::Returned)
            } else {
                (lost == Some(node)).then_some(NodeChange::Replaced)
            };
            changes.extend(change.map(|change| (node, change)));
        }
        if changes.is_empty() {
            return Ok(());
        }
        let change = cluster.members().change::<HubError>(|membership| {
            // The operator may have cancelled a removal since the reports.
            let is_current = membership.nodes == survey.membership.nodes;
            changes
                .into_iter()
                .filter(|_| is_current)
                .for_each(|(node, change)| change.apply(membership, node));
            Ok(is_current)
        });
        change.await.map(drop)
    }
}

#[derive(Clone, Copy)]
enum NodeChange {
    Replaced,
    Returned,
    Dismissed,
    Removed,
}

impl NodeChange {
    fn apply(self, membership: &mut Membership, id: NodeId) {
        let Some(entry) = membership.nodes.get_mut(&id) else { return };
        let node = id.0;
        match self {
            Self::Replaced => {
                tracing::warn!(
                    node,
                    "a node has been down for too long; rebuilding its replicas and files on other nodes"
                );
                entry.is_replaced = true;
            }
            Self::Returned => {
                tracing::info!(node, "a replaced node has returned, and gets replicas again");
                entry.is_replaced = false;
            }
            Self::Dismissed => membership.dismiss(id),
            Self::Removed => {
                tracing::info!(node, "node removed from the hub");
                membership.remove(id);
            }
        }
    }
}

/// The partitions after the `visible` ones avoid nodes that are down, because their doubling would have to wait.
fn plan_all(
    nodes: &[PlannedNode],
    partitions: &[PlannedPartition],
    visible: usize,
) -> Vec<Vec<NodeId>> {
    let mut targets = plan(nodes, partitions);
    let running = Vec::from_iter(
        nodes
            .iter()
            .filter(|node| node.role == NodeRole::Active && node.down_seconds.is_none())
            .cloned(),
    );
    if visible < partitions.len()
        && running.len() >= REPLICAS
        && nodes.iter().any(|node| node.down_seconds.is_some())
    {
        targets.splice(visible.., plan(&running, &partitions[visible..]));
    }
    targets
}

/// The members as the input of a plan, without the time for which they are down.
pub(crate) fn list_nodes(survey: &Survey<'_>, table: &PlacementTable) -> Vec<PlannedNode> {
    let has_choice = survey.membership.nodes.len() > REPLICAS;
    let nodes = survey.membership.nodes.iter().map(|(id, entry)| PlannedNode {
        id: *id,
        zone: entry.zone.clone(),
        host: entry.host.clone(),
        role: entry.role(),
        is_new: !table.settled.contains(id),
        down_seconds: None,
        room: survey.room(*id).filter(|_| has_choice).unwrap_or(u64::MAX),
    });
    nodes.collect()
}

/// The device partitions as the input of a plan.
pub(crate) fn list_partitions(
    survey: &Survey<'_>,
    table: &PlacementTable,
) -> Vec<PlannedPartition> {
    let partitions = survey.partitions[1..].iter().map(|partition| {
        let (wanted, voters) =
            (table.wanted(partition.id).to_vec(), Vec::from_iter(partition.voters()));
        let (leader, lead) = partition.lead().unzip();
        PlannedPartition {
            wanted: if wanted.is_empty() { voters.clone() } else { wanted.clone() },
            voters: if voters.is_empty() { wanted } else { voters },
            leader,
            bytes: lead.map_or(0, |lead| lead.bytes),
        }
    });
    partitions.collect()
}

/// The reason for which the hub still needs a leaving node.
pub(crate) fn find_removal_step(
    survey: &Survey<'_>,
    table: &PlacementTable,
    node: NodeId,
) -> Option<String> {
    let has_data = survey
        .reports
        .get(&node)
        .is_some_and(|report| report.starting || report.replicas.len() > 1);
    let needed = survey.partitions.iter().filter(|partition| {
        table.wanted(partition.id).contains(&node) || partition.voters().contains(&node)
    });
    if let count @ 1.. = needed.count() {
        return Some(format!("{count} of its replicas have yet to move"));
    }
    let mut staying =
        survey.membership.nodes.iter().filter(|(_, entry)| entry.role() == NodeRole::Active);
    if let Some((down, _)) = staying.clone().find(|(other, _)| !survey.reports.contains_key(other))
    {
        return Some(format!(
            "node {down} is down, and may need its files; start node {down}, or remove it too"
        ));
    }
    // Only a leader knows that the last change of the voters is complete, and on the disks of their majority.
    let is_open = |partition: &&PartitionSurvey<'_>| {
        partition.lead().is_none_or(|(_, lead)| lead.is_changing)
    };
    if let Some(partition) = survey.partitions.iter().find(is_open) {
        return Some(format!(
            "partition {} has no leader, or is changing its replicas",
            partition.id
        ));
    } else if has_data {
        return Some("it is deleting its replicas".into());
    }
    staying.find_map(|(other, _)| match survey.reports.get(other)? {
        report if report.lost_files > 0 && !survey.reports.contains_key(&node) => Some(format!(
            "it may have the only copies of some files; start it, or give them up with `ironhub node remove {node} --force`"
        )),
        report if report.missing_files > 0 => Some(format!(
            "node {other} has yet to fetch {} files, and has room for {} MB",
            report.missing_files,
            report.file_room.max(0) / 1_000_000
        )),
        report => (report.file_layout != survey.file_layout)
            .then(|| format!("node {other} is looking for the files that it must fetch")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_remembers_since_when_the_leader_misses_a_node() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut planner = Planner::default();
        for (now, has_leader, state, since) in [
            (0, false, NodeState::Down, None),
            (1, true, NodeState::Down, Some(1)),
            (2, false, NodeState::Down, Some(1)),
            (3, true, NodeState::Down, Some(1)),
            (4, true, NodeState::Draining, None),
            (5, true, NodeState::Down, Some(5)),
        ] {
            let unusual = BTreeMap::from([(NodeId(4), state)]);
            planner.follow(&Summary { has_leader, unusual, ..Summary::default() }, at(now));
            let expected = since.map(|since| (false, at(since)));
            assert_eq!(planner.presence.get(&NodeId(4)), expected.as_ref(), "after {now} s");
        }
    }
}
