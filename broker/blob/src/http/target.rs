//! The resource that a request's path names.
//!
//! ```text
//! /ironhub-storage                       the account: all containers
//! /ironhub-storage/{container}           a container
//! /ironhub-storage/{container}/{blob}    a blob
//! /ironhub-uploads[/{blob}]              short form for the container of uploads, used in upload URLs
//! /[{container}[/{blob}]]                the same, for requests that only a storage client can send
//! ```

use hyper::Request;
use ironhub_net::Identity;

use crate::containers::ContainerName;
use crate::error::BlobError;
use crate::name::{BlobName, NameError};
use crate::sas::Resource;
use crate::service::{ACCOUNT, CONTAINER};

/// Returns whether a request belongs to this API: by its path, or by a header or signature that only storage clients
/// send. Some SDKs omit the account from the path, because Azure has it in the host name.
pub fn handles<B>(request: &Request<B>) -> bool {
    is_below_account(request.uri().path())
        || request.headers().contains_key("x-ms-version")
        || request.uri().query().is_some_and(has_signature)
}

pub(super) fn is_below_account(path: &str) -> bool {
    strip_segment(path, CONTAINER).or_else(|| strip_segment(path, ACCOUNT)).is_some()
}

/// Returns whether a query has a signature of the storage protocol.
fn has_signature(query: &str) -> bool {
    ["sv=", "se=", "sig="].iter().all(|field| query.split('&').any(|part| part.starts_with(field)))
}

/// The rest of the path after its first segment, still encoded. `None` if the first segment is not `first`.
fn strip_segment<'p>(path: &'p str, first: &str) -> Option<&'p str> {
    let rest = path.strip_prefix('/')?.strip_prefix(first)?;
    if rest.is_empty() { Some("") } else { rest.strip_prefix('/') }
}

/// The resource that a path names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Account,
    Container(ContainerName),
    Blob(ContainerName, BlobName),
}

impl Target {
    /// Parses the path of a request. `is_for_blob` says whether the operation is for a blob, which depends on the query's
    /// `restype`: without it, a path that ends after the container names a blob with an empty name.
    pub(super) fn parse(path: &str, is_for_blob: bool) -> Result<Self, BlobError> {
        if let Some(blob) = strip_segment(path, CONTAINER) {
            return Self::parse_names(CONTAINER, blob, is_for_blob);
        }
        // The Java SDK writes a second slash if it considers the account name empty.
        let rest = strip_segment(path, ACCOUNT).unwrap_or_else(|| path.trim_start_matches('/'));
        let (container, blob) = rest.split_once('/').unwrap_or((rest, ""));
        if rest.is_empty() && !is_for_blob {
            return Ok(Self::Account);
        }
        Self::parse_names(container, blob, is_for_blob)
    }

    fn parse_names(container: &str, blob: &str, is_for_blob: bool) -> Result<Self, BlobError> {
        if is_for_blob {
            let blob = BlobName::from_url(blob)?;
            return Ok(Self::Blob(ContainerName::new(container)?, blob));
        }
        if blob.is_empty() {
            return Ok(Self::Container(ContainerName::new(container)?));
        }
        // An operation for containers with the path of a blob.
        Err(NameError::BadCharacter.into())
    }

    /// The identity whose connection limit applies to this request. Blobs of devices are named `{deviceId}/{name}`.
    pub(super) fn identity(&self) -> Identity<'_> {
        match self {
            Self::Blob(container, blob) if container.as_str() == CONTAINER => {
                Identity::Device(blob.device())
            }
            Self::Account | Self::Container(_) | Self::Blob(..) => Identity::Policy(ACCOUNT),
        }
    }

    /// The resource that the token must grant access to.
    pub(super) fn resource(&self) -> Resource<'_> {
        match self {
            Self::Account => Resource::Account,
            Self::Container(container) => Resource::Container(container),
            Self::Blob(container, blob) => Resource::Blob(container, blob.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, is_for_blob: bool, expected: Option<&str>) {
        assert!(is_below_account(path));
        let target = Target::parse(path, is_for_blob).ok().map(|target| match target {
            Target::Account => "account".to_owned(),
            Target::Container(container) => container.to_string(),
            Target::Blob(container, blob) => format!("{container}: {blob}"),
        });
        assert_eq!(target.as_deref(), expected, "{path} {is_for_blob}");
    }

    #[test]
    fn a_path_names_the_account_a_container_or_a_blob() {
        check("/ironhub-storage", false, Some("account"));
        check("/ironhub-storage/", false, Some("account"));
        check("/ironhub-storage/abc", false, Some("abc"));
        check("/ironhub-storage/abc/", false, Some("abc"));
        check("/ironhub-storage/abc/d/e%20f", true, Some("abc: d/e f"));
        check("/ironhub-uploads/d1/a", true, Some("ironhub-uploads: d1/a"));
        check("/ironhub-storage/ironhub-uploads/d1/a", true, Some("ironhub-uploads: d1/a"));
        check("/ironhub-uploads", false, Some("ironhub-uploads"));
    }

    #[test]
    fn path_must_match_the_operation() {
        for path in ["/ironhub-storage", "/ironhub-storage/abc", "/ironhub-uploads"] {
            check(path, true, None);
        }
        for path in ["/ironhub-storage/abc/d", "/ironhub-storage/ABC", "/ironhub-storage/.."] {
            check(path, false, None);
        }
        check("/ironhub-storage/../d", true, None);
        check("/ironhub-storage/%2e%2e/d", true, None);
        check("/ironhub-storage/abc/../../blob.key", true, None);
        for path in ["/", "/ironhub-storages", "/ironhub-uploads2/x", "/devices/ironhub-storage"] {
            assert!(!is_below_account(path), "{path}");
        }
    }

    #[test]
    fn storage_clients_may_leave_the_account_out_of_the_path() {
        let handled = |path: &str, header: &str| {
            handles(&Request::get(path).header(header, "2021-12-02").body(()).unwrap())
        };
        assert!(handled("/abc/d", "x-ms-version"));
        assert!(handled("/abc/d?sv=1&se=2&sp=r&sig=x", "accept"));
        for path in ["/devices/d?api-version=1", "/abc/d", "/abc?sig=x"] {
            assert!(!handled(path, "accept"), "{path}");
        }
        let target = |path, is_for_blob| Target::parse(path, is_for_blob).unwrap();
        let container = || ContainerName::new("abc").unwrap();
        let blob = BlobName::new("d/e".into()).unwrap();
        assert_eq!(target("/abc/d/e", true), Target::Blob(container(), blob.clone()));
        assert_eq!(target("//abc/d/e", true), Target::Blob(container(), blob));
        assert_eq!(target("/abc", false), Target::Container(container()));
        assert_eq!(target("/", false), Target::Account);
    }
}
