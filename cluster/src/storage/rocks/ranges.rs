//! Event ranges that were deleted, so that whole files can be unlinked instead of compacted.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::storage::{Area, Change};

/// Maximum number of ranges between two flushes. The space of further ones is freed by compaction.
const RANGES_MAX: usize = 1024;

/// A half-open range of keys.
pub(super) type KeyRange = (Vec<u8>, Vec<u8>);

/// Deleted ranges that hold no newer rows.
#[derive(Default)]
pub(super) struct DeletedRanges {
    ranges: Mutex<Vec<KeyRange>>,
    /// Length of `ranges`, so that a write without deletions needs no lock.
    count: AtomicUsize,
}

impl DeletedRanges {
    /// Called before `changes` are written. Forgets the ranges that get new rows, since unlinking their files could
    /// remove these rows. Returns the ranges that the changes delete; pass them to [`add`](Self::add) after the write.
    pub(super) fn before_write(&self, changes: &[Change]) -> Vec<KeyRange> {
        let mut deleted: Vec<KeyRange> = Vec::new();
        let has_known = self.count.load(Ordering::Acquire) > 0;
        for change in changes {
            match change {
                Change::DeleteRange(Area::Events, from, to) if from < to => {
                    deleted.push((from.clone(), to.clone()));
                }
                Change::Put(Area::Events, key, _) => {
                    deleted.retain(|(from, to)| key < from || to <= key);
                    if has_known {
                        let mut known = self.ranges.lock();
                        known.retain(|(from, to)| key < from || to <= key);
                        self.count.store(known.len(), Ordering::Release);
                    }
                }
                Change::Put(..) | Change::Delete(..) | Change::DeleteRange(..) => {}
            }
        }
        deleted
    }

    pub(super) fn add(&self, mut deleted: Vec<KeyRange>) {
        if !deleted.is_empty() {
            let mut known = self.ranges.lock();
            deleted.truncate(RANGES_MAX.saturating_sub(known.len()));
            known.append(&mut deleted);
            self.count.store(known.len(), Ordering::Release);
        }
    }

    pub(super) fn list(&self) -> Vec<KeyRange> {
        self.ranges.lock().clone()
    }

    pub(super) fn take(&self) -> Vec<KeyRange> {
        let mut known = self.ranges.lock();
        self.count.store(0, Ordering::Release);
        std::mem::take(&mut *known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: u8) -> Change {
        Change::Put(Area::Events, vec![key], Vec::new())
    }

    fn delete(from: u8, to: u8) -> Change {
        Change::DeleteRange(Area::Events, vec![from], vec![to])
    }

    #[test]
    fn range_with_newer_rows_is_forgotten() {
        let check = |batches: &[&[Change]], expected: &[(u8, u8)]| {
            let ranges = DeletedRanges::default();
            for changes in batches {
                let deleted = ranges.before_write(changes);
                ranges.add(deleted);
            }
            let expected: Vec<_> =
                expected.iter().map(|(from, to)| (vec![*from], vec![*to])).collect();
            assert_eq!(ranges.take(), expected, "{batches:?}");
        };
        check(&[&[delete(1, 5)]], &[(1, 5)]);
        check(&[&[put(3), delete(1, 5)]], &[(1, 5)]);
        check(&[&[delete(1, 5), put(3)]], &[]);
        check(&[&[delete(1, 5)], &[put(3)]], &[]);
        check(&[&[delete(1, 5), delete(6, 9)], &[put(5), put(7)]], &[(1, 5)]);
        check(&[&[delete(5, 1)]], &[]);
    }
}
