//! The byte stream of a connection. All connections of a thread share one read buffer; output is written from the
//! buffer of the AMQP engine.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use ironhub_wire::amqp::Connection;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};

/// Size of the read buffer.
const READ_BYTES: usize = 32 * 1024;
/// A client that reads no data for this time is disconnected.
pub(super) const STALL_TIME_MAX: Duration = Duration::from_secs(120);
/// Time limit for closing the socket.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(2);

thread_local! {
    static READ_BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into_boxed_slice());
}

/// The reason for the end of the stream.
#[derive(Debug, thiserror::Error)]
pub(super) enum SocketEnd {
    /// The client closed the stream.
    #[error("end of stream")]
    EndOfStream,
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// The client does not read.
    #[error("the client did not read any data for {STALL_TIME_MAX:?}")]
    Stalled,
}

impl SocketEnd {
    /// Whether the client sends no more data, but may still receive some.
    pub(super) fn is_end_of_stream(&self) -> bool {
        match self {
            Self::EndOfStream => true,
            // TLS requires a message at the end.
            Self::Io(error) => error.kind() == ErrorKind::UnexpectedEof,
            Self::Stalled => false,
        }
    }
}

/// A stream with its input buffer.
pub(super) struct Socket<S> {
    stream: S,
    /// The beginning of an incomplete frame. Uses no memory while it is empty.
    pub(super) input: BytesMut,
    flush: bool,
    stalled: Option<Instant>,
    /// A write failed, so the client is gone. Data that it sent before may still be readable.
    broken: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, input: BytesMut::new(), flush: false, stalled: None, broken: false }
    }

    /// Writes output and returns true if any was written. A failed write does not end the connection yet: reading
    /// reports the end after all data that has arrived.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection,
        now: u64,
    ) -> Result<bool, SocketEnd> {
        let mut progress = false;
        loop {
            let output = connection.output();
            if self.broken {
                let count = output.len();
                connection.advance_output(count, now);
                let since = *self.stalled.get_or_insert_with(Instant::now);
                return if since.elapsed() < STALL_TIME_MAX {
                    Ok(false)
                } else {
                    Err(SocketEnd::Stalled)
                };
            }
            if output.is_empty() {
                self.stalled = None;
                break;
            }
            match Pin::new(&mut self.stream).poll_write(cx, output) {
                Poll::Ready(Ok(0) | Err(_)) => (self.broken, self.flush) = (true, false),
                Poll::Ready(Ok(count)) => {
                    connection.advance_output(count, now);
                    (progress, self.flush, self.stalled) = (true, true, None);
                }
                Poll::Pending => {
                    let since = *self.stalled.get_or_insert_with(Instant::now);
                    if since.elapsed() >= STALL_TIME_MAX {
                        return Err(SocketEnd::Stalled);
                    }
                    return Ok(progress);
                }
            }
        }
        if self.flush
            && let Poll::Ready(flushed) = Pin::new(&mut self.stream).poll_flush(cx)
        {
            (self.broken, self.flush) = (flushed.is_err(), false);
        }
        Ok(progress)
    }

    /// Whether the stream has sent all data.
    pub(super) fn is_flushed(&self) -> bool {
        !self.flush && !self.broken
    }

    /// When to disconnect a client that does not read.
    pub(super) fn stalls_at(&self) -> Option<Instant> {
        self.stalled.map(|since| since + STALL_TIME_MAX)
    }

    /// Reads once. Returns true if there was data.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Result<bool, SocketEnd> {
        READ_BUFFER.with_borrow_mut(|memory| {
            let mut buffer = ReadBuf::new(memory);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer)? {
                Poll::Pending => Ok(false),
                Poll::Ready(()) if buffer.filled().is_empty() => Err(SocketEnd::EndOfStream),
                Poll::Ready(()) => {
                    self.input.extend_from_slice(buffer.filled());
                    Ok(true)
                }
            }
        })
    }

    /// Frees the input buffer if it is empty.
    pub(super) fn shrink(&mut self) {
        if self.input.is_empty() && self.input.capacity() > 0 {
            self.input = BytesMut::new();
        }
    }

    /// Closes the stream, and ignores what the client sends until it has closed it too, within a time limit. If data is
    /// unread at the end, the system resets the connection, and the client can lose the last frames.
    pub(super) async fn close(mut self) {
        let close = async {
            self.stream.shutdown().await?;
            loop {
                self.input.clear();
                let read = poll_fn(|cx| match self.poll_read(cx) {
                    Ok(false) => Poll::Pending,
                    read => Poll::Ready(read),
                });
                read.await?;
            }
        };
        let _: Result<Result<(), SocketEnd>, _> = timeout(SHUTDOWN_TIME_MAX, close).await;
    }
}
