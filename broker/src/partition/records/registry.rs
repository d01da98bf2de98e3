//! Reads presence, counters, indexes, and all identities of a partition.

use std::ops::ControlFlow;

use ironhub_cluster::storage::{Area, StateStore, StorageError};
use ironhub_domain::device::{ModuleIdentity, Presence};
use ironhub_domain::ids::{IdentityId, PartitionId};

use crate::partition::index::RegistryCounts;
use crate::partition::keys;
use crate::partition::record_source::{RecordSource, decode};

/// Returns the presence record of an identity, or `None` if the identity never connected or sent a message.
pub fn presence(
    store: &dyn StateStore,
    partition: PartitionId,
    identity: &IdentityId,
) -> Result<Option<Presence>, StorageError> {
    store.read(&keys::presence(partition, identity))
}

/// Returns the number of identities in a partition.
pub fn counts(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<RegistryCounts, StorageError> {
    Ok(store.read(&keys::counts(partition))?.unwrap_or_default())
}

/// Returns the paths of tags that a partition indexes.
pub fn indexed_tags(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<Vec<String>, StorageError> {
    Ok(store.read(&keys::indexed_tags(partition))?.unwrap_or_default())
}

/// Returns up to `max` identities whose index entry has this encoded value
/// ([`index_value`](crate::partition::index::index_value)), in the order of their ids, starting after `after`.
pub fn list_indexed(
    store: &dyn StateStore,
    partition: PartitionId,
    (name, value): (&str, &[u8]),
    after: Option<&IdentityId>,
    max: usize,
) -> Result<Vec<IdentityId>, StorageError> {
    let range = keys::index::of_value(partition, name, value, after);
    store.list(&range, max, |key, _| Ok(keys::index::identity(partition, name, value, key)))
}

/// Visits the encoded values of an index in order, each with the number of devices that have it, until the visitor
/// returns `Break`. If `form` is given, visits only this value.
pub fn count_indexed(
    store: &dyn StateStore,
    partition: PartitionId,
    name: &str,
    form: Option<&[u8]>,
    visit: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let (from, to) = match form {
        Some(form) => keys::index::of_value(partition, name, form, None),
        None => keys::index::of_name(partition, name),
    };
    let mut at = Vec::new();
    let mut count = 0;
    let mut flow = ControlFlow::Continue(());
    store.scan(Area::Records, &from, &to, &mut |key, _| {
        let Some((value, is_device)) = keys::index::value_in(name, key) else { return flow };
        if value != at {
            if count > 0 {
                flow = visit(&at, count);
            }
            at.clear();
            at.extend_from_slice(value);
            count = 0;
        }
        count += u64::from(is_device);
        flow
    })?;
    if count > 0 && flow.is_continue() {
        // This is the last value, so the result does not matter.
        let _ = visit(&at, count);
    }
    Ok(())
}

/// Visits the modules of a partition in the order of device and module ids, starting after `after`.
pub fn visit_modules(
    store: &dyn StateStore,
    partition: PartitionId,
    after: Option<&IdentityId>,
    visit: &mut dyn FnMut(ModuleIdentity) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    store
        .try_scan(&keys::modules_after(partition, after), |_, value| decode(value).map(&mut *visit))
}
