//! A client of the gateway API of Ironhub, through which adapters connect devices with other protocols.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use anyhow::anyhow;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::mpsc::Receiver;
use tonic::Streaming;
use tonic::body::Body;
use tower_service::Service;

use self::v1::gateway_client::GatewayClient;
use crate::session;
use crate::target::Target;

/// The messages of the API, which `proto/ironhub/gateway/v1/gateway.proto` documents.
#[allow(clippy::all, clippy::pedantic, missing_docs)]
pub mod v1 {
    tonic::include_proto!("ironhub.gateway.v1");
}

/// Flow control window. Large enough that responses never wait for it.
const WINDOW_BYTES: u32 = 4 << 20;
/// Size at which a batch is sent. The hub accepts 512 KB, and a message can have 256 KB.
const BATCH_BYTES: usize = 128 * 1024;
/// Approximate size of a request with a token, and without payloads.
const REQUEST_BYTES: usize = 512;

/// The address of a hub's listener for adapters, and the credentials of the adapter.
pub struct GatewayLogin {
    pub target: Target,
    /// A SAS token of a policy with the permission GatewayConnect.
    pub token: String,
}

impl GatewayLogin {
    /// Opens a stream to the address `index` that sends the requests of `queue`, and returns the events of the hub.
    pub async fn open(
        &self,
        index: usize,
        mut queue: Receiver<v1::Request>,
    ) -> anyhow::Result<Streaming<v1::HubBatch>> {
        let stream = session::open(&self.target, index, None).await?;
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .timer(hyper_util::rt::TokioTimer::new())
            .keep_alive_interval(std::time::Duration::from_secs(30))
            .handshake(TokioIo::new(stream))
            .await?;
        // The stream reports errors of its connection.
        tokio::spawn(connection);
        let origin = http::Uri::from_static("https://ironhub");
        let mut client = GatewayClient::with_origin(Requests(sender), origin);
        let batches = futures_util::stream::poll_fn(move |cx| poll_batch(&mut queue, cx));
        let mut request = tonic::Request::new(batches);
        request.metadata_mut().insert("authorization", self.token.parse()?);
        let response = client.connect(request).await;
        let response =
            response.map_err(|status| anyhow!("{:?}: {}", status.code(), status.message()))?;
        Ok(response.into_inner())
    }
}

/// Takes the waiting requests as one batch.
fn poll_batch(
    queue: &mut Receiver<v1::Request>,
    cx: &mut Context<'_>,
) -> Poll<Option<v1::AdapterBatch>> {
    let mut next = ready!(queue.poll_recv(cx));
    let mut requests = Vec::new();
    let mut bytes = 0;
    while let Some(request) = next {
        bytes += REQUEST_BYTES
            + request.operation.as_ref().map_or(0, |operation| operation.encoded_len());
        requests.push(request);
        next = if bytes < BATCH_BYTES { queue.try_recv().ok() } else { None };
    }
    Poll::Ready((!requests.is_empty()).then_some(v1::AdapterBatch { requests }))
}

/// Sends the requests of the generated client over one HTTP/2 connection.
#[derive(Clone)]
struct Requests(SendRequest<Body>);

impl Service<http::Request<Body>> for Requests {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
