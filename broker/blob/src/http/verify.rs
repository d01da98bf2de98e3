//! Checks that need a stored blob: the CRC-64 of a range, and the conditions and checksums for the source of a copy.

use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ironhub_domain::blob::Conditions;
use ironhub_domain::blob::lease::check_read;

use super::{BlobCall, download, headers};
use crate::checksum::{Checksums, Crc64, ExpectedChecksums};
use crate::conditions;
use crate::containers::Container;
use crate::error::BlobError;
use crate::filesystem::manifest::Manifest;
use crate::name::BlobName;
use crate::reading::Download;
use crate::service::BlobService;

/// The CRC-64 of a range in base64, if the request asks for it.
pub(super) async fn range_crc64(
    call: &BlobCall,
    service: &BlobService,
    blob: &Manifest,
    range: Option<Range<u64>>,
) -> Result<Option<String>, BlobError> {
    const HEADER: &str = "x-ms-range-get-content-crc64";
    let wanted = headers::text(&call.head.headers, HEADER)?;
    let Some(range) =
        range.filter(|_| wanted.is_some_and(|text| text.eq_ignore_ascii_case("true")))
    else {
        return Ok(None);
    };
    if range.end - range.start > download::RANGE_CHECKSUM_BYTES_MAX {
        return Err(BlobError::HeaderValue(HEADER.into()));
    }
    let mut crc = Crc64::default();
    let blob = (&call.container, &call.name, blob.clone());
    read(call, service, blob, range, |content| crc.update(content)).await?;
    Ok(Some(STANDARD.encode(crc.value().to_le_bytes())))
}

/// Checks the conditions and the lease id that a request sets for the source of its copy.
pub(super) fn check_source(call: &BlobCall, source: &Manifest) -> Result<(), BlobError> {
    let request = &call.head.headers;
    if conditions::from_source_headers(request).check_read(Some(source.current())).is_err() {
        // Azure has another error code for the operations that are named "From URL".
        let is_from_url = call.query.has("comp")
            || request.contains_key("x-ms-blob-type")
            || request.contains_key("x-ms-requires-sync");
        return Err(BlobError::SourceConditionNotMet { is_from_url });
    }
    let lease = headers::text(request, "x-ms-source-lease-id")?;
    Ok(check_read(source.lease.as_ref(), lease, call.stamp().lease_clock)?)
}

/// Checks the source of a copy of a whole blob. Returns the conditions that it must still meet when it is copied.
pub(super) async fn check_whole_source(
    call: &BlobCall,
    service: &BlobService,
    container: &Arc<Container>,
    name: &BlobName,
) -> Result<Conditions, BlobError> {
    check_source(call, &container.find(name).await?.ok_or(BlobError::NotFound)?)?;
    let mut conditions = conditions::from_source_headers(&call.head.headers);
    let expected = headers::source_checksums(&call.head.headers)?;
    if expected != ExpectedChecksums::default() {
        // The stored MD5 is no proof: clients can set it to any value.
        let blob = container.find_content(name).await?.ok_or(BlobError::NotFound)?;
        check_source(call, &blob)?;
        conditions = Conditions::if_match(blob.etag.clone());
        let mut sums = Checksums::new(expected);
        let range = 0..blob.bytes;
        read(call, service, (container, name, blob), range, |content| sums.update(content)).await?;
        sums.finish()?;
    }
    Ok(conditions)
}

async fn read(
    call: &BlobCall,
    service: &BlobService,
    (container, name, blob): (&Arc<Container>, &BlobName, Manifest),
    range: Range<u64>,
    mut each: impl FnMut(&[u8]),
) -> Result<(), BlobError> {
    let slot = call.slot(service)?;
    let blob = download::with_segments(blob, container, name, service).await?;
    let mut reading = Download::new(container.clone(), name.clone(), blob, range, slot);
    while let (Some(content), rest) = reading.next_off_thread().await? {
        each(&content);
        reading = rest;
    }
    Ok(())
}
