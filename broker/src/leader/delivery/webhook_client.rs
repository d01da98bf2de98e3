//! Sends requests to a webhook, one at a time, over a persistent connection.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use hyper::{Request, Uri};
use ironhub_api::replies::status::WebhookResponse;
use ironhub_domain::routing::Webhook;
use tokio::time::timeout;

use super::attempts::Failure;
use super::signature::{self, sign};
use crate::client::http::{HttpClient, HttpError, UNLIMITED};
use crate::clock;
use crate::outbound::{Outbound, OutboundError, USER_AGENT_VALUE};

/// A longer response ends its connection.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The part of a response that people can see.
const SHOWN_BYTES_MAX: usize = 1024;

pub(super) struct WebhookClient {
    uri: Uri,
    webhook: Webhook,
    key: Vec<u8>,
    http: HttpClient<Outbound>,
    response: Option<WebhookResponse>,
}

impl WebhookClient {
    /// Returns an error message if the URL is invalid.
    pub(super) fn new(webhook: &Webhook, outbound: Outbound) -> Result<Self, String> {
        let uri: Uri = webhook.url.parse().map_err(|error| format!("the URL: {error}"))?;
        if uri.host().is_none() {
            return Err("the URL has no host".to_owned());
        }
        Ok(Self {
            uri,
            webhook: webhook.clone(),
            // Version 0.2 has stored secrets that cannot be decoded.
            key: webhook.key().unwrap_or_else(|| webhook.secret.as_bytes().to_vec()),
            http: HttpClient::with_reuse(outbound, UNLIMITED),
            response: None,
        })
    }

    /// Sends a request. `id` is the same for all attempts with the same events. `seconds` is the time of the attempt.
    pub(super) async fn post(
        &mut self,
        id: &str,
        seconds: u64,
        body: Bytes,
    ) -> Result<(), Failure> {
        let time_limit = Duration::from_secs(self.webhook.timeout_seconds);
        let answered = timeout(time_limit, self.exchange(id, seconds, body)).await;
        answered.map_err(|_| Failure::no_response(HttpError::Timeout(time_limit).to_string()))?
    }

    /// Sends a request without events.
    pub(super) async fn test(&mut self) -> Result<(), Failure> {
        let id = format!("test-{:032x}", rand::random::<u128>());
        self.post(&id, clock::now().0 / 1000, "[]".into()).await
    }

    /// The response to the last request, if there was one.
    pub(super) fn take_response(&mut self) -> Option<WebhookResponse> {
        self.response.take()
    }

    async fn exchange(&mut self, id: &str, seconds: u64, body: Bytes) -> Result<(), Failure> {
        let mut sent = self.http.send(self.request(id, seconds, body.clone())?, UNLIMITED).await;
        // The server may close a persistent connection at this moment. Retrying on a new connection does not count as
        // an attempt.
        if let Err(OutboundError::Http(HttpError::Stale(_))) = sent {
            sent = self.http.send(self.request(id, seconds, body)?, UNLIMITED).await;
        }
        let (head, body) =
            sent.map_err(|error| Failure::no_response(error.to_string()))?.into_parts();
        // Only the status decides.
        let body = body.read(RESPONSE_BYTES_MAX).await.unwrap_or_default();
        let mut body = self.webhook.mask_secrets(&String::from_utf8_lossy(&body));
        body.truncate(body.floor_char_boundary(SHOWN_BYTES_MAX));
        self.response =
            Some(WebhookResponse { time: clock::now(), status: head.status.as_u16(), body });
        if head.status.is_success() {
            return Ok(());
        }
        let retry_after = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        Err(Failure::status(head.status.as_u16(), retry_after, clock::now()))
    }

    fn request(
        &self,
        id: &str,
        seconds: u64,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let own = self.webhook.headers.iter();
        own.fold(Request::post(&self.uri), |request, (name, value)| request.header(name, value))
            .header(USER_AGENT, USER_AGENT_VALUE)
            .header(CONTENT_TYPE, "application/json; charset=utf-8")
            .header(signature::ID, id)
            .header(signature::TIMESTAMP, seconds)
            .header(signature::SIGNATURE, sign(&self.key, id, seconds, &body))
            .body(Full::new(body))
            .map_err(|error| Failure::no_response(error.to_string()))
    }
}
