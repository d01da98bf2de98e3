//! Finds registered ids that equal a text if letter case is ignored.
//!
//! Records are sorted by id with letter case, so the spellings of a text are scattered over a partition. There is no
//! index for them, because they are needed only if a token does not name its device exactly. The search skips from one
//! possible spelling to the next.

use std::ops::ControlFlow;

use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::{Area, StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::auth::{IdSpace, RegisteredIds};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, PartitionId};

use super::{documents, modules};
use crate::partition::keys;
use crate::partition::reader::hub_error;

/// Maximum number of reads for one search in one partition. More are necessary only if thousands of ids differ in
/// letter case alone. The result is then `true`, so a token must name its device exactly.
const READS_MAX: usize = 256;

/// The ids that are registered in the applied records of this node.
pub struct AppliedIds<'a> {
    /// The applied records.
    pub store: &'a dyn StateStore,
    /// The number of device partitions of the hub.
    pub partitions: u32,
}

impl RegisteredIds for AppliedIds<'_> {
    fn has_other(&self, space: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError> {
        let found = match space {
            IdSpace::Devices => self.has_other_device(text, except),
            IdSpace::Modules(device) => {
                let partition = partition_of(device.as_bytes(), self.partitions);
                let Ok(device) = DeviceId::new(device) else { return Ok(false) };
                modules(self.store, partition, &device).map(|modules| {
                    modules.iter().any(|module| is_other(module.id.as_str(), text, except))
                })
            }
            IdSpace::Configurations => {
                documents(self.store, DocumentKind::Configuration).map(|documents| {
                    documents.iter().any(|document| is_other(&document.id, text, except))
                })
            }
        };
        found.map_err(hub_error)
    }
}

fn is_other(id: &str, text: &str, except: &str) -> bool {
    id.eq_ignore_ascii_case(text) && id != except
}

impl AppliedIds<'_> {
    /// Ids that differ only in letter case can be in different partitions.
    fn has_other_device(&self, text: &str, except: &str) -> Result<bool, StorageError> {
        for partition in PartitionId::devices(self.partitions) {
            let mut next = next_spelling(text, b"");
            for reads in 0.. {
                let Some(spelling) = next else { break };
                if reads == READS_MAX {
                    return Ok(true);
                }
                let Some(mut id) = self.first_device(partition, &spelling)? else { break };
                if id.eq_ignore_ascii_case(text.as_bytes()) {
                    if id != except.as_bytes() {
                        return Ok(true);
                    }
                    id.push(0);
                }
                next = next_spelling(text, &id);
            }
        }
        Ok(false)
    }

    /// Returns the first id of a partition that is not lower than `from`.
    fn first_device(
        &self,
        partition: PartitionId,
        from: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let (start, end) = keys::devices_after(partition, None);
        let first = [&start, from].concat();
        let mut found = None;
        self.store.scan(Area::Records, &first, &end, &mut |key, _| {
            found = key.get(start.len()..).map(<[u8]>::to_vec);
            ControlFlow::Break(())
        })?;
        Ok(found)
    }
}

/// Returns the first spelling of `text`, in byte order, that is not lower than `from`.
fn next_spelling(text: &str, from: &[u8]) -> Option<Vec<u8>> {
    let text = text.to_ascii_uppercase().into_bytes();
    let same = from
        .iter()
        .zip(&text)
        .take_while(|(byte, letter)| lowest_case(**letter, **byte) == Some(**byte));
    let same = same.count();
    if same == from.len() {
        return Some([from, &text[same..]].concat());
    }
    // Increase the last possible byte and use the lowest spelling after it.
    (0..text.len().min(same + 1)).rev().find_map(|at| {
        let later = lowest_case(text[at], from[at].saturating_add(1))?;
        Some([&from[..at], &[later], &text[at + 1..]].concat())
    })
}

/// Returns the lowest spelling of an upper case letter that is at least `min`. In byte order, upper case comes first.
fn lowest_case(letter: u8, min: u8) -> Option<u8> {
    [letter, letter.to_ascii_lowercase()].into_iter().find(|byte| *byte >= min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_are_found_in_byte_order() {
        let mut found = Vec::new();
        let mut next = next_spelling("a1Bc", b"");
        while let Some(spelling) = next {
            let mut behind = spelling.clone();
            behind.push(0);
            next = next_spelling("a1Bc", &behind);
            found.push(String::from_utf8(spelling).unwrap());
        }
        assert_eq!(found, ["A1BC", "A1Bc", "A1bC", "A1bc", "a1BC", "a1Bc", "a1bC", "a1bc"]);
        for (from, expected) in [
            ("A", Some("A1BC")),
            ("A1", Some("A1BC")),
            ("A1BD", Some("A1Bc")),
            ("A1C", Some("A1bC")),
            ("A2", Some("a1BC")),
            ("B", Some("a1BC")),
            ("a1bc", Some("a1bc")),
            ("a1bcd", None),
            ("a1c", None),
            ("b", None),
        ] {
            let next = next_spelling("a1Bc", from.as_bytes());
            assert_eq!(next.as_deref(), expected.map(str::as_bytes), "{from}");
        }
    }
}
