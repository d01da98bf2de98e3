//! Detects that the client of a request has disconnected.
//!
//! hyper allows clients to close their sending side and still receive the response. It therefore does not read from the
//! connection while a request is running, and notices a disconnected client only when it sends the response. Long
//! requests can use [`Client`] to detect this earlier.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Time for which a client that has closed its sending side can wait for the response.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(1);

/// A stream that can be checked for its end. A byte that is read by this check is returned by the next read.
pub(super) struct WatchedStream<S>(Arc<Mutex<Inner<S>>>);

struct Inner<S> {
    stream: S,
    next_byte: Option<u8>,
    has_ended: bool,
}

impl<S> WatchedStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Inner { stream, next_byte: None, has_ended: false })))
    }
}

impl<S> WatchedStream<S> {
    /// Returns the inner stream; `None` while a check is running.
    pub(super) fn into_inner(self) -> Option<S> {
        Arc::into_inner(self.0).map(|inner| inner.into_inner().stream)
    }
}

impl<S: AsyncRead + Unpin + Send + 'static> WatchedStream<S> {
    /// Watches the client. Only for HTTP/1, which has one request at a time.
    pub(super) fn client(&self) -> Client {
        let inner: Weak<Mutex<Inner<S>>> = Arc::downgrade(&self.0);
        Client(Arc::new(move |cx: &mut Context<'_>| match inner.upgrade() {
            Some(inner) => inner.lock().poll_end(cx),
            None => Poll::Ready(()),
        }))
    }
}

impl<S: AsyncRead + Unpin> Inner<S> {
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_ended {
            return Poll::Ready(());
        }
        if self.next_byte.is_some() {
            // The client has sent its next request, so it is connected.
            return Poll::Pending;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(())) => self.next_byte = buffer.filled().first().copied(),
            // The next read returns the error again.
            Poll::Ready(Err(_)) => {}
        }
        self.has_ended = self.next_byte.is_none();
        if self.has_ended { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// The client of a request. Cheap to clone.
#[derive(Clone)]
pub struct Client(Arc<PollEnd>);

/// Polls for the end of the stream.
type PollEnd = dyn Fn(&mut Context<'_>) -> Poll<()> + Send + Sync;

impl Client {
    /// Returns a short time after the client has closed its side of the connection, or the connection has failed.
    pub async fn wait_for_disconnect(&self) {
        std::future::poll_fn(|cx| (self.0)(cx)).await;
        tokio::time::sleep(HALF_CLOSED_MAX).await;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if buffer.remaining() > 0
            && let Some(byte) = inner.next_byte.take()
        {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut inner.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn detects_clients_that_have_closed_their_side() {
        for closes in [true, false] {
            let (mut peer, stream) = duplex(64);
            let mut watched = WatchedStream::new(stream);
            let client = watched.client();
            let long_time = Duration::from_secs(3600);
            assert!(
                timeout(long_time, client.wait_for_disconnect()).await.is_err(),
                "the client is connected"
            );
            if closes {
                peer.shutdown().await.unwrap();
            } else {
                drop(peer);
            }
            assert!(timeout(2 * HALF_CLOSED_MAX, client.wait_for_disconnect()).await.is_ok());
            let mut rest = Vec::new();
            watched.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest, b"");
            assert!(watched.into_inner().is_some());
            assert!(timeout(2 * HALF_CLOSED_MAX, client.wait_for_disconnect()).await.is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_data_that_arrives_during_a_request() {
        let (mut peer, stream) = duplex(64);
        let mut watched = WatchedStream::new(stream);
        let client = watched.client();
        peer.write_all(b"next").await.unwrap();
        drop(peer);
        assert!(timeout(Duration::from_secs(3600), client.wait_for_disconnect()).await.is_err());
        let mut rest = Vec::new();
        watched.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"next");
    }
}
