//! Copies bytes between two TCP connections. An idle pair needs no buffer, so millions of them fit into memory.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::limits::{COPY_BYTES, STALL_TIME};
use crate::socket::{has_ended, unacknowledged_bytes};

/// Time that a client has to close its connection after the leader has ended it.
const CLOSE_TIME: Duration = Duration::from_secs(3);

thread_local! {
    /// The read buffer that all connections of a thread share.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; COPY_BYTES]);
}

/// Copies in both directions until the leader has closed its direction. When the client closes its direction or `leave`
/// completes, the connection to the leader is half-closed, so that the leader can still send. See
/// [`Forwarder::forward`](super::Forwarder::forward) for `is_bulk`.
pub(super) async fn copy_both(
    client: &mut TcpStream,
    leader: &mut TcpStream,
    leave: impl Future<Output = ()>,
    is_bulk: &AtomicBool,
) -> io::Result<()> {
    let mut to_leader = Direction::default();
    let mut to_client = Direction::default();
    let mut leave = pin!(leave);
    let mut has_left = false;
    let mut stall: Option<Stall> = None;
    poll_fn(|context| {
        if !has_left && leave.as_mut().poll(context).is_ready() {
            has_left = true;
            to_leader.end();
        }
        if let Poll::Ready(Err(_)) = to_leader.poll(context, client, leader) {
            // The leader has closed the connection. Its last data must still be copied to the client.
            to_leader = Direction { state: State::Done, ..Direction::default() };
        }
        if let Poll::Ready(ended) = to_client.poll(context, leader, client) {
            return Poll::Ready(ended);
        }
        is_bulk.store(to_client.is_bulk, Ordering::Relaxed);
        if to_client.rest.is_none() {
            stall = None;
            return Poll::Pending;
        }
        let stall = stall.get_or_insert_with(Stall::default);
        stall
            .poll(context, client, leader, to_client.copied)
            .map(|()| Err(io::ErrorKind::TimedOut.into()))
    })
    .await
}

/// Waits until the client closes the connection, for at most [`CLOSE_TIME`]. If data of the client is unread when this
/// node closes it, the system resets the connection, and the client can lose the last data of the leader.
pub(super) async fn wait_for_close(client: &TcpStream) {
    // An error also means that the connection is closed.
    let _ = timeout(CLOSE_TIME, poll_fn(|context| poll_discard(context, client))).await;
}

/// Reads and ignores data until the end.
fn poll_discard(context: &mut Context<'_>, from: &TcpStream) -> Poll<io::Result<()>> {
    loop {
        ready!(from.poll_read_ready(context))?;
        match BUFFER.with_borrow_mut(|buffer| from.try_read(buffer)) {
            Ok(0) => return Poll::Ready(Ok(())),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Poll::Ready(Err(error)),
        }
    }
}

/// Detects a client that stops reading after the leader has closed the connection. Until then, the leader's own
/// timeouts apply.
struct Stall {
    next_check: Pin<Box<Sleep>>,
    progress: Progress,
}

impl Default for Stall {
    fn default() -> Self {
        Self { next_check: Box::pin(sleep(STALL_TIME)), progress: Progress::default() }
    }
}

impl Stall {
    /// Ready when the client must be disconnected. `copied` is the number of bytes that were written to its connection.
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        client: &TcpStream,
        leader: &TcpStream,
        copied: u64,
    ) -> Poll<()> {
        while self.next_check.as_mut().poll(context).is_ready() {
            if has_ended(leader) && !self.progress.continues(copied, unacknowledged_bytes(client)) {
                // Otherwise the system would keep the unsent data for minutes.
                let _ = client.set_zero_linger();
                return Poll::Ready(());
            }
            self.next_check.as_mut().reset(Instant::now() + STALL_TIME);
        }
        Poll::Pending
    }
}

/// Bytes that a client had acknowledged at the last check.
#[derive(Default)]
struct Progress(Option<u64>);

impl Progress {
    /// Whether the client has acknowledged more bytes since the last check. The number of unacknowledged bytes alone
    /// does not show this, because the send buffer is refilled.
    fn continues(&mut self, copied: u64, unacknowledged: usize) -> bool {
        let acknowledged = Some(copied.saturating_sub(unacknowledged as u64));
        std::mem::replace(&mut self.0, acknowledged) != acknowledged
    }
}

