//! Lists of containers and blobs (Azure Blob Storage REST API: List Containers, List Blobs).

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::Method;
use serde::Deserialize;
use tokio::time::timeout;

use super::BlobContainer;
use crate::ClientError;
use crate::percent::{decode, encode};
use crate::rest::RESPONSE_TIMEOUT;

/// Number of entries in a page.
const PAGE_ENTRIES: usize = 1000;
/// Maximum size of a page whose names all have the maximum length and must be escaped.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// A container or blob in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageEntry {
    /// Name of the container or blob.
    pub name: String,
    /// Size of a blob.
    pub bytes: Option<u64>,
    /// Time of the last change, as an HTTP date.
    pub modified: String,
}

impl BlobContainer {
    /// Lists a page of the blobs whose names start with `prefix`, or of the containers if this container has an empty name.
    /// `marker` is empty for the first page. Also returns the marker of the next page, which is empty after the last one.
    pub async fn list(
        &mut self,
        prefix: &str,
        marker: &str,
    ) -> Result<(Vec<StorageEntry>, String), ClientError> {
        let kind = if self.name.is_empty() { "" } else { "restype=container&" };
        let query = format!(
            "{kind}comp=list&maxresults={PAGE_ENTRIES}&prefix={}&marker={}",
            encode(prefix),
            encode(marker)
        );
        let body = self.call(Method::GET, "", &query, Bytes::new()).await?.into_body();
        let body = timeout(RESPONSE_TIMEOUT, Limited::new(body, PAGE_BYTES_MAX).collect()).await;
        let body = body.map_err(|_| self.timed_out())?.map_err(|error| self.bad_reply(error))?;
        parse(&body.to_bytes()).map_err(|error| self.bad_reply(error))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(alias = "Containers")]
    blobs: Entries,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Entries {
    #[serde(default, rename = "Blob", alias = "Container")]
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    name: Name,
    properties: Properties,
}

#[derive(Deserialize)]
struct Name {
    /// Names with characters that XML does not allow are percent-encoded.
    #[serde(default, rename = "@Encoded")]
    is_encoded: bool,
    #[serde(default, rename = "$text")]
    text: String,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(rename = "Content-Length")]
    bytes: Option<u64>,
    #[serde(rename = "Last-Modified")]
    modified: String,
}

fn parse(xml: &[u8]) -> Result<(Vec<StorageEntry>, String), quick_xml::DeError> {
    let page: Page = quick_xml::de::from_reader(xml)?;
    let entries = page.blobs.entries.into_iter().map(|Entry { name, properties }| StorageEntry {
        name: decode(&name.text).filter(|_| name.is_encoded).unwrap_or(name.text),
        bytes: properties.bytes,
        modified: properties.modified,
    });
    Ok((entries.collect(), page.next_marker))
}
