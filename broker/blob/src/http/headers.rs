//! Headers of uploads: those that are stored with the blob, and checksums.

use std::collections::BTreeMap;

use http::request::Parts;
use hyper::HeaderMap;
use hyper::header::{HOST, HeaderName};
use ironhub_domain::blob::record::METADATA;
use ironhub_net::header_case::{AnswerNames, RequestHead};

use super::upload::set_header;
use super::{Call, Reply};
use crate::checksum::ExpectedChecksums;
use crate::error::BlobError;
use crate::structured::FORMAT;

/// Properties of a blob: the request header that sets each of them, the response header that returns it, and the field of a
/// SAS that replaces it in the response.
const PROPERTIES: &[(&str, &str, &str)] = &[
    ("x-ms-blob-content-type", "content-type", "rsct"),
    ("x-ms-blob-content-encoding", "content-encoding", "rsce"),
    ("x-ms-blob-content-language", "content-language", "rscl"),
    ("x-ms-blob-content-disposition", "content-disposition", "rscd"),
    ("x-ms-blob-cache-control", "cache-control", "rscc"),
];
/// Content type of a blob that was uploaded without one.
const CONTENT_TYPE_DEFAULT: &str = "application/octet-stream";

/// The header of requests and answers whose body is a structured message.
pub(super) const STRUCTURED: HeaderName = HeaderName::from_static("x-ms-structured-body");
/// The header of requests and answers with the CRC-64 of the body.
pub(super) const CRC64: HeaderName = HeaderName::from_static("x-ms-content-crc64");

/// Returns whether the client sends or requests a structured message.
pub(super) fn is_structured(headers: &HeaderMap) -> Result<bool, BlobError> {
    match headers.get(STRUCTURED) {
        None => Ok(false),
        Some(format) if format == FORMAT => Ok(true),
        Some(_) => Err(BlobError::HeaderValue(STRUCTURED.to_string())),
    }
}

/// The value of a header. Fails if it is not visible ASCII.
pub(super) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, BlobError> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    value.to_str().map(Some).map_err(|_| BlobError::HeaderValue(name.to_owned()))
}

/// The host that the client used, with its port.
pub(super) fn host(head: &Parts) -> Option<&str> {
    let named = head.headers.get(HOST).and_then(|host| host.to_str().ok());
    head.uri.authority().map(http::uri::Authority::as_str).or(named)
}

/// The properties that a request sets. `with_standard_headers` also accepts the standard HTTP headers: Put Blob
/// permits them, but in Put Block List they describe the list itself. The size is limited by the longest request head.
pub(super) fn properties(
    headers: &HeaderMap,
    with_standard_headers: bool,
) -> Result<BTreeMap<String, String>, BlobError> {
    let mut found = explicit_properties(headers, with_standard_headers)?;
    found.entry("content-type".into()).or_insert_with(|| CONTENT_TYPE_DEFAULT.into());
    Ok(found)
}

/// The properties that a request sets, without defaults.
pub(super) fn explicit_properties(
    headers: &HeaderMap,
    with_standard_headers: bool,
) -> Result<BTreeMap<String, String>, BlobError> {
    let mut found = BTreeMap::new();
    for (request_name, response_name, _) in PROPERTIES {
        let mut value = text(headers, request_name)?;
        if value.is_none() && with_standard_headers {
            value = text(headers, response_name)?;
        }
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            found.insert((*response_name).to_owned(), value.to_owned());
        }
    }
    Ok(found)
}

/// Replaces stored headers by those that the client signed into its URL ("Create a service SAS" on learn.microsoft.com).
pub(super) fn replace_signed(call: &Call, stored: &mut BTreeMap<String, String>) {
    let fields = PROPERTIES.iter().filter(|_| call.grant.sets_headers);
    for (_, response_name, field) in fields {
        if let Some(value) = call.query.only(field).filter(|value| !value.is_empty()) {
            stored.insert((*response_name).to_owned(), value.to_owned());
        }
    }
}

/// The metadata that a request sets, with names as the client wrote them. The size is limited by the longest request
/// head.
pub(super) fn metadata(head: &Parts) -> Result<BTreeMap<String, String>, BlobError> {
    let written = head.extensions.get::<RequestHead>();
    let mut found = BTreeMap::new();
    for name in head.headers.keys().filter(|name| name.as_str().starts_with(METADATA)) {
        let own =
            written.map_or(name.as_str(), |written| written.name(name)).split_at(METADATA.len()).1;
        if own.is_empty() {
            return Err(BlobError::EmptyMetadataName);
        }
        if let Some(value) = text(&head.headers, name.as_str())? {
            found.insert(format!("{METADATA}{own}"), value.to_owned());
        }
    }
    Ok(found)
}

/// Adds stored headers to a reply. Keeps the letter case of metadata names, because older event processors need it.
pub(super) fn add_headers(reply: &mut Reply, stored: &BTreeMap<String, String>) {
    for (name, value) in stored {
        if let Ok(name) = HeaderName::try_from(name.as_str()) {
            set_header(reply.headers_mut(), name, value);
        }
    }
    let names = stored.keys().filter(|name| name.bytes().any(|byte| byte.is_ascii_uppercase()));
    let names: Vec<String> = names.cloned().collect();
    if !names.is_empty() {
        reply.extensions_mut().insert(AnswerNames(names));
    }
}

/// The checksums that the client announced for the body.
pub(super) fn checksums(headers: &HeaderMap) -> Result<ExpectedChecksums, BlobError> {
    read_checksums(headers, ["content-md5", "x-ms-content-crc64"])
}

/// The checksums that the client announced for the source of a copy.
pub(super) fn source_checksums(headers: &HeaderMap) -> Result<ExpectedChecksums, BlobError> {
    read_checksums(headers, ["x-ms-source-content-md5", "x-ms-source-content-crc64"])
}

fn read_checksums(
    headers: &HeaderMap,
    [md5, crc64]: [&str; 2],
) -> Result<ExpectedChecksums, BlobError> {
    let md5 = text(headers, md5)?.map(str::to_owned);
    let crc64 = text(headers, crc64)?.map(str::to_owned);
    Ok(ExpectedChecksums { md5, crc64 })
}
