//! Finds the event rows that a replica lacks, so that a snapshot contains only those.
//!
//! Rows are written once, with the same content on every replica, and deleted by range. A *stream* consists of the keys
//! that differ only in their last 8 bytes, and its keys only increase. So if the last row of a stream on one replica
//! also exists on another, both agree on all earlier rows, except for deleted ones.

use std::ops::ControlFlow;

use ironhub_proto as proto;

use crate::machine::GroupId;
use crate::storage::{Area, StateView, StorageError, key_range, prefix_end};

/// Length of the sequence number at the end of a key.
const NUMBER_BYTES: usize = 8;

/// One stream: its first and last row.
struct Stream {
    prefix: Vec<u8>,
    first_key: Vec<u8>,
    last: proto::StreamEnd,
}

/// A half-open range of keys.
pub(super) type Range = (Vec<u8>, Vec<u8>);

fn streams(group: GroupId, view: &dyn StateView) -> Result<Vec<Stream>, StorageError> {
    let (mut from, to) = key_range(group);
    let mut streams = Vec::new();
    loop {
        let mut first = None;
        view.scan(Area::Events, &from, &to, &mut |key, _| {
            first = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        let Some(first_key) = first else { return Ok(streams) };
        let prefix = first_key[..first_key.len().saturating_sub(NUMBER_BYTES)].to_vec();
        let end = prefix_end(&prefix).min(to.clone());
        let mut last = proto::StreamEnd::default();
        view.scan_back(Area::Events, &first_key, &end, &mut |key, value| {
            last.last_key = key.to_vec().into();
            last.checksum = crc32c::crc32c(value);
            ControlFlow::Break(())
        })?;
        from = end;
        streams.push(Stream { prefix, first_key, last });
    }
}

/// The last row of each stream that a replica has.
pub(super) fn stream_ends(
    group: GroupId,
    view: &dyn StateView,
) -> Result<Vec<proto::StreamEnd>, StorageError> {
    Ok(streams(group, view)?.into_iter().map(|stream| stream.last).collect())
}

/// Compares the rows of `view` with the last rows of another replica. Returns the ranges that the other replica can
/// keep, and the ranges that it lacks.
pub(super) fn compare(
    group: GroupId,
    view: &dyn StateView,
    other: &[proto::StreamEnd],
) -> Result<(Vec<Range>, Vec<Range>), StorageError> {
    let mut kept = Vec::new();
    let mut missing = Vec::new();
    for Stream { prefix, first_key, last } in streams(group, view)? {
        let end = after(&last.last_key);
        let same_stream = other.iter().find(|known| {
            known.last_key.len() == first_key.len() && known.last_key.starts_with(&prefix)
        });
        let known = match same_stream {
            Some(known) => view.get(Area::Events, &known.last_key)?.and_then(|value| {
                (crc32c::crc32c(&value) == known.checksum).then(|| known.last_key.to_vec())
            }),
            None => None,
        };
        let from = match known {
            Some(key) => {
                let from = after(&key);
                kept.push((first_key, from.clone()));
                from
            }
            None => first_key,
        };
        if from < end {
            missing.push((from, end));
        }
    }
    Ok((kept, missing))
}

/// The smallest key after `key`.
fn after(key: &[u8]) -> Vec<u8> {
    let mut next = key.to_vec();
    next.push(0);
    next
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::storage::{Change, StateStore};
    use crate::testing::MemoryStore;

    const GROUP: GroupId = GroupId(3);

    /// A store with the rows in a text: `a1x` is row 1 of stream `a` with the value `x`.
    fn store(rows: &str) -> MemoryStore {
        let store = MemoryStore::new();
        for row in rows.split_whitespace() {
            let bytes = row.as_bytes();
            let value = bytes[2..].to_vec();
            store
                .write(&[Change::Put(Area::Events, key(bytes[0], bytes[1]), value)])
                .expect("memory store");
        }
        store
    }

    fn key(stream: u8, number: u8) -> Vec<u8> {
        [&GROUP.0.to_be_bytes()[..], &[stream], &u64::from(number).to_be_bytes()].concat()
    }

    /// The rows of `store` in `ranges`, as text.
    fn text(store: &MemoryStore, ranges: &[Range]) -> String {
        let mut text = Vec::new();
        for (from, to) in ranges {
            let visit = &mut |key: &[u8], _: &[u8]| {
                text.push(format!("{}{}", key[4] as char, key[12] as char));
                ControlFlow::Continue(())
            };
            store.scan(Area::Events, from, to, visit).expect("memory store");
        }
        text.join(" ")
    }

    #[test]
    fn only_rows_that_the_other_replica_lacks_are_sent() {
        let check = |own: &str, other: &str, kept: &str, missing: &str| {
            let own_store = store(own);
            let other_store = store(other);
            let ends = stream_ends(GROUP, &*other_store.view().unwrap()).unwrap();
            let found = compare(GROUP, &*own_store.view().unwrap(), &ends).unwrap();
            assert_eq!(text(&other_store, &found.0), kept, "kept: {own} - {other}");
            assert_eq!(text(&own_store, &found.1), missing, "missing: {own} - {other}");
        };
        check("a1x a2y a3z", "", "", "a1 a2 a3");
        check("a1x a2y a3z", "a1x a2y", "a1 a2", "a3");
        check("a1x a2y", "a1x a2y", "a1 a2", "");
        // The oldest rows are deleted here.
        check("a2y a3z", "a1x a2y", "a2", "a3");
        check("a3z", "a1x", "", "a3");
        // A stream that was deleted and begun again has other rows.
        check("a1p a2q", "a1x a2y a3z", "", "a1 a2");
        check("a1p a2q a3r", "a1x a2y", "", "a1 a2 a3");
        check("a1x b1y", "b1y c1z", "b1", "a1");
    }
}
