//! Closes idle connections at a limited rate when their node no longer serves them. Otherwise all clients would log in
//! to another node at the same moment.

use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until};

use crate::raw_socket::RawSocket;

/// Maximum time until a connection is closed. A node has 25 s to stop.
pub const TIME_MAX: Duration = Duration::from_secs(15);
/// Interval between checks whether all connections are closed.
const CHECK: Duration = Duration::from_millis(20);

/// Set when the hub on this node ends because another node leads. Idle devices are then disconnected gradually.
pub type Handover = Arc<OnceLock<Arc<GradualClose>>>;

/// Closes connections in turns.
#[derive(Debug)]
pub struct GradualClose {
    /// Time between two connections.
    interval: Duration,
    next: Mutex<Instant>,
    /// Number of unfinished tasks.
    tasks: AtomicUsize,
    runtime: Handle,
}

impl GradualClose {
    /// Closes `per_second` connections per second, or more if it would take longer than [`TIME_MAX`]. Call it in the
    /// runtime for its tasks.
    pub fn new(per_second: u32) -> Arc<Self> {
        Arc::new(Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            next: Mutex::new(Instant::now()),
            tasks: AtomicUsize::new(0),
            runtime: Handle::current(),
        })
    }

    /// The time at which another connection can be closed.
    fn next_turn(&self, now: Instant) -> Instant {
        let mut next = self.next.lock();
        if *next < now || *next >= now + TIME_MAX {
            // There are too many connections for the rate. Begin another round beside the current one.
            *next = now;
        }
        let turn = *next;
        *next += self.interval;
        turn
    }

    /// Waits until one connection can be closed.
    pub async fn turn(&self) {
        sleep_until(self.next_turn(Instant::now())).await;
    }

    /// Waits until the connection of an idle client can be closed, or until the client sends something. Returns
    /// immediately if the client waits for an answer.
    pub async fn wait(&self, stream: &mut (impl AsyncRead + Unpin), socket: RawSocket) {
        if !socket.waits_for_answer() {
            tokio::select! {
                () = self.turn() => {}
                _ = stream.read_u8() => {}
            }
        }
    }

    /// Runs a task that ends when connections are closed.
    pub fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let this = self.clone();
        this.tasks.fetch_add(1, Ordering::Relaxed);
        self.runtime.spawn(async move {
            task.await;
            this.tasks.fetch_sub(1, Ordering::Relaxed);
        });
    }

    /// Waits until all tasks have ended.
    pub async fn join(&self) {
        while self.tasks.load(Ordering::Relaxed) > 0 {
            sleep(CHECK).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);
    const MOMENT: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn connections_are_closed_at_the_rate_within_the_time_limit() {
        let now = Instant::now();
        let gradual = GradualClose::new(10);
        let turns: Vec<_> =
            (0..350).map(|_| gradual.next_turn(now).duration_since(now).as_millis()).collect();
        assert!(turns.windows(2).take(149).all(|pair| pair[1] - pair[0] == 100), "{turns:?}");
        assert!(turns.iter().all(|turn| *turn < TIME_MAX.as_millis() + 100), "{turns:?}");
        let early = turns.iter().filter(|turn| **turn < 5_000).count();
        assert!((100..=170).contains(&early), "one round of 150, and a part of others: {early}");
    }

    /// A client and its accepted connection, whose last data came from the node.
    async fn idle_client() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (mut client, (mut server, _)) = (client.unwrap(), accepted.unwrap());
        client.write_all(b"?").await.unwrap();
        server.read_u8().await.unwrap();
        sleep(Duration::from_millis(20)).await;
        server.write_all(b"!").await.unwrap();
        client.read_u8().await.unwrap();
        sleep(Duration::from_millis(20)).await;
        (client, server)
    }

    #[tokio::test]
    async fn only_idle_clients_wait_for_their_turn() {
        let gradual = GradualClose::new(1);
        *gradual.next.lock() = Instant::now() + PATIENCE;
        let (mut client, mut server) = idle_client().await;
        let socket = RawSocket::of(&server);
        assert!(timeout(MOMENT, gradual.wait(&mut server, socket)).await.is_err());
        client.write_all(b"?").await.unwrap();
        timeout(MOMENT, gradual.wait(&mut server, socket)).await.expect("the client sends");
        timeout(MOMENT, gradual.wait(&mut server, socket)).await.expect("it waits for an answer");
    }

    #[tokio::test]
    async fn tasks_are_counted_until_they_end() {
        let gradual = GradualClose::new(1);
        gradual.spawn(sleep(MOMENT));
        assert!(timeout(MOMENT / 2, gradual.join()).await.is_err());
        timeout(PATIENCE, gradual.join()).await.unwrap();
    }
}
