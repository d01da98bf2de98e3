//! The keys of desired properties that a device may still have, because it has missed their deletion (device-protocols.md 7.3).

use std::collections::BTreeMap;

use serde_json::Value;

use super::document::{Object, Section};
use crate::json::memory::tree_bytes;
use crate::limits::{DELETED_KEYS_BYTES_MAX, TWIN_JSON_BYTES_MAX};

/// The deletions in an object, or the deletion of a value.
///
/// A deleted object keeps its members here: if it returns with other ones, a device would merge them with the former ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedKeys {
    /// The last `$version` that has deleted the value or one of its members.
    pub version: u64,
    pub members: BTreeMap<String, DeletedKeys>,
}

impl DeletedKeys {
    /// Notes the keys that are in `old`, but no longer in `new`.
    pub(super) fn note(&mut self, old: &Object, new: &Section) {
        let has_room = self.has_room();
        self.add(old, Some(&new.values), new.version, has_room);
        if has_room {
            self.reserve(new);
        }
    }

    /// A device that has been away for long has none of the keys that came and went meanwhile. So at the limit, all present keys get
    /// a place, and later keys get none.
    fn reserve(&mut self, present: &Section) {
        if (DELETED_KEYS_BYTES_MAX..TWIN_JSON_BYTES_MAX).contains(&self.json_bytes()) {
            self.add(&present.values, None, present.version, true);
        }
    }

    fn add(&mut self, old: &Object, new: Option<&Object>, version: u64, has_room: bool) {
        for (key, value) in old {
            let kept = new.and_then(|new| new.get(key));
            if kept == Some(value) || !(has_room || self.members.contains_key(key)) {
                continue;
            }
            let mut member = self.members.remove(key).unwrap_or_default();
            if let Value::Object(value) = value {
                member.add(value, kept.and_then(Value::as_object), version, has_room);
            }
            if kept.is_none() {
                member.version = version;
            }
            if member.version > 0 {
                self.version = self.version.max(member.version);
                self.members.insert(key.clone(), member);
            }
        }
    }

    /// Forgets the deletions up to the version `seen`.
    pub(super) fn forget(&mut self, seen: u64, present: &Section) {
        *self = self.select_after(seen).unwrap_or_default();
        self.reserve(present);
    }

    fn select_after(&self, seen: u64) -> Option<Self> {
        let members = self.members.iter();
        let members = members.filter_map(|(key, it)| Some((key.clone(), it.select_after(seen)?)));
        (self.version > seen).then(|| Self { version: self.version, members: members.collect() })
    }

    /// Adds `null` for each key that was deleted after the version `seen`, and has not returned.
    pub(super) fn add_nulls(&self, properties: &mut Object, seen: u64) {
        for (key, member) in self.members.iter().filter(|(_, member)| member.version > seen) {
            if let Value::Object(value) = properties.entry(key).or_insert(Value::Null) {
                member.add_nulls(value, seen);
            }
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.json_bytes() < DELETED_KEYS_BYTES_MAX
    }

    /// The most that [`Self::add_nulls`] adds to a notification, without escapes.
    fn json_bytes(&self) -> usize {
        let members = self.members.iter();
        members.map(|(key, member)| key.len() + r#""":null,"#.len() + member.json_bytes()).sum()
    }

    /// Estimates the memory of the members.
    pub(super) fn memory_bytes(&self) -> usize {
        let members = self.members.iter().map(|(key, member)| key.len() + member.memory_bytes());
        tree_bytes(self.members.len()) + members.sum::<usize>()
    }
}
