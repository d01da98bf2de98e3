//! The expected twin of a device, derived only from commands and their outcomes.

use ironhub_domain::HubError;
use ironhub_domain::partition::{Outcome, PatchReported, UpdateTwin};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::{Object, SectionChange, Twin, TwinChange};

/// The expected state of one twin.
pub struct TwinLedger {
    version: u64,
    desired_version: u64,
    reported_version: u64,
    /// The newest `$version` of the desired properties that the device has received.
    desired_seen: u64,
    etag: String,
    desired: Object,
    reported: Object,
}

impl TwinLedger {
    /// The twin of a new device.
    pub fn new(created: UnixMs) -> Self {
        let twin = Twin::new(created);
        Self {
            version: twin.version,
            desired_version: twin.desired.version,
            reported_version: twin.reported.version,
            desired_seen: twin.desired_seen,
            etag: twin.etag(),
            desired: Object::new(),
            reported: Object::new(),
        }
    }

    /// The current ETag.
    pub fn etag(&self) -> &str {
        &self.etag
    }

    /// The current `$version` of the reported properties.
    pub fn reported_version(&self) -> u64 {
        self.reported_version
    }

    /// The current `$version` of the desired properties.
    pub fn desired_version(&self) -> u64 {
        self.desired_version
    }

    /// The device has received all versions up to this one.
    pub fn seen(&mut self, version: u64) {
        self.desired_seen = self.desired_seen.max(version.min(self.desired_version));
    }

    /// Checks the outcome of an update by a service, which always contains desired properties.
    pub fn updated(&mut self, command: &UpdateTwin, outcome: &Outcome) -> Result<(), String> {
        let matches = match &command.precondition {
            IfMatch::Any => true,
            IfMatch::Tags(tags) => tags.contains(&self.etag),
        };
        let Some(change) = accepted(matches, &self.etag, outcome)? else { return Ok(()) };
        match &command.update.desired {
            Some(SectionChange::Replace(values)) => {
                self.desired.clear();
                merge(&mut self.desired, values);
            }
            Some(SectionChange::Patch(patch)) => merge(&mut self.desired, patch),
            None => return Err("the workload changes desired properties".into()),
        }
        self.version += 1;
        self.desired_version += 1;
        let etag = change.twin.etag();
        if etag == self.etag {
            return Err(format!("the ETag is still {etag}"));
        }
        self.etag = etag;
        // Notifications must have consecutive versions.
        let notified = change.notice.as_ref().map(|notice| notice.version);
        if notified != Some(self.desired_version) {
            return Err(format!(
                "notified of version {notified:?} instead of {}",
                self.desired_version
            ));
        }
        self.agrees(&change.twin)
    }

    /// Checks the outcome of an update by a device.
    pub fn reported(&mut self, command: &PatchReported, outcome: &Outcome) -> Result<(), String> {
        let matches = command.if_version.is_none_or(|version| version == self.reported_version);
        let current = self.reported_version.to_string();
        let Some(change) = accepted(matches, &current, outcome)? else { return Ok(()) };
        merge(&mut self.reported, &command.patch);
        self.version += 1;
        self.reported_version += 1;
        self.agrees(&change.twin)
    }

    fn agrees(&self, twin: &Twin) -> Result<(), String> {
        let numbers = (twin.version, twin.desired.version, twin.reported.version);
        let known = (self.version, self.desired_version, self.reported_version);
        if numbers != known {
            return Err(format!("versions are {known:?}, the outcome has {numbers:?}"));
        }
        if self.desired != twin.desired.values || self.reported != twin.reported.values {
            return Err(format!("version {} has other values: {twin:?}", self.version));
        }
        Ok(())
    }

    /// Compares the expected twin with the stored one.
    pub fn check(&self, record: &Twin) -> Result<(), String> {
        let stored = (record.version, record.desired.version, record.reported.version);
        let known = (self.version, self.desired_version, self.reported_version);
        if stored != known {
            return Err(format!("versions are {known:?}, stored are {stored:?}"));
        }
        match (self.desired_seen, record.desired_seen) {
            (known, stored) if known == stored => Ok(()),
            (known, stored) => {
                Err(format!("the device received version {known}, stored is {stored}"))
            }
        }
    }
}

/// Returns the change if it was expected and made, and an error if the outcome is unexpected.
fn accepted<'a>(
    matches: bool,
    current: &str,
    outcome: &'a Outcome,
) -> Result<Option<&'a TwinChange>, String> {
    match (matches, outcome) {
        (true, Outcome::Twin(change)) => Ok(Some(change)),
        (false, Outcome::Refused(HubError::PreconditionFailed { current: notified }))
            if notified == current =>
        {
            Ok(None)
        }
        (matches, outcome) => {
            Err(format!("the precondition is met: {matches}, the outcome is {outcome:?}"))
        }
    }
}

fn merge(values: &mut Object, patch: &Object) {
    for (name, value) in patch {
        if value.is_null() {
            values.remove(name);
        } else {
            values.insert(name.clone(), value.clone());
        }
    }
}
