//! Sends HTTP requests to the collector, with the certificate authorities of all outbound requests.

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Response};
use ironhub_client::http;
use ironhub_net::outbound::Outbound;
use opentelemetry_http::{HttpClient, HttpError};
use tokio::runtime::Handle;

use crate::export::REQUEST_TIME_MAX;

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Each request has a connection of its own, because there is about one per second.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) outbound: Outbound,
    /// Runs the requests. They come from a thread without a runtime.
    pub(crate) runtime: Handle,
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = http::HttpClient::new(self.outbound.clone());
        let exchange = async move {
            client.fetch(request.map(Full::new), RESPONSE_BYTES_MAX, REQUEST_TIME_MAX).await
        };
        Ok(self.runtime.spawn(exchange).await??)
    }
}
