//! The damage that readers of a store have found.
//!
//! A replica with damage returns errors, and is replaced from the other ones. The *only copy* of a group has nothing to wait for,
//! so scans skip its unreadable event rows, and note where.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use parking_lot::Mutex;

use super::StorageError;
use crate::machine::GroupId;

/// Places that are remembered. A disk with more of them is beyond repair.
const SKIPPED_MAX: usize = 1000;

/// Event rows that a scan has skipped.
#[derive(Clone, Debug)]
pub struct SkippedRows {
    /// Their group.
    pub group: GroupId,
    /// The last key before the next readable row of their stream.
    pub key: Vec<u8>,
    /// The file and its error.
    pub reason: String,
    /// The last time that a scan met them.
    pub time: Instant,
}

/// The groups in whose state a reader has found damage.
#[derive(Debug, Default)]
pub struct DamagedGroups(Mutex<Damage>);

#[derive(Debug, Default)]
struct Damage {
    groups: BTreeSet<GroupId>,
    only_copies: BTreeSet<GroupId>,
    skipped: BTreeMap<Vec<u8>, SkippedRows>,
    files: BTreeSet<String>,
}

impl DamagedGroups {
    /// Reports damage in a group. Its replica transfers the leadership and is replaced, if the group has enough others.
    pub fn insert(&self, group: GroupId) {
        self.0.lock().groups.insert(group);
    }

    /// Reports the group of `key` if `result` shows damage, and returns `result`.
    pub(crate) fn check<T>(
        &self,
        key: &[u8],
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let (Err(StorageError::Damaged(_)), Some(group)) = (&result, key.first_chunk()) {
            self.insert(GroupId(u32::from_be_bytes(*group)));
        }
        result
    }

    /// The groups that were reported since the last call.
    pub fn take(&self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.0.lock().groups)
    }

    /// Sets the groups of which no other node has a copy. Other groups with skipped rows are reported as damaged.
    pub fn set_only_copies(&self, only_copies: BTreeSet<GroupId>) {
        let damage = &mut *self.0.lock();
        let copied = damage.skipped.extract_if(.., |_, rows| !only_copies.contains(&rows.group));
        damage.groups.extend(copied.map(|(_, rows)| rows.group));
        damage.only_copies = only_copies;
    }

    pub(super) fn is_only_copy(&self, group: GroupId) -> bool {
        self.0.lock().only_copies.contains(&group)
    }

    pub(super) fn note_skipped(&self, group: GroupId, key: Vec<u8>, reason: String) {
        let skipped = &mut self.0.lock().skipped;
        if !skipped.contains_key(&key) {
            // The oldest place makes room, so that the scan that has met this one finds it.
            if skipped.len() >= SKIPPED_MAX {
                let oldest = skipped.values().min_by_key(|rows| rows.time);
                let oldest = oldest.map(|rows| rows.key.clone()).unwrap_or_default();
                skipped.remove(&oldest);
            } else {
                tracing::error!(partition = %group, reason, "skipping damaged events");
            }
        }
        skipped.insert(key.clone(), SkippedRows { group, key, reason, time: Instant::now() });
    }

    /// Notes that a segment file has damage. A store reads the files that were noted before it opens, and so finds it at once.
    pub fn note_file(&self, name: String) {
        self.0.lock().files.insert(name);
    }

    /// The names of the segment files in which damage was found since the store has opened.
    pub fn list_files(&self) -> BTreeSet<String> {
        self.0.lock().files.clone()
    }

    pub(super) fn take_files(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock().files)
    }

    /// The skipped rows, in the order of their keys.
    pub fn list_skipped(&self) -> Vec<SkippedRows> {
        self.0.lock().skipped.values().cloned().collect()
    }

    /// Whether a group has skipped rows.
    pub fn has_skipped(&self, group: GroupId) -> bool {
        self.0.lock().skipped.values().any(|rows| rows.group == group)
    }

    /// Forgets rows that were deleted, or can be read again.
    pub fn forget_skipped(&self, rows: &SkippedRows) {
        self.0.lock().skipped.remove(&rows.key);
    }
}
