//! Checks that need a stored blob: the checksums of a range, and the conditions and checksums for the source of a copy.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use hyper::header::HeaderName;
use ironhub_domain::blob::lease::check_read;
use ironhub_domain::blob::{Blob, Content};
use md5::{Digest, Md5};

use super::upload::set_header;
use super::{BlobCall, headers};
use crate::blocking;
use crate::checksum::{Checksums, Crc64, ExpectedChecksums};
use crate::conditions;
use crate::error::BlobError;
use crate::reading::Download;
use crate::service::BlobService;

/// Largest range, in bytes, for which a client may request a checksum (Azure: Get Blob).
const RANGE_CHECKSUM_BYTES_MAX: u64 = 4 << 20;

/// Adds the checksums of a range to a reply, if the request asks for them. They precede the content, so the range is read
/// twice instead of being kept in memory.
pub(super) async fn add_range_checksums(
    call: &BlobCall,
    service: &BlobService,
    blob: &(Blob, Content),
    range: &Range<u64>,
    reply: &mut HeaderMap,
) -> Result<(), BlobError> {
    if is_requested(call, "x-ms-range-get-content-crc64", range)? {
        let crc =
            digest(call, service, blob, range.clone(), Crc64::default(), Crc64::update).await?;
        set_header(reply, headers::CRC64, &STANDARD.encode(crc.value().to_le_bytes()));
    }
    if is_requested(call, "x-ms-range-get-content-md5", range)? {
        let md5 =
            digest(call, service, blob, range.clone(), Md5::new(), |md5, bytes| md5.update(bytes))
                .await?;
        set_header(reply, HeaderName::from_static("content-md5"), &STANDARD.encode(md5.finalize()));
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

/// Checks the source of a copy of a whole blob.
pub(super) async fn check_whole_source(
    call: &BlobCall,
    service: &BlobService,
    source: &(Blob, Content),
) -> Result<(), BlobError> {
    check_source(call, &source.0)?;
    let expected = headers::source_checksums(&call.head.headers)?;
    if expected != ExpectedChecksums::default() {
        // The stored MD5 is no proof: clients can set it to any value.
        let sums = Checksums::new(expected);
        digest(call, service, source, 0..source.0.bytes, sums, Checksums::update)
            .await?
            .finish()?;
    }
    Ok(())
}

/// Adds a range to a checksum, on threads for blocking work.
async fn digest<S: Send + 'static>(
    call: &BlobCall,
    service: &BlobService,
    (blob, content): &(Blob, Content),
    range: Range<u64>,
    mut sum: S,
    update: fn(&mut S, &[u8]),
) -> Result<S, BlobError> {
    let mut reading =
        Download::new(&call.container, content, range, call.download_slot(service, blob)?);
    while let Some(bytes) = reading.next().await? {
        let updated = blocking(move || {
            update(&mut sum, &bytes);
            Ok(sum)
        });
        sum = updated.await?;
    }
    Ok(sum)
}
