//! The wanted nodes of all partitions: a document in the system partition, which only the [planner](super::planner) changes.

use ironhub_cluster::storage::StateStore;
use ironhub_domain::ids::{NodeId, PartitionId};
use serde::{Deserialize, Serialize};

use crate::node::members::membership::load_document;

/// Id of the document.
pub(crate) const DOCUMENT: &str = "placement";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlacementTable {
    /// Increases with each change.
    pub(crate) version: u64,
    /// The voters of each partition, the system partition first. All other nodes are learners of the system partition.
    pub(crate) voters: Vec<Vec<NodeId>>,
    /// The active nodes that have got their share.
    pub(crate) settled: Vec<NodeId>,
}

impl PlacementTable {
    /// The table that this node has applied, with its ETag. It is empty until the first plan is stored.
    pub(crate) fn load(store: &dyn StateStore) -> anyhow::Result<(Self, Option<String>)> {
        let (table, etag) = load_document(store, DOCUMENT)?.unzip();
        Ok((table.unwrap_or_default(), etag))
    }

    pub(crate) fn wanted(&self, partition: PartitionId) -> &[NodeId] {
        self.voters.get(partition.index()).map_or(&[], Vec::as_slice)
    }
}
