//! Access tiers. The online tiers of Azure differ only in price, so a tier is just a property here. Tools such as rclone
//! set it and read it back.

use std::collections::BTreeMap;

use hyper::{HeaderMap, StatusCode};
use ironhub_domain::blob::record::METADATA;
use ironhub_domain::blob::{Conditions, HeaderChange};

use super::reply::empty;
use super::upload::conditions;
use super::{BlobCall, Reply, headers};
use crate::error::BlobError;

/// The header of requests and answers. A blob stores it with its other properties.
pub(super) const TIER: &str = "x-ms-access-tier";
/// The tier of a blob that has none of its own.
pub(super) const DEFAULT: &str = "Hot";
const ONLINE_TIERS: [&str; 4] = [DEFAULT, "Cool", "Cold", "Smart"];

/// The tier that a request sets, as a stored header.
pub(super) fn from_headers(request: &HeaderMap) -> Result<Option<(String, String)>, BlobError> {
    let Some(text) = headers::text(request, TIER)?.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let tier = ONLINE_TIERS.iter().find(|tier| tier.eq_ignore_ascii_case(text));
    Ok(Some((TIER.into(), (*tier.ok_or(BlobError::AccessTier)?).into())))
}

/// Adds the default tier to the headers of an answer if the blob has no tier of its own.
pub(super) fn add_default(stored: &mut BTreeMap<String, String>) {
    if !stored.contains_key(TIER) {
        stored.insert(TIER.into(), DEFAULT.into());
        stored.insert("x-ms-access-tier-inferred".into(), "true".into());
    }
}

/// `PUT {blob}?comp=tier`. Unlike in Azure, a new tier also changes the ETag, as every other property does.
pub(super) async fn set(call: &BlobCall) -> Result<Reply, BlobError> {
    let (name, tier) = from_headers(&call.head.headers)?.ok_or(BlobError::HeaderMissing(TIER))?;
    let blob = call.container.find(&call.name).await?.ok_or(BlobError::NotFound)?;
    let requested = conditions(call);
    requested.check_write(Some(blob.current()), call.stamp().lease_clock)?;
    if blob.headers.get(TIER) != Some(&tier) {
        let mut properties = blob.headers;
        properties.retain(|name, _| !name.starts_with(METADATA));
        properties.insert(name, tier);
        let change = HeaderChange::Properties(properties, blob.md5);
        let unchanged = Conditions { matches: Some(blob.etag), ..requested };
        match call.container.set_headers(&call.name, change, unchanged, call.stamp()).await {
            // The blob has changed since it was read. Clients retry after this error.
            Err(BlobError::ConditionNotMet) => return Err(BlobError::Busy),
            outcome => outcome?,
        };
    }
    Ok(empty(StatusCode::OK))
}
