//! The records of the partitions that a hub leads.

use std::sync::Arc;

use ironhub_cluster::GroupId;
use ironhub_cluster::storage::{
    Area, Change, DamagedGroups, StateStore, StateView, StorageError, Visit,
};

use super::Partition;

/// Refuses reads of partitions that have no leader, or another one: this node may have old data of them, or none. The hub reads all
/// records through this store, so that no part of it can forget the check.
pub(crate) struct LedStore {
    store: Arc<dyn StateStore>,
    /// The partitions in the order of their ids.
    partitions: Vec<Partition>,
}

impl LedStore {
    /// The records of these partitions: the system partition, and then all device partitions.
    pub(crate) fn new(store: Arc<dyn StateStore>, partitions: Vec<Partition>) -> Arc<Self> {
        Arc::new(Self { store, partitions })
    }

    /// Every key begins with the id of its partition. When the node loses the system partition, the hub ends. Its devices then store what
    /// they can, and need no errors.
    fn check(&self, key: &[u8]) -> Result<(), StorageError> {
        let group = key.first_chunk().map_or(0, |id| u32::from_be_bytes(*id));
        if self.has_lead(group) || !self.has_lead(0) {
            Ok(())
        } else {
            Err(StorageError::NoLeader(GroupId(group)))
        }
    }

    fn has_lead(&self, group: u32) -> bool {
        self.partitions.get(group as usize).is_none_or(|partition| partition.has_lead())
    }
}

impl StateView for LedStore {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.check(key)?;
        self.store.get(area, key)
    }

    fn scan(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.check(from)?;
        self.store.scan(area, from, to, visit)
    }

    fn scan_back(
        &self,
        area: Area,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.check(from)?;
        self.store.scan_back(area, from, to, visit)
    }
}

impl StateStore for LedStore {
    fn write(&self, changes: &[Change]) -> Result<(), StorageError> {
        self.store.write(changes)
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.store.flush()
    }

    fn damaged_groups(&self) -> &DamagedGroups {
        self.store.damaged_groups()
    }

    fn view(&self) -> Result<Box<dyn StateView>, StorageError> {
        self.store.view()
    }

    fn bytes(&self) -> u64 {
        self.store.bytes()
    }
}
