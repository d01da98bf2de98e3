//! Keeps places for the probes of the admin listener, whose failure makes an orchestrator restart the node.
//!
//! A probe cannot be told from a flood by its address, only by its request. The listener therefore refuses no new connection,
//! but closes the oldest one that has not sent a complete request. A probe sends its request at once, and is closed after the
//! response. All other requests pass a second gate, because their responses are large.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use super::{Gate, Identity, Limits, Login};
use crate::Peer;
use crate::metrics::connections;

/// Connections of the admin listener. Half of this is more than a thread accepts before it reads the first of them.
const PLACES: usize = 512;
/// Time for the first request.
const REQUEST_TIME: Duration = Duration::from_secs(30);
const PROBE_STARTS: [&[u8]; 2] = [b"GET /health/", b"HEAD /health/"];

/// The gates of the admin listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ProbeLane {
    /// The gate of the listener.
    pub entrance: Arc<Gate>,
    others: Arc<Gate>,
}

impl Default for ProbeLane {
    fn default() -> Self {
        let limits = Limits {
            connections: PLACES,
            pending: PLACES,
            pending_per_address: PLACES / 2,
            per_device: 1,
            // For probes, and again for all other requests.
            per_policy: PLACES / 4,
            login_time: Some(REQUEST_TIME),
            protected_time: Duration::ZERO,
        };
        Self { entrance: Gate::new(limits), others: Gate::new(Limits::admin()) }
    }
}

impl ProbeLane {
    /// Serves a connection that the entrance has admitted. The session must call [`Login::keep_for_probe`].
    pub async fn serve<F>(
        self,
        stream: TcpStream,
        peer: Peer,
        session: impl FnOnce(TcpStream, Peer) -> F,
    ) where
        F: Future<Output = ()>,
    {
        let mut start = [0; 16];
        let Ok(length @ 1..) = stream.peek(&mut start).await else { return };
        if PROBE_STARTS.iter().any(|probe| start[..length].starts_with(probe)) {
            return Box::pin(session(stream, peer)).await;
        }
        let mut slot = match self.others.admit(Some(peer.addr.ip())) {
            Ok(slot) => slot,
            Err(reason) => return connections::count_refusal(reason.label()),
        };
        // Without a place, the connection stays pending at the entrance.
        let _ = peer.login.complete(Identity::Policy("reports"));
        let socket = peer.raw_socket;
        let mut session = Box::pin(session(stream, peer));
        tokio::select! {
            () = &mut session => {}
            expired = poll_fn(|context| slot.poll_expired(context)) => {
                connections::count_expiry(expired.label());
                // Otherwise the system would keep the data of a client that does not read for minutes.
                if !socket.has_arrived() {
                    socket.discard_unsent();
                }
            }
        }
    }
}

impl Login {
    /// Protects the connection of a complete probe from new connections. It must end after the response.
    pub fn keep_for_probe(&self) {
        // Without a place, the probe is still answered, unless a flood is faster.
        let _ = self.complete(Identity::Policy("probes"));
    }
}
