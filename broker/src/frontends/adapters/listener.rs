//! Runs the HTTP/2 connection of an adapter.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ironhub_gateway_proto::v1::gateway_server::GatewayServer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use super::AdapterContext;
use super::service::{self, AdapterService};
use crate::net::{Login, Peer};

/// Maximum number of concurrent calls on a connection. Adapters need one stream, or one for each core of the hub.
const CALLS_MAX: u32 = 16;
/// Calls that the adapter may reset before the hub has responded, or that may violate the protocol.
const RESETS_MAX: usize = 32;
/// Maximum size of the metadata of a call. Tokens have some hundred bytes.
const METADATA_BYTES_MAX: u32 = 16 * 1024;
/// Flow control window of a stream. Small, because clients without a login can fill it.
const WINDOW_BYTES: u32 = 128 * 1024;
/// Flow control window of a connection. A stream from which the hub does not read must not block the others.
const CONNECTION_BYTES: u32 = CALLS_MAX * WINDOW_BYTES;
/// Interval of pings, and the time limit for their responses. If the machine of an adapter fails, its devices are
/// disconnected after the sum.
const PING: Duration = Duration::from_secs(10);

/// Serves a connection until either side closes it. `stream` is already decrypted.
pub fn serve<S>(stream: S, peer: Peer, context: Arc<AdapterContext>) -> impl Future<Output = ()>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let mut draining = context.draining.clone();
    let name = peer.clone();
    let login = peer.login.clone();
    let peer_login = login.clone();
    let adapters = GatewayServer::new(AdapterService::new(peer, context))
        .max_decoding_message_size(service::BATCH_BYTES_MAX);
    let reflection = Arc::new(Semaphore::new(1));
    let service = service_fn(move |request: Request<Incoming>| {
        login.request();
        let adapters = adapters.clone();
        let reflection = reflection.clone();
        async move { Ok::<_, Infallible>(respond(request, adapters, reflection).await) }
    });
    let connection = Builder::new(WorkerExecutor(peer_login))
        .timer(TokioTimer::new())
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING)
        .max_concurrent_streams(CALLS_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .max_header_list_size(METADATA_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_BYTES)
        .max_send_buf_size(WINDOW_BYTES as usize)
        .serve_connection(TokioIo::new(stream), service);
    async move {
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            _ = draining.wait_for(|draining| *draining) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(peer = %name, %error, "connection of an adapter ended");
        }
    }
}

/// Routes a call to the service for adapters or to reflection, which describes it. Reflection needs no login, so a connection can have
/// only one such call at a time: each can buffer a flow control window of responses that the client does not read.
async fn respond(
    request: Request<Incoming>,
    mut adapters: GatewayServer<AdapterService>,
    reflection: Arc<Semaphore>,
) -> hyper::Response<Body> {
    if request.uri().path().starts_with("/grpc.reflection.") {
        let Ok(call) = reflection.try_acquire_owned() else {
            return Status::resource_exhausted("the connection has a reflection call already")
                .into_http();
        };
        let response = service::reflect(request).await;
        return response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _until_the_end = &call;
                frame
            }))
        });
    }
    adapters.call(request).await.unwrap_or_else(|never| match never {})
}

/// Runs the tasks of a connection on the thread that accepted it, in the time of its adapter.
#[derive(Clone, Debug)]
struct WorkerExecutor(Login);

impl<F: Future<Output = ()> + 'static> Executor<F> for WorkerExecutor {
    fn execute(&self, task: F) {
        actix_rt::spawn(self.0.clone().share_time(task));
    }
}
