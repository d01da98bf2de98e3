//! Features of Azure Blob Storage that this storage refuses (docs/features/storage.md, "Supported operations").
//!
//! They are not ignored, because a client would then rely on a condition, an encryption or a retention that does not
//! exist.

use hyper::HeaderMap;
use ironhub_domain::blob::record::METADATA;

use super::{Operation, headers};
use crate::error::BlobError;
use crate::query::Query;

const APPEND_BLOBS: &str = "append blobs";
const PAGE_BLOBS: &str = "page blobs";
const SNAPSHOTS: &str = "snapshots";
const TAGS: &str = "tags";
const ENCRYPTION: &str = "encryption keys and scopes";
const IMMUTABILITY: &str = "immutability policies and legal holds";
const SOFT_DELETE: &str = "soft delete";
const DATA_LAKE: &str = "the Data Lake Storage API";
const TIER_CONDITIONS: &str = "conditions for the access tier";

/// Values of `comp`, with their features.
const OPERATIONS: &[(&str, &str)] = &[
    ("appendblock", APPEND_BLOBS),
    ("seal", APPEND_BLOBS),
    ("page", PAGE_BLOBS),
    ("pagelist", PAGE_BLOBS),
    ("incrementalcopy", PAGE_BLOBS),
    ("snapshot", SNAPSHOTS),
    ("tags", TAGS),
    ("blobs", TAGS),
    ("immutabilitypolicies", IMMUTABILITY),
    ("legalhold", IMMUTABILITY),
    ("undelete", SOFT_DELETE),
    ("acl", "stored access policies and public access"),
    ("expiry", "expiry times of single blobs"),
    ("properties", "changes of service properties"),
    ("query", "queries of blob contents"),
    ("rename", "renaming containers"),
    ("stats", "statistics of geo-replication"),
    ("userdelegationkey", "user delegation keys"),
];

/// Query parameters, with their features.
const PARAMETERS: &[(&str, &str)] = &[
    ("snapshot", SNAPSHOTS),
    ("versionid", "versions"),
    ("deletetype", SOFT_DELETE),
    ("ses", ENCRYPTION),
    ("endbefore", "lists that end before a name"),
    ("action", DATA_LAKE),
    ("resource", DATA_LAKE),
    ("showonly", DATA_LAKE),
];

/// Headers, each with the value that turns its feature off, and the feature.
const HEADERS: &[(&str, &str, &str)] = &[
    ("x-ms-tags", "", TAGS),
    ("x-ms-if-tags", "", TAGS),
    ("x-ms-source-if-tags", "", TAGS),
    ("x-ms-encryption-key", "", ENCRYPTION),
    ("x-ms-source-encryption-key", "", ENCRYPTION),
    ("x-ms-encryption-scope", "", ENCRYPTION),
    ("x-ms-default-encryption-scope", "$account-encryption-key", ENCRYPTION),
    ("x-ms-immutability-policy-until-date", "", IMMUTABILITY),
    ("x-ms-immutability-policy-mode", "", IMMUTABILITY),
    ("x-ms-legal-hold", "false", IMMUTABILITY),
    ("x-ms-expiry-option", "NeverExpire", "expiry times of single blobs"),
    ("x-ms-access-tier-if-modified-since", "", TIER_CONDITIONS),
    ("x-ms-access-tier-if-unmodified-since", "", TIER_CONDITIONS),
    ("x-ms-seal-blob", "false", APPEND_BLOBS),
    ("x-ms-sequence-number-action", "", PAGE_BLOBS),
    ("x-ms-copy-source-authorization", "", "Microsoft Entra ID"),
    ("x-ms-copy-source-blob-properties", "true", "copies without the properties of the source"),
];

/// The error for a value of `comp` that names no supported operation.
pub(super) fn refuse_operation(comp: Option<&str>) -> Option<BlobError> {
    let (_, feature) = OPERATIONS.iter().find(|(name, _)| Some(*name) == comp)?;
    Some(BlobError::UnsupportedOperation(feature))
}

/// Refuses the query of a request, or of the source of a copy, if it needs an unsupported feature.
pub(super) fn check_query(query: &Query) -> Result<(), BlobError> {
    match PARAMETERS.iter().find(|(name, _)| query.has(name)) {
        Some((name, feature)) => Err(BlobError::UnsupportedParameter { name, feature }),
        None => Ok(()),
    }
}

/// Refuses the headers of a request if they need an unsupported feature. An empty header counts as absent.
pub(super) fn check_headers(operation: Operation, request: &HeaderMap) -> Result<(), BlobError> {
    // Set Blob Properties with this header resizes a page blob.
    let resize = ("x-ms-blob-content-length", "", PAGE_BLOBS);
    let resize = (operation == Operation::SetProperties).then_some(&resize);
    for &(name, off, feature) in HEADERS.iter().chain(resize) {
        let value = headers::text(request, name)?.unwrap_or_default();
        if !value.is_empty() && !value.eq_ignore_ascii_case(off) {
            return Err(BlobError::UnsupportedHeader { name, feature });
        }
    }
    // Azure permits only C# identifiers. The hub also accepts hyphens and dots.
    let names = request.keys().filter_map(|name| name.as_str().strip_prefix(METADATA));
    if names
        .flat_map(str::bytes)
        .any(|byte| !byte.is_ascii_alphanumeric() && !b"_-.".contains(&byte))
    {
        return Err(BlobError::MetadataName);
    }
    Ok(())
}
