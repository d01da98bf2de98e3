//! Keys of containers and small blobs: container name, zero byte, number of the container (4 bytes, big-endian), and the
//! name of the blob. Names contain no zero bytes, so blobs are in the order of their names.

use ironhub_api::records::BlobContent;
use ironhub_cluster::GroupId;
use ironhub_domain::blob::{Blob, Container, ContainerId, Usage};
use ironhub_domain::time::UnixMs;

use super::{Key, KeyRange, all_of, key};

const CONTAINER: u8 = 0x70;
const USAGE: u8 = 0x71;
const BLOB: u8 = 0x72;
const CONTENT: u8 = 0x73;
const DELETED_CONTAINER: u8 = 0x74;
const LEASE_CLOCK: u8 = 0x75;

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

/// The key range of the blobs of a container, starting with the name `from`. Names are UTF-8, which has no byte 0xff.
pub(in crate::partition) fn blobs(group: GroupId, id: &ContainerId, from: &str) -> KeyRange {
    let mut to = blob(group, id, "").bytes;
    to.push(0xff);
    (blob(group, id, from).bytes, to)
}

/// Returns the name of a blob from its key.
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
