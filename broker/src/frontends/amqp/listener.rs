//! Runs an accepted connection.

use std::future::Future;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::net::Peer;

use super::connection::ClientConnection;
use super::socket::SocketEnd;
use super::{AmqpContext, AmqpOptions};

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
        if !connection.context.options.router.has_facts() {
            let options = &connection.context.options;
            connection.refusal = Box::pin(wait_for_facts(options)).await.err();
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

/// Returns why the connection cannot be served if this node has no contact with the majority.
async fn wait_for_facts(options: &AmqpOptions) -> Result<(), &'static str> {
    let mut draining = options.draining.clone();
    let has_facts = tokio::select! {
        facts = options.router.wait_for_facts() => facts.is_ok(),
        Ok(_) = draining.wait_for(|is_draining| *is_draining) => false,
    };
    has_facts.then_some(()).ok_or("this node has no contact with the majority of the nodes")
}
