//! The JSON of twins for clients.

use bytes::Bytes;
use serde_json::Value;

use crate::twin::document::{Object, Section, Twin};
use crate::twin::merge::merge;
use crate::twin::text::json_text;
use crate::twin::update::DesiredNotice;

impl Twin {
    /// The JSON for the device: `desired` and `reported`, each with its `$version` (device-protocols.md 2.11).
    pub fn device_view(&self) -> Bytes {
        let mut view = Object::new();
        for (name, section) in [("desired", &self.desired), ("reported", &self.reported)] {
            view.insert(name.into(), with_version(&section.values, section.version).into());
        }
        to_bytes(view)
    }

    /// The members for services that depend on the twin: `etag`, `version`, `tags`, `properties`, and `configurations`
    /// if there are any (service-protocols.md 2.6, 2.11). The other members depend on the identity.
    pub fn service_view(&self) -> Object {
        let mut properties = Object::new();
        for (name, section) in [("desired", &self.desired), ("reported", &self.reported)] {
            properties.insert(name.into(), section.service_view().into());
        }
        let mut view = Object::new();
        view.insert("etag".into(), self.etag().into());
        view.insert("version".into(), self.version.into());
        view.insert("tags".into(), self.tags.clone().into());
        view.insert("properties".into(), properties.into());
        if !self.assigned.is_empty() {
            view.insert("configurations".into(), self.assigned.json());
        }
        view
    }

    /// If the device has not received the latest desired properties, the notification that contains all of them, and `null` for
    /// those that were deleted meanwhile (device-protocols.md 7.3).
    pub fn missed_notice(&self) -> Option<DesiredNotice> {
        (self.desired.version > self.desired_seen)
            .then(|| self.notice_since(self.desired_seen, self.desired.values.clone()))
    }

    /// The notification of a change for a device that lacks earlier ones after the version `seen`. It must be a single notification,
    /// because firmware may ignore a second one with the same version.
    pub fn complete_notice(&self, change: &DesiredNotice, seen: u64) -> DesiredNotice {
        let mut properties = serde_json::from_slice(&change.body).unwrap_or_default();
        merge(&mut properties, self.desired.values.clone());
        self.notice_since(seen, properties)
    }

    fn notice_since(&self, seen: u64, mut properties: Object) -> DesiredNotice {
        self.deleted.add_nulls(&mut properties, seen);
        DesiredNotice::new(&properties, self.desired.version)
    }
}

impl Section {
    /// The properties with `$version` and `$metadata`.
    pub(crate) fn service_view(&self) -> Object {
        let mut values = with_version(&self.values, self.version);
        values.insert("$metadata".into(), self.metadata.to_json().into());
        values
    }
}

impl DesiredNotice {
    /// The notification with these properties, or this patch, and the version of the section.
    pub(super) fn new(properties: &Object, version: u64) -> Self {
        Self { version, body: to_bytes(with_version(properties, version)) }
    }
}

fn with_version(properties: &Object, version: u64) -> Object {
    let mut properties = properties.clone();
    properties.insert("$version".into(), version.into());
    properties
}

fn to_bytes(object: Object) -> Bytes {
    json_text(&Value::Object(object)).into()
}
