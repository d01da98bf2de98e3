//! Runs an accepted connection.

use std::future::Future;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::net::Peer;

use super::AmqpContext;
use super::connection::ClientConnection;
use super::socket::SocketEnd;

/// The reason for the end of a connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseCause {
    /// Closed by the AMQP protocol.
    #[error("{0}")]
    Closed(String),
    /// The socket was closed or failed.
    #[error("{0}")]
    Socket(#[from] SocketEnd),
    /// Closed by fault injection.
    #[error("fault injection")]
    Dropped,
}

/// Serves a connection until either side closes it. `stream` is already decrypted. Protocol violations end only the
/// link, session or connection that they affect, and are logged at debug level.
///
/// The connection is boxed before the future is created, and closing it is a separate box, so that the future of an idle
/// connection is small.
pub fn serve<S>(
    stream: S,
    peer: impl Into<Peer>,
    context: Arc<AmqpContext>,
) -> impl Future<Output = ()>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let peer = peer.into();
    let mut connection = Box::new(ClientConnection::new(stream, peer.clone(), context));
    async move {
        if connection.context.options.router.wait_for_facts().await.is_err() {
            return tracing::debug!(%peer, "AMQP connection closed: no contact with the majority");
        }
        let ended = connection.run().await;
        tracing::debug!(%peer, reason = %ended, "AMQP connection closed");
        connection.record_end(&ended);
        if matches!(ended, CloseCause::Socket(SocketEnd::Stalled)) {
            peer.raw_socket.discard_unsent();
        }
        Box::pin(connection.close()).await;
    }
}
