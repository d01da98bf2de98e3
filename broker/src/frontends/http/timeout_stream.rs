//! Adds two timeouts that hyper does not have: for clients that send nothing, or too little to detect the HTTP version,
//! and for clients that do not read the response. hyper's own timeouts cover everything else.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Length of the HTTP/2 preface, after which the version is known.
const VERSION_BYTES: usize = 24;

/// Time after which a client that reads no data is disconnected.
pub const SEND_STALL_MAX: Duration = Duration::from_secs(60);

/// Fails reads if the first 24 bytes are late, and writes if the client reads no data for [`SEND_STALL_MAX`].
pub struct TimeoutStream<S> {
    stream: S,
    first_bytes: Option<Pin<Box<Sleep>>>,
    seen: usize,
    /// Runs while the client reads no data. Created only when this happens, which is rare.
    stalled: Option<Pin<Box<Sleep>>>,
    sent: Arc<AtomicUsize>,
}

impl<S> TimeoutStream<S> {
    /// `first_bytes` is the time limit for the first bytes, from now on.
    pub fn new(stream: S, first_bytes: Duration) -> Self {
        let first_bytes = Some(Box::pin(sleep(first_bytes)));
        Self { stream, first_bytes, seen: 0, stalled: None, sent: Arc::default() }
    }

    /// The number of bytes that were sent. It can overflow.
    pub(super) fn sent_bytes(&self) -> Arc<AtomicUsize> {
        self.sent.clone()
    }

    /// Returns the inner stream, for protocols with their own timeouts.
    pub fn into_inner(self) -> S {
        self.stream
    }

    fn count(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(bytes)) = written {
            self.sent.fetch_add(*bytes, Ordering::Relaxed);
        }
    }

    /// Returns the result of a write, or an error if it was pending for too long.
    fn progress<T>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(SEND_STALL_MAX)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimeoutStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        if let Poll::Ready(outcome) = Pin::new(&mut this.stream).poll_read(cx, buffer) {
            this.seen = this.seen.saturating_add(buffer.filled().len() - before);
            if this.seen >= VERSION_BYTES {
                this.first_bytes = None;
            }
            return Poll::Ready(outcome);
        }
        let Some(first_bytes) = &mut this.first_bytes else { return Poll::Pending };
        ready!(first_bytes.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimeoutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.count(&outcome);
        self.progress(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.count(&outcome);
        self.progress(cx, outcome)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_flush(cx);
        self.progress(cx, outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.progress(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
