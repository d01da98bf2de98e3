//! Get Blob, Get Blob Properties, Get Block List.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    HeaderName, LAST_MODIFIED,
};
use hyper::{HeaderMap, Response, StatusCode};
use ironhub_domain::blob::lease::check_read;
use ironhub_domain::time::UnixMs;

use super::reply::{XML, empty, with_body};
use super::upload::set_header;
use super::{BlobCall, Reply, headers, lease, range, tier, verify};
use crate::blocks::write_lists;
use crate::conditions::{self, http_date};
use crate::containers::Container;
use crate::error::BlobError;
use crate::filesystem::manifest::Manifest;
use crate::name::BlobName;
use crate::reading::Download;
use crate::service::BlobService;
use crate::structured::{ADDED_BYTES, Encoder, FORMAT};

/// Largest range, in bytes, for which a client may request a checksum (Azure: Get Blob).
pub(super) const RANGE_CHECKSUM_BYTES_MAX: u64 = 4 << 20;

/// `GET {blob}`: the content or a range of it.
pub(super) async fn get(call: &BlobCall, service: &Arc<BlobService>) -> Result<Reply, BlobError> {
    let blob = call.container.find_content(&call.name).await?;
    let blob = check_conditions(call, blob)?;
    let request = &call.head.headers;
    let range = range::from_headers(request, blob.bytes, blob.current())?;
    let crc64 = verify::range_crc64(call, service, &blob, range.clone()).await?;
    let is_partial = range.is_some();
    let range = range.unwrap_or(0..blob.bytes);
    let length = range.end - range.start;
    let is_structured = headers::is_structured(request)?;
    let slot = call.slot(service)?;
    let blob = with_segments(blob, &call.container, &call.name, service).await?;
    let mut reply = properties_reply(call, &blob, is_partial);
    if is_partial {
        *reply.status_mut() = StatusCode::PARTIAL_CONTENT;
        let content_range = format!("bytes {}-{}/{}", range.start, range.end - 1, blob.bytes);
        set_header(reply.headers_mut(), CONTENT_RANGE, &content_range);
    }
    if let Some(crc64) = crc64 {
        set_header(reply.headers_mut(), headers::CRC64, &crc64);
    }
    let mut sent = length;
    if is_structured {
        sent += ADDED_BYTES;
        set_header(reply.headers_mut(), headers::STRUCTURED, FORMAT);
        let name = HeaderName::from_static("x-ms-structured-content-length");
        set_header(reply.headers_mut(), name, &length.to_string());
    }
    set_header(reply.headers_mut(), CONTENT_LENGTH, &sent.to_string());
    let range_md5 = headers::text(request, "x-ms-range-get-content-md5")?;
    let container = call.container.clone();
    let name = call.name.clone();
    let mut reading = Download::new(container, name, blob, range, slot);
    if is_partial && range_md5.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        if length > RANGE_CHECKSUM_BYTES_MAX {
            return Err(BlobError::HeaderValue("x-ms-range-get-content-md5".into()));
        }
        // The MD5 precedes the content, so the range is read twice instead of being kept in memory.
        let (again, md5) =
            service.blocking(move |_| reading.md5().map_err(BlobError::from)).await?;
        reading = again;
        set_header(reply.headers_mut(), HeaderName::from_static("content-md5"), &md5);
    }
    let (head, _) = reply.into_parts();
    let begin = is_structured.then(|| Ok(Frame::data(Encoder::begin(length))));
    let encoder = is_structured.then(Encoder::default);
    let frames = stream::try_unfold((reading, encoder), |(reading, mut encoder)| async move {
        let (read, reading) = reading.next_off_thread().await?;
        if let (Some(content), Some(encoder)) = (&read, &mut encoder) {
            encoder.update(content);
        }
        let next = read.or_else(|| encoder.take().map(Encoder::end));
        Ok::<_, io::Error>(next.map(|bytes| (Frame::data(bytes), (reading, encoder))))
    });
    let frames = stream::iter(begin).chain(frames);
    Ok(Response::from_parts(head, StreamBody::new(frames).boxed_unsync()))
}

/// Reads the segments of a blob that has a long list of them.
pub(super) async fn with_segments(
    blob: Manifest,
    container: &Arc<Container>,
    name: &BlobName,
    service: &BlobService,
) -> Result<Manifest, BlobError> {
    if blob.segment_file.is_none() {
        return Ok(blob);
    }
    let _permit = service.block_lists.acquire().await?;
    let read = container.read(name).await?;
    // It may have been replaced since it was found. Clients retry after this error.
    read.filter(|read| read.etag == blob.etag).ok_or(BlobError::Busy)
}

