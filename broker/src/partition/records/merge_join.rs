//! Joins a sorted list of identities with their records by a single scan instead of one lookup for each identity.

use std::ops::ControlFlow;

use ironhub_api::records::Record;
use ironhub_cluster::storage::{Area, StateStore, StorageError};
use ironhub_domain::device::Presence;
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::twin::Twin;

use crate::partition::keys::{self, Key};
use crate::partition::record_source::decode;

/// Maximum number of unwanted records that a scan skips one by one. After that, a new scan starts at the next wanted
/// record, because a device can have 50 modules whose twins are not needed.
const PASSED_MAX: usize = 32;

/// Visits all rows, each with the twin of its identity if the twin was ever changed, until the visitor returns `Break`.
/// The rows must be sorted by identity. Only one twin is in memory at a time.
pub fn visit_with_twins<T>(
    store: &dyn StateStore,
    partition: PartitionId,
    rows: Vec<(IdentityId, T)>,
    visit: &mut dyn FnMut(T, Option<Twin>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    merge_join(store, rows, &|identity| keys::twin(partition, identity), visit)
}

/// Like [`visit_with_twins`], but with the presence of each identity, if there is a record.
pub fn visit_with_presences<T>(
    store: &dyn StateStore,
    partition: PartitionId,
    rows: Vec<(IdentityId, T)>,
    visit: &mut dyn FnMut(T, Option<Presence>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    merge_join(store, rows, &|identity| keys::presence(partition, identity), visit)
}

fn merge_join<T, R: Record>(
    store: &dyn StateStore,
    rows: Vec<(IdentityId, T)>,
    key_of: &dyn Fn(&IdentityId) -> Key<R>,
    visit: &mut dyn FnMut(T, Option<R>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let Some((last, _)) = rows.last() else { return Ok(()) };
    let mut end = key_of(last).bytes;
    end.push(0);
    let mut rows =
        rows.into_iter().map(|(identity, row)| (key_of(&identity).bytes, row)).peekable();
    let mut flow = ControlFlow::Continue(());
    // `rows` starts with the first row that was not visited yet. Each scan starts at a row and visits at least one.
    while flow.is_continue()
        && let Some((from, _)) = rows.peek()
    {
        let from = from.clone();
        let mut passed = 0;
        let mut is_early = false;
        let mut failed = None;
        store.scan(Area::Records, &from, &end, &mut |key, record| {
            while flow.is_continue()
                && let Some((_, row)) = rows.next_if(|(next, _)| next.as_slice() < key)
            {
                flow = visit(row, None);
            }
            if flow.is_break() {
                return flow;
            }
            match rows.next_if(|(next, _)| next.as_slice() == key) {
                Some((_, row)) => match decode(record) {
                    Ok(record) => {
                        passed = 0;
                        flow = visit(row, Some(record));
                    }
                    Err(error) => {
                        failed = Some(error);
                        flow = ControlFlow::Break(());
                    }
                },
                None => passed += 1,
            }
            is_early = passed > PASSED_MAX;
            if flow.is_break() || is_early || rows.peek().is_none() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        if let Some(error) = failed {
            return Err(error);
        }
        while !is_early
            && flow.is_continue()
            && let Some((_, row)) = rows.next()
        {
            flow = visit(row, None);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ironhub_cluster::storage::Change;
    use ironhub_cluster::testing::MemoryStore;
    use ironhub_domain::ids::{DeviceId, ModuleId};
    use ironhub_domain::time::UnixMs;

    use super::*;

    const PARTITION: PartitionId = PartitionId::Device(1);

    fn id(name: &str) -> IdentityId {
        let (device, module) = name.split_once('/').map_or((name, None), |(d, m)| (d, Some(m)));
        let module = module.map(|module| ModuleId::new(module).unwrap());
        IdentityId { device: DeviceId::new(device).unwrap(), module }
    }

    /// `stored` identities have records, `wanted` ones are visited, and the visitor stops after `max`.
    fn check(stored: &[String], wanted: &[&str], max: usize) {
        let store = MemoryStore::new();
        let put = |name: &String| {
            let twin = Twin { version: name.len() as u64, ..Twin::new(UnixMs(1)) };
            Change::Put(Area::Records, keys::twin(PARTITION, &id(name)).bytes, twin.encode())
        };
        store.write(&stored.iter().map(put).collect::<Vec<_>>()).unwrap();
        let mut visited = Vec::new();
        let rows = wanted.iter().map(|name| (id(name), *name)).collect();
        visit_with_twins(&store, PARTITION, rows, &mut |name, twin| {
            visited.push((name, twin.map(|twin| twin.version)));
            if visited.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .unwrap();
        let version = |name: &&str| stored.iter().any(|s| s == name).then_some(name.len() as u64);
        let expected: Vec<_> = wanted.iter().map(|name| (*name, version(name))).take(max).collect();
        assert_eq!(visited, expected, "{stored:?} {max}");
    }

    #[test]
    fn rows_are_joined_with_their_twins_regardless_of_records_in_between() {
        let names = |names: &[&str]| -> Vec<String> { names.iter().map(|n| (*n).into()).collect() };
        for max in [1, 2, 3, 9] {
            check(&[], &[], max);
            check(&[], &["a", "b"], max);
            check(&names(&["a", "b", "c"]), &["a", "b", "c"], max);
            check(&names(&["b"]), &["a", "b", "c"], max);
            check(&names(&["0", "a", "a/m", "b", "c/m", "z"]), &["a", "aa", "b", "c"], max);
            check(&names(&["a", "a/m", "a/n"]), &["a", "a/m", "a/n", "b/m"], max);
        }
        let mut many: Vec<String> = ["a", "b", "c"].map(String::from).into();
        for device in ["a", "b"] {
            many.extend((0..2 * PASSED_MAX).map(|n| format!("{device}/m{n:03}")));
        }
        for max in [1, 2, 9] {
            check(&many, &["a", "b", "c"], max);
            check(&many, &["a", "a!", "c"], max);
            check(&many, &["a", "a/m001", "a/m070", "b/m063", "d"], max);
        }
    }

    #[test]
    fn a_damaged_record_is_an_error() {
        let store = MemoryStore::new();
        let change = Change::Put(Area::Records, keys::twin(PARTITION, &id("b")).bytes, vec![0xff]);
        store.write(&[change]).unwrap();
        let rows = vec![(id("a"), ()), (id("b"), ()), (id("c"), ())];
        let mut count = 0;
        let visited = visit_with_twins(&store, PARTITION, rows, &mut |(), _| {
            count += 1;
            ControlFlow::Continue(())
        });
        assert!(matches!(visited, Err(StorageError::Damaged(_))));
        assert_eq!(count, 1);
    }
}
