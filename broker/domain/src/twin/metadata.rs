//! `$metadata`: the time of the last change of each part of a section (device-protocols.md 7.3).

use std::collections::BTreeMap;

use serde_json::Value;

use crate::json::memory::tree_bytes;
use crate::time::UnixMs;
use crate::twin::document::Object;

/// The last change of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// `$lastUpdated`
    pub updated: UnixMs,
    /// `$lastUpdatedVersion`: the `$version` after the change. Only desired properties have it.
    pub version: Option<u64>,
}

/// The metadata of a section or of a value in it. It has the same members as the value if that is an object. Arrays
/// count as one value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The last change of this value or of one of its members. Deleting a member changes the object.
    pub stamp: Stamp,
    /// The members of an object.
    pub members: BTreeMap<String, Metadata>,
}

impl Metadata {
    /// The metadata of a value without members.
    pub fn new(stamp: Stamp) -> Self {
        Self { stamp, members: BTreeMap::new() }
    }

    /// Updates the metadata for a patch that [`merge`](super::merge::merge) applies to the values. All values in the
    /// patch are updated, even if they stay the same.
    pub fn merge(&mut self, patch: &Object, stamp: Stamp) {
        self.stamp = stamp;
        for (key, value) in patch {
            match value {
                Value::Null => {
                    self.members.remove(key);
                }
                Value::Object(patch) => {
                    self.members.entry(key.clone()).or_default().merge(patch, stamp);
                }
                Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
                    self.members.insert(key.clone(), Self::new(stamp));
                }
            }
        }
    }

    /// Estimates the memory of the members.
    pub(super) fn memory_bytes(&self) -> usize {
        let members = self.members.iter().map(|(key, member)| key.len() + member.memory_bytes());
        tree_bytes(self.members.len()) + members.sum::<usize>()
    }

    /// The JSON for services: `$lastUpdated`, `$lastUpdatedVersion` if there is one, and the members.
    pub fn to_json(&self) -> Object {
        let mut object = Object::new();
        object.insert("$lastUpdated".into(), self.stamp.updated.iso8601().into());
        if let Some(version) = self.stamp.version {
            object.insert("$lastUpdatedVersion".into(), version.into());
        }
        for (key, member) in &self.members {
            object.insert(key.clone(), member.to_json().into());
        }
        object
    }
}
