//! Begins and cancels the removal of nodes, on the system leader. `replicas/planner.rs` carries it out.

use std::collections::{BTreeMap, BTreeSet};

use ironhub_api::replies::cluster::Removal;
use ironhub_cluster::placement::{NodeRole, REPLICAS, plan};
use ironhub_domain::HubError;
use ironhub_domain::ids::NodeId;

use crate::frontends::http::Resize;
use crate::node::cluster::Cluster;
use crate::node::members::membership::Membership;
use crate::node::peers::calls::Report;
use crate::node::replicas::planner::{list_nodes, list_partitions};
use crate::node::replicas::survey::Survey;
use crate::node::replicas::table::PlacementTable;
use crate::node::{internal_error, refuse};

/// Each change can be repeated.
pub(super) async fn apply(cluster: &Cluster, change: Resize) -> Result<Removal, HubError> {
    let (known, _) = cluster.members().load().map_err(internal_error)?.ok_or(HubError::Busy)?;
    let facts = Facts {
        reports: cluster.reports(&known).await,
        table: PlacementTable::load(&**cluster.replicas().store()).map_err(internal_error)?.0,
        file_bytes: cluster.files().report().hub_bytes,
        partitions: cluster.replicas().device_partitions(),
    };
    let mut leaving = Vec::new();
    let stored = cluster.members().change::<HubError>(|hub| {
        let before = hub.clone();
        leaving = facts.apply(hub, change)?;
        Ok(*hub != before)
    });
    let returning = stored.await?.list_returning();
    Ok(Removal { leaving, returning })
}

/// The state of the hub on which a decision depends.
struct Facts {
    reports: BTreeMap<NodeId, Report>,
    table: PlacementTable,
    partitions: u32,
    /// The size of one copy of all files.
    file_bytes: u64,
}

impl Facts {
    /// Returns the nodes that the change removes.
    fn apply(&self, hub: &mut Membership, change: Resize) -> Result<Vec<NodeId>, HubError> {
        match change {
            Resize::Remove { node, .. }
                if !hub.nodes.contains_key(&node) && hub.removed.contains_key(&node) =>
            {
                Ok(vec![node])
            }
            Resize::Remove { node, .. } | Resize::Keep(node) if !hub.nodes.contains_key(&node) => {
                refuse(format!("the hub has no node {node}"))
            }
            Resize::Remove { node, force: true } if !self.reports.contains_key(&node) => {
                self.remove_lost(hub, node)
            }
            Resize::Remove { node, .. } => self.begin_removal(hub, vec![node]),
            Resize::Keep(node) if hub.is_closing(node) => refuse(format!(
                "node {node} is already deleting its data; add it again as a new node"
            )),
            Resize::Keep(node) => {
                keep(hub, node);
                Ok(Vec::new())
            }
            Resize::To { last, force } => {
                let zones = count_zones(hub).min(REPLICAS);
                let (staying, leaving): (Vec<NodeId>, _) =
                    hub.nodes.keys().partition(|node| **node <= last);
                staying.into_iter().for_each(|node| keep(hub, node));
                hub.allow_returns(last);
                let leaving = self.begin_removal(hub, leaving)?;
                if count_zones(hub) < zones && !force {
                    return refuse(format!(
                        "the nodes up to {last} are not in {zones} zones; choose a higher number, or add --force"
                    ));
                }
                Ok(leaving)
            }
            Resize::PauseMoves(is_paused) => {
                hub.are_moves_paused = is_paused;
                Ok(Vec::new())
            }
        }
    }

