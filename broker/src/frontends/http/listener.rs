//! Runs an accepted connection with HTTP/1.1 or HTTP/2.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, CONTENT_LENGTH, HeaderMap, HeaderValue};
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::conn::auto::upgrade::downcast;
use ironhub_domain::HubError;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, watch};
use tracing::debug;

use crate::device_log::{self, Cause, Protocol};
use crate::net::header_case::{HEAD_BYTES_MAX, HeaderCase, HeaderCaseStream};
use crate::net::{Abort, Login, Peer};
use crate::{blob, clock};

use super::body::BodyTurn;
use super::client_watch::WatchedStream;
use super::errors::{HttpError, Reply};
use super::handle::handle;
use super::held_body::{Received, Sent};
use super::idle::Activity;
use super::route::route;
use super::timeout_stream::TimeoutStream;
use super::{ByteStream, HttpContext, Serve};

/// Time limit for the request headers, and for idle connections.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum size of an HTTP/2 header list: the HTTP/1.1 limit plus 32 bytes for each of about 60 headers, as HTTP/2
/// counts.
const H2_HEADER_LIST_BYTES_MAX: u32 = 10 * 1024;
/// Maximum number of headers of a request, because each one needs much more memory than its size. hyper has the same
/// limit for HTTP/1.1.
const HEADERS_MAX: usize = 100;
/// Maximum number of concurrent requests on an HTTP/2 connection. Each one uses memory before its sender is
/// authenticated.
const H2_STREAMS_MAX: u32 = 8;
/// Maximum number of HTTP/2 streams that the client may reset before the hub has responded, or that may violate the
/// protocol. Otherwise clients could create work without waiting for responses.
const H2_RESETS_MAX: usize = 32;
/// Maximum number of requests of an HTTP/2 connection that continue without their client. A reset frees the stream of such a
/// request, but not its memory, and h2 applies [`H2_RESETS_MAX`] only to requests that the hub has not begun.
pub(super) const H2_DETACHED_MAX: usize = 32;
/// Flow control window of an HTTP/2 stream: one JSON body of the maximum size.
const H2_WINDOW_BYTES: u32 = super::body::JSON_BODY_BYTES_MAX as u32;
/// Flow control window of an HTTP/2 connection. Requests that wait for their [`BodyTurn`] must not block the one that
/// has it.
const H2_CONNECTION_BYTES: u32 = (H2_STREAMS_MAX + 1) * H2_WINDOW_BYTES;
/// Time limit for the response to an HTTP/2 ping.
const H2_PING: Duration = Duration::from_secs(30);

/// Serves a connection until either side closes it. `stream` is already decrypted. Errors of a client affect only its
/// own connection.
///
/// The HTTP phase has its own box, so that its memory is freed after an upgrade to WebSocket.
pub fn serve<S>(stream: S, peer: Peer, context: Arc<HttpContext>) -> impl Future<Output = ()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let speaking_http = Box::pin(speak_http(stream, peer.clone(), context));
    async move {
        if let Some(left) = speaking_http.await {
            (left.serve)(left.stream, left.first_bytes, peer).await;
        }
    }
}

