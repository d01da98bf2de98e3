//! The conditions of a request for the current version of a blob or container: ETags, dates (RFC 9110 13) and lease.

use super::command::BlobRefusal;
use super::lease::{self, Lease};
use crate::time::UnixMs;

/// The conditions of a request. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// `If-Match`: a list of ETags, or `*`.
    pub matches: Option<String>,
    /// `If-None-Match`: a list of ETags, or `*`.
    pub none_matches: Option<String>,
    /// `If-Modified-Since`, in seconds since 1970.
    pub modified_since: Option<i64>,
    /// `If-Unmodified-Since`, in seconds since 1970.
    pub unmodified_since: Option<i64>,
    /// The token permits creating blobs, but not replacing them.
    pub must_be_new: bool,
    /// The lease id of the request. `None` ignores leases, for the hub's own requests.
    pub claim: Option<Claim>,
}

/// The lease id of a request that writes a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim(pub Option<String>);

/// The properties of the current blob or container that conditions compare.
#[derive(Clone, Copy, Debug)]
pub struct Current<'a> {
    /// Its ETag, quoted.
    pub etag: &'a str,
    pub modified: UnixMs,
    pub lease: Option<&'a Lease>,
}

impl Conditions {
    /// The conditions of a token. `create_only` means that it may not replace blobs.
    pub fn of_token(create_only: bool) -> Self {
        Self { must_be_new: create_only, ..Self::default() }
    }

    /// Keeps only the condition on the lease.
    pub fn lease_only(self) -> Self {
        Self { claim: self.claim, ..Self::default() }
    }

    /// Requires that the blob still has this ETag.
    pub fn if_match(etag: String) -> Self {
        Self { matches: Some(etag), ..Self::default() }
    }

    /// Checks whether the blob may be written or deleted. `now` is a time of the lease clock.
    pub fn check_write(
        &self,
        current: Option<Current<'_>>,
        now: UnixMs,
    ) -> Result<(), BlobRefusal> {
        if current.is_some() && (self.must_be_new || self.none_matches.as_deref() == Some("*")) {
            return Err(BlobRefusal::AlreadyExists);
        }
        match self.check_read(current) {
            Err(BlobRefusal::NotModified) => return Err(BlobRefusal::ConditionNotMet),
            outcome => outcome?,
        }
        if let Some(Claim(id)) = &self.claim {
            lease::check_write(current.and_then(|blob| blob.lease), id.as_deref(), now)?;
        }
        Ok(())
    }

    /// Checks whether the blob may be read. [`BlobRefusal::NotModified`] if the client already has this version.
    pub fn check_read(&self, current: Option<Current<'_>>) -> Result<(), BlobRefusal> {
        let Some(Current { etag, modified, .. }) = current else {
            let wants_one = self.matches.is_some();
            return if wants_one { Err(BlobRefusal::ConditionNotMet) } else { Ok(()) };
        };
        let seconds = i64::try_from(modified.0 / 1000).unwrap_or(i64::MAX);
        let holds = match (&self.matches, self.unmodified_since) {
            (Some(wanted), _) => contains_etag(wanted, etag),
            (None, Some(date)) => seconds <= date,
            (None, None) => true,
        };
        if !holds {
            return Err(BlobRefusal::ConditionNotMet);
        }
        let unchanged = match (&self.none_matches, self.modified_since) {
            (Some(known), _) => contains_etag(known, etag),
            (None, Some(date)) => seconds <= date,
            (None, None) => false,
        };
        if unchanged { Err(BlobRefusal::NotModified) } else { Ok(()) }
    }
}

/// Returns whether a list of ETags contains this one. Some clients omit the quotes.
fn contains_etag(list: &str, etag: &str) -> bool {
    let bare = etag.trim_matches('"');
    list.split(',').map(str::trim).any(|one| one == "*" || one.trim_matches('"') == bare)
}
