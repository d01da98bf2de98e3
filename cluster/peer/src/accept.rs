//! Accepts connections, and limits the *pending* ones, whose peers have not authenticated yet.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::limits::{AUTHENTICATION_TIME, PENDING_MAX, PENDING_TIME_MIN, REMEMBERED_MAX};

/// Pause after an error of `accept`, for example if the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Time for an evicted connection to end.
const EVICTION_TIME: Duration = Duration::from_millis(1);

/// Serves the connections of a listener.
pub(crate) trait ConnectionHandler: Send + Sync + 'static {
    /// An authenticated connection.
    type Connection: Send;

    /// Authenticates the peer. Until this returns, the connection is pending and has a short deadline.
    fn authenticate(
        &self,
        stream: TcpStream,
        from: SocketAddr,
    ) -> impl Future<Output = Option<Self::Connection>> + Send;

    /// Serves the connection until it ends.
    fn serve(&self, connection: Self::Connection) -> impl Future<Output = ()> + Send;
}

/// Accepts connections until the future is dropped, which also ends them.
pub(crate) async fn accept<R: ConnectionHandler>(
    listener: TcpListener,
    handler: Arc<R>,
) -> Infallible {
    let [pending, unknown] =
        [(); 2].map(|()| Arc::new(PendingConnections::new(PENDING_MAX, PENDING_TIME_MIN)));
    // Addresses that have authenticated before. They have their own slots, so that unknown addresses cannot delay them.
    let known: Arc<Mutex<HashSet<IpAddr>>> = Arc::default();
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "the cluster port cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let is_known = known.lock().contains(&from.ip());
        let admitted = if is_known {
            Some(PendingConnections::add(&pending).await)
        } else {
            PendingConnections::try_add(&unknown)
        };
        let Some((slot, evicted)) = admitted else { continue };
        let handler = Arc::clone(&handler);
        let known = Arc::clone(&known);
        connections.spawn(async move {
            let connection = tokio::select! {
                done = timeout(AUTHENTICATION_TIME, handler.authenticate(stream, from)) => done.ok().flatten(),
                _ = evicted => None,
            };
            drop(slot);
            if let Some(connection) = connection {
                if !is_known {
                    let mut known = known.lock();
                    if known.len() < REMEMBERED_MAX {
                        known.insert(from.ip());
                    }
                }
                handler.serve(connection).await;
            }
        });
    }
}

/// The connections that have not authenticated yet.
struct PendingConnections {
    slots: Arc<Semaphore>,
    grace_time: Duration,
    /// Start time and eviction signal of each connection, in the order of arrival.
    present: Mutex<BTreeMap<u64, (Instant, oneshot::Sender<()>)>>,
    next: AtomicU64,
}

/// The slot of one pending connection, which is released on drop.
struct PendingSlot {
    pending: Arc<PendingConnections>,
    number: u64,
    _permit: OwnedSemaphorePermit,
}

impl PendingConnections {
    fn new(count: usize, grace_time: Duration) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(count)),
            grace_time,
            present: Mutex::default(),
            next: AtomicU64::new(0),
        }
    }

    /// Waits for a free slot. If all are taken, the oldest connection is closed as soon as it is older than
    /// [`PENDING_TIME_MIN`]. The receiver completes when the new connection must be closed.
    async fn add(this: &Arc<Self>) -> (PendingSlot, oneshot::Receiver<()>) {
        let permit = loop {
            let oldest = this.present.lock().first_key_value().map(|(_, (since, _))| *since);
            let grace_time = match oldest {
                Some(since) if this.slots.available_permits() == 0 => {
                    this.grace_time.saturating_sub(since.elapsed())
                }
                _ => this.grace_time,
            };
            let free = Arc::clone(&this.slots).acquire_owned();
            // An evicted connection needs a moment to end.
            if let Ok(Ok(permit)) = timeout(grace_time.max(EVICTION_TIME), free).await {
                break permit;
            }
            let evicted = this.present.lock().pop_first();
            if let Some((_, (_, evict))) = evicted {
                // Fails if the connection has just ended.
                let _ = evict.send(());
            }
        };
        this.insert(permit)
    }

    /// Like [`PendingConnections::add`], but returns `None` instead of waiting. The evicted connection then makes room
    /// for a later one.
    fn try_add(this: &Arc<Self>) -> Option<(PendingSlot, oneshot::Receiver<()>)> {
        if let Ok(permit) = Arc::clone(&this.slots).try_acquire_owned() {
            return Some(this.insert(permit));
        }
        let mut present = this.present.lock();
        if let Some(oldest) = present.first_entry()
            && oldest.get().0.elapsed() >= this.grace_time
        {
            // Fails if the connection has just ended.
            let _ = oldest.remove().1.send(());
        }
        None
    }

    fn insert(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
    ) -> (PendingSlot, oneshot::Receiver<()>) {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (evict, evicted) = oneshot::channel();
        self.present.lock().insert(number, (Instant::now(), evict));
        (PendingSlot { pending: Arc::clone(self), number, _permit: permit }, evicted)
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        self.pending.present.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_of_unknown_addresses_never_wait_and_evict_each_other() {
        let grace_time = Duration::from_millis(20);
        let unknown = Arc::new(PendingConnections::new(2, grace_time));
        let [first, second] = [(); 2].map(|()| PendingConnections::try_add(&unknown).unwrap());
        assert!(PendingConnections::try_add(&unknown).is_none());
        sleep(grace_time).await;
        assert!(PendingConnections::try_add(&unknown).is_none(), "the oldest must end first");
        first.1.await.unwrap();
        drop(first.0);
        PendingConnections::try_add(&unknown).unwrap();
        drop(second);
    }
}
