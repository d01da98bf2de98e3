//! A limited number of entries, grouped by device or address.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use super::Entry;

/// One cause may use a quarter of the entries of a key. Otherwise anybody who knows the id of a device could push out its
/// entries with wrong keys from many addresses.
const CAUSE_SHARE: usize = 4;

/// Drops the entry that was not repeated for the longest time.
pub(super) struct Pool<K> {
    /// The entries of each key, oldest first.
    entries: HashMap<K, Vec<Entry>>,
    /// The key of each entry, by its sequence number.
    order: BTreeMap<u64, K>,
    total_max: usize,
    per_key_max: usize,
}

impl<K: Clone + Eq + Hash> Pool<K> {
    pub(super) fn new(total_max: usize, per_key_max: usize) -> Self {
        Self { entries: HashMap::new(), order: BTreeMap::new(), total_max, per_key_max }
    }

    pub(super) fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().flatten()
    }

    pub(super) fn get(&self, key: &K) -> &[Entry] {
        self.entries.get(key).map_or(&[], Vec::as_slice)
    }

    /// Adds an entry, or counts it in the entry that it repeats. Returns the stored entry.
    pub(super) fn add(&mut self, key: K, mut entry: Entry) -> Option<&mut Entry> {
        let entries = self.entries.entry(key.clone()).or_default();
        if let Some(position) = find_replaced(entries, &entry, self.per_key_max) {
            let old = entries.remove(position);
            self.order.remove(&old.sequence);
            if entry.report.repeats(&old.report) {
                entry =
                    Entry { count: old.count + 1, first: old.first, warned: old.warned, ..entry };
            }
        }
        self.order.insert(entry.sequence, key.clone());
        // Most keys have one or two entries.
        entries.reserve_exact(1);
        entries.push(entry);
        if self.order.len() > self.total_max {
            self.drop_oldest();
        }
        self.entries.get_mut(&key)?.last_mut()
    }

    fn drop_oldest(&mut self) {
        let Some((_, key)) = self.order.pop_first() else { return };
        let Some(entries) = self.entries.get_mut(&key) else { return };
        entries.remove(0);
        entries.shrink_to_fit();
        if entries.is_empty() {
            self.entries.remove(&key);
        }
    }
}

/// The position of the entry that `new` repeats, or that must make room for it.
fn find_replaced(entries: &[Entry], new: &Entry, max: usize) -> Option<usize> {
    if let Some(position) = entries.iter().position(|old| new.report.repeats(&old.report)) {
        return Some(position);
    }
    let cause = new.report.cause;
    if entries.iter().filter(|old| old.report.cause == cause).count() >= max / CAUSE_SHARE {
        return entries.iter().position(|old| old.report.cause == cause);
    }
    (entries.len() >= max).then_some(0)
}
