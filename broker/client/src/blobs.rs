//! Client for a container in the hub's own storage, with the storage connection string (Azure Blob Storage REST API:
//! Create and Delete Container, Put Block, Put Block List, Get and Delete Blob). It uses one connection and sends one request at a
//! time.

use std::fmt::Write as _;
use std::io::{self, Read};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::HOST;
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;

use super::ClientError;
use super::http::{HttpClient, ResponseBody, UNLIMITED};
use super::percent::encode;
use super::rest::RESPONSE_TIMEOUT;
use super::tls::{Address, HttpsListener, Trust};
use crate::percent::decode;

/// Block size of uploads. A blob can have up to 50,000 blocks.
const BLOCK_BYTES: usize = 4 << 20;
/// Maximum size of a response that is neither a blob nor a page.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Version of the storage protocol.
const VERSION: &str = "2021-12-02";
/// Number of entries in a page.
const PAGE_ENTRIES: usize = 1000;
/// Maximum size of a page whose names all have the maximum length and must be escaped.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Errors of uploads and downloads.
#[derive(Debug, thiserror::Error)]
pub enum BlobTransferError {
    /// The storage returned an error or cannot be reached.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// The local file cannot be read or written.
    #[error("{0}")]
    File(#[from] io::Error),
}

/// Address and credentials of the hub's own storage.
#[derive(Clone, PartialEq, Eq)]
pub struct StorageAccount {
    /// `https://{host}[:port]/{account}`
    endpoint: String,
    /// SAS token, as a URL query without `?`.
    token: String,
}

impl StorageAccount {
    /// Parses a storage connection string of the hub: `BlobEndpoint=…;SharedAccessSignature=…`.
    pub fn parse(text: &str) -> Result<Self, ClientError> {
        let endpoint =
            find_part(text, "BlobEndpoint").ok_or_else(|| missing_part("BlobEndpoint"))?;
        let token = find_part(text, "SharedAccessSignature")
            .ok_or_else(|| missing_part("SharedAccessSignature"))?;
        let address = endpoint.strip_prefix("https://").and_then(|rest| rest.split_once('/'));
        if address.is_none() {
            return Err(missing_part("BlobEndpoint with https:// and an account"));
        }
        let endpoint = endpoint.trim_end_matches('/');
        let token = token.trim_start_matches('?');
        Ok(Self { endpoint: endpoint.to_owned(), token: token.to_owned() })
    }

    /// Returns `host[:port]`, and the path of the account, which starts with `/`.
    fn parts(&self) -> (&str, &str) {
        let rest = self.endpoint.strip_prefix("https://").unwrap_or_default();
        rest.find('/').map_or((rest, ""), |at| rest.split_at(at))
    }

    /// Returns the address to connect to. If the storage belongs to `hub`, this is the address of the hub.
    pub fn address(&self, hub: Option<&Address>) -> Address {
        let (authority, _) = self.parts();
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) => (host, port),
            None => (authority, "443"),
        };
        if let Some(hub) = hub.filter(|hub| host.eq_ignore_ascii_case(&hub.host)) {
            return hub.clone();
        }
        Address { host: host.to_owned(), connect_to: format!("{host}:{port}") }
    }
}

/// A container in the storage, with its connection.
pub struct BlobContainer {
    account: StorageAccount,
    name: String,
    http: HttpClient<HttpsListener>,
}

impl BlobContainer {
    /// Makes no connection yet. `hub` is the address of the hub, which is used if the storage belongs to it.
    pub fn new(account: StorageAccount, name: &str, hub: &Address, trust: &Trust) -> Self {
        let listener = HttpsListener::new(&account.address(Some(hub)), trust);
        Self { account, name: name.to_owned(), http: HttpClient::with_reuse(listener, UNLIMITED) }
    }

    /// Returns the URL of the container, with the SAS token.
    pub fn url(&self) -> String {
        format!("{}/{}?{}", self.account.endpoint, self.name, self.account.token)
    }

    /// Creates the container.
    pub async fn create(&mut self) -> Result<(), ClientError> {
        self.call(Method::PUT, "", "restype=container", Bytes::new()).await
    }

    /// Deletes the container with all its blobs.
    pub async fn delete(&mut self) -> Result<(), ClientError> {
        self.call(Method::DELETE, "", "restype=container", Bytes::new()).await
    }

    /// Deletes a blob.
    pub async fn delete_blob(&mut self, blob: &str) -> Result<(), ClientError> {
        self.call(Method::DELETE, blob, "", Bytes::new()).await
    }

