//! Job ids. Clients choose them.

use std::sync::Arc;

use crate::error::{HubError, refuse};
use crate::ids::text_id;
use crate::limits::JOB_ID_CHARS_MAX;

/// A job id: 1 to [`JOB_ID_CHARS_MAX`] ASCII letters, digits and `- _ . : +`; case-sensitive. Azure's documentation
/// allows only letters, digits and `-`, but some samples use the other characters.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct JobId(Arc<str>);

impl JobId {
    pub fn new(text: &str) -> Result<Self, HubError> {
        let good = !text.is_empty()
            && text.len() <= JOB_ID_CHARS_MAX
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:+".contains(c));
        if good {
            return Ok(Self(text.into()));
        }
        refuse(format!(
            "a job id must have 1 to {JOB_ID_CHARS_MAX} ASCII letters, digits and - _ . : +"
        ))
    }
}

text_id!(JobId);
