//! Changes of twins.

use bytes::Bytes;
use serde_json::Value;

use crate::HubError;
use crate::limits::TwinLimits;
use crate::registry::IfMatch;
use crate::time::UnixMs;
use crate::twin::Unconfirmed;
use crate::twin::check::check;
use crate::twin::document::{Object, Twin};
use crate::twin::merge::merge;
use crate::twin::metadata::{Metadata, Stamp};
use crate::twin::size::check_growth;

/// A change of one section.
#[derive(Clone, Debug, PartialEq)]
pub enum SectionChange {
    /// A JSON merge patch: null deletes a member.
    Patch(Object),
    /// The new section. Members that are null are ignored.
    Replace(Object),
}

/// A change by a service. A section that is `None` stays unchanged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TwinUpdate {
    pub tags: Option<SectionChange>,
    /// `properties.desired`
    pub desired: Option<SectionChange>,
}

/// The notification to a device about a change of its desired properties (device-protocols.md 2.11).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredNotice {
    /// The new `$version`.
    pub version: u64,
    /// JSON: the patch as the service sent it, or the whole section, with `$version`.
    pub body: Bytes,
}

/// The result of a change.
#[derive(Clone, Debug, PartialEq)]
pub struct TwinChange {
    pub twin: Twin,
    /// The notification for the device, if the desired properties changed.
    pub notice: Option<DesiredNotice>,
}

impl Twin {
    /// Changes tags and desired properties, or nothing if one of them is refused. A section in the update counts as
    /// changed even if its content stays the same. An empty update changes nothing.
    ///
    /// Fails if the ETag does not match, a member is invalid, or a section becomes too large.
    pub fn update(
        mut self,
        update: TwinUpdate,
        precondition: &IfMatch,
        limits: &TwinLimits,
        now: UnixMs,
    ) -> Result<TwinChange, HubError> {
        precondition.check_tag(&self.etag())?;
        if update == TwinUpdate::default() {
            return Ok(TwinChange { twin: self, notice: None });
        }
        if let Some(change) = update.tags {
            self.tags = change_values("tags", &self.tags, change, limits.tags_bytes_max)?;
        }
        let mut notice = None;
        if let Some(change) = update.desired {
            notice = Some(self.change_desired(change, limits.desired_bytes_max, now)?);
        }
        self.version += 1;
        self.etag_counter += 1;
        Ok(TwinChange { twin: self, notice })
    }

    /// Applies a merge patch to the reported properties.
    ///
    /// Fails if their `$version` is not `if_version`, a member is invalid, or they become too large.
    pub fn patch_reported(
        mut self,
        patch: Object,
        if_version: Option<u64>,
        limits: &TwinLimits,
        now: UnixMs,
    ) -> Result<TwinChange, HubError> {
        let section = &mut self.reported;
        if if_version.is_some_and(|version| version != section.version) {
            return Err(HubError::PreconditionFailed { current: section.version.to_string() });
        }
        section.metadata.merge(&patch, Stamp { updated: now, version: None });
        section.values = change_values(
            "properties.reported",
            &section.values,
            SectionChange::Patch(patch),
            limits.reported_bytes_max,
        )?;
        section.version += 1;
        self.version += 1;
        Ok(TwinChange { twin: self, notice: None })
    }

    /// Replaces the reported properties, for imports.
    ///
    /// Fails if a member is invalid or they are too large.
    pub fn replace_reported(
        mut self,
        values: Object,
        limits: &TwinLimits,
        now: UnixMs,
    ) -> Result<TwinChange, HubError> {
        let section = &mut self.reported;
        section.metadata = Metadata::default();
        section.metadata.merge(&values, Stamp { updated: now, version: None });
        section.values = change_values(
            "properties.reported",
            &section.values,
            SectionChange::Replace(values),
            limits.reported_bytes_max,
        )?;
        section.version += 1;
        self.version += 1;
        Ok(TwinChange { twin: self, notice: None })
    }

    /// Records that the device or module has received this version of the desired properties. A version that is too
    /// high counts as the current one: it can come from an identity with the same id that was deleted. Returns whether
    /// anything has changed.
    pub fn mark_desired_seen(&mut self, version: u64) -> bool {
        let seen = version.min(self.desired.version);
        let is_changed = seen > self.desired_seen;
        self.desired_seen = self.desired_seen.max(seen);
        if is_changed {
            self.deleted.forget(seen, &self.desired);
            self.unconfirmed.take_if(|unconfirmed| unconfirmed.version <= seen);
        }
        is_changed
    }

    /// Records a session that was sent missed changes, and has ended without a proof. Returns whether anything has changed.
    ///
    /// A device with short sessions never gives a proof. At the limit, deletions that two sessions were sent make room for new ones.
    pub fn note_unconfirmed(&mut self, session: Unconfirmed) -> bool {
        let is_missed = (self.desired_seen + 1..=self.desired.version).contains(&session.version);
        if is_missed {
            let sent_twice = self.unconfirmed.replace(session).map_or(0, |it| it.version);
            if !self.deleted.has_room() {
                self.deleted.forget(sent_twice.min(session.version), &self.desired);
            }
        }
        is_missed
    }

    /// Changes the desired properties, and returns the notification for the device.
    fn change_desired(
        &mut self,
        change: SectionChange,
        counted_max: usize,
        now: UnixMs,
    ) -> Result<DesiredNotice, HubError> {
        let section = &mut self.desired;
        let version = section.version + 1;
        let stamp = Stamp { updated: now, version: Some(version) };
        let notice = match &change {
            SectionChange::Patch(patch) => {
                section.metadata.merge(patch, stamp);
                Some(DesiredNotice::new(patch, version))
            }
            SectionChange::Replace(values) => {
                section.metadata = Metadata::default();
                section.metadata.merge(values, stamp);
                // If the section becomes empty, the notification deletes the previous members, so that a device that
                // keeps a copy can update it.
                values.is_empty().then(|| {
                    let deleted = section.values.keys().map(|name| (name.clone(), Value::Null));
                    DesiredNotice::new(&deleted.collect(), version)
                })
            }
        };
        let values = change_values("properties.desired", &section.values, change, counted_max)?;
        let old = std::mem::replace(&mut section.values, values);
        section.version = version;
        self.deleted.note(&old, section);
        Ok(notice.unwrap_or_else(|| DesiredNotice::new(&section.values, version)))
    }
}

fn change_values(
    name: &str,
    old: &Object,
    change: SectionChange,
    counted_max: usize,
) -> Result<Object, HubError> {
    let (mut new, patch) = match change {
        SectionChange::Patch(patch) => (old.clone(), patch),
        SectionChange::Replace(values) => (Object::new(), values),
    };
    check(name, &patch)?;
    merge(&mut new, patch);
    check_growth(name, old, &new, counted_max)?;
    Ok(new)
}
