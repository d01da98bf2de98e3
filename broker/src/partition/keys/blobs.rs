//! Keys of containers and blobs: container name, zero byte, number of the container (4 bytes, big-endian), and the
//! name of the blob. Names contain no zero bytes, so blobs are in the order of their names. Uncommitted blocks add a zero
//! byte and their id. The key of a file is its id.

use ironhub_api::records::BlobContent;
use ironhub_cluster::GroupId;
use ironhub_domain::blob::{
    Blob, Container, ContainerId, FileId, FileRecord, StagedBlock, Staging, Usage,
};
use ironhub_domain::time::UnixMs;

use super::{Key, KeyRange, all_of, key};

const CONTAINER: u8 = 0x70;
const USAGE: u8 = 0x71;
const BLOB: u8 = 0x72;
const CONTENT: u8 = 0x73;
const DELETED_CONTAINER: u8 = 0x74;
const LEASE_CLOCK: u8 = 0x75;
const STAGING: u8 = 0x76;
const BLOCK: u8 = 0x77;
const FILE: u8 = 0x78;

fn of_container(group: GroupId, kind: u8, id: &ContainerId, rest: &str) -> Vec<u8> {
    let number = id.number.to_be_bytes();
    key(group, kind, &[id.name.as_bytes(), &[0], &number, rest.as_bytes()].concat())
}

pub(in crate::partition) fn container(group: GroupId, name: &str) -> Key<Container> {
    Key::new(key(group, CONTAINER, name.as_bytes()))
}

/// The key range of all containers.
pub(in crate::partition) fn containers(group: GroupId) -> KeyRange {
    all_of(group, CONTAINER)
}

pub(in crate::partition) fn usage(group: GroupId, id: &ContainerId) -> Key<Usage> {
    Key::new(of_container(group, USAGE, id, ""))
}

/// A container that was deleted, but may still have blobs.
pub(in crate::partition) fn deleted_container(group: GroupId, id: &ContainerId) -> Vec<u8> {
    of_container(group, DELETED_CONTAINER, id, "")
}

/// The key range of all deleted containers.
pub(in crate::partition) fn deleted_containers(group: GroupId) -> KeyRange {
    all_of(group, DELETED_CONTAINER)
}

/// Returns the container from the key of a deleted container.
pub(in crate::partition) fn deleted_container_id(key: &[u8]) -> Option<ContainerId> {
    let (name, number) = key.get(5..)?.split_last_chunk::<4>()?;
    let name = std::str::from_utf8(name.strip_suffix(&[0])?).ok()?.to_owned();
    Some(ContainerId { name, number: u32::from_be_bytes(*number) })
}

/// The properties of a blob.
pub(in crate::partition) fn blob(group: GroupId, id: &ContainerId, name: &str) -> Key<Blob> {
    Key::new(of_container(group, BLOB, id, name))
}

/// The key range of the blobs of a container, starting with the name `from`.
pub(in crate::partition) fn blobs(group: GroupId, id: &ContainerId, from: &str) -> KeyRange {
    names_from(group, BLOB, id, from)
}

/// The key range of the blobs of all containers.
pub(in crate::partition) fn all_blobs(group: GroupId) -> KeyRange {
    all_of(group, BLOB)
}

/// Names are UTF-8, which has no byte 0xff.
fn names_from(group: GroupId, kind: u8, id: &ContainerId, from: &str) -> KeyRange {
    let mut to = of_container(group, kind, id, "");
    to.push(0xff);
    (of_container(group, kind, id, from), to)
}

/// Returns the name of a blob from the key of its properties or of its [`staging`].
pub(in crate::partition) fn blob_name<'k>(id: &ContainerId, key: &'k [u8]) -> Option<&'k str> {
    std::str::from_utf8(key.get(5 + id.name.len() + 5..)?).ok()
}

/// The content of a blob.
pub(in crate::partition) fn content(
    group: GroupId,
    id: &ContainerId,
    name: &str,
) -> Key<BlobContent> {
    Key::new(of_container(group, CONTENT, id, name))
}

pub(in crate::partition) fn lease_clock(group: GroupId) -> Key<UnixMs> {
    Key::new(key(group, LEASE_CLOCK, &[]))
}

/// The sums of the uncommitted blocks of a blob.
pub(in crate::partition) fn staging(group: GroupId, id: &ContainerId, name: &str) -> Key<Staging> {
    Key::new(of_container(group, STAGING, id, name))
}

/// The key range of each [`staging`] of a container, starting with the name `from`.
pub(in crate::partition) fn stagings(group: GroupId, id: &ContainerId, from: &str) -> KeyRange {
    names_from(group, STAGING, id, from)
}

/// An uncommitted block.
pub(in crate::partition) fn block(
    group: GroupId,
    id: &ContainerId,
    name: &str,
    block: &[u8],
) -> Key<StagedBlock> {
    Key::new([&of_container(group, BLOCK, id, name), &[0][..], block].concat())
}

/// The key range of the uncommitted blocks of a blob.
pub(in crate::partition) fn blocks(group: GroupId, id: &ContainerId, name: &str) -> KeyRange {
    let blob = of_container(group, BLOCK, id, name);
    ([&blob, &[0][..]].concat(), [&blob, &[1][..]].concat())
}

pub(in crate::partition) fn file(group: GroupId, id: FileId) -> Key<FileRecord> {
    Key::new(key(group, FILE, &id.0))
}

/// The key range of the files of a [shard](FileId::shard).
pub(in crate::partition) fn files(group: GroupId, shard: u8) -> KeyRange {
    let next = shard.checked_add(1).map(|next| key(group, FILE, &[next]));
    (key(group, FILE, &[shard]), next.unwrap_or_else(|| all_of(group, FILE).1))
}

/// Returns the id of a file from its key.
pub(in crate::partition) fn file_id(key: &[u8]) -> Option<FileId> {
    key.get(5..)?.try_into().ok().map(FileId)
}
