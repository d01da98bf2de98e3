//! A TLS connection that sends small records.

use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::ServerConnection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::turns;

/// Sends at most a number of bytes in each record. The limit of rustls also applies to the handshake, in which some
/// clients need longer records.
#[derive(Debug)]
pub struct SmallRecords<S> {
    stream: TlsStream<S>,
    record_data: usize,
}

impl<S> SmallRecords<S> {
    pub(crate) fn new(stream: TlsStream<S>, record_data: usize) -> Self {
        Self { stream, record_data }
    }

    /// The state of the TLS session.
    pub fn session(&self) -> &ServerConnection {
        self.stream.get_ref().1
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for SmallRecords<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if turns::is_over() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let known = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        turns::note_received(buffer.filled().len() - known);
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for SmallRecords<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, record_data } = self.get_mut();
        let length: usize = data.iter().map(|part| part.len()).sum();
        loop {
            let written = if length <= *record_data {
                stream.get_mut().1.writer().write_vectored(data)?
            } else {
                write_records(stream.get_mut().1, data, *record_data)?
            };
            let flushed = Pin::new(&mut *stream).poll_flush(cx)?;
            if written > 0 || length == 0 {
                return Poll::Ready(Ok(written));
            }
            // The buffer of the session was full.
            if flushed.is_pending() {
                return Poll::Pending;
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Adds records to the buffer of the session until it is full. Returns the number of bytes in them.
fn write_records(
    session: &mut ServerConnection,
    data: &[IoSlice<'_>],
    record_data: usize,
) -> io::Result<usize> {
    let mut written = 0;
    for part in data.iter().flat_map(|part| part.chunks(record_data)) {
        // Each call makes a record.
        let accepted = session.writer().write(part)?;
        written += accepted;
        if accepted < part.len() {
            break;
        }
    }
    Ok(written)
}