/// `HEAD {blob}`.
pub(super) async fn properties(call: &BlobCall) -> Result<Reply, BlobError> {
    let blob = check_conditions(call, call.container.find(&call.name).await?)?;
    let mut reply = properties_reply(call, &blob, false);
    set_header(reply.headers_mut(), CONTENT_LENGTH, &blob.bytes.to_string());
    Ok(reply)
}

/// `GET {blob}?comp=blocklist&blocklisttype=committed|uncommitted|all`.
pub(super) async fn block_list(
    call: &BlobCall,
    service: &Arc<BlobService>,
) -> Result<Reply, BlobError> {
    let kind = call.query.only("blocklisttype").unwrap_or("committed").to_ascii_lowercase();
    let (with_committed, with_uncommitted) = match kind.as_str() {
        "committed" => (true, false),
        "uncommitted" => (false, true),
        "all" => (true, true),
        _ => return Err(BlobError::QueryValue("blocklisttype")),
    };
    let _slot = call.slot(service)?;
    let _permit = service.block_lists.acquire().await?;
    let (committed, uncommitted) = call.container.blocks(&call.name).await?;
    let bytes: u64 = committed.iter().map(|(_, bytes)| bytes).sum();
    let xml = write_lists(
        with_committed.then_some(committed.as_slice()),
        with_uncommitted.then_some(uncommitted.as_slice()),
    );
    let mut reply = with_body(StatusCode::OK, xml);
    reply.headers_mut().insert(CONTENT_TYPE, XML);
    let name = HeaderName::from_static("x-ms-blob-content-length");
    set_header(reply.headers_mut(), name, &bytes.to_string());
    Ok(reply)
}

/// Checks the conditions of a request for the blob that was found.
fn check_conditions(call: &BlobCall, found: Option<Manifest>) -> Result<Manifest, BlobError> {
    let blob = found.ok_or(BlobError::NotFound)?;
    let request = &call.head.headers;
    conditions::from_headers(request).check_read(Some(blob.current()))?;
    check_read(blob.lease.as_ref(), lease::lease_id(request), call.stamp().lease_clock)?;
    Ok(blob)
}

/// Returns whether a browser would show the blob as a document that can run scripts: HTML, SVG or other XML, unless it
/// is an attachment.
fn is_document(headers: &BTreeMap<String, String>) -> bool {
    let [content_type, disposition] = ["content-type", "content-disposition"]
        .map(|name| headers.get(name).map_or("", String::as_str).to_ascii_lowercase());
    let is_active = ["html", "xml"].iter().any(|kind| content_type.contains(kind));
    is_active && !disposition.starts_with("attachment")
}

/// The headers that describe a blob. For a range, the MD5 of the whole blob has another header name.
fn properties_reply(call: &BlobCall, blob: &Manifest, is_partial: bool) -> Reply {
    let mut reply = empty(StatusCode::OK);
    let mut stored = blob.headers.clone();
    headers::replace_signed(call, &mut stored);
    tier::add_default(&mut stored);
    headers::add_headers(&mut reply, &stored);
    let headers: &mut HeaderMap = reply.headers_mut();
    set_header(headers, ETAG, &blob.etag);
    set_header(headers, LAST_MODIFIED, &http_date(UnixMs(blob.modified)));
    set_header(headers, ACCEPT_RANGES, "bytes");
    if let Some(md5) = &blob.md5 {
        let name = if is_partial { "x-ms-blob-content-md5" } else { "content-md5" };
        set_header(headers, HeaderName::from_static(name), md5);
    }
    for (name, value) in [
        ("x-ms-blob-type", "BlockBlob"),
        ("x-ms-server-encrypted", "true"),
        // Browsers must not guess a content type for files that devices uploaded.
        ("x-content-type-options", "nosniff"),
        // The blob has the same origin as the hub's API, so a document that a browser shows must not run scripts.
        ("content-security-policy", "sandbox"),
    ] {
        set_header(headers, HeaderName::from_static(name), value);
    }
    if blob.headers.contains_key("x-ms-copy-status") {
        let progress = format!("{0}/{0}", blob.bytes);
        set_header(headers, HeaderName::from_static("x-ms-copy-progress"), &progress);
    }
    lease::add_headers(headers, blob.lease.as_ref(), call.stamp().lease_clock);
    if is_document(&stored) {
        set_header(headers, CONTENT_DISPOSITION, "attachment");
    }
    let created = http_date(UnixMs(blob.created));
    set_header(headers, HeaderName::from_static("x-ms-creation-time"), &created);
    reply
}
