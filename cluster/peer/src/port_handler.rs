//! Identifies the peers that connect to the cluster port of a member, and serves them.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use rustls::CertificateError;
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::accept::ConnectionHandler;
use crate::connection::RaftConnection;
use crate::identity::NodeName;
use crate::join::Question;
use crate::lane::{Lane, Peer};
use crate::port::Shared;
use crate::service;
use crate::socket::{CloseOnDrop, detect_failures_quickly};
use crate::stream::IncomingStream;
use crate::tls::{JOIN_PROTOCOL, RAFT_PROTOCOLS, STREAM_PROTOCOL, issuer, offers, server_peer};

/// First byte of a TLS connection: a handshake record (RFC 8446 section 5.1).
pub(crate) const TLS_FIRST_BYTE: u8 = 0x16;

/// The connections to the cluster port of a member.
pub(crate) struct PortHandler(pub(crate) Arc<Shared>);

/// A connection with a proven identity.
pub(crate) enum AuthenticatedConnection {
    Member(Box<TlsStream<TcpStream>>, NodeName, CloseOnDrop),
    Raft(Box<TlsStream<TcpStream>>, NodeName, Lane),
    Stream(Box<IncomingStream>),
    Joining(Box<Question>),
}

/// Completes a TLS handshake. Its first step computes a signature, which any unauthenticated client can trigger. The
/// thread does its other work between two signatures.
async fn answer_hello<T>(handshake: impl Future<Output = T>) -> T {
    static TURN: Semaphore = Semaphore::const_new(1);
    let mut handshake = pin!(handshake);
    let turn = TURN.acquire().await;
    let answered = poll_fn(|context| Poll::Ready(handshake.as_mut().poll(context))).await;
    yield_now().await;
    drop(turn);
    match answered {
        Poll::Ready(stream) => stream,
        Poll::Pending => handshake.await,
    }
}

/// The first byte of a connection, which stays unread. `None` if the connection ends before.
pub(crate) async fn first_byte(stream: &TcpStream) -> Option<u8> {
    let mut first = [0];
    match stream.peek(&mut first).await {
        Ok(1) => Some(first[0]),
        _ => None,
    }
}

impl ConnectionHandler for PortHandler {
    type Connection = AuthenticatedConnection;

    async fn authenticate(
        &self,
        stream: TcpStream,
        from: SocketAddr,
    ) -> Option<AuthenticatedConnection> {
        match first_byte(&stream).await? {
            TLS_FIRST_BYTE => self.handshake(stream, from).await,
            _ => None,
        }
    }

    async fn serve(&self, connection: AuthenticatedConnection) {
        match connection {
            AuthenticatedConnection::Member(stream, name, closer) => {
                service::serve(Arc::clone(&self.0), *stream, name, closer).await;
            }
            AuthenticatedConnection::Raft(stream, name, lane) => {
                self.accept_raft(*stream, name, lane).await;
            }
            AuthenticatedConnection::Stream(stream) => self.0.handler.on_stream(*stream),
            AuthenticatedConnection::Joining(question) => {
                let shared = Arc::clone(&self.0);
                self.0.run_aside(async move { shared.answer(*question).await }).await;
            }
        }
    }
}

impl PortHandler {
    async fn handshake(
        &self,
        stream: TcpStream,
        from: SocketAddr,
    ) -> Option<AuthenticatedConnection> {
        detect_failures_quickly(&stream).ok()?;
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await.ok()?;
        if offers(&hello.client_hello(), JOIN_PROTOCOL) {
            let handshake = answer_hello(hello.into_stream(self.0.join_endpoint.server()));
            let stream = self.0.run_aside(handshake).await?.ok()?;
            let question = self.0.join_endpoint.read_question(stream, from.ip(), true).await?;
            return Some(AuthenticatedConnection::Joining(Box::new(question)));
        }
        match self.0.run_aside(answer_hello(hello.into_stream(self.0.tls().server))).await? {
            Ok(stream) => {
                let (socket, tls) = stream.get_ref();
                let name = server_peer(tls)?;
                if tls.alpn_protocol() == Some(STREAM_PROTOCOL) {
                    let stream = IncomingStream::accept(name.node, stream).await.ok()?;
                    return Some(AuthenticatedConnection::Stream(Box::new(stream)));
                }
                let mut raft = RAFT_PROTOCOLS.into_iter();
                if let Some((lane, _)) = raft.find(|(_, name)| tls.alpn_protocol() == Some(name)) {
                    return Some(AuthenticatedConnection::Raft(Box::new(stream), name, lane));
                }
                let closer = CloseOnDrop::new(socket).ok()?;
                Some(AuthenticatedConnection::Member(Box::new(stream), name, closer))
            }
            Err(error) => {
                self.log_refusal(from, &error);
                None
            }
        }
    }

    /// Closes the connection unless this node is connected to the caller too, or connects within a moment.
    async fn accept_raft(&self, stream: TlsStream<TcpStream>, name: NodeName, lane: Lane) {
        let session = self.0.peers.read().get(&name.node).map(Peer::wait_for_session);
        let Some(session) = session else { return };
        let Some(session) = session.await.filter(|session| session.peer == name) else { return };
        let (socket, tls) = stream.into_inner();
        // The authority of the caller may have been retired during the wait.
        if issuer(&tls).is_some_and(|issuer| self.0.secrets.borrow().trusts(&issuer))
            && let Ok(connection) =
                RaftConnection::new(&session, lane, name.node, socket, tls.into())
        {
            self.0.add_connection(connection);
        }
    }

    /// Logs why a connection was refused, unless it just ended.
    fn log_refusal(&self, from: SocketAddr, error: &io::Error) {
        let from = from.ip();
        if error.kind() != io::ErrorKind::InvalidData
            || !self.0.log.is_due(format!("refused {from}"))
        {
            return;
        }
        let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        if cause == Some(&CertificateError::Revoked.into()) {
            // A new node connects before all others know it. If this lasts, that node logs a warning.
            tracing::info!(%from, "refused a node that is not in the list of members");
        } else {
            tracing::warn!(%from, %error, "refused a connection to the cluster port");
        }
    }
}
