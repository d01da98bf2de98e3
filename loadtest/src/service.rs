//! A client for the service REST API of a hub.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use crate::http::{HttpConnection, Response};
use crate::target::TlsTarget;

/// Enough for a query that scans the whole registry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// A connection to the hub, which is reopened after it was closed.
pub struct Service {
    address: SocketAddr,
    tls: TlsTarget,
    host: String,
    token: String,
    open: Option<HttpConnection<TlsStream<TcpStream>>>,
}

impl Service {
    /// Connects at the first request. `token` is a SAS token of a policy for the hub `host`.
    pub fn new(address: SocketAddr, tls: TlsTarget, host: String, token: String) -> Self {
        Self { address, tls, host, token, open: None }
    }

    /// Returns a client with the same settings, but with its own connection.
    pub fn with_new_connection(&self) -> Self {
        Self {
            tls: self.tls.clone(),
            host: self.host.clone(),
            token: self.token.clone(),
            open: None,
            ..*self
        }
    }

    async fn exchange(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> anyhow::Result<Response> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let host = &self.host;
        let token = &self.token;
        let request = format!(
            "{method} {path}{separator}api-version=2021-04-12 HTTP/1.1\r\nHost: {host}\r\nAuthorization: {token}\r\n\
             Content-Type: application/json; charset=utf-8\r\nContent-Length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        let mut open = match self.open.take() {
            Some(open) => open,
            None => {
                let tcp = TcpStream::connect(self.address).await?;
                tcp.set_nodelay(true)?;
                let name = self.tls.server.clone();
                HttpConnection::new(self.tls.connector.connect(name, tcp).await?)
            }
        };
        let response = timeout(REQUEST_TIMEOUT, open.exchange(request.as_bytes()))
            .await
            .with_context(|| format!("no response to {method} {path}"))??;
        if response.keep_alive {
            self.open = Some(open);
        }
        Ok(response)
    }

    /// Returns the response body. Any status except 2xx is an error.
    pub async fn request(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let response = self.exchange(method, path, "", body).await?;
        let text = String::from_utf8_lossy(&response.body);
        ensure!(
            (200..300).contains(&response.status),
            "{method} {path}: {} {}",
            response.status,
            text.chars().take(500).collect::<String>()
        );
        if text.is_empty() { Ok(Value::Null) } else { Ok(serde_json::from_str(&text)?) }
    }

    /// Runs a query and reads all pages. Returns the number of rows and the first row.
    pub async fn query(&mut self, text: &str) -> anyhow::Result<(u64, Option<Value>)> {
        let body = json!({ "query": text }).to_string();
        let mut count = 0;
        let mut first = None;
        let mut continuation = None::<String>;
        loop {
            let mut headers = "x-ms-max-item-count: 1000\r\n".to_owned();
            if let Some(token) = &continuation {
                headers += &format!("x-ms-continuation: {token}\r\n");
            }
            let response = self.exchange("POST", "/devices/query", &headers, &body).await?;
            let page = String::from_utf8_lossy(&response.body);
            ensure!(response.status == 200, "{text}: {} {page}", response.status);
            let rows: Vec<Value> = serde_json::from_str(&page)?;
            count += rows.len() as u64;
            first = first.or_else(|| rows.into_iter().next());
            continuation = response.continuation;
            if continuation.is_none() {
                return Ok((count, first));
            }
        }
    }
}
