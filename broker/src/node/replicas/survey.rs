//! One round of reports from all nodes, arranged by partition. It needs no replica of a device partition on this node.

use std::collections::{BTreeMap, BTreeSet};

use ironhub_cluster::ReplicaId;
use ironhub_domain::ids::{NodeId, PartitionId};

use crate::node::members::membership::Membership;
use crate::node::peers::calls::{LeadReport, ReplicaReport, Report};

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
