//! Accept loops: one per listener and worker, with admission, PROXY protocol and TLS handshakes.

mod listener;

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::device_log::{Cause, Client, Protocol};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::admission::{Expired, Gate, Refused, Slot};
use super::peer::Peer;
use super::proxy::{self, TrustedProxies};
use super::raw_socket::RawSocket;
use super::tls_stream::TlsStream;
use super::{handshake, x509};
use crate::metrics::connections;

pub use listener::{bind, close, expire_backlog};

/// Pause after the system refused to accept a connection. Usually the process has no free file descriptor, so another
/// connection must close first.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// Only one chain of client certificates is verified at a time. Clients wait for their turn, and the other cores stay
/// free for other work.
static VERIFICATIONS: Semaphore = Semaphore::const_new(1);

/// An accepted connection after its TLS handshake.
pub type TlsConnection = TlsStream<TcpStream>;

/// Writes a refused connection to the device log, with a detail.
pub type RecordRefusal = fn(Client, Cause, &str);

/// The settings that all listeners need. Cheap to clone.
#[derive(Clone)]
pub struct AcceptOptions {
    /// Decides which connections are admitted.
    pub gate: Arc<Gate>,
    /// Load balancers that send the client's address.
    pub proxies: TrustedProxies,
    /// The protocol of the listener.
    pub protocol: Protocol,
    /// Called for connections that end before their protocol begins.
    pub record: RecordRefusal,
}

/// Additional settings of TLS listeners. Cheap to clone.
#[derive(Clone)]
pub struct TlsOptions {
    /// Protocol versions, certificates and ALPN.
    pub config: Arc<rustls::ServerConfig>,
    /// The host name of the console, and the settings for it.
    pub for_browsers: Option<Arc<(String, Arc<rustls::ServerConfig>)>>,
    /// Time limit from accept to the end of the TLS handshake.
    pub deadline: Duration,
    /// Verifies the chain of a client's certificate, which stores the result. Called on a thread for blocking work.
    pub verify: Arc<dyn Fn(&PeerCertificate) + Send + Sync>,
}

/// Accepts plain connections on the current worker, until the gate or the listener is closed.
pub async fn plain<H, F>(listener: std::net::TcpListener, options: AcceptOptions, handle: H)
where
    H: Fn(TcpStream, Peer) -> F + 'static,
    F: Future<Output = ()> + 'static,
{
    run(listener, options, Rc::new(move |stream, peer| Box::pin(handle(stream, peer)))).await;
}

/// Accepts TLS connections on the current worker, until the gate or the listener is closed. A handshake that takes
/// longer than the deadline is dropped. `handle` also gets the server name that the client has sent.
pub async fn tls<H, F>(
    listener: std::net::TcpListener,
    options: AcceptOptions,
    tls: TlsOptions,
    handle: H,
) where
    H: Fn(TlsConnection, Peer, Option<String>) -> F + 'static,
    F: Future<Output = ()> + 'static,
{
    let record = options.record;
    let handle = Rc::new(handle);
    let handler: Handler = Rc::new(move |stream: TcpStream, peer: Peer| {
        peer.login.allow(tls.deadline);
        // The state of the handshake is large and short-lived. It is boxed, so that it is freed when the session
        // starts.
        let handshake = Box::pin(shake_hands(stream, tls.clone(), peer, record));
        let handle = handle.clone();
        Box::pin(async move {
            let Some((stream, peer, server_name)) = handshake.await else { return };
            handle(stream, peer, server_name).await;
        })
    });
    run(listener, options, handler).await;
}

/// The session of a connection.
type ConnectionTask = Pin<Box<dyn Future<Output = ()>>>;
/// Starts the session of an admitted connection.
type Handler = Rc<dyn Fn(TcpStream, Peer) -> ConnectionTask>;

/// Completes the TLS handshake, and adds the client's certificate to the peer. `None` if the handshake failed.
async fn shake_hands(
    stream: TcpStream,
    tls: TlsOptions,
    peer: Peer,
    record: RecordRefusal,
) -> Option<(TlsConnection, Peer, Option<String>)> {
    let source = peer.login.source();
    let accepting = handshake::accept(stream, source, &tls.config, tls.for_browsers.as_deref());
    match tokio::time::timeout(tls.deadline, accepting).await {
        Ok(Ok((stream, server_name))) => {
            let presented = stream.session().peer_certificates().unwrap_or_default();
            let certificate = match x509::peer_certificate(presented) {
                Some(certificate) => Some(verify_chain(certificate, tls.verify).await),
                None => None,
            };
            Some((stream, Peer { certificate, ..peer }, server_name))
        }
        Ok(Err(error)) => {
            let is_distrusted = handshake::is_distrusted(&error);
            connections::count_tls_failure(if is_distrusted { "distrusted" } else { "refused" });
            if is_distrusted {
                peer.login.note_refusal(peer.addr.ip());
            }
            tracing::debug!(%peer, %error, "TLS handshake failed");
            if let Some(cause) = handshake::cause(&error) {
                record(peer.client(), cause, &error.to_string());
            }
            None
        }
        Err(_) => {
            connections::count_tls_failure("slow");
            tracing::debug!(%peer, "TLS handshake took too long");
            record(peer.client(), Cause::LoginTimeout, "no complete TLS handshake");
            None
        }
    }
}

