//! Tests of the HTTP API, with and without sockets. Each test has a store in its own folder.

mod calls;
mod containers;
mod credentials;
mod features;
mod leases;
mod limits;
mod refusals;
mod small;
mod sockets;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http_body_util::{BodyExt, Full};
use hyper::{HeaderMap, Request};

use super::*;
use crate::sas::{Resource, UPLOAD};
use crate::service::CONTAINER;
use crate::test_state::{Endpoint, NOW, RESERVE, UNTIL};

struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// `status`, or `status code` for an error. Checks that the header and the body have the same error code.
    fn summary(&self) -> String {
        let code = self.header("x-ms-error-code");
        if code.is_empty() {
            return self.status.to_string();
        }
        if !self.body.is_empty() {
            assert_eq!(self.header("content-type"), "application/xml");
            let body = self.text();
            assert!(body.contains(&format!("<Error><Code>{code}</Code><Message>")), "{body}");
        }
        format!("{} {code}", self.status)
    }
}

impl Endpoint {
    /// The path and query with a token for a blob. The parameters in `extra` precede the token.
    fn url(&self, blob: &str, extra: &str) -> String {
        self.url_for(blob, UPLOAD, extra)
    }

    fn url_for(&self, blob: &str, permissions: &str, extra: &str) -> String {
        let name = BlobName::new(blob.into()).unwrap();
        let resource = Resource::Blob(self.service.containers.uploads_name(), blob);
        let token = self.service.key.current().token(resource, permissions, UNTIL);
        let token = token.strip_prefix('?').unwrap();
        format!("/{CONTAINER}/{}?{extra}{token}", name.url_path())
    }

    /// `request` is `METHOD /path`, followed by one header per line.
    async fn ask(&self, request: &str, body: impl Into<Vec<u8>>) -> Answer {
        let mut lines = request.lines();
        let (method, path) = lines.next().unwrap().split_once(' ').unwrap();
        let mut builder = Request::builder().method(method).uri(path);
        for line in lines {
            let (name, value) = line.trim().split_once(": ").unwrap();
            builder = builder.header(name, value);
        }
        let request = builder.body(Full::from(body.into())).unwrap();
        let (head, body) = handle(request, &self.service, NOW).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes().to_vec();
        Answer { status: head.status.as_u16(), headers: head.headers, body }
    }

    /// Sends a request, and compares the [summary](Answer::summary) of its answer.
    async fn check(&self, request: &str, body: impl Into<Vec<u8>>, expected: &str) -> Answer {
        let answer = self.ask(request, body).await;
        assert_eq!(answer.summary(), expected, "{request}");
        answer
    }

    async fn put(&self, blob: &str, body: impl Into<Vec<u8>>) -> Answer {
        let url = self.url(blob, "");
        self.ask(&format!("PUT {url}\nx-ms-blob-type: BlockBlob"), body).await
    }

    async fn put_block(&self, blob: &str, id: &str, body: impl Into<Vec<u8>>) -> Answer {
        let id = id.replace('=', "%3D").replace('+', "%2B").replace('/', "%2F");
        let url = self.url(blob, &format!("comp=block&blockid={id}&"));
        self.ask(&format!("PUT {url}"), body).await
    }

    async fn put_list(&self, blob: &str, xml: &str) -> Answer {
        self.ask(&format!("PUT {}", self.url(blob, "comp=blocklist&")), xml).await
    }

    async fn get(&self, blob: &str, headers: &str) -> Answer {
        self.ask(&format!("GET {}{headers}", self.url(blob, "")), "").await
    }

    /// The number of files in the folder of blobs.
    fn files(&self) -> usize {
        self.node.paths().len()
    }

    /// The number of files that blobs use.
    fn used_files(&self) -> usize {
        self.node.state.records.lock().files.len()
    }
}