    fn begin_removal(
        &self,
        hub: &mut Membership,
        nodes: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, HubError> {
        let entries =
            hub.nodes.iter_mut().filter(|(node, entry)| nodes.contains(node) && !entry.is_leaving);
        let entries = Vec::from_iter(entries);
        if entries.is_empty() {
            return Ok(nodes);
        }
        entries.into_iter().for_each(|(_, entry)| entry.is_leaving = true);
        let left = hub.nodes.values().filter(|entry| entry.role() == NodeRole::Active).count();
        if left < REPLICAS {
            return refuse(format!(
                "the hub needs {REPLICAS} nodes, and {left} would remain; add another node first. `ironhub node remove --force` works only for a node that is down"
            ));
        }
        let survey = Survey::new(hub, &self.reports, self.partitions);
        let share = |nodes: usize| self.file_bytes * REPLICAS as u64 / nodes as u64;
        let further_files = share(left) - share(hub.nodes.len());
        let mut planned = list_nodes(&survey, &self.table);
        for node in planned.iter_mut().filter(|node| node.role == NodeRole::Active) {
            let Some(room) = node.room.checked_sub(further_files) else {
                return refuse(format!(
                    "node {} has no room for its new share of the files; add disk space",
                    node.id
                ));
            };
            node.room = room;
        }
        let targets = plan(&planned, &list_partitions(&survey, &self.table));
        match targets.iter().filter(|nodes| nodes.len() < REPLICAS).count() {
            0 => Ok(nodes),
            count => refuse(format!(
                "the remaining nodes have no room for {count} partitions; add disk space, or shorten the retention"
            )),
        }
    }

    /// If the node returns, it deletes its data. So no partition may depend on it.
    fn remove_lost(&self, hub: &mut Membership, node: NodeId) -> Result<Vec<NodeId>, HubError> {
        for partition in Survey::new(hub, &self.reports, self.partitions).partitions {
            let (id, voters) = (partition.id, partition.voters());
            if !voters.contains(&node) && !self.table.wanted(id).contains(&node) {
                continue;
            }
            let intact = voters.iter().filter(|voter| {
                partition.has_member_on(**voter, false) && !partition.replicas[voter].failed
            });
            if 2 * intact.count() <= voters.len() {
                return refuse(format!(
                    "partition {id} has no majority without node {node}; start its other nodes, or run `ironhub cluster recover --partition {id}` first"
                ));
            }
            // During a change of the voters, the former ones need a majority, too. Only a leader proves it.
            partition.lead().ok_or(HubError::NoLeader { partition: id })?;
        }
        hub.remove(node);
        Ok(vec![node])
    }
}

/// Cancels the removal of a node, unless it is too late.
fn keep(hub: &mut Membership, node: NodeId) {
    let is_closing = hub.is_closing(node);
    hub.nodes.entry(node).and_modify(|entry| entry.is_leaving = is_closing);
}

fn count_zones(hub: &Membership) -> usize {
    let active = hub.nodes.values().filter(|entry| entry.role() == NodeRole::Active);
    BTreeSet::from_iter(active.map(|entry| &entry.zone)).len()
}

#[cfg(test)]
mod tests {
    use ironhub_cluster::ReplicaId;
    use ironhub_domain::ids::PartitionId;

    use super::*;
    use crate::node::peers::calls::{LeadReport, ReplicaReport};

    #[test]
    fn a_forced_removal_needs_a_leader_and_a_majority_of_intact_replicas() {
        let voters = [1, 2, 3].map(|node| ReplicaId::first(NodeId(node)).0);
        for (has_leader, has_failed, is_removed) in
            [(true, false, true), (true, true, false), (false, false, false)]
        {
            let report = |replica, lead: bool, failed| {
                let (partition, lead) = (PartitionId::System, lead.then(LeadReport::default));
                let copy = ReplicaReport {
                    partition,
                    replica,
                    lead,
                    failed,
                    voters: voters.into(),
                    ..Default::default()
                };
                (ReplicaId(replica).node(), Report { replicas: vec![copy], ..Report::default() })
            };
            let reports =
                [report(voters[1], has_leader, false), report(voters[2], false, has_failed)].into();
            let facts =
                Facts { reports, table: PlacementTable::default(), partitions: 0, file_bytes: 0 };
            let mut hub = Membership::of_founder(NodeId(1), String::new(), String::new());
            assert_eq!(facts.remove_lost(&mut hub, NodeId(1)).is_ok(), is_removed);
        }
    }
}
