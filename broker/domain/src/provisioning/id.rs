//! The ids of registrations, enrollments and enrollment groups.

use std::fmt;

use crate::error::{HubError, refuse};
use crate::ids::DeviceId;
use crate::limits::DEVICE_ID_CHARS_MAX;

/// An id that keeps its spelling, and is compared without letter case.
#[derive(Clone, Debug, Eq)]
pub struct RegistrationId {
    text: DeviceId,
    key: DeviceId,
}

impl RegistrationId {
    /// Accepts 1 to 128 letters, digits and `- . _ :`. The error does not repeat the text, which may be a misplaced key.
    pub fn new(text: &str) -> Result<Self, HubError> {
        let is_valid = (1..=DEVICE_ID_CHARS_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte));
        if !is_valid {
            return refuse(format!(
                "the id must have 1 to {DEVICE_ID_CHARS_MAX} letters, digits and - . _ :"
            ));
        }
        Ok(Self { text: DeviceId::new(text)?, key: DeviceId::new(&text.to_ascii_lowercase())? })
    }

    pub fn as_str(&self) -> &str {
        self.text.as_str()
    }

    /// The device id of a device whose enrollment sets none.
    pub fn device_id(&self) -> &DeviceId {
        &self.text
    }

    /// The id in lower case. It selects the partition and the records.
    pub fn key(&self) -> &DeviceId {
        &self.key
    }

    /// Whether `text` is a spelling of this id.
    pub fn matches(&self, text: &str) -> bool {
        self.as_str().eq_ignore_ascii_case(text)
    }
}

impl PartialEq for RegistrationId {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl fmt::Display for RegistrationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