/// Handles requests until the connection ends or is upgraded.
pub(super) async fn speak_http<S>(
    stream: S,
    peer: Peer,
    context: Arc<HttpContext>,
) -> Option<UpgradedConnection>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut draining = context.draining.clone();
    let pending_upgrade = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&pending_upgrade);
    let certificate = peer.certificate.clone();
    let address = peer.addr;
    let context =
        Arc::new(HttpContext { login: peer.login.clone(), ..HttpContext::clone(&context) });
    let activity = Activity::new();
    let requests = activity.clone();
    let header_case = HeaderCase::default();
    let stream = TimeoutStream::new(stream, HEAD_TIME_MAX);
    let sent = stream.sent_bytes();
    let stream = HeaderCaseStream::new(stream, header_case.clone());
    let stream = WatchedStream::new(stream);
    let client = stream.client();
    let turn = BodyTurn::default();
    let detached = Arc::new(Semaphore::new(H2_DETACHED_MAX));
    let abort = Abort::default();
    let aborted = abort.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        let is_too_long = request.headers().len() > HEADERS_MAX;
        if is_too_long {
            *request.headers_mut() = HeaderMap::new();
        }
        request.extensions_mut().insert(turn.clone());
        request.extensions_mut().insert(address);
        request.extensions_mut().insert(abort.clone());
        // In HTTP/2, each request has its own stream.
        let header_case = (request.version() < Version::HTTP_2).then(|| header_case.clone());
        if let Some(header_case) = &header_case {
            request.extensions_mut().insert(client.clone());
            header_case.on_request(&mut request);
        }
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(Arc::clone(certificate));
        }
        let context = Arc::clone(&context);
        let slot = Arc::clone(&slot);
        let detached = Arc::clone(&detached);
        let in_progress = requests.begin_request();
        async move {
            let login = context.login.clone();
            if is_too_long {
                let mut reply = Response::new(Sent::new(Either::Left(Full::default()), login));
                *reply.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
                return Ok::<_, Infallible>(reply);
            }
            let mut reply = respond(request, &context, &slot, detached).await;
            if let Some(header_case) = header_case {
                header_case.on_answer(&mut reply);
            }
            drop(in_progress);
            Ok::<_, Infallible>(reply.map(|body| Sent::new(body, login)))
        }
    });
    let builder = builder(peer.login.clone());
    let io = TokioIo::new(stream);
    let mut connection = std::pin::pin!(builder.serve_connection_with_upgrades(io, service));
    let ended = async {
        tokio::select! {
            outcome = connection.as_mut() => return outcome,
            () = wait_for_drain(&mut draining) => {}
            () = activity.idle(HEAD_TIME_MAX) => {}
        }
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            outcome = connection.as_mut() => outcome,
            () = activity.wait_for_stall(&sent) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
        }
    };
    let outcome = tokio::select! {
        outcome = ended => Some(outcome),
        () = aborted.wait() => None,
        () = peer.login.closing() => {
            debug!(%peer, "HTTP connection closed: its client uses too much memory");
            peer.raw_socket.discard_unsent();
            return None;
        }
    };
    if aborted.is_requested() {
        debug!(%peer, "HTTP connection aborted: its credentials were revoked");
        peer.raw_socket.discard_unsent();
        return None;
    }
    // Node.js checks the certificate after the handshake.
    let is_unused = activity.is_new(HEAD_TIME_MAX) && sent.load(Ordering::Relaxed) == 0;
    if is_unused && peer.protocol == Protocol::Https && !*draining.borrow() {
        let detail = "the connection ended before its first request";
        device_log::record_unidentified(peer.client(), Cause::HandshakeAborted, detail);
    }
    if let Some(Err(error)) = outcome {
        debug!(%peer, %error, "HTTP connection ended");
        if is_timeout(&*error) {
            peer.raw_socket.discard_unsent();
        }
        return None;
    }
    let (upgraded, serve) = pending_upgrade.lock().take()?;
    let parts = match upgraded
        .await
        .map(downcast::<TokioIo<WatchedStream<HeaderCaseStream<TimeoutStream<S>>>>>)
    {
        Ok(Ok(parts)) => parts,
        // The client disconnected before it received the response.
        Ok(Err(_)) | Err(_) => return None,
    };
    // Copied, because the data is a small part of a large buffer.
    let first_bytes = Bytes::copy_from_slice(&parts.read_buf);
    let stream = parts.io.into_inner().into_inner()?.into_inner().into_inner();
    Some(UpgradedConnection { serve, stream: Box::new(stream), first_bytes })
}

/// Whether a connection ended because its client did not read or write in time.
fn is_timeout(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
        || error.source().is_some_and(is_timeout)
}

/// An upgrade that takes effect after the current response.
type PendingUpgrade = Option<(OnUpgrade, Serve)>;

/// A connection after its upgrade.
pub(super) struct UpgradedConnection {
    serve: Serve,
    stream: Box<dyn ByteStream>,
    first_bytes: Bytes,
}

