//! A client for the REST API of a hub.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::request::Builder;
use http::{Request, Response};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::http::Client;
use crate::sas;
use crate::target::{API_VERSION, Fleet, Target, TargetError};

/// Enough for a query that scans the whole registry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Clones share their connections.
#[derive(Clone)]
pub struct Service {
    client: Arc<Client>,
    host: String,
    token: String,
}

impl Service {
    /// `token` is a SAS token for the hub `host`, or empty if the client has a certificate.
    pub fn new(client: Client, host: String, token: String) -> Self {
        Self { client: Arc::new(client), host, token }
    }

    /// Returns a client that signs in with the policy of a fleet.
    pub fn with_policy(target: Target, fleet: &Fleet) -> Result<Self, TargetError> {
        let (host, token) = fleet.registry_login(sas::expiry_from_now())?;
        Ok(Self::new(Client::new(target, 0), host, token))
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a request with the API version and the credentials.
    pub fn prepare(&self, method: &str, path: &str) -> Builder {
        let separator = if path.contains('?') { '&' } else { '?' };
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}{separator}api-version={API_VERSION}"))
            .header("host", &self.host)
            .header("user-agent", "ironhub-loadtest");
        if self.token.is_empty() { request } else { request.header("authorization", &self.token) }
    }

    /// Sends a JSON body. Returns responses with any status.
    pub async fn exchange(
        &self,
        request: Builder,
        body: String,
    ) -> anyhow::Result<Response<Bytes>> {
        let request = request.header("content-type", "application/json; charset=utf-8");
        let response = self.client.send(request.body(body.into())?);
        timeout(REQUEST_TIMEOUT, response).await.context("no response")?
    }

    /// Returns the response body. Any status except 2xx is an error.
    pub async fn request(&self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let response = self.exchange(self.prepare(method, path), body.to_owned()).await;
        let response = response.with_context(|| format!("{method} {path}"))?;
        let text = String::from_utf8_lossy(response.body());
        ensure!(
            response.status().is_success(),
            "{method} {path}: {} {}",
            response.status().as_u16(),
            text.chars().take(500).collect::<String>()
        );
        if text.is_empty() { Ok(Value::Null) } else { Ok(serde_json::from_str(&text)?) }
    }

    /// Runs a query and reads all pages. Returns the number of rows.
    pub async fn query(&self, text: &str) -> anyhow::Result<u64> {
        let body = json!({ "query": text }).to_string();
        let mut count = 0;
        let mut continuation = None;
        loop {
            let mut request =
                self.prepare("POST", "/devices/query").header("x-ms-max-item-count", 1000);
            if let Some(token) = continuation {
                request = request.header("x-ms-continuation", token);
            }
            let response = self.exchange(request, body.clone()).await?;
            let page = String::from_utf8_lossy(response.body());
            ensure!(response.status() == 200, "{text}: {} {page}", response.status().as_u16());
            let rows: Vec<Value> = serde_json::from_str(&page)?;
            count += rows.len() as u64;
            continuation = response.headers().get("x-ms-continuation").cloned();
            if continuation.is_none() {
                return Ok(count);
            }
        }
    }
}
