//! The queues and options of the TCP connection below a stream.
//!
//! A write succeeds as soon as the operating system has the bytes, even for minutes after the peer lost its network.
//! Data that the peer's system has not acknowledged (RFC 9293 3.8) may never arrive. The peer may be a load balancer.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::TcpStream;
use tokio::sync::Notify;

/// Bytes that the hub has written, and that do not fit into the client's window.
const UNSENT_BYTES: libc::c_int = 128 * 1024;

/// The TCP connection below a stream, regardless of the layers between them. Only for use while the stream is open:
/// afterwards, the number of its socket may belong to another socket.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawSocket(Option<RawFd>);

impl RawSocket {
    /// The TCP connection of an accepted stream.
    pub fn of(stream: &TcpStream) -> Self {
        Self(Some(stream.as_raw_fd()))
    }

    /// Returns whether the peer's system has acknowledged all written data. Always true for streams without a socket.
    pub fn has_arrived(self) -> bool {
        self.queued_bytes(libc::TIOCOUTQ) == Some(0)
    }

    /// Returns whether the system has input that was not read yet. A read can be pending nevertheless, because the
    /// runtime learns of input only when it polls its sockets.
    pub fn has_unread_input(self) -> bool {
        self.queued_bytes(libc::FIONREAD).is_some_and(|bytes| bytes > 0)
    }

    /// The length of a queue of the socket. Zero without a socket, and `None` if the number is not a socket.
    fn queued_bytes(self, queue: libc::Ioctl) -> Option<libc::c_int> {
        let Some(socket) = self.0 else { return Some(0) };
        let mut bytes: libc::c_int = 0;
        // SAFETY: the requests for both queues write one int, for which there is room.
        (unsafe { libc::ioctl(socket, queue, &raw mut bytes) } == 0).then_some(bytes)
    }

    /// Limits the unsent data that the system keeps for the connection. By default it can be some MB, which count
    /// towards the limit of a container. Data under way is not included, so this does not slow down fast clients.
    pub fn limit_unsent(self) {
        let Some(socket) = self.0 else { return };
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, UNSENT_BYTES);
    }

    /// Makes the system discard unsent data when the stream is closed, instead of sending it (`SO_LINGER` with zero
    /// seconds).
    pub fn discard_unsent(self) {
        let Some(socket) = self.0 else { return };
        let linger = libc::linger { l_onoff: 1, l_linger: 0 };
        set_option(socket, libc::SOL_SOCKET, libc::SO_LINGER, linger);
    }
}

/// Sets an option, which must take a `T`. Does nothing if the number is not a socket.
pub(crate) fn set_option<T>(socket: RawFd, level: libc::c_int, option: libc::c_int, value: T) {
    let size = size_of::<T>() as libc::socklen_t;
    // SAFETY: the call reads at most `size` bytes of the value.
    unsafe { libc::setsockopt(socket, level, option, (&raw const value).cast(), size) };
}

/// Lets a request abort its connection, including all data that waits to be sent. Used when a client loses access to
/// the content of a long response. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Abort(Arc<(AtomicBool, Notify)>);

impl Abort {
    /// Aborts the connection soon.
    pub fn abort(&self) {
        let (requested, notify) = &*self.0;
        requested.store(true, Ordering::Relaxed);
        notify.notify_one();
    }

    /// Waits for [`Abort::abort`]. Only for the one task that owns the connection.
    pub async fn wait(&self) {
        self.0.1.notified().await;
    }

    /// Whether [`Abort::abort`] was called.
    pub fn is_requested(&self) -> bool {
        self.0.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn unacknowledged_data_has_not_arrived() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (mut client, (mut server, _)) = (client.unwrap(), accepted.unwrap());
        let socket = RawSocket::of(&server);
        assert!(socket.has_arrived());
        // More than the buffers of both systems can hold. The client does not read yet.
        let chunk = vec![0; 1 << 20];
        let mut written = 0;
        while let Ok(count) =
            tokio::time::timeout(Duration::from_millis(200), server.write(&chunk)).await
        {
            written += count.unwrap();
        }
        assert!(!socket.has_arrived());
        let mut got = vec![0; written];
        client.read_exact(&mut got).await.unwrap();
        while !socket.has_arrived() {
            tokio::task::yield_now().await;
        }
    }
}
