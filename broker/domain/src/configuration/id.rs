//! Configuration ids.

use std::sync::Arc;

use crate::error::{HubError, refuse};
use crate::ids::text_id;
use crate::limits::CONFIGURATION_ID_CHARS_MAX;

/// A configuration id: 1 to [`CONFIGURATION_ID_CHARS_MAX`] ASCII characters without upper-case letters, spaces and `& ^
/// [ ] { } \ | " < > /` (service-protocols.md 2.11).
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConfigurationId(Arc<str>);

impl ConfigurationId {
    pub fn new(text: &str) -> Result<Self, HubError> {
        if (1..=CONFIGURATION_ID_CHARS_MAX).contains(&text.len()) && text.chars().all(is_id_char) {
            return Ok(Self(text.into()));
        }
        refuse(format!(
            "a rollout id must have 1 to {CONFIGURATION_ID_CHARS_MAX} ASCII characters, without upper-case \
             letters, spaces and & ^ [ ] {{ }} \\ | \" < > /"
        ))
    }
}

text_id!(ConfigurationId);

fn is_id_char(c: char) -> bool {
    c.is_ascii_graphic() && !c.is_ascii_uppercase() && !"&^[]{}\\|\"<>/".contains(c)
}
