//! Reads containers and small blobs.

use std::ops::ControlFlow;

use bytes::Bytes;
use ironhub_cluster::GroupId;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::blob::{Blob, Container, ContainerId};
use ironhub_domain::time::UnixMs;

use crate::partition::keys::blobs as keys;
use crate::partition::record_source::{RecordSource, damage_error, decode};

/// Most attempts to read a blob whose content is replaced again and again.
const READS_MAX: usize = 100;

/// The latest time of the lease clock that a partition has stored.
pub fn lease_clock(store: &dyn StateStore, group: GroupId) -> Result<Option<UnixMs>, StorageError> {
    store.read(&keys::lease_clock(group))
}

/// Returns a container of blobs.
pub fn blob_container(
    store: &dyn StateStore,
    group: GroupId,
    name: &str,
) -> Result<Option<Container>, StorageError> {
    store.read(&keys::container(group, name))
}

/// Returns the containers of blobs in a partition, in the order of their names.
pub fn blob_containers(
    store: &dyn StateStore,
    group: GroupId,
) -> Result<Vec<Container>, StorageError> {
    store.read_all(&keys::containers(group))
}

/// Returns the deleted containers of a partition that may still have blobs.
pub fn deleted_blob_containers(
    store: &dyn StateStore,
    group: GroupId,
) -> Result<Vec<ContainerId>, StorageError> {
    let range = keys::deleted_containers(group);
    store.list(&range, usize::MAX, |key, _| Ok(keys::deleted_container_id(key)))
}

/// Returns a small blob without its content.
pub fn blob(
    store: &dyn StateStore,
    group: GroupId,
    container: &ContainerId,
    name: &str,
) -> Result<Option<Blob>, StorageError> {
    store.read(&keys::blob(group, container, name))
}

/// Returns a small blob with its content.
pub fn blob_with_content(
    store: &dyn StateStore,
    group: GroupId,
    container: &ContainerId,
    name: &str,
) -> Result<Option<(Blob, Bytes)>, StorageError> {
    for _ in 0..READS_MAX {
        let Some(blob) = blob(store, group, container, name)? else { return Ok(None) };
        if blob.bytes == 0 {
            return Ok(Some((blob, Bytes::new())));
        }
        // Otherwise the blob was replaced or deleted between the two reads.
        if let Some(stored) = store.read(&keys::content(group, container, name))?
            && stored.tag == blob.content_tag
        {
            return Ok(Some((blob, stored.content)));
        }
    }
    Err(damage_error("blob", "its content is missing"))
}

/// Visits the small blobs of a container in the order of their names, starting at `from`, until the visitor returns
/// `Break`.
pub fn visit_blobs(
    store: &dyn StateStore,
    group: GroupId,
    container: &ContainerId,
    from: &str,
    visit: &mut dyn FnMut(&str, Blob) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    store.try_scan(&keys::blobs(group, container, from), |key, value| {
        let blob = decode(value)?;
        let name =
            keys::blob_name(container, key).ok_or_else(|| damage_error("blob", "invalid key"))?;
        Ok(visit(name, blob))
    })
}
