//! The handles of all partitions, including those of later doublings.

use std::sync::Arc;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::PerPartition;

use super::Partition;

/// The partitions of this node, whether it has a replica of them or not. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Partitions {
    system: Partition,
    all: Arc<PerPartition<Partition>>,
}

impl Partitions {
    pub(crate) fn new(system: Partition) -> Self {
        Self { system, all: Arc::default() }
    }

    pub(crate) fn system(&self) -> &Partition {
        &self.system
    }

    pub(crate) fn get(&self, id: PartitionId) -> &Partition {
        self.all.get_or_init(id, || self.system.sibling(id))
    }
}
