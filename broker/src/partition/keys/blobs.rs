//! Keys of containers and blobs: container name, zero byte, number of the container (4 bytes, big-endian), and the
//! name of the blob. Names contain no zero bytes, so blobs are in the order of their names. Uncommitted blocks add a zero
//! byte and their id. The key of a file is its id.

use ironhub_api::records::BlobContent;
use ironhub_domain::blob::{
    Blob, Container, ContainerId, FileId, FileRecord, StagedBlock, Staging, Usage,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;

use super::kind::*;
use super::{Key, KeyRange, all_of, key};

fn of_container(partition: PartitionId, kind: Kind, id: &ContainerId, rest: &str) -> Vec<u8> {
    let number = id.number.to_be_bytes();
    key(partition, kind, &[id.name.as_bytes(), &[0], &number, rest.as_bytes()].concat())
}

pub(in crate::partition) fn container(partition: PartitionId, name: &str) -> Key<Container> {
    Key::new(key(partition, CONTAINER, name.as_bytes()))
}

/// The key range of all containers.
pub(in crate::partition) fn containers(partition: PartitionId) -> KeyRange {
    all_of(partition, CONTAINER)
}

pub(in crate::partition) fn usage(partition: PartitionId, id: &ContainerId) -> Key<Usage> {
    Key::new(of_container(partition, USAGE, id, ""))
}

/// A container that was deleted, but may still have blobs.
pub(in crate::partition) fn deleted_container(partition: PartitionId, id: &ContainerId) -> Vec<u8> {
    of_container(partition, DELETED_CONTAINER, id, "")
}

/// The key range of all deleted containers.
pub(in crate::partition) fn deleted_containers(partition: PartitionId) -> KeyRange {
    all_of(partition, DELETED_CONTAINER)
}

/// Returns the container from the key of a deleted container.
pub(in crate::partition) fn deleted_container_id(key: &[u8]) -> Option<ContainerId> {
    let (name, number) = key.get(5..)?.split_last_chunk::<4>()?;
    let name = std::str::from_utf8(name.strip_suffix(&[0])?).ok()?.to_owned();
    Some(ContainerId { name, number: u32::from_be_bytes(*number) })
}

/// The properties of a blob.
pub(in crate::partition) fn blob(
    partition: PartitionId,
    id: &ContainerId,
    name: &str,
) -> Key<Blob> {
    Key::new(of_container(partition, BLOB, id, name))
}

/// The key range of the blobs of a container, starting with the name `from`.
pub(in crate::partition) fn blobs(
    partition: PartitionId,
    id: &ContainerId,
    from: &str,
) -> KeyRange {
    names_from(partition, BLOB, id, from)
}

/// The key range of the blobs of all containers.
pub(in crate::partition) fn all_blobs(partition: PartitionId) -> KeyRange {
    all_of(partition, BLOB)
}

/// Names are UTF-8, which has no byte 0xff.
fn names_from(partition: PartitionId, kind: Kind, id: &ContainerId, from: &str) -> KeyRange {
    let mut to = of_container(partition, kind, id, "");
    to.push(0xff);
    (of_container(partition, kind, id, from), to)
}

/// Returns the name of a blob from the key of its properties or of its [`staging`].
pub(in crate::partition) fn blob_name<'k>(id: &ContainerId, key: &'k [u8]) -> Option<&'k str> {
    std::str::from_utf8(key.get(5 + id.name.len() + 5..)?).ok()
}

/// The content of a blob.
pub(in crate::partition) fn content(
    partition: PartitionId,
    id: &ContainerId,
    name: &str,
) -> Key<BlobContent> {
    Key::new(of_container(partition, CONTENT, id, name))
}

pub(in crate::partition) fn lease_clock(partition: PartitionId) -> Key<UnixMs> {
    Key::new(key(partition, LEASE_CLOCK, &[]))
}

/// The sums of the uncommitted blocks of a blob.
pub(in crate::partition) fn staging(
    partition: PartitionId,
    id: &ContainerId,
    name: &str,
) -> Key<Staging> {
    Key::new(of_container(partition, STAGING, id, name))
}

/// The key range of each [`staging`] of a container, starting with the name `from`.
pub(in crate::partition) fn stagings(
    partition: PartitionId,
    id: &ContainerId,
    from: &str,
) -> KeyRange {
    names_from(partition, STAGING, id, from)
}

/// An uncommitted block.
pub(in crate::partition) fn block(
    partition: PartitionId,
    id: &ContainerId,
    name: &str,
    block: &[u8],
) -> Key<StagedBlock> {
    Key::new([&of_container(partition, BLOCK, id, name), &[0][..], block].concat())
}

/// The key range of the uncommitted blocks of a blob.
pub(in crate::partition) fn blocks(
    partition: PartitionId,
    id: &ContainerId,
    name: &str,
) -> KeyRange {
    let blob = of_container(partition, BLOCK, id, name);
    ([&blob, &[0][..]].concat(), [&blob, &[1][..]].concat())
}

pub(in crate::partition) fn file(partition: PartitionId, id: FileId) -> Key<FileRecord> {
    Key::new(key(partition, FILE, &id.0))
}

/// The key range of the files of a [shard](FileId::shard).
pub(in crate::partition) fn files(partition: PartitionId, shard: u8) -> KeyRange {
    let next = shard.checked_add(1).map(|next| key(partition, FILE, &[next]));
    (key(partition, FILE, &[shard]), next.unwrap_or_else(|| all_of(partition, FILE).1))
}

/// Returns the id of a file from its key.
pub(in crate::partition) fn file_id(key: &[u8]) -> Option<FileId> {
    key.get(5..)?.try_into().ok().map(FileId)
}
