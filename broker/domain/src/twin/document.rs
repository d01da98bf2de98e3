//! Twins as they are stored.

use base64::Engine as _;

use super::{DeletedKeys, RecentPatches, Unconfirmed};
use crate::auth::symmetric_keys::BASE64;
use crate::configuration::Assignments;
use crate::json::memory::object_bytes;
use crate::time::UnixMs;
use crate::twin::metadata::{Metadata, Stamp};

pub type Object = serde_json::Map<String, serde_json::Value>;

/// `properties.desired` or `properties.reported`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Section {
    /// `$version`. Increases with every change of the section.
    pub version: u64,
    /// The properties, without `$metadata` and `$version`.
    pub values: Object,
    /// `$metadata`: the time of the last change of each value.
    pub metadata: Metadata,
}

impl Section {
    fn new(created: UnixMs) -> Self {
        let metadata = Metadata::new(Stamp { updated: created, version: None });
        Self { version: 1, values: Object::new(), metadata }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Twin {
    /// `version`. Increases with every change of the twin.
    pub version: u64,
    /// The ETag is derived from this number. Increases with every change of tags or desired properties.
    pub etag_counter: u64,
    pub tags: Object,
    /// `properties.desired`
    pub desired: Section,
    /// `properties.reported`
    pub reported: Section,
    /// The last `$version` of the desired properties that the device or module has received.
    pub desired_seen: u64,
    /// The desired properties that later versions have deleted. Stored since version 0.3.
    pub deleted: DeletedKeys,
    /// Set if a later version was sent as missed changes, but may not have arrived.
    pub unconfirmed: Option<Unconfirmed>,
    /// The configurations that target this twin.
    pub assigned: Assignments,
    /// The latest reported patches of a session that may repeat them.
    pub recent_patches: Option<RecentPatches>,
}

impl Twin {
    /// The twin of a new identity: empty, both `$version` 1, and `version` 2 (device-protocols.md 7.3,
    /// service-protocols.md 2.6). Its empty desired properties count as received.
    pub fn new(created: UnixMs) -> Self {
        Self {
            version: 2,
            etag_counter: 1,
            tags: Object::new(),
            desired: Section::new(created),
            reported: Section::new(created),
            desired_seen: 1,
            deleted: DeletedKeys::default(),
            unconfirmed: None,
            recent_patches: None,
            assigned: Assignments::default(),
        }
    }

    /// Estimates the memory of the tags and properties.
    pub fn memory_bytes(&self) -> usize {
        let sections = [&self.desired, &self.reported].into_iter();
        let properties =
            sections.map(|section| object_bytes(&section.values) + section.metadata.memory_bytes());
        object_bytes(&self.tags) + properties.sum::<usize>() + self.deleted.memory_bytes()
    }

    /// The ETag without quotes: the counter as eight big-endian bytes, in base64 (service-protocols.md 2.6).
    pub fn etag(&self) -> String {
        BASE64.encode(self.etag_counter.to_be_bytes())
    }
}
