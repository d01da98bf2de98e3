//! Tells a slow transfer from one that has stopped.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

/// Bytes that count as progress. Otherwise a server could keep a request open for years with single bytes.
const STEP_BYTES: usize = 64 << 10;

/// The bytes that a request and its response have transferred since the last check.
#[derive(Default)]
pub(super) struct Progress(Arc<AtomicUsize>);

impl Progress {
    /// Counts the bytes of a body while they pass.
    pub(super) fn count<B>(&self, body: B) -> CountingBody<B> {
        CountingBody { body, rest: Bytes::new(), passed: self.0.clone() }
    }

    pub(super) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Relaxed);
    }

    /// Returns after the first period without progress.
    pub(super) async fn wait_for_stall(&self, period: Duration) -> io::Error {
        loop {
            tokio::time::sleep(period).await;
            if self.0.swap(0, Relaxed) < STEP_BYTES {
                let text = format!("no progress for {} s", period.as_secs());
                return io::Error::new(io::ErrorKind::TimedOut, text);
            }
        }
    }
}

/// Passes a body on in small frames, because a connection asks for the next frame only when it has room.
pub(super) struct CountingBody<B> {
    body: B,
    rest: Bytes,
    passed: Arc<AtomicUsize>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountingBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        while self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => self.rest = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }
        let length = self.rest.len().min(STEP_BYTES);
        self.passed.fetch_add(length, Relaxed);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let bytes = self.body.size_hint().exact();
        bytes.map_or_else(SizeHint::new, |bytes| {
            SizeHint::with_exact(bytes + self.rest.len() as u64)
        })
    }
}