    /// Uploads a blob. `progress` is called with the number of bytes sent so far.
    pub async fn upload(
        &mut self,
        blob: &str,
        source: &mut (dyn Read + Send),
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), BlobTransferError> {
        let mut list = String::new();
        let mut number = 0_u32;
        let mut sent = 0;
        loop {
            let mut block = Vec::new();
            source.take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
            if block.is_empty() {
                break;
            }
            let id = BASE64_STANDARD.encode(format!("{number:08}"));
            number += 1;
            sent += block.len() as u64;
            let query = format!("comp=block&blockid={}", encode(&id));
            self.call(Method::PUT, blob, &query, block.into()).await?;
            progress(sent);
            // Writing to a string cannot fail.
            let _ = write!(list, "<Latest>{id}</Latest>");
        }
        let list =
            format!(r#"<?xml version="1.0" encoding="utf-8"?><BlockList>{list}</BlockList>"#);
        self.call(Method::PUT, blob, "comp=blocklist", list.into()).await?;
        Ok(())
    }

    /// Downloads a blob, and calls `write` with each piece.
    pub async fn download(
        &mut self,
        blob: &str,
        write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), BlobTransferError> {
        let mut body = self.send(Method::GET, blob, "", Bytes::new()).await?;
        while let Some(piece) = body.next().await? {
            write(&piece)?;
        }
        Ok(())
    }

    async fn call(
        &self,
        method: Method,
        blob: &str,
        query: &str,
        body: Bytes,
    ) -> Result<(), ClientError> {
        self.send(method, blob, query, body).await?.read(RESPONSE_BYTES_MAX).await.map(drop)
    }

    async fn send(
        &self,
        method: Method,
        blob: &str,
        query: &str,
        body: Bytes,
    ) -> Result<ResponseBody<'_, HttpsListener>, ClientError> {
        let (authority, path) = self.account.parts();
        let slash = if blob.is_empty() { "" } else { "/" };
        let and = if query.is_empty() { "" } else { "&" };
        let container = &self.name;
        let token = &self.account.token;
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}/{container}{slash}{}?{query}{and}{token}", encode(blob)))
            .header(HOST, authority)
            .header("x-ms-version", VERSION)
            .body(Full::new(body))
            .map_err(|error| ClientError::ConnectionString(error.to_string()))?;
        let (head, body) = self.http.send(request, RESPONSE_TIMEOUT).await?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let text = body.read(RESPONSE_BYTES_MAX).await.unwrap_or_default();
        let code = head.headers.get("x-ms-error-code").and_then(|value| value.to_str().ok());
        Err(parse_refusal(head.status, code.unwrap_or_default(), &String::from_utf8_lossy(&text)))
    }
}

/// Creates the error for a response of the storage, which is in XML.
fn parse_refusal(status: StatusCode, code: &str, xml: &str) -> ClientError {
    let message = xml.split("<Message>").nth(1).and_then(|rest| rest.split("</Message>").next());
    // The first line is the error message. The following lines contain request ids.
    let message =
        message.and_then(|text| text.lines().next()).unwrap_or("the storage returned an error");
    ClientError::Refused {
        status: status.as_u16(),
        name: code.to_owned(),
        message: message.to_owned(),
    }
}

fn missing_part(part: &str) -> ClientError {
    ClientError::ConnectionString(format!(
        "not a connection string of a hub's storage: {part} is missing"
    ))
}

fn find_part<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    text.split(';').find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='))
}

/// A container or blob in a list.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct StorageEntry {
    /// Name of the container or blob.
    pub name: String,
    /// Size of a blob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Time of the last change, as an HTTP date.
    pub modified: String,
}

/// Lists of containers and blobs (Azure Blob Storage REST API: List Containers, List Blobs).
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
        let body = self.send(Method::GET, "", &query, Bytes::new()).await?;
        let page = body.read(PAGE_BYTES_MAX).await?;
        parse(&page).map_err(|error| self.http.connector().bad_reply(error))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_connection_strings_are_parsed() {
        let text =
            "BlobEndpoint=https://h.test:8443/ironhub-storage;SharedAccessSignature=sv=1&sig=a%3D";
        let account = StorageAccount::parse(text).unwrap();
        assert_eq!(account.parts(), ("h.test:8443", "/ironhub-storage"));
        assert_eq!(account.token, "sv=1&sig=a%3D");
        let at = |host: &str| Address { host: host.into(), connect_to: "127.0.0.9:1".into() };
        assert_eq!(account.address(Some(&at("H.test"))).connect_to, "127.0.0.9:1");
        assert_eq!(account.address(Some(&at("other"))).connect_to, "h.test:8443");
        for bad in
            ["", "BlobEndpoint=https://h/a", "BlobEndpoint=http://h/a;SharedAccessSignature=x"]
        {
            assert!(StorageAccount::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn errors_contain_the_message_of_the_storage() {
        let xml = "<Error><Code>X</Code><Message>It is full.\nRequestId:1</Message></Error>";
        let error = parse_refusal(StatusCode::INSUFFICIENT_STORAGE, "Full", xml).to_string();
        assert_eq!(error, "It is full. (Full, HTTP 507)");
        assert!(parse_refusal(StatusCode::NOT_FOUND, "", "?").to_string().contains("HTTP 404"));
    }
}
