//! The records of the partitions that can be read on this node.

use std::ops::Range;
use std::sync::Arc;

use super::keys;
use ironhub_cluster::storage::{
    Area, Change, DamagedGroups, Direction, StateStore, StateView, StorageError, Visit,
};
use ironhub_domain::ids::{GroupId, PartitionId};

/// Refuses reads of some partitions, for example of a replica that has only a part of its records. The hub reads all records
/// through such a store, so that no part of it can forget the check.
pub(crate) struct GuardedStore<F> {
    store: Arc<dyn StateStore>,
    is_readable: F,
}

impl<F: Fn(PartitionId) -> bool> GuardedStore<F> {
    pub(crate) fn new(store: Arc<dyn StateStore>, is_readable: F) -> Arc<Self> {
        Arc::new(Self { store, is_readable })
    }

    fn check(&self, key: &[u8]) -> Result<(), StorageError> {
        let partition = keys::partition_of(key).unwrap_or_default();
        if (self.is_readable)(partition) {
            Ok(())
        } else {
            Err(StorageError::NoLeader(partition.group()))
        }
    }
}

impl<F: Fn(PartitionId) -> bool + Send + Sync + 'static> StateView for GuardedStore<F> {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.check(key)?;
        self.store.get(area, key)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.check(keys.start)?;
        self.store.scan_in(direction, area, keys.clone(), visit)?;
        // The replica may have been removed in the meantime.
        self.check(keys.start)
    }
}

impl<F: Fn(PartitionId) -> bool + Send + Sync + 'static> StateStore for GuardedStore<F> {
    fn write(&self, changes: &[Change]) -> Result<(), StorageError> {
        self.store.write(changes)
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.store.flush()
    }

    fn is_behind(&self) -> bool {
        self.store.is_behind()
    }

    fn damaged_groups(&self) -> &DamagedGroups {
        self.store.damaged_groups()
    }

    fn view(&self) -> Result<Box<dyn StateView>, StorageError> {
        self.store.view()
    }

    fn view_of(&self, group: GroupId) -> Result<Box<dyn StateView>, StorageError> {
        self.store.view_of(group)
    }

    fn bytes(&self) -> u64 {
        self.store.bytes()
    }

    fn deleted_bytes(&self) -> u64 {
        self.store.deleted_bytes()
    }
}
