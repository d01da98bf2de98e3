//! Put Blob, Put Block, Put Block From URL, Put Block List, Delete Blob.

use std::collections::HashMap;
use std::io::{Read, Seek};
use std::pin::Pin;

use bytes::Bytes;
use hyper::body::Body;
use hyper::header::{ETAG, HeaderName, HeaderValue, IntoHeaderName, LAST_MODIFIED};
use hyper::{HeaderMap, StatusCode};
use ironhub_domain::blob::record::BLOCKS_MAX;
use ironhub_domain::blob::{Blob, BlockOrigin, Claim, Conditions};
use ironhub_domain::time::UnixMs;

use super::reply::empty;
use super::{BlobCall, Reply, SHORT_LIST_BYTES, copy, headers, lease, receive};
use crate::blocking;
use crate::blocks::{BlockId, LIST_BYTES_MAX, parse_list};
use crate::checksum::{ExpectedChecksums, Sums};
use crate::conditions::{self, http_date};
use crate::containers::writing::NewBlob;
use crate::error::BlobError;
use crate::quota::{Charge, FILE_BYTES, Upload};
use crate::sink::Sink;
use crate::transfer_slots::TransferSlot;

/// Largest content of Put Blob (Azure Blob Storage, versions from 2019-12-12).
pub const PUT_BLOB_BYTES_MAX: u64 = 5000 << 20;
/// Largest block (likewise).
pub const BLOCK_BYTES_MAX: u64 = 4000 << 20;
/// Longest time for which an uncommitted block is kept, in milliseconds (Azure: a week after the last one).
pub(crate) const PENDING_BLOCK_MS_MAX: u64 = 7 * 24 * 3600 * 1000;

pub(super) const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");

