//! Keys of the secondary indexes: name, zero byte, value, zero byte, device id, zero byte, and module id for modules.
//! The records are empty. Names and ids contain no zero bytes, and values are truncated before their first one.

use ironhub_domain::ids::{IdentityId, ModuleId, PartitionId};

use super::kind::*;
use super::{KeyRange, key, split_identity};

fn start(partition: PartitionId, name: &str, value: &[u8]) -> Vec<u8> {
    key(partition, INDEX, &[name.as_bytes(), &[0], value, &[0]].concat())
}

pub(in crate::partition) fn entry(
    partition: PartitionId,
    name: &str,
    value: &[u8],
    identity: &IdentityId,
) -> Vec<u8> {
    let mut key = start(partition, name, value);
    key.extend_from_slice(identity.device.as_str().as_bytes());
    key.push(0);
    key.extend_from_slice(identity.module.as_ref().map_or("", ModuleId::as_str).as_bytes());
    key
}

/// The key range of the entries of one value, after `after` if it is given.
pub(in crate::partition) fn of_value(
    partition: PartitionId,
    name: &str,
    value: &[u8],
    after: Option<&IdentityId>,
) -> KeyRange {
    let mut to = start(partition, name, value);
    let from = match after {
        Some(identity) => {
            let mut from = entry(partition, name, value, identity);
            from.push(0);
            from
        }
        None => to.clone(),
    };
    to.push(0xff);
    (from, to)
}

/// The key range of all entries of an index.
pub(in crate::partition) fn of_name(partition: PartitionId, name: &str) -> KeyRange {
    let from = key(partition, INDEX, &[name.as_bytes(), &[0]].concat());
    (from, key(partition, INDEX, &[name.as_bytes(), &[1]].concat()))
}

/// Returns the value from the key of an entry, and whether the entry belongs to a device and not to a module.
pub(in crate::partition) fn value_in<'k>(name: &str, key: &'k [u8]) -> Option<(&'k [u8], bool)> {
    let rest = key.get(5..)?.strip_prefix(name.as_bytes())?.strip_prefix(&[0])?;
    let at = rest.iter().position(|byte| *byte == 0)?;
    Some((&rest[..at], rest.last() == Some(&0)))
}

/// Returns the identity from the key of an entry, or `None` if the entry does not have this value.
pub(in crate::partition) fn identity(
    partition: PartitionId,
    name: &str,
    value: &[u8],
    key: &[u8],
) -> Option<IdentityId> {
    let rest = key.strip_prefix(start(partition, name, value).as_slice())?;
    split_identity(rest)
}
