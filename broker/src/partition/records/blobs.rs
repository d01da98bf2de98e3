//! Reads containers, blobs, uncommitted blocks and files.

use std::ops::ControlFlow;

use ironhub_api::records::Record;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::blob::{
    Blob, Container, ContainerId, Content, FileId, FileRecord, StagedBlock, Staging,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;

use crate::partition::keys::{KeyRange, blobs as keys};
use crate::partition::record_source::{RecordSource, damage_error, decode};

/// Most attempts to read a blob whose content is replaced again and again.
const READS_MAX: usize = 100;

/// The latest time of the lease clock that a partition has stored.
pub fn lease_clock(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<Option<UnixMs>, StorageError> {
    store.read(&keys::lease_clock(partition))
}

/// Returns a container of blobs.
pub fn blob_container(
    store: &dyn StateStore,
    partition: PartitionId,
    name: &str,
) -> Result<Option<Container>, StorageError> {
    store.read(&keys::container(partition, name))
}

/// Returns the containers of blobs in a partition, in the order of their names.
pub fn blob_containers(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<Vec<Container>, StorageError> {
    store.read_all(&keys::containers(partition))
}

/// Returns the deleted containers of a partition that may still have blobs.
pub fn deleted_blob_containers(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<Vec<ContainerId>, StorageError> {
    let range = keys::deleted_containers(partition);
    store.list(&range, usize::MAX, |key, _| Ok(keys::deleted_container_id(key)))
}

/// Returns a blob without its content.
pub fn blob(
    store: &dyn StateStore,
    partition: PartitionId,
    container: &ContainerId,
    name: &str,
) -> Result<Option<Blob>, StorageError> {
    store.read(&keys::blob(partition, container, name))
}

/// Returns a blob with its content.
pub fn blob_with_content(
    store: &dyn StateStore,
    partition: PartitionId,
    container: &ContainerId,
    name: &str,
) -> Result<Option<(Blob, Content)>, StorageError> {
    for _ in 0..READS_MAX {
        let Some(blob) = blob(store, partition, container, name)? else { return Ok(None) };
        if blob.bytes == 0 && blob.is_small() {
            return Ok(Some((blob, Content::default())));
        }
        // Otherwise the blob was replaced or deleted between the two reads.
        if let Some(stored) = store.read(&keys::content(partition, container, name))?
            && stored.tag == blob.content_tag
        {
            let content = Content { inline: stored.content, segments: stored.segments };
            return Ok(Some((blob, content)));
        }
    }
    Err(damage_error("blob", "its content is missing"))
}

/// Visits the blobs of a container in the order of their names, starting at `from`, until the visitor returns
/// `Break`.
pub fn visit_blobs(
    store: &dyn StateStore,
    partition: PartitionId,
    container: &ContainerId,
    from: &str,
    visit: &mut dyn FnMut(&str, Blob) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    visit_names(store, &keys::blobs(partition, container, from), container, visit)
}

/// Like [`visit_blobs`], for the names that have uncommitted blocks.
pub fn visit_stagings(
    store: &dyn StateStore,
    partition: PartitionId,
    container: &ContainerId,
    from: &str,
    visit: &mut dyn FnMut(&str, Staging) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    visit_names(store, &keys::stagings(partition, container, from), container, visit)
}

fn visit_names<R: Record>(
    store: &dyn StateStore,
    range: &KeyRange,
    container: &ContainerId,
    visit: &mut dyn FnMut(&str, R) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    store.try_scan(range, |key, value| {
        let name =
            keys::blob_name(container, key).ok_or_else(|| damage_error("blob", "invalid key"))?;
        Ok(visit(name, decode(value)?))
    })
}

/// Returns an uncommitted block.
pub fn staged_block(
    store: &dyn StateStore,
    partition: PartitionId,
    container: &ContainerId,
    name: &str,
    id: &[u8],
) -> Result<Option<StagedBlock>, StorageError> {
    store.read(&keys::block(partition, container, name, id))
}

/// Returns the uncommitted blocks of a blob, in the order of their ids.
pub fn staged_blocks(
    store: &dyn StateStore,
    partition: PartitionId,
    container: &ContainerId,
    name: &str,
) -> Result<Vec<StagedBlock>, StorageError> {
    store.read_all(&keys::blocks(partition, container, name))
}

/// Returns the record of a file.
pub fn file(
    store: &dyn StateStore,
    partition: PartitionId,
    id: FileId,
) -> Result<Option<FileRecord>, StorageError> {
    store.read(&keys::file(partition, id))
}

/// Returns the files of a [shard](FileId::shard) in a partition, with their lengths.
pub fn file_lengths(
    store: &dyn StateStore,
    partition: PartitionId,
    shard: u8,
) -> Result<Vec<(FileId, u64)>, StorageError> {
    store.list(&keys::files(partition, shard), usize::MAX, |key, value| {
        Ok(keys::file_id(key).zip(Some(decode::<FileRecord>(value)?.bytes)))
    })
}

/// Returns whether [`file_lengths`] would return any file.
pub fn has_files(
    store: &dyn StateStore,
    partition: PartitionId,
    shard: u8,
) -> Result<bool, StorageError> {
    let first = store.list(&keys::files(partition, shard), 1, |key, _| Ok(keys::file_id(key)))?;
    Ok(!first.is_empty())
}