/// One direction of a pair.
#[derive(Default)]
struct Direction {
    /// Bytes that could not be written to the receiver yet. Allocated only if there are any.
    rest: Option<Rest>,
    /// Bytes that were written to the receiver's connection.
    copied: u64,
    /// The last read has filled the buffer.
    is_bulk: bool,
    state: State,
}

struct Rest {
    bytes: Box<[u8]>,
    written: usize,
}

#[derive(Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// The sender has closed its direction, but the receiver's connection is not shut down yet.
    Ended,
    Done,
}

impl Direction {
    /// Stops reading. The receiver's connection is shut down after the data that was already read.
    fn end(&mut self) {
        if self.state == State::Open {
            self.state = State::Ended;
        }
    }

    /// Fails if the receiver is gone.
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        from: &TcpStream,
        to: &mut TcpStream,
    ) -> Poll<io::Result<()>> {
        loop {
            if let Some(rest) = &mut self.rest {
                ready!(to.poll_write_ready(context))?;
                match to.try_write(&rest.bytes[rest.written..]) {
                    Ok(written) => {
                        rest.written += written;
                        self.copied += written as u64;
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                    Err(error) => return Poll::Ready(Err(error)),
                }
                if rest.written == rest.bytes.len() {
                    self.rest = None;
                }
                continue;
            }
            match self.state {
                State::Open => {
                    ready!(from.poll_read_ready(context))?;
                    if BUFFER.with_borrow_mut(|buffer| self.read(buffer, from, to))? {
                        // The other connections of this thread come first.
                        context.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
                State::Ended => {
                    ready!(Pin::new(&mut *to).poll_shutdown(context))?;
                    self.state = State::Done;
                }
                State::Done => return Poll::Ready(Ok(())),
            }
        }
    }

    /// Reads once, and writes as much as the receiver takes. Returns whether the read has filled the buffer.
    fn read(&mut self, buffer: &mut [u8], from: &TcpStream, to: &TcpStream) -> io::Result<bool> {
        let read = match from.try_read(buffer) {
            Ok(0) => {
                self.state = State::Ended;
                return Ok(false);
            }
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            // The sender has reset the connection, possibly after its last data.
            Err(_) => {
                self.state = State::Ended;
                return Ok(false);
            }
        };
        self.is_bulk = read == buffer.len();
        let written = match to.try_write(&buffer[..read]) {
            Ok(written) => written,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return Err(error),
        };
        self.copied += written as u64;
        if written < read {
            self.rest = Some(Rest { bytes: buffer[written..read].into(), written: 0 });
        }
        Ok(self.is_bulk)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (one, other) = tokio::join!(TcpStream::connect(address), listener.accept());
        (one.unwrap(), other.unwrap().0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_is_disconnected_when_the_leader_has_ended() {
        let ((_far_client, mut client), (mut far_leader, mut leader)) =
            (pair().await, pair().await);
        let is_bulk = AtomicBool::new(false);
        let mut copying = pin!(copy_both(&mut client, &mut leader, pending(), &is_bulk));
        let chunk = vec![0; 1 << 20];
        let fill = async { while timeout(STALL_TIME, far_leader.write(&chunk)).await.is_ok() {} };
        tokio::select! {
            _ = copying.as_mut() => panic!("the leader may wait for the client"),
            () = fill => {}
        }
        assert!(timeout(10 * STALL_TIME, copying.as_mut()).await.is_err());
        far_leader.set_zero_linger().unwrap();
        drop(far_leader);
        let ended = timeout(3 * STALL_TIME, copying).await.unwrap();
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn a_slow_client_makes_progress_although_its_buffer_is_always_full() {
        let mut progress = Progress::default();
        for (copied, unacknowledged, continues) in
            [(500, 100, true), (600, 100, true), (600, 50, true), (600, 50, false)]
        {
            assert_eq!(progress.continues(copied, unacknowledged), continues, "{copied}");
        }
    }
}
