//! Get Blob, Get Blob Properties, Get Block List.

use std::collections::BTreeMap;
use std::io;

use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, ETAG, LAST_MODIFIED,
};
use hyper::{HeaderMap, Response, StatusCode};
use ironhub_domain::blob::Blob;
use ironhub_domain::blob::lease::check_read;
use ironhub_net::Login;

use super::reply::{empty, xml_reply};
use super::upload::set_header;
use super::{BlobCall, Reply, headers, lease, range, tier, verify};
use crate::blocks::write_lists;
use crate::conditions::{self, http_date};
use crate::error::BlobError;
use crate::files::CHUNK_BYTES;
use crate::reading::Download;
use crate::structured::{ADDED_BYTES, Encoder, FORMAT};

/// `GET {blob}`: the content or a range of it.
pub(super) async fn get(call: &BlobCall) -> Result<Reply, BlobError> {
    let stored = call.container.read(&call.name).await?;
    let (blob, content) = &stored;
    check_conditions(call, blob)?;
    let request = &call.head.headers;
    let range = range::from_headers(request, blob.bytes, blob.current())?;
    let is_structured = headers::is_structured(request)?;
    let mut reply = properties_reply(call, blob, range.is_some());
    if let Some(range) = &range {
        *reply.status_mut() = StatusCode::PARTIAL_CONTENT;
        let content_range = format!("bytes {}-{}/{}", range.start, range.end - 1, blob.bytes);
        set_header(reply.headers_mut(), CONTENT_RANGE, &content_range);
        verify::add_range_checksums(call, &stored, range, reply.headers_mut()).await?;
    }
    let range = range.unwrap_or(0..blob.bytes);
    let length = range.end - range.start;
    let mut sent = length;
    if is_structured {
        sent += ADDED_BYTES;
        set_header(reply.headers_mut(), headers::STRUCTURED, FORMAT);
        set_header(reply.headers_mut(), "x-ms-structured-content-length", &length.to_string());
    }
    set_header(reply.headers_mut(), CONTENT_LENGTH, &sent.to_string());
    let reading = Download::new(&call.container, content, range, call.download_slot(blob)?);
    drop(stored);
    let encoder = is_structured.then(Encoder::default);
    let mut frames = Box::pin(
        stream::try_unfold((reading, encoder), |(mut reading, mut encoder)| async move {
            let read = reading.next().await?;
            if let (Some(content), Some(encoder)) = (&read, &mut encoder) {
                encoder.update(content);
            }
            let next = read.or_else(|| encoder.take().map(Encoder::end));
            Ok::<_, BlobError>(next.map(|bytes| (bytes, (reading, encoder))))
        })
        .fuse(),
    );
    let login = call.head.extensions.get::<Login>().filter(|_| length > CHUNK_BYTES as u64);
    let bulk = login.and_then(Login::begin_bulk_transfer);
    // An error in the first chunk can still be a response. Later ones end the connection before the announced length.
    let first = frames.try_next().await?;
    let begin = is_structured.then(|| Encoder::begin(length));
    let frames = stream::iter(begin.into_iter().chain(first)).map(Ok).chain(frames);
    let frames = frames.map_ok(move |bytes| {
        // The body owns it.
        let _ = &bulk;
        Frame::data(bytes)
    });
    let body = StreamBody::new(frames.map_err(io::Error::other));
    Ok(Response::from_parts(reply.into_parts().0, super::ReplyBody::new(body)))
}

/// `HEAD {blob}`.
pub(super) async fn properties(call: &BlobCall) -> Result<Reply, BlobError> {
    let blob = call.container.find(&call.name).await?.ok_or(BlobError::NotFound)?;
    check_conditions(call, &blob)?;
    let mut reply = properties_reply(call, &blob, false);
    set_header(reply.headers_mut(), CONTENT_LENGTH, &blob.bytes.to_string());
    Ok(reply)
}

/// `GET {blob}?comp=blocklist&blocklisttype=committed|uncommitted|all`.
pub(super) async fn block_list(call: &BlobCall) -> Result<Reply, BlobError> {
    let kind = call.query.only("blocklisttype").unwrap_or("committed").to_ascii_lowercase();
    let (with_committed, with_uncommitted) = match kind.as_str() {
        "committed" => (true, false),
        "uncommitted" => (false, true),
        "all" => (true, true),
        _ => return Err(BlobError::QueryValue("blocklisttype")),
    };
    let _slot = call.take_slot(false)?;
    let (committed, uncommitted) = call.container.blocks(&call.name).await?;
    let bytes: u64 = committed.iter().map(|(_, bytes)| bytes).sum();
    let xml = write_lists(
        with_committed.then_some(committed.as_slice()),
        with_uncommitted.then_some(uncommitted.as_slice()),
    );
    let mut reply = xml_reply(xml);
    set_header(reply.headers_mut(), "x-ms-blob-content-length", &bytes.to_string());
    Ok(reply)
}

/// Checks the conditions of a request for the blob that was found.
fn check_conditions(call: &BlobCall, blob: &Blob) -> Result<(), BlobError> {
    let request = &call.head.headers;
    conditions::from_headers(request).check_read(Some(blob.current()))?;
    Ok(check_read(blob.lease.as_ref(), lease::lease_id(request), call.stamp().lease_clock)?)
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
fn properties_reply(call: &BlobCall, blob: &Blob, is_partial: bool) -> Reply {
    let mut reply = empty(StatusCode::OK);
    let mut stored = blob.headers.clone();
    headers::replace_signed(call, &mut stored);
    tier::add_default(&mut stored);
    headers::add_headers(&mut reply, &stored);
    let headers: &mut HeaderMap = reply.headers_mut();
    set_header(headers, ETAG, &blob.etag);
    set_header(headers, LAST_MODIFIED, &http_date(blob.modified));
    set_header(headers, ACCEPT_RANGES, "bytes");
    if let Some(md5) = &blob.md5 {
        let name = if is_partial { "x-ms-blob-content-md5" } else { "content-md5" };
        set_header(headers, name, md5);
    }
    for (name, value) in [
        ("x-ms-blob-type", "BlockBlob"),
        ("x-ms-server-encrypted", "true"),
        // Browsers must not guess a content type for files that devices uploaded.
        ("x-content-type-options", "nosniff"),
        // The blob has the same origin as the hub's API, so a document that a browser shows must not run scripts.
        ("content-security-policy", "sandbox"),
    ] {
        set_header(headers, name, value);
    }
    if blob.headers.contains_key("x-ms-copy-status") {
        let progress = format!("{0}/{0}", blob.bytes);
        set_header(headers, "x-ms-copy-progress", &progress);
    }
    lease::add_headers(headers, blob.lease.as_ref(), call.stamp().lease_clock);
    if is_document(&stored) {
        set_header(headers, CONTENT_DISPOSITION, "attachment");
    }
    let created = http_date(blob.created);
    set_header(headers, "x-ms-creation-time", &created);
    reply
}
