//! A table with an entry for each partition. It needs no lock, although a hub can get more partitions while it runs.

use std::sync::OnceLock;

use crate::ids::PartitionId;
use crate::limits::PARTITIONS_MAX;

/// Creates each entry at its first use. The id must [exist](PartitionId::exists) in a hub with [`PARTITIONS_MAX`] partitions.
#[derive(Debug)]
pub struct PerPartition<T>(Box<[OnceLock<Box<T>>]>);

impl<T> Default for PerPartition<T> {
    fn default() -> Self {
        Self(PartitionId::all(PARTITIONS_MAX).map(|_| OnceLock::new()).collect())
    }
}

impl<T> PerPartition<T> {
    /// Calls `create` if the entry does not exist yet.
    pub fn get_or_init(&self, partition: PartitionId, create: impl FnOnce() -> T) -> &T {
        self.0[partition.index()].get_or_init(|| Box::new(create()))
    }

    /// A new entry has the default value.
    pub fn get(&self, partition: PartitionId) -> &T
    where
        T: Default,
    {
        self.get_or_init(partition, T::default)
    }

    /// The entries that were created.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &T)> {
        PartitionId::all(PARTITIONS_MAX)
            .zip(&self.0)
            .filter_map(|(id, entry)| Some((id, &**entry.get()?)))
    }
}