/// `PUT {blob}`: the whole content in one request.
pub(super) async fn put_blob<B: Body<Data = Bytes>>(
    call: &BlobCall,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError> {
    let request = &call.head.headers;
    match headers::text(request, "x-ms-blob-type")? {
        None => return Err(BlobError::HeaderMissing("x-ms-blob-type")),
        Some(kind) if kind.eq_ignore_ascii_case("BlockBlob") => {}
        Some(_) => return Err(BlobError::HeaderValue("x-ms-blob-type".into())),
    }
    let new =
        NewBlob { headers: call.blob_headers(true)?, md5: None, conditions: conditions(call) };
    check_early(call, &new.conditions).await?;
    let mut expected = headers::checksums(request)?;
    if expected.md5.is_none() {
        expected.md5 = headers::text(request, "x-ms-blob-content-md5")?.map(str::to_owned);
    }
    let sink = receive::to_sink(body, PUT_BLOB_BYTES_MAX, expected, call).await?;
    let (stored, sums) = sink.store(&call.name, new, call.now()).await?;
    let mut reply = write_reply(&stored);
    set_checksums(reply.headers_mut(), &sums);
    acknowledge_structure(request, reply.headers_mut());
    Ok(reply)
}

/// `PUT {blob}?comp=block&blockid={id}`: a block, which a later block list can commit. With [`copy::SOURCE`], its content is
/// that of another blob.
pub(super) async fn put_block<B: Body<Data = Bytes>>(
    call: &BlobCall,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError> {
    let request = &call.head.headers;
    let id = call.query.only("blockid").ok_or(BlobError::QueryValue("blockid"))?;
    let id = BlockId::parse(id).ok_or(BlobError::QueryValue("blockid"))?;
    // A block does not change the blob yet, but for a leased blob it needs the lease id.
    check_early(call, &conditions(call).lease_only()).await?;
    let sink = if request.contains_key(copy::SOURCE) {
        copy::to_sink(call, BLOCK_BYTES_MAX).await?
    } else {
        let expected = headers::checksums(request)?;
        receive::to_sink(body, BLOCK_BYTES_MAX, expected, call).await?
    };
    let block = (id, block_expiry(call));
    let sums = sink.stage(&call.name, block, conditions(call).lease_only(), call.now()).await?;
    let mut reply = empty(StatusCode::CREATED);
    set_encrypted(reply.headers_mut());
    set_checksums(reply.headers_mut(), &sums);
    acknowledge_structure(request, reply.headers_mut());
    Ok(reply)
}

/// `PUT {blob}?comp=blocklist`: the listed blocks, in this order, become the blob.
pub(super) async fn put_block_list<B: Body<Data = Bytes>>(
    call: &BlobCall,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError> {
    let request = &call.head.headers;
    if headers::is_structured(request)? {
        return Err(BlobError::HeaderValue(headers::STRUCTURED.to_string()));
    }
    let md5 = headers::text(request, "x-ms-blob-content-md5")?.map(str::to_owned);
    let new = NewBlob { headers: call.blob_headers(false)?, md5, conditions: conditions(call) };
    check_early(call, &new.conditions).await?;
    let expected = headers::checksums(request)?;
    call.service.check_room(0)?;
    // A list of unknown length is treated as a long one.
    let is_short = body.size_hint().upper().is_some_and(|bytes| bytes <= SHORT_LIST_BYTES);
    let slot = call.take_slot(is_short)?;
    if is_short {
        let list = parse_list(&receive::to_memory(body, LIST_BYTES_MAX, expected).await?)?;
        let committed = call.container.find(&call.name).await?.map_or(0, |blob| blob.segments);
        let staged =
            call.container.find_staging(&call.name).await?.map_or(0, |staging| staging.blocks);
        return call
            .service
            .pace((committed + staged) as usize, commit(call, &slot, list, new))
            .await;
    }
    let mut file =
        receive::to_temporary(body, LIST_BYTES_MAX as u64, expected, call, &slot).await?;
    let change = async {
        let list = blocking(move || {
            let mut xml = Vec::new();
            file.rewind()?;
            file.read_to_end(&mut xml)?;
            Ok(parse_list(&xml)?)
        });
        commit(call, &slot, list.await?, new).await
    };
    call.service.pace(BLOCKS_MAX, change).await
}

async fn commit(
    call: &BlobCall,
    slot: &TransferSlot,
    list: Vec<(BlockOrigin, BlockId)>,
    new: NewBlob,
) -> Result<Reply, BlobError> {
    let _charge = charge_list(call, slot, &list).await?;
    Ok(write_reply(&call.container.commit(&call.name, list, new, call.stamp()).await?))
}

/// Checks the quota for a list that repeats or keeps blocks. The uploads of the blocks assumed that they replace the blob.
async fn charge_list(
    call: &BlobCall,
    slot: &TransferSlot,
    list: &[(BlockOrigin, BlockId)],
) -> Result<Option<Charge>, BlobError> {
    if call.device.is_none() {
        return Ok(None);
    }
    let (committed, staged) = match call.container.blocks(&call.name).await {
        Err(BlobError::NotFound) => return Ok(None),
        blocks => blocks?,
    };
    let staged_bytes: u64 = staged.iter().map(|(_, bytes)| bytes).sum();
    let committed: HashMap<_, _> = committed.into_iter().collect();
    let staged: HashMap<_, _> = staged.into_iter().collect();
    let lengths = list.iter().filter_map(|(origin, id)| {
        staged.get(id).filter(|_| *origin != BlockOrigin::Committed).or_else(|| committed.get(id))
    });
    let bytes: u64 = lengths.sum();
    if bytes <= staged_bytes {
        return Ok(None);
    }
    let staging =
        (!staged.is_empty()).then(|| staged_bytes + (staged.len() as u64 - 1) * FILE_BYTES);
    let mut charge = call.service.quota.begin(to_upload(call, staging).await?, bytes, slot).await?;
    if let Some(charge) = &mut charge {
        charge.add(bytes, slot).await?;
        charge.keep();
    }
    Ok(charge)
}

/// Blocks are kept for a week at most, even if the token is valid for longer.
fn block_expiry(call: &BlobCall) -> UnixMs {
    call.grant.expires.min(UnixMs(call.now().0.saturating_add(PENDING_BLOCK_MS_MAX)))
}

/// Starts receiving at least `announced` bytes for the blob or the block of a request.
pub(super) async fn begin_sink(
    call: &BlobCall,
    slot: TransferSlot,
    expected: ExpectedChecksums,
    announced: u64,
) -> Result<Sink, BlobError> {
    let charge = charge(call, &slot, announced).await?;
    Sink::begin(&call.container, slot, charge, expected, announced)
}

/// Starts counting the content of a request towards the quota of its device, if it has one.
pub(super) async fn charge(
    call: &BlobCall,
    slot: &TransferSlot,
    announced: u64,
) -> Result<Option<Charge>, BlobError> {
    if call.device.is_none() {
        return Ok(None);
    }
    let id = call.query.only("blockid").and_then(BlockId::parse).filter(|_| call.query.has("comp"));
    let block = match id {
        Some(id) => call.container.find_block(&call.name, id).await?,
        None => None,
    };
    let upload = to_upload(call, block.map(|block| block.segment.bytes)).await?;
    call.service.quota.begin(upload, announced, slot).await
}

/// The destination of a request that replaces the blob, and uncommitted blocks of this length.
async fn to_upload(call: &BlobCall, blocks: Option<u64>) -> Result<Upload, BlobError> {
    let blob = call.container.find(&call.name).await?.map(|blob| blob.bytes);
    Ok(Upload {
        container: call.container.clone(),
        name: call.name.clone(),
        expires: block_expiry(call),
        replaced: [blob, blocks],
    })
}

/// `DELETE {blob}`.
pub(super) async fn delete(call: &BlobCall) -> Result<Reply, BlobError> {
    const SNAPSHOTS: &str = "x-ms-delete-snapshots";
    match headers::text(&call.head.headers, SNAPSHOTS)?.map(str::to_ascii_lowercase).as_deref() {
        None | Some("" | "include") => {
            call.container.delete(&call.name, conditions(call), call.stamp()).await?;
        }
        // The blob itself must stay, and it has no snapshots.
        Some("only") => {
            call.container.find(&call.name).await?.ok_or(BlobError::NotFound)?;
        }
        Some(_) => return Err(BlobError::HeaderValue(SNAPSHOTS.into())),
    }
    let mut reply = empty(StatusCode::ACCEPTED);
    set_header(reply.headers_mut(), "x-ms-delete-type-permanent", "true");
    Ok(reply)
}

/// The conditions of the request for the current blob.
pub(super) fn conditions(call: &BlobCall) -> Conditions {
    let mut conditions = conditions::from_headers(&call.head.headers);
    conditions.must_be_new |= call.grant.create_only;
    let lease = lease::lease_id(&call.head.headers).map(str::to_owned);
    // The service ignores `If-None-Match: *` in the requests of the lease holder. The SDK for Python sends both for
    // `upload_blob(data, lease=lease)`.
    if lease.is_some() && conditions.none_matches.as_deref() == Some("*") {
        conditions.none_matches = None;
    }
    conditions.claim = Some(Claim(lease));
    conditions
}

/// Refuses a request before its body is received. The write checks the conditions again.
async fn check_early(call: &BlobCall, conditions: &Conditions) -> Result<(), BlobError> {
    let blob = call.container.find(&call.name).await?;
    let current = blob.as_ref().map(Blob::current);
    let now = call.stamp().lease_clock;
    // A missing lease id is reported first, as by the service: the client learns why it cannot replace the blob.
    conditions.clone().lease_only().check_write(current, now)?;
    Ok(conditions.check_write(current, now)?)
}

fn write_reply(blob: &Blob) -> Reply {
    change_reply(StatusCode::CREATED, &blob.etag, blob.modified)
}

/// The response to a change of a blob or container.
pub(super) fn change_reply(status: StatusCode, etag: &str, modified: UnixMs) -> Reply {
    let mut reply = empty(status);
    let headers = reply.headers_mut();
    set_header(headers, ETAG, etag);
    set_header(headers, LAST_MODIFIED, &http_date(modified));
    set_encrypted(headers);
    reply
}

/// Adds the checksums of the received content.
pub(super) fn set_checksums(reply: &mut HeaderMap, sums: &Sums) {
    set_header(reply, CONTENT_MD5, &sums.md5);
    set_header(reply, headers::CRC64, &sums.crc64);
}

/// Clients that sent a structured message or a CRC-64 expect its header in the answer.
fn acknowledge_structure(request: &HeaderMap, headers: &mut HeaderMap) {
    for name in [headers::STRUCTURED, headers::CRC64] {
        if let Some(value) = request.get(&name) {
            headers.insert(name, value.clone());
        }
    }
}

/// Clients parse this from the answer to every write (service-protocols.md 6.4).
fn set_encrypted(headers: &mut HeaderMap) {
    set_header(headers, "x-ms-request-server-encrypted", "true");
}

/// Sets a header. The value must come from the hub itself or from another header, so it is valid.
pub(super) fn set_header(headers: &mut HeaderMap, name: impl IntoHeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}
