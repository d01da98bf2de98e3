//! ETags in requests (service-protocols.md 2.1, RFC 9110 13.1.1).

use base64::Engine as _;
use sha2::{Digest, Sha256};

use crate::HubError;
use crate::auth::symmetric_keys::BASE64;

/// The condition for the ETag of an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IfMatch {
    Any,
    /// Accepts one of these ETags, without quotes.
    Tags(Vec<String>),
}

/// Maximum number of ETags in a header. Further ones are ignored.
const TAGS_MAX: usize = 16;

/// The ETag of a record that stores none. It changes with each of the `parts`, and does not reveal them.
pub(crate) fn derive_etag(parts: impl Iterator<Item = impl AsRef<str>>) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.as_ref().len() as u64).to_be_bytes());
        hash.update(part.as_ref());
    }
    BASE64.encode(&hash.finalize()[..12])
}

impl IfMatch {
    /// Parses the header `If-Match`: `*`, `"*"` (sent by Python and Node), `"tag"`, `tag`, `W/"tag"`, or a list of
    /// ETags separated by commas. An empty value accepts no ETag.
    pub fn parse(header: &str) -> Self {
        let mut tags = Vec::new();
        for tag in header.split(',').take(TAGS_MAX) {
            let tag = tag.trim();
            // ETags are in base64, so one without quotes can begin with these characters itself.
            let weak = tag.strip_prefix("W/").or_else(|| tag.strip_prefix("w/"));
            let tag = weak.filter(|rest| rest.starts_with('"')).unwrap_or(tag);
            let tag = tag.strip_prefix('"').and_then(|t| t.strip_suffix('"')).unwrap_or(tag);
            match tag {
                "*" => return Self::Any,
                "" => {}
                tag => tags.push(tag.to_owned()),
            }
        }
        Self::Tags(tags)
    }

    /// Checks the current ETag, without quotes.
    pub fn check_tag(&self, current: &str) -> Result<(), HubError> {
        match self {
            Self::Any => Ok(()),
            Self::Tags(tags) if tags.iter().any(|tag| tag == current) => Ok(()),
            Self::Tags(_) => Err(HubError::PreconditionFailed { current: current.to_owned() }),
        }
    }
}
