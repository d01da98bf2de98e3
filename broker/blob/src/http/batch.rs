//! Blob Batch: several Delete Blob or Set Blob Tier requests in a `multipart/mixed` body. Each of them has its own
//! signature and its own result.

use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::{BodyExt, Empty};
use hyper::body::Body;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};
use ironhub_domain::time::UnixMs;

use super::reply::{Responder, request_id, with_body};
use super::upload::set_header;
use super::{Call, Operation, Reply, admit, dispatch, headers, receive};
use crate::error::BlobError;
use crate::query::Query;
use crate::service::BlobService;

/// Most requests of a batch (Azure: Blob Batch).
pub(crate) const REQUESTS_MAX: usize = 256;
/// Longest body, which is received in memory: 4 KiB for each request. A usual one has 500 bytes.
const BODY_BYTES_MAX: usize = REQUESTS_MAX * 4096;
/// Most headers of one request.
const HEADERS_MAX: usize = 32;

/// One request of a batch.
struct Part {
    /// The `Content-ID`, by which the client finds the answer.
    id: Option<String>,
    head: Parts,
}

/// `POST /?comp=batch` and `POST {container}?restype=container&comp=batch`. Runs no request if one is malformed.
pub(super) async fn run<B: Body<Data = Bytes>>(
    call: &Call,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError> {
    let request = &call.head.headers;
    let content_type = headers::text(request, "content-type")?.unwrap_or_default();
    let boundary = parse_boundary(content_type).ok_or(BlobError::Batch)?;
    // Limits the number of bodies in memory.
    let _slot = call.service.slots.take()?;
    let body = receive::to_memory(body, BODY_BYTES_MAX, headers::checksums(request)?).await?;
    let parts = parse_parts(&body, boundary).ok_or(BlobError::Batch)?;
    let boundary = format!("batchresponse_{}", request_id());
    let mut text = String::new();
    for Part { id, head } in parts {
        text.push_str(&format!("--{boundary}\r\nContent-Type: application/http\r\n"));
        text.extend(id.map(|id| format!("Content-ID: {id}\r\n")));
        let responder = Responder::new(&head);
        let reply = match run_part(head, &call.service, call.now()).await {
            Ok(reply) => responder.answer(reply),
            Err(error) => responder.refuse(&error, call.now()),
        };
        write_reply(&mut text, reply).await?;
    }
    text.push_str(&format!("--{boundary}--"));
    let mut reply = with_body(StatusCode::ACCEPTED, text);
    set_header(reply.headers_mut(), CONTENT_TYPE, &format!("multipart/mixed; boundary={boundary}"));
    Ok(reply)
}

async fn run_part(
    head: Parts,
    service: &Arc<BlobService>,
    now: UnixMs,
) -> Result<Reply, BlobError> {
    let query = Query::parse(head.uri.query().unwrap_or_default());
    let operation = Operation::parse(&head.method, &query)?;
    if !matches!(operation, Operation::DeleteBlob | Operation::SetTier) {
        return Err(BlobError::Batch);
    }
    let (operation, target, call, _) = admit(head, query, Ok(operation), service, now).await?;
    dispatch(operation, target, call, pin!(Empty::<Bytes>::new())).await
}

/// Writes a reply with the same line breaks as Azure, because the SDKs parse it by hand.
async fn write_reply(text: &mut String, reply: Reply) -> Result<(), BlobError> {
    let (head, body) = reply.into_parts();
    let body = body.collect().await?.to_bytes();
    text.push_str(&format!("\r\nHTTP/1.1 {}\r\n", head.status));
    for (name, value) in &head.headers {
        text.push_str(&format!("{name}: {}\r\n", value.to_str().unwrap_or_default()));
    }
    if !body.is_empty() {
        let xml = String::from_utf8_lossy(&body);
        text.push_str(&format!("Content-Length: {}\r\n\r\n{xml}", body.len()));
    }
    text.push_str("\r\n");
    Ok(())
}

fn parse_boundary(content_type: &str) -> Option<&str> {
    let mut parameters = content_type.strip_prefix("multipart/mixed")?.split(';');
    let boundary = parameters.find_map(|one| one.trim().strip_prefix("boundary="))?;
    Some(boundary.trim_matches('"')).filter(|boundary| !boundary.is_empty())
}

/// Splits a body at its boundaries (RFC 2046 5.1.1). `None` if it is malformed, or has no or too many requests.
fn parse_parts(body: &[u8], boundary: &str) -> Option<Vec<Part>> {
    let body = format!("\r\n{}", std::str::from_utf8(body).ok()?);
    let delimiter = format!("\r\n--{boundary}");
    let (body, _epilogue) = body.split_once(&format!("{delimiter}--"))?;
    let parts = body.split(&delimiter).skip(1).take(REQUESTS_MAX + 1);
    let parts: Vec<Part> = parts.map(parse_part).collect::<Option<_>>()?;
    (1..=REQUESTS_MAX).contains(&parts.len()).then_some(parts)
}

fn parse_part(text: &str) -> Option<Part> {
    // Some SDKs omit the empty line after the headers of the request.
    let text = format!("{}\r\n\r\n", text.trim());
    let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let parsed = httparse::parse_headers(text.as_bytes(), &mut fields).ok()?;
    let httparse::Status::Complete((length, fields)) = parsed else { return None };
    let id = fields.iter().find(|field| field.name.eq_ignore_ascii_case("content-id"));
    let id = id.map(|field| String::from_utf8_lossy(field.value).into_owned());

    let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut fields);
    if parsed.parse(text.as_bytes().get(length..)?).ok()?.is_partial() {
        return None;
    }
    let mut request = Request::builder().method(parsed.method?).uri(parsed.path?);
    for field in parsed.headers {
        request = request.header(field.name, field.value);
    }
    Some(Part { id, head: request.body(()).ok()?.into_parts().0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_batches() {
        let part = "--b\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n\
            DELETE /c/a%20b?comp=tier HTTP/1.1\r\nx-ms-date: 1\r\nContent-Length: 0\r\n\r\n";
        let sample = format!("multipart/mixed; boundary=\"b\"\n{part}{part}--b--\r\n");
        let parse = |input: &[u8]| {
            let (content_type, body) =
                input.split_at(input.iter().position(|byte| *byte == b'\n')?);
            parse_parts(&body[1..], parse_boundary(std::str::from_utf8(content_type).ok()?)?)
        };
        assert_eq!(parse(sample.as_bytes()).map(|parts| parts.len()), Some(2));
        fuzzer::fuzz(&[sample], 20_000, |input| {
            // The reply repeats the id in a header.
            let ids = parse(input).into_iter().flatten().filter_map(|part| part.id);
            ids.for_each(|id| assert!(!id.contains(['\r', '\n'])));
        });
    }
}
