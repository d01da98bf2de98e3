//! Runs an accepted connection.

use std::future::Future;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::net::Peer;

use super::errors::Cause;
use super::{MqttContext, connect, metrics, reports};

/// Serves a connection until either side closes it. `stream` is already decrypted. Protocol violations end only this
/// connection, and are counted and written to the device log.
///
/// Each phase has its own box, so that the memory for CONNECT is freed while the session is idle.
pub fn serve<S>(
    stream: S,
    peer: impl Into<Peer>,
    context: Arc<MqttContext>,
) -> impl Future<Output = ()>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let peer = peer.into();
    let opening = Box::pin(connect::open(stream, peer.clone(), context.clone()));
    async move {
        let mut session = match opening.await {
            Ok(Some(session)) => session,
            Ok(None) => return,
            Err(refusal) => {
                metrics::count_refusal(refusal.label());
                tracing::debug!(%peer, reason = %refusal, "MQTT connection refused");
                return;
            }
        };
        let cause = tokio::select! {
            biased;
            cause = session.run() => cause,
            () = peer.login.closing() => Cause::Memory,
        };
        if matches!(cause, Cause::WriteStalled | Cause::Memory) {
            peer.raw_socket.discard_unsent();
        }
        metrics::count_close(cause.label());
        tracing::debug!(%peer, device = session.key().map(|key| tracing::field::display(key.client_id)), reason = %cause, "MQTT connection closed");
        reports::record_close(&cause, session.key(), peer.client());
        Box::pin(session.close(&cause)).await;
    }
}
