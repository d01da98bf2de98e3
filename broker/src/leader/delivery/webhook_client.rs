//! Sends requests to a webhook, one at a time, over a persistent connection.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use ironhub_domain::routing::Webhook;
use tokio::time::timeout;

use super::attempts::Failure;
use super::signature::{self, sign};
use crate::client::tls;
use crate::outbound::Outbound;

/// Maximum size of a response that is read so that its connection can be reused.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

pub(super) struct WebhookClient {
    uri: Uri,
    secret: String,
    headers: BTreeMap<String, String>,
    time_limit: Duration,
    outbound: Outbound,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl WebhookClient {
    /// Returns an error message if the URL is invalid.
    pub(super) fn new(webhook: &Webhook, outbound: Outbound) -> Result<Self, String> {
        let uri: Uri = webhook.url.parse().map_err(|error| format!("the URL: {error}"))?;
        if uri.host().is_none() {
            return Err("the URL has no host".to_owned());
        }
        let time_limit = Duration::from_secs(webhook.timeout_seconds);
        Ok(Self {
            uri,
            secret: webhook.secret.clone(),
            headers: webhook.headers.clone(),
            time_limit,
            outbound,
            connection: None,
        })
    }

    /// Sends a request. `id` is the same for all attempts with the same events. `seconds` is the time of the attempt.
    pub(super) async fn post(
        &mut self,
        id: &str,
        seconds: u64,
        body: Bytes,
    ) -> Result<(), Failure> {
        let time_limit = self.time_limit;
        match timeout(time_limit, self.exchange(id, seconds, body)).await {
            Ok(answered) => answered,
            Err(_) => {
                self.connection = None;
                Err(Failure::no_response(format!("no response within {} s", time_limit.as_secs())))
            }
        }
    }

    async fn exchange(&mut self, id: &str, seconds: u64, body: Bytes) -> Result<(), Failure> {
        // The server may close a persistent connection at this moment. Retrying on a new connection does not count as
        // an attempt.
        let persistent = self.connection.take().filter(|connection| !connection.is_closed());
        if let Some(mut persistent) = persistent
            && persistent.ready().await.is_ok()
            && let Ok(response) =
                persistent.send_request(self.request(id, seconds, body.clone())?).await
        {
            return self.read(response, persistent).await;
        }
        let mut connection = self.connect().await?;
        let request = self.request(id, seconds, body)?;
        let response = connection.send_request(request).await;
        let response = response.map_err(|error| Failure::no_response(error.to_string()))?;
        self.read(response, connection).await
    }

    fn request(
        &self,
        id: &str,
        seconds: u64,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let path = self.uri.path_and_query().map_or("/", |path| path.as_str());
        let authority = self.uri.authority().map_or("", |authority| authority.as_str());
        let own = self.headers.iter();
        own.fold(Request::post(path), |request, (name, value)| request.header(name, value))
            .header(HOST, authority)
            .header(USER_AGENT, concat!("ironhub/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, "application/json; charset=utf-8")
            .header(signature::ID, id)
            .header(signature::TIMESTAMP, seconds)
            .header(signature::SIGNATURE, sign(&self.secret, id, seconds, &body))
            .body(Full::new(body))
            .map_err(|error| Failure::no_response(error.to_string()))
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, Failure> {
        let is_tls = self.uri.scheme_str() == Some("https");
        let host = self.uri.host().unwrap_or_default();
        let port = self.uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let stream = self.outbound.connect(host, port).await;
        let stream = stream.map_err(|error| Failure::no_response(error.to_string()))?;
        if !is_tls {
            return handshake(stream).await;
        }
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let stream = tls::handshake(stream, host, self.outbound.trust(), &[b"http/1.1"]).await;
        handshake(stream.map_err(|error| Failure::no_response(error.to_string()))?).await
    }

    /// Reads the response to its end, so that the connection can be reused.
    async fn read(
        &mut self,
        response: Response<Incoming>,
        connection: SendRequest<Full<Bytes>>,
    ) -> Result<(), Failure> {
        let (head, mut body) = response.into_parts();
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await {
            bytes += frame.data_ref().map_or(0, Bytes::len);
            if bytes > RESPONSE_BYTES_MAX {
                break;
            }
        }
        if bytes <= RESPONSE_BYTES_MAX {
            self.connection = Some(connection);
        }
        if head.status.is_success() {
            return Ok(());
        }
        let retry_after = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        Err(Failure::status(head.status.as_u16(), retry_after))
    }
}

async fn handshake<S>(stream: S) -> Result<SendRequest<Full<Bytes>>, Failure>
where
    S: tls::Stream + 'static,
{
    let connected = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) =
        connected.map_err(|error| Failure::no_response(error.to_string()))?;
    // Drives the connection until it or the sender is closed. Errors are also reported through the sender.
    tokio::spawn(connection);
    Ok(sender)
}
