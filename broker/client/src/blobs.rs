//! Client for a container in the hub's own storage, with the storage connection string (Azure Blob Storage REST API:
//! Create and Delete Container, Put Block, Put Block List, Get and Delete Blob). It uses one connection and sends one request at a
//! time.

use std::fmt::Write as _;
use std::io::{self, Read};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::HOST;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::time::timeout;

use super::ClientError;
use super::percent::encode;
use super::rest::RESPONSE_TIMEOUT;
use super::tls::{self, Address, Trust};
use crate::percent::decode;

/// Block size of uploads. A blob can have up to 50,000 blocks.
const BLOCK_BYTES: usize = 4 << 20;
/// Maximum size of an error response.
const REFUSAL_BYTES_MAX: usize = 64 * 1024;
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
    address: Address,
    trust: Trust,
    sender: SendRequest<Full<Bytes>>,
}

impl BlobContainer {
    /// Connects to the storage. The credentials are checked by the first request. `hub` is the address of the hub, which
    /// is used if the storage belongs to it.
    pub async fn connect(
        account: StorageAccount,
        name: &str,
        hub: &Address,
        trust: &Trust,
    ) -> Result<Self, ClientError> {
        let address = account.address(Some(hub));
        let sender = open(&address, trust).await?;
        Ok(Self { account, name: name.to_owned(), address, trust: trust.clone(), sender })
    }

    /// Returns the URL of the container, with the SAS token.
    pub fn url(&self) -> String {
        format!("{}/{}?{}", self.account.endpoint, self.name, self.account.token)
    }

    /// Creates the container.
    pub async fn create(&mut self) -> Result<(), ClientError> {
        self.call(Method::PUT, "", "restype=container", Bytes::new()).await.map(drop)
    }

    /// Deletes the container with all its blobs.
    pub async fn delete(&mut self) -> Result<(), ClientError> {
        self.call(Method::DELETE, "", "restype=container", Bytes::new()).await.map(drop)
    }

    /// Deletes a blob.
    pub async fn delete_blob(&mut self, blob: &str) -> Result<(), ClientError> {
        self.call(Method::DELETE, blob, "", Bytes::new()).await.map(drop)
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
        let mut body = self.call(Method::GET, blob, "", Bytes::new()).await?.into_body();
        loop {
            let frame =
                timeout(RESPONSE_TIMEOUT, body.frame()).await.map_err(|_| self.timed_out())?;
            let Some(frame) = frame else { return Ok(()) };
            let frame = frame.map_err(|error| self.bad_reply(error))?;
            if let Ok(data) = frame.into_data() {
                write(&data)?;
            }
        }
    }

    async fn call(
        &mut self,
        method: Method,
        blob: &str,
        query: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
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
        // The connection can be idle for the duration of a job, and the storage closes idle connections.
        if self.sender.ready().await.is_err() {
            self.sender = open(&self.address, &self.trust).await?;
        }
        let sent = timeout(RESPONSE_TIMEOUT, self.sender.send_request(request)).await;
        let reply = sent.map_err(|_| self.timed_out())?.map_err(|error| self.bad_reply(error))?;
        if reply.status().is_success() {
            return Ok(reply);
        }
        Err(refusal(reply).await)
    }

    fn timed_out(&self) -> ClientError {
        ClientError::timeout(&self.address.connect_to, RESPONSE_TIMEOUT)
    }

    fn bad_reply(&self, reason: impl ToString) -> ClientError {
        ClientError::bad_reply(&self.address.connect_to, reason)
    }
}

pub(super) async fn open(
    address: &Address,
    trust: &Trust,
) -> Result<SendRequest<Full<Bytes>>, ClientError> {
    let stream = tls::connect(address, trust, &[b"http/1.1"]).await?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) =
        handshake.map_err(|error| ClientError::bad_reply(&address.connect_to, error))?;
    // This task processes the connection. Its errors are returned by the sender.
    tokio::spawn(connection);
    Ok(sender)
}

async fn refusal(reply: Response<Incoming>) -> ClientError {
    let (head, mut body) = reply.into_parts();
    let mut text = BytesMut::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        if text.len() + data.len() > REFUSAL_BYTES_MAX {
            break;
        }
        text.extend_from_slice(&data);
    }
    let code = head.headers.get("x-ms-error-code").and_then(|value| value.to_str().ok());
    parse_refusal(head.status, code.unwrap_or_default(), &String::from_utf8_lossy(&text))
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageEntry {
    /// Name of the container or blob.
    pub name: String,
    /// Size of a blob.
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
