//! Set Blob Metadata, Set Blob Properties.

use hyper::StatusCode;
use ironhub_domain::blob::HeaderChange;

use super::tier::TIER;
use super::upload::{change_reply, conditions};
use super::{BlobCall, Reply, headers};
use crate::error::BlobError;

/// `PUT {blob}?comp=metadata`: replaces all metadata.
pub(super) async fn set_metadata(call: &BlobCall) -> Result<Reply, BlobError> {
    let metadata = headers::metadata(&call.head)?;
    describe(call, HeaderChange::Metadata(metadata)).await
}

/// `PUT {blob}?comp=properties`: replaces all properties, such as the content type, except for the access tier.
pub(super) async fn set_properties(call: &BlobCall) -> Result<Reply, BlobError> {
    let request = &call.head.headers;
    let md5 = headers::text(request, "x-ms-blob-content-md5")?.map(str::to_owned);
    let mut properties = headers::properties(request, false)?;
    let blob = call.container.find(&call.name).await?;
    properties.extend(blob.and_then(|mut blob| blob.headers.remove_entry(TIER)));
    describe(call, HeaderChange::Properties(properties, md5)).await
}

async fn describe(call: &BlobCall, change: HeaderChange) -> Result<Reply, BlobError> {
    // These conditions also refuse tokens that may only create blobs.
    let blob =
        call.container.set_headers(&call.name, change, conditions(call), call.stamp()).await?;
    Ok(change_reply(StatusCode::OK, &blob.etag, blob.modified))
}
