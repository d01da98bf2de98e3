//! Writes packets without a buffer for each connection. The output uses a buffer of the thread, which is returned when
//! everything is written.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use ironhub_wire::mqtt::encode::{Encoder, Outgoing, PublishTooLarge};
use ironhub_wire::mqtt::packet::Ack;
use tokio::io::AsyncWrite;
use tokio::time::Instant;

/// Output size at which the connection stops reading.
pub(super) const WAITING_BYTES_MAX: usize = 16 * 1024;

/// Larger buffers are freed instead of reused.
const LENT_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The output that is not written yet.
#[derive(Default)]
pub(super) struct WriteBuffer {
    encoder: Encoder,
    buffer: Vec<u8>,
    written: usize,
    unflushed: bool,
    /// Time of the last progress, while output is waiting.
    stalled_since: Option<Instant>,
    /// All output is discarded.
    closed: bool,
}

impl WriteBuffer {
    pub(super) fn new(encoder: Encoder) -> Self {
        Self { encoder, ..Self::default() }
    }

    pub(super) fn encoder(&self) -> Encoder {
        self.encoder
    }

    #[inline]
    pub(super) fn ack(&mut self, ack: Ack) {
        self.encoder().ack(self.end(), ack);
    }

    pub(super) fn publish(&mut self, publish: Outgoing<'_>) -> Result<(), PublishTooLarge> {
        self.encoder().publish(self.end(), publish)
    }

    /// The memory of the output that waits.
    pub(super) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the buffer, to append packets to it.
    pub(super) fn end(&mut self) -> &mut Vec<u8> {
        if self.buffer.capacity() == 0 {
            self.buffer = SPARE.take();
        }
        &mut self.buffer
    }

    /// Whether the client must read data before the connection reads again.
    pub(super) fn is_full(&self) -> bool {
        WAITING_BYTES_MAX <= self.buffer.len() - self.written
    }

    /// Whether the stream has sent all data.
    pub(super) fn is_flushed(&self) -> bool {
        self.buffer.len() == self.written && !self.unflushed && !self.closed
    }

    pub(super) fn stalled_since(&self) -> Option<Instant> {
        self.stalled_since
    }

    /// Discards all current and future output.
    pub(super) fn close(&mut self) {
        self.closed = true;
        self.give_back();
        (self.unflushed, self.stalled_since) = (false, None);
    }

    /// Writes output. Ready when everything is written.
    pub(super) fn poll_write<S>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>>
    where
        S: AsyncWrite + Unpin,
    {
        if self.closed {
            self.give_back();
            return Poll::Ready(Ok(()));
        }
        let mut took = false;
        while self.written < self.buffer.len() {
            match Pin::new(&mut *stream).poll_write(cx, &self.buffer[self.written..]) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(count)) => {
                    self.written += count;
                    (took, self.unflushed) = (true, true);
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return self.pending(took),
            }
        }
        self.give_back();
        if self.unflushed {
            match Pin::new(stream).poll_flush(cx) {
                Poll::Ready(flushed) => flushed?,
                Poll::Pending => return self.pending(took),
            }
            self.unflushed = false;
        }
        self.stalled_since = None;
        Poll::Ready(Ok(()))
    }

    fn pending(&mut self, took: bool) -> Poll<io::Result<()>> {
        // A slow client may never take everything, and its buffer must not grow meanwhile.
        if self.written > self.buffer.len() / 2 {
            self.buffer.drain(..std::mem::take(&mut self.written));
        }
        if took || self.stalled_since.is_none() {
            self.stalled_since = Some(Instant::now());
        }
        Poll::Pending
    }

    fn give_back(&mut self) {
        let mut buffer = std::mem::take(&mut self.buffer);
        self.written = 0;
        if 0 < buffer.capacity() && buffer.capacity() <= LENT_BYTES_MAX {
            buffer.clear();
            SPARE.set(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn writes_all_data_and_returns_the_buffer() {
        let (mut client, mut server) = tokio::io::duplex(10);
        let mut write_buffer = WriteBuffer::default();
        let sent: Vec<u8> = (0..100).collect();
        write_buffer.end().extend_from_slice(&sent);
        let pending =
            poll_fn(|cx| Poll::Ready(write_buffer.poll_write(&mut server, cx).is_pending())).await;
        assert!(pending && write_buffer.stalled_since().is_some());
        let mut received = vec![0; sent.len()];
        let (read, wrote) = tokio::join!(
            client.read_exact(&mut received),
            poll_fn(|cx| write_buffer.poll_write(&mut server, cx))
        );
        read.unwrap();
        wrote.unwrap();
        assert_eq!(received, sent);
        assert!(!write_buffer.unflushed && write_buffer.stalled_since().is_none());
        assert_eq!(write_buffer.buffer.capacity(), 0, "an idle connection has no buffer");
    }

    #[tokio::test]
    async fn is_full_if_the_client_does_not_read() {
        let (_client, mut server) = tokio::io::duplex(10);
        let mut write_buffer = WriteBuffer::default();
        write_buffer.end().resize(WAITING_BYTES_MAX, 0);
        assert!(write_buffer.is_full());
        let pending =
            poll_fn(|cx| Poll::Ready(write_buffer.poll_write(&mut server, cx).is_pending())).await;
        assert!(pending && !write_buffer.is_full(), "written data is not counted");
    }
}
