//! Finds registered ids that equal a text if letter case is ignored.
//!
//! Records are sorted by id with letter case, so the spellings of a text are scattered over a partition. There is no
//! index for them, because they are needed only if a token does not name its device exactly. The search skips from one
//! possible spelling to the next.

use std::ops::ControlFlow;

use ironhub_cluster::storage::{Area, StateStore, StorageError};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, PartitionId};

use super::{documents, modules};
use crate::partition::keys;

/// Maximum number of reads for one search in one partition. More are necessary only if thousands of ids differ in
/// letter case alone. The result is then `true`, so a token must name its device exactly.
const READS_MAX: usize = 256;

/// Whether a partition has a device, or a module of the device `modules_of`, whose id equals `text` without letter case and is
/// not `except`.
pub fn has_similar_id(
    store: &dyn StateStore,
    partition: PartitionId,
    modules_of: Option<&DeviceId>,
    text: &str,
    except: &str,
) -> Result<bool, StorageError> {
    if let Some(device) = modules_of {
        let modules = modules(store, partition, device)?;
        return Ok(modules.iter().any(|module| is_other(module.id.as_str(), text, except)));
    }
    let mut next = next_spelling(text, b"");
    for _ in 0..READS_MAX {
        let Some(spelling) = next else { return Ok(false) };
        let Some(mut id) = first_device(store, partition, &spelling)? else { return Ok(false) };
        if id.eq_ignore_ascii_case(text.as_bytes()) {
            if id != except.as_bytes() {
                return Ok(true);
            }
            id.push(0);
        }
        next = next_spelling(text, &id);
    }
    Ok(next.is_some())
}

/// Like [`has_similar_id`], for configurations.
pub fn has_similar_configuration(
    store: &dyn StateStore,
    text: &str,
    except: &str,
) -> Result<bool, StorageError> {
    let documents = documents(store, DocumentKind::Configuration)?;
    Ok(documents.iter().any(|document| is_other(&document.id, text, except)))
}

fn is_other(id: &str, text: &str, except: &str) -> bool {
    id.eq_ignore_ascii_case(text) && id != except
}

/// Returns the first id of a partition that is not lower than `from`.
fn first_device(
    store: &dyn StateStore,
    partition: PartitionId,
    from: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    let (start, end) = keys::devices_after(partition, None);
    let first = [&start, from].concat();
    let mut found = None;
    store.scan(Area::Records, &first, &end, &mut |key, _| {
        found = key.get(start.len()..).map(<[u8]>::to_vec);
        ControlFlow::Break(())
    })?;
    Ok(found)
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
