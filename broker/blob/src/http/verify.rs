//! Checks that need a stored blob: the checksums of a range, and the conditions and checksums for the source of a copy.

use std::ops::Range;

use hyper::HeaderMap;
use ironhub_domain::blob::lease::check_read;
use ironhub_domain::blob::{Blob, Content};

use super::upload::{CONTENT_MD5, set_header};
use super::{BlobCall, headers};
use crate::checksum::{Checksums, ExpectedChecksums, Sums};
use crate::error::BlobError;
use crate::reading::Download;
use crate::{blocking, conditions};

/// Largest range, in bytes, for which a client may request a checksum (Azure: Get Blob).
const RANGE_CHECKSUM_BYTES_MAX: u64 = 4 << 20;

/// Adds the checksums of a range to a reply, if the request asks for them. They precede the content, so the range is read
/// twice instead of being kept in memory.
pub(super) async fn add_range_checksums(
    call: &BlobCall,
    blob: &(Blob, Content),
    range: &Range<u64>,
    reply: &mut HeaderMap,
) -> Result<(), BlobError> {
    let with_crc64 = is_requested(call, "x-ms-range-get-content-crc64", range)?;
    let with_md5 = is_requested(call, "x-ms-range-get-content-md5", range)?;
    if !with_crc64 && !with_md5 {
        return Ok(());
    }
    let sums = compute(call, blob, range.clone(), ExpectedChecksums::default()).await?;
    if with_crc64 {
        set_header(reply, headers::CRC64, &sums.crc64);
    }
    if with_md5 {
        set_header(reply, CONTENT_MD5, &sums.md5);
    }
    Ok(())
}

fn is_requested(
    call: &BlobCall,
    header: &'static str,
    range: &Range<u64>,
) -> Result<bool, BlobError> {
    let value = headers::text(&call.head.headers, header)?;
    let is_requested = value.is_some_and(|text| text.eq_ignore_ascii_case("true"));
    if is_requested && range.end - range.start > RANGE_CHECKSUM_BYTES_MAX {
        return Err(BlobError::HeaderValue(header.into()));
    }
    Ok(is_requested)
}

/// Checks the conditions and the lease id that a request sets for the source of its copy.
pub(super) fn check_source(call: &BlobCall, source: &Blob) -> Result<(), BlobError> {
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

/// Checks the source of a copy of a whole blob. Returns its checksums if the request announces one.
pub(super) async fn check_whole_source(
    call: &BlobCall,
    source: &(Blob, Content),
) -> Result<Option<Sums>, BlobError> {
    check_source(call, &source.0)?;
    let expected = headers::source_checksums(&call.head.headers)?;
    if expected == ExpectedChecksums::default() {
        return Ok(None);
    }
    // The stored MD5 is no proof: clients can set it to any value.
    compute(call, source, 0..source.0.bytes, expected).await.map(Some)
}

/// Computes the checksums of a range, on threads for blocking work.
async fn compute(
    call: &BlobCall,
    (blob, content): &(Blob, Content),
    range: Range<u64>,
    expected: ExpectedChecksums,
) -> Result<Sums, BlobError> {
    let mut reading = Download::new(&call.container, content, range, call.download_slot(blob)?);
    let mut sums = Checksums::new(expected);
    while let Some(bytes) = reading.next().await? {
        let updated = blocking(move || {
            sums.update(&bytes);
            Ok(sums)
        });
        sums = updated.await?;
    }
    Ok(sums.finish()?)
}
