//! The end of a session, after its last request.

use std::time::Duration;

use ironhub_domain::fault_injection::MqttFault;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::MqttSession;
use crate::frontends::mqtt::errors::Cause;

/// Time limit for closing the socket, because a TLS client may have stopped reading.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(2);

impl<S: AsyncRead + AsyncWrite + Unpin> MqttSession<S> {
    /// Publishes the will, ends the session and closes the socket. A newer session of the identity starts after the
    /// will, so that its messages have later positions.
    pub(crate) async fn close(self: Box<Self>, cause: &Cause) {
        let Self { mut stream, device, will, .. } = *self;
        let will = will.filter(|_| cause.publishes_will());
        let end = async move {
            match will {
                Some(will) => {
                    if let Err(error) = device.publish_will(*will).await {
                        tracing::debug!(%error, "failed to store will message");
                    }
                }
                None => drop(device),
            }
        };
        let shutdown = async move {
            if !matches!(cause, Cause::Fault(MqttFault::DropTcp)) {
                let _ = timeout(SHUTDOWN_TIME_MAX, stream.shutdown()).await;
            }
        };
        tokio::join!(end, shutdown);
    }
}
