//! A client of the gateway API of Ironhub, through which adapters connect devices with other protocols.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{fmt, io};

use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tonic::Streaming;
use tonic::body::Body;
use tower_service::Service;

use self::v1::gateway_client::GatewayClient;
use crate::target::TlsTarget;

/// The messages of the API, which `proto/ironhub/gateway/v1/gateway.proto` documents.
#[allow(clippy::all, clippy::pedantic, missing_docs)]
pub mod v1 {
    tonic::include_proto!("ironhub.gateway.v1");
}

/// Flow control window. Large enough that responses never wait for it.
const WINDOW_BYTES: u32 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Http(#[from] hyper::Error),
    #[error("the token is not ASCII")]
    Token,
    #[error("{:?}: {}", .0.code(), .0.message())]
    Refused(Box<tonic::Status>),
    #[error("closed by the hub")]
    Closed,
}

impl From<tonic::Status> for GatewayError {
    fn from(status: tonic::Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

/// The address of a hub's listener for adapters, and the credentials of the adapter.
pub struct GatewayLogin {
    pub address: SocketAddr,
    pub tls: TlsTarget,
    /// A SAS token of a policy with the permission GatewayConnect.
    pub token: String,
}

impl fmt::Display for GatewayLogin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} (gateway API)", self.address)
    }
}

impl GatewayLogin {
    /// Opens a stream that sends these batches, and returns the events of the hub.
    pub async fn open(
        &self,
        mut batches: UnboundedReceiver<v1::AdapterBatch>,
    ) -> Result<Streaming<v1::HubBatch>, GatewayError> {
        let tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        let stream = self.tls.connector.connect(self.tls.server.clone(), tcp).await?;
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(TokioIo::new(stream))
            .await?;
        // The stream reports errors of its connection.
        tokio::spawn(connection);
        let origin = http::Uri::from_static("https://ironhub");
        let mut client = GatewayClient::with_origin(Requests(sender), origin);
        let batches = futures_util::stream::poll_fn(move |cx| batches.poll_recv(cx));
        let mut request = tonic::Request::new(batches);
        let token = self.token.parse().map_err(|_| GatewayError::Token)?;
        request.metadata_mut().insert("authorization", token);
        Ok(client.connect(request).await?.into_inner())
    }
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