/// Verifies a client's chain on another thread, because its signatures take longer than thousands of messages.
async fn verify_chain(
    certificate: PeerCertificate,
    verify: Arc<dyn Fn(&PeerCertificate) + Send + Sync>,
) -> Arc<PeerCertificate> {
    let certificate = Arc::new(certificate);
    let presented = Arc::downgrade(&certificate);
    // A connection that has used up its processor time must not hold the turn, so another task waits for it.
    let verifying = tokio::spawn(async move {
        let _turn = VERIFICATIONS.acquire().await;
        let presented = presented.upgrade()?;
        tokio::task::spawn_blocking(move || verify(&presented)).await.ok()
    });
    // If the verification panics, there is no result. It is then repeated when the client names a device.
    let _ = verifying.await;
    certificate
}

/// A running connection and its slot. This is not an async block, because that would store the session twice: as a
/// captured variable and as the awaited future.
struct Connection {
    session: ConnectionTask,
    slot: Slot,
    socket: RawSocket,
}

impl Future for Connection {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { session, slot, .. } = &mut *self;
        if slot.poll_turn(cx, |cx| session.as_mut().poll(cx)).is_ready() {
            return Poll::Ready(());
        }
        self.slot.poll_expired(cx).map(|expired| {
            if expired != Expired::Memory {
                connections::count_expiry(expired.label());
            }
            tracing::debug!(reason = expired.label(), "connection closed by its gate");
            if !self.socket.has_arrived() {
                // Otherwise the system would keep the data of a client that does not read for minutes.
                self.socket.discard_unsent();
            }
        })
    }
}

async fn run(listener: std::net::TcpListener, options: AcceptOptions, handle: Handler) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "listener cannot be used");
            return;
        }
    };
    let mut closed = pin!(options.gate.wait_for_close());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut closed => return,
        };
        match accepted {
            Ok((stream, address)) => {
                let is_proxied = options.proxies.contains(address.ip());
                serve(stream, address.into(), is_proxied, &options, &handle);
            }
            // The listener was closed.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            Err(error) => {
                // Ignore clients that disconnected before they were accepted. Other errors are problems of the hub,
                // such as too many open files.
                if !matches!(
                    error.kind(),
                    io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
                ) {
                    tracing::warn!(%error, "accept failed, trying again");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }
}

/// Starts the session of a connection, if the gate admits it.
fn serve(
    stream: TcpStream,
    peer: Peer,
    is_proxied: bool,
    options: &AcceptOptions,
    handle: &Handler,
) {
    let peer = Peer { protocol: options.protocol, ..peer };
    let slot = match options.gate.admit((!is_proxied).then_some(peer.addr.ip())) {
        Ok(slot) => slot,
        Err(reason) => return note_refusal(reason, peer.client(), options.record),
    };
    // Acknowledgments are small writes for which clients wait.
    let _ = stream.set_nodelay(true);
    let socket = RawSocket::of(&stream);
    socket.limit_unsent();
    let peer = Peer { raw_socket: socket, login: slot.login(), ..peer };
    let session = if is_proxied {
        Box::pin(serve_proxied(stream, peer, options.record, handle.clone()))
    } else {
        handle(stream, peer)
    };
    actix_rt::spawn(Connection { session, slot, socket });
}

/// Counts and records a connection that the gate has not admitted.
fn note_refusal(reason: Refused, client: Client, record: RecordRefusal) {
    connections::count_refusal(reason.label());
    let (cause, detail) = reason.cause();
    record(client, cause, detail);
}

/// Serves a connection from a load balancer, which first sends the client's address. The time limit for the login
/// includes this.
async fn serve_proxied(stream: TcpStream, peer: Peer, record: RecordRefusal, handle: Handler) {
    if let Some((stream, peer)) = Box::pin(read_client_address(stream, peer, record)).await {
        handle(stream, peer).await;
    }
}

async fn read_client_address(
    mut stream: TcpStream,
    mut peer: Peer,
    record: RecordRefusal,
) -> Option<(TcpStream, Peer)> {
    match proxy::read_client(&mut stream).await {
        Ok(Some(client)) => {
            peer.addr = client;
            if let Err(reason) = peer.login.set_address(client.ip()) {
                note_refusal(reason, peer.client(), record);
                return None;
            }
        }
        // A connection of the proxy itself, such as a health check.
        Ok(None) => {}
        Err(error) => {
            connections::count_refusal("proxy");
            tracing::debug!(%peer, %error, "connection of a trusted proxy refused");
            record(peer.client(), Cause::ProtocolError, &format!("PROXY header: {error}"));
            return None;
        }
    }
    Some((stream, peer))
}
