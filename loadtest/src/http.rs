//! An HTTP/1.1 client with a pool of connections.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::sync::Mutex;

use crate::session;
use crate::target::Target;

/// Enough for a page of 1,000 twins.
const BODY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Opens a connection whenever all others are in use, so callers must limit their concurrent requests.
pub struct Client {
    target: Target,
    /// Selects the address of the next connection.
    next: AtomicUsize,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

impl Client {
    /// `first` selects the address of the first connection.
    pub fn new(target: Target, first: usize) -> Self {
        Self { target, next: first.into(), idle: Mutex::default() }
    }

    /// Has no time limit.
    pub async fn send(&self, request: Request<Bytes>) -> anyhow::Result<Response<Bytes>> {
        let mut connection = self.take_connection().await?;
        let response = connection.send_request(request.map(Full::new)).await.context("http")?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| anyhow!("http: {error}"))?.to_bytes();
        self.idle.lock().await.push(connection);
        Ok(Response::from_parts(head, body))
    }

    async fn take_connection(&self) -> anyhow::Result<SendRequest<Full<Bytes>>> {
        loop {
            let Some(mut connection) = self.idle.lock().await.pop() else { break };
            if connection.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        let stream = session::open(&self.target, index, None).await;
        let stream = stream.map_err(|error| anyhow!(error.kind()))?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // Requests report the errors of their connection.
        tokio::spawn(connection);
        Ok(sender)
    }
}
