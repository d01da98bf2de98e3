//! Copy Blob, Abort Copy Blob, Copy Blob From URL, Put Blob From URL and Put Block From URL, within the hub's own storage.

use hyper::http::Uri;
use hyper::{HeaderMap, StatusCode};

use super::upload::{begin_sink, change_reply, charge, conditions, set_checksums, set_header};
use super::{BlobCall, Operation, Reply, Target, headers, range, tier, unsupported, verify};
use crate::conditions::http_date;
use crate::containers::Container;
use crate::containers::writing::NewBlob;
use crate::error::BlobError;
use crate::name::BlobName;
use crate::query::Query;
use crate::reading::Download;
use crate::sas::Resource;
use crate::sink::Sink;

/// The header that makes an upload a copy.
pub(super) const SOURCE: &str = "x-ms-copy-source";
const ID: &str = "x-ms-copy-id";
const STATUS: &str = "x-ms-copy-status";

/// `PUT {blob}` with [`SOURCE`]. The copy is complete when the request is answered, because it shares the source's
/// files.
pub(super) async fn copy(call: &BlobCall) -> Result<Reply, BlobError> {
    let request = &call.head.headers;
    let source = source_url(request)?;
    let (from, from_name) = source_blob(call, &source).await?;
    let upload_type = headers::text(request, "x-ms-blob-type")?;
    if upload_type.is_some_and(|kind| !kind.eq_ignore_ascii_case("BlockBlob")) {
        return Err(BlobError::HeaderValue("x-ms-blob-type".into()));
    }
    let now = call.now();
    let mut new = NewBlob {
        headers: headers::metadata(&call.head)?,
        md5: None,
        conditions: conditions(call),
    };
    // A copy does not inherit the tier of its source.
    new.headers.insert(tier::TIER.into(), tier::DEFAULT.into());
    new.headers.extend(tier::from_headers(request)?);
    let id = super::reply::request_id();
    if upload_type.is_some() {
        new.headers.extend(headers::explicit_properties(request, false)?);
    } else {
        // Remove the query, because it may contain a signature.
        let url = source.to_string();
        let url = url.split('?').next().unwrap_or_default();
        for (name, value) in [
            (ID, id.as_str()),
            (STATUS, "success"),
            (SOURCE, url),
            ("x-ms-copy-completion-time", &http_date(now)),
        ] {
            new.headers.insert(name.to_owned(), value.to_owned());
        }
    }
    let source = from.read(&from_name).await?;
    let sums = verify::check_whole_source(call, &source).await?;
    call.service.check_room(0)?;
    let slot = call.take_slot(source.0.is_small())?;
    // The copy counts like an upload, because the source may be deleted.
    let mut charge = charge(call, &slot, source.0.bytes).await?;
    if let Some(charge) = &mut charge {
        charge.add(source.0.bytes, &slot).await?;
        charge.keep();
    }
    let blocks = source.0.segments as usize;
    let copy = call.container.copy(&call.name, source, new, call.container.stamp(now));
    let blob = call.service.pace(blocks, copy).await?;
    if upload_type.is_some() {
        let mut reply = change_reply(StatusCode::CREATED, &blob.etag, blob.modified);
        sums.iter().for_each(|sums| set_checksums(reply.headers_mut(), sums));
        return Ok(reply);
    }
    let mut reply = change_reply(StatusCode::ACCEPTED, &blob.etag, blob.modified);
    set_header(reply.headers_mut(), ID, &id);
    set_header(reply.headers_mut(), STATUS, "success");
    Ok(reply)
}

/// `PUT {blob}?comp=copy`. There is never a copy to abort, see [`copy`].
pub(super) async fn abort(call: &BlobCall) -> Result<Reply, BlobError> {
    call.container.find(&call.name).await?.ok_or(BlobError::NotFound)?;
    Err(BlobError::NoPendingCopy)
}

/// Reads the content of a new block, of at most `max` bytes, from the blob or range of a blob that [`SOURCE`] names.
pub(super) async fn to_sink(call: &BlobCall, max: u64) -> Result<Sink, BlobError> {
    let request = &call.head.headers;
    let (from, name) = source_blob(call, &source_url(request)?).await?;
    let (blob, content) = from.read(&name).await?;
    verify::check_source(call, &blob)?;
    let range = range::from_source_headers(request, blob.bytes)?.unwrap_or(0..blob.bytes);
    let length = range.end - range.start;
    if length > max {
        return Err(BlobError::TooLarge { max });
    }
    let mut reading = Download::new(&from, &content, range, call.download_slot(&blob)?);
    drop(content);
    let expected = headers::source_checksums(request)?;
    let mut sink = begin_sink(call, call.take_slot(false)?, expected, length).await?;
    while let Some(content) = reading.next().await? {
        sink.write(&content).await?;
    }
    Ok(sink)
}

fn source_url(request: &HeaderMap) -> Result<Uri, BlobError> {
    let url = headers::text(request, SOURCE)?.and_then(|url| url.parse().ok());
    url.ok_or_else(invalid_source)
}

fn invalid_source() -> BlobError {
    BlobError::HeaderValue(SOURCE.into())
}

/// Finds the source of a copy, if the request may read it. It must be in this storage: the hub downloads nothing for
/// clients.
async fn source_blob(call: &BlobCall, source: &Uri) -> Result<(Container, BlobName), BlobError> {
    let head = &call.head;
    let (Some(authority), Some(host)) = (source.authority(), headers::host(head)) else {
        return Err(invalid_source());
    };
    if !strip_default_port(authority.as_str()).eq_ignore_ascii_case(strip_default_port(host)) {
        return Err(BlobError::CopyAcrossAccounts);
    }
    unsupported::check_query(&Query::parse(source.query().unwrap_or_default()))?;
    let Target::Blob(container, name) = Target::parse(source.path(), true)? else {
        return Err(invalid_source());
    };
    let resource = Resource::Blob(&container, name.as_str());
    let now = call.now();
    let keys = &call.service.key;
    let needed = Operation::GetBlob.permission();
    // Either the URL of the source has its own signature, or the signature of the request must permit reading the
    // source.
    match source.query().map(Query::parse).filter(|query| query.has("sig")) {
        Some(query) => {
            let (_, key) = keys.check(now, |key| key.check_query(&query, resource, needed, now))?;
            call.service.bearer(&key, &name, &query).await?;
        }
        None => {
            keys.check(now, |key| key.check_request(head, &call.query, resource, needed, now))?;
        }
    }
    Ok((call.service.containers.get(&container).await?, name))
}

fn strip_default_port(host: &str) -> &str {
    host.strip_suffix(":443").unwrap_or(host)
}
