//! One round of reports from all nodes, arranged by partition. It needs no replica of a device partition on this node.

use std::collections::{BTreeMap, BTreeSet};

use ironhub_cluster::ReplicaId;
use ironhub_domain::ids::{NodeId, PartitionId};

use crate::node::members::membership::Membership;
use crate::node::peers::calls::{LeadReport, ReplicaReport, Report};

/// Entries that a successor may have left to apply. This also allows for the different times of the reports.
const UNAPPLIED_MAX: u64 = 512;

/// The condition of a hub.
pub(crate) struct Survey<'a> {
    pub(crate) membership: &'a Membership,
    /// The nodes without a report count as down.
    pub(crate) reports: &'a BTreeMap<NodeId, Report>,
    /// The fingerprint of the present layout of files.
    pub(crate) file_layout: u64,
    /// The system partition comes first.
    pub(crate) partitions: Vec<PartitionSurvey<'a>>,
}

/// The replicas of a partition on the running nodes, including those that were removed from it.
pub(crate) struct PartitionSurvey<'a> {
    pub(crate) id: PartitionId,
    pub(crate) replicas: BTreeMap<NodeId, &'a ReplicaReport>,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(
        membership: &'a Membership,
        reports: &'a BTreeMap<NodeId, Report>,
        device_partitions: u32,
    ) -> Self {
        let mut partitions = Vec::from_iter(
            PartitionId::all(device_partitions)
                .map(|id| PartitionSurvey { id, replicas: BTreeMap::new() }),
        );
        for (node, report) in reports {
            for replica in &report.replicas {
                if let Some(partition) = partitions.get_mut(replica.partition.index()) {
                    partition.replicas.insert(*node, replica);
                }
            }
        }
        Self {
            membership,
            file_layout: membership.file_layout().fingerprint(),
            reports,
            partitions,
        }
    }

    /// The bytes of further replicas that a running node can take, including those that it is fetching. A fifth of its space stays
    /// for the growth of the data.
    pub(crate) fn room(&self, node: NodeId) -> Option<u64> {
        let report = self.reports.get(&node)?;
        let fetched: u64 = report.replicas.iter().map(|replica| replica.fetched_bytes).sum();
        Some(u64::try_from(report.file_room).unwrap_or(0) / 5 * 4 + fetched)
    }
}

impl<'a> PartitionSurvey<'a> {
    /// The replica that knows the partition best: that of the leader, if there is one.
    pub(crate) fn newest(&self) -> Option<&'a ReplicaReport> {
        let informed = self.replicas.values().copied().filter(|replica| !replica.voters.is_empty());
        informed.max_by_key(|replica| (replica.term, replica.lead.is_some(), replica.applied))
    }

    /// The node that leads, with its report.
    pub(crate) fn lead(&self) -> Option<(NodeId, &'a LeadReport)> {
        let newest = self.newest()?;
        Some((ReplicaId(newest.replica).node(), newest.lead.as_ref()?))
    }

    /// The nodes that could take the lead at once.
    ///
    /// The leader knows only which entries they have stored. A node that has returned can need many more seconds to apply them, and would
    /// answer nothing as a leader until then. A damaged replica would hand the partition back.
    pub(crate) fn list_successors(&self) -> Vec<NodeId> {
        let Some((newest, (_, lead))) = self.newest().zip(self.lead()) else { return Vec::new() };
        let ready = lead.successors.iter().copied().filter(|node| {
            self.replicas
                .get(node)
                .is_some_and(|own| !own.failed && own.applied + UNAPPLIED_MAX >= newest.applied)
        });
        ready.collect()
    }

    /// Like [`Self::lead`], but also a leader that has not reported. A learner notices the end of a leader only when there is a new one.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let newest = self.newest()?;
        let mut voters = self.replicas.values().filter(|replica| {
            replica.term == newest.term && newest.voters.contains(&replica.replica)
        });
        voters.find_map(|replica| replica.leader)
    }

    /// Empty if no replica runs.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.newest().map(|newest| list_nodes(&newest.voters)).unwrap_or_default()
    }

    pub(crate) fn learners(&self) -> BTreeSet<NodeId> {
        self.newest().map(|newest| list_nodes(&newest.learners)).unwrap_or_default()
    }

    /// Whether a node has the replica that the partition lists as a voter, or else as a learner if that `may_learn`.
    pub(crate) fn has_member_on(&self, node: NodeId, may_learn: bool) -> bool {
        self.newest().zip(self.replicas.get(&node)).is_some_and(|(newest, own)| {
            newest.voters.contains(&own.replica)
                || may_learn && newest.learners.contains(&own.replica)
        })
    }
}

fn list_nodes(replicas: &[u64]) -> BTreeSet<NodeId> {
    replicas.iter().map(|replica| ReplicaId(*replica).node()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_is_intact_and_has_applied_its_log() {
        let lead = LeadReport { successors: vec![NodeId(2)], ..LeadReport::default() };
        let leader = ReplicaReport {
            applied: 20_000,
            voters: vec![1, 2],
            lead: Some(lead),
            ..ReplicaReport::default()
        };
        for (applied, failed, count) in
            [(19_990, false, 1), (20_010, false, 1), (20_000, true, 0), (5_000, false, 0)]
        {
            let follower = ReplicaReport { applied, failed, ..ReplicaReport::default() };
            let replicas = BTreeMap::from([(NodeId(1), &leader), (NodeId(2), &follower)]);
            let partition = PartitionSurvey { id: PartitionId::Device(0), replicas };
            assert_eq!(partition.list_successors().len(), count, "{applied} {failed}");
        }
    }
}