/// Resolves when the node drains. Never resolves if the sender was dropped.
pub(super) async fn wait_for_drain(draining: &mut watch::Receiver<bool>) {
    if draining.wait_for(|draining| *draining).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// A response of the hub or the content of a blob.
type Outgoing = Response<Either<Full<Bytes>, blob::http::ReplyBody>>;

async fn respond(
    mut request: Request<Incoming>,
    context: &Arc<HttpContext>,
    pending_upgrade: &Mutex<PendingUpgrade>,
    detached: Arc<Semaphore>,
) -> Outgoing {
    if request.uri().path().starts_with(ironhub_console::ASSETS) && !blob::http::handles(&request) {
        context.login.request_file();
    } else {
        context.login.request();
    }
    let is_http_1 = request.version() < Version::HTTP_2;
    let is_head = request.method() == Method::HEAD;
    let endpoint = context.blob.as_ref().map(|storage| storage.endpoint());
    let mut reply = match endpoint.filter(|_| blob::http::handles(&request)) {
        Some(endpoint) => {
            request.extensions_mut().insert(context.login.clone());
            // The storage key is a fact. Without contact to the majority, the request fails with the storage's own error.
            let _ = context.router.wait_for_facts().await;
            blob::http::handle(request, endpoint, clock::now()).await.map(Either::Right)
        }
        None => answer(request, context, pending_upgrade, detached).await.map(Either::Left),
    };
    // WebSocket handshakes already have this header.
    if is_http_1 && context.login.is_surplus() && !reply.headers().contains_key(CONNECTION) {
        reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if is_head {
        remove_content(&mut reply, Either::Left(Full::default()));
    }
    reply
}

/// Replaces the content of a response to HEAD with `empty`, and keeps its length (RFC 9110 9.3.2). HTTP/2 clients take
/// content for a violation of the protocol (RFC 9113 8.1).
pub(super) fn remove_content<B: Body>(reply: &mut Response<B>, empty: B) {
    let length = reply.body().size_hint().exact().filter(|length| *length > 0);
    if let Some(length) = length.filter(|_| !reply.headers().contains_key(CONTENT_LENGTH)) {
        reply.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    *reply.body_mut() = empty;
}

async fn answer(
    mut request: Request<Incoming>,
    context: &Arc<HttpContext>,
    pending_upgrade: &Mutex<PendingUpgrade>,
    detached: Arc<Semaphore>,
) -> Reply {
    match context.upgrade.as_ref().filter(|handler| handler.wants(&request)) {
        None if outlives_client(&request) => {
            let login = &context.login;
            let context = Arc::clone(context);
            let request = request.map(|body| Received::new(body, &context.login));
            // While the request waits here, it ends with its stream. The semaphore is never closed.
            let permit = detached.acquire_owned().await;
            let task = login.spawn(async move {
                let _permit = permit;
                handle(request, &context).await
            });
            // Otherwise strangers could leave work behind that no limit counts, by connecting again and again.
            let _abort = scopeguard::guard(task.abort_handle(), |task| {
                if !login.is_complete() {
                    task.abort();
                }
            });
            task.await.unwrap_or_else(|error| {
                let error = HttpError::from(HubError::Internal(error.to_string()));
                error.reply(rand::random(), SystemTime::now().into())
            })
        }
        None => handle(request.map(|body| Received::new(body, &context.login)), context).await,
        Some(handler) => {
            let (reply, serve) = handler.upgrade(&request);
            *pending_upgrade.lock() = serve.map(|serve| (hyper::upgrade::on(&mut request), serve));
            reply
        }
    }
}

/// Whether a request must continue if its client disconnects, and therefore needs its own task. hyper drops the
/// requests of disconnected HTTP/2 clients, but a change that was received must not depend on the connection. Requests
/// that only return data can be dropped, and a direct method must not run without its caller.
fn outlives_client(request: &Request<Incoming>) -> bool {
    request.version() == Version::HTTP_2
        && request.method() != Method::GET
        && route(request.method(), request.uri().path())
            .is_ok_and(|matched| !matched.operation.ends_with_client)
}

/// Runs the requests of an HTTP/2 connection in the time of its client.
#[derive(Clone)]
pub(super) struct ClientExecutor(Login);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for ClientExecutor {
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Settings for both HTTP versions, with limits for memory and time.
pub(super) fn builder(login: Login) -> Builder<ClientExecutor> {
    let mut builder = Builder::new(ClientExecutor(login));
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        // Clients that have closed their sending side still receive the response.
        .half_close(true)
        .keep_alive(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(H2_PING)
        .keep_alive_timeout(H2_PING)
        .max_concurrent_streams(H2_STREAMS_MAX)
        .max_pending_accept_reset_streams(H2_RESETS_MAX)
        .max_local_error_reset_streams(H2_RESETS_MAX)
        .max_header_list_size(H2_HEADER_LIST_BYTES_MAX)
        .initial_stream_window_size(H2_WINDOW_BYTES)
        .initial_connection_window_size(H2_CONNECTION_BYTES)
        .max_send_buf_size(H2_WINDOW_BYTES as usize);
    builder
}
