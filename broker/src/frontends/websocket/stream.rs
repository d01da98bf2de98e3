//! The byte stream in a WebSocket connection.
//!
//! Frames are decoded in the buffer of the reader and written from the buffer of the writer, so an idle connection uses
//! only a few dozen bytes. Control frames are answered whenever the stream is read, written or flushed. At most two
//! responses are queued, even if the client does not read them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use ironhub_wire::websocket::encode::{self, DataHeader};
use ironhub_wire::websocket::{CloseCode, Decoder, StreamEnd};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum size of a message, unless it is a single packet, and of the buffer for small packets.
pub(super) const MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// The server side of a WebSocket connection after the handshake.
///
/// Reading ends at the close frame of the client, and fails with [`io::ErrorKind::InvalidData`] after a protocol
/// violation. Each write is a binary message of at most [`MESSAGE_BYTES_MAX`], or one message for each packet, whatever
/// its size. Shutting down sends a close frame.
#[derive(Debug)]
pub struct FrameStream<S> {
    stream: S,
    /// Data that was received together with the handshake.
    first_bytes: Bytes,
    decoder: Decoder,
    /// Control frames and small packets that are not written yet. Uses no memory while it is empty.
    pub(super) control: Vec<u8>,
    frame: DataFrame,
    close_frame: CloseFrame,
    unflushed: bool,
    packets: Option<Packets>,
}

/// Set if each packet must be a separate message.
#[derive(Debug)]
struct Packets {
    /// Returns the size of the first packet.
    size: fn(&[u8]) -> usize,
    /// Remaining bytes of the current packet.
    missing: usize,
}

/// The current data frame.
#[derive(Debug, Default)]
struct DataFrame {
    header: DataHeader,
    /// Bytes of the header that are written.
    written: usize,
    /// Bytes of the payload that are not written.
    missing: usize,
}

/// State of the close frame of the server, which must send nothing after it (RFC 6455 5.5.1).
#[derive(Clone, Copy, Debug)]
enum CloseFrame {
    NotSent,
    Due(CloseCode),
    Sent,
}

impl<S> FrameStream<S> {
    /// `first_bytes` is the data that was read after the handshake.
    pub fn new(stream: S, first_bytes: Bytes) -> Self {
        Self {
            stream,
            first_bytes,
            decoder: Decoder::default(),
            control: Vec::new(),
            frame: DataFrame::default(),
            close_frame: CloseFrame::NotSent,
            unflushed: false,
            packets: None,
        }
    }

    /// Like [`FrameStream::new`], but writes each packet as a separate message, because some clients read only one
    /// packet of each message. `size` returns the size of the first packet in the given data.
    pub fn of_packets(stream: S, first_bytes: Bytes, size: fn(&[u8]) -> usize) -> Self {
        let packets = Some(Packets { size, missing: 0 });
        Self { packets, ..Self::new(stream, first_bytes) }
    }

    /// Adds a frame for each small packet at the beginning of `bytes` to the control frames, and returns their total
    /// size. Returns 0 if the first packet is the only one or too large, because it can be written without a copy.
    fn frame_packets(&mut self, bytes: &[u8]) -> usize {
        let Some(Packets { size, missing: 0 }) = self.packets else { return 0 };
        let mut taken = 0;
        while taken < bytes.len() {
            let rest = &bytes[taken..];
            let length = size(rest);
            let fits = length <= rest.len()
                && self.control.len() + encode::HEADER_BYTES_MAX + length <= MESSAGE_BYTES_MAX;
            if !fits || length == bytes.len() {
                break;
            }
            self.control.extend_from_slice(DataHeader::new(length).bytes());
            self.control.extend_from_slice(&rest[..length]);
            taken += length;
        }
        taken
    }

    /// Size of the message that begins with this data. Later writes may contain the rest of the packet.
    fn message_bytes(&mut self, bytes: &[u8]) -> usize {
        let Some(packets) = &mut self.packets else { return bytes.len().min(MESSAGE_BYTES_MAX) };
        if packets.missing == 0 {
            packets.missing = (packets.size)(bytes);
        }
        packets.missing
    }

    fn queue_close(&mut self, code: CloseCode) {
        if let CloseFrame::NotSent = self.close_frame {
            self.close_frame = CloseFrame::Due(code);
        }
    }

    /// Adds the next control frame to `control`, if there is one.
    fn next_control(&mut self) {
        let close_frame = self.close_frame;
        match (close_frame, self.decoder.take_ping()) {
            (CloseFrame::Sent, _) => {}
            (CloseFrame::NotSent | CloseFrame::Due(_), Some(payload)) => {
                encode::pong(&mut self.control, &payload);
            }
            (CloseFrame::Due(code), None) => {
                encode::close(&mut self.control, code);
                self.close_frame = CloseFrame::Sent;
            }
            (CloseFrame::NotSent, None) => {}
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<S> {
    /// Writes control frames, except within a data frame.
    fn poll_control(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.frame.missing > 0 {
            return Poll::Ready(Ok(()));
        }
        loop {
            if self.control.is_empty() {
                self.next_control();
            }
            if self.control.is_empty() {
                self.control = Vec::new();
                return Poll::Ready(Ok(()));
            }
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.control))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(self.control.drain(..count)),
            }
            self.unflushed = true;
        }
    }

    /// Writes control frames and flushes the stream.
    fn poll_settle(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_control(cx))?;
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads data from the stream to the end of `buffer`.
    fn poll_raw(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.first_bytes.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let count = self.first_bytes.len().min(buffer.remaining());
        buffer.put_slice(&self.first_bytes[..count]);
        self.first_bytes.advance(count);
        if self.first_bytes.is_empty() {
            self.first_bytes = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for FrameStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        loop {
            match this.decoder.end() {
                None => {}
                Some(StreamEnd::Closed(code)) => {
                    this.queue_close(code.unwrap_or(CloseCode::NORMAL))
                }
                Some(StreamEnd::Violation(violation)) => this.queue_close(violation.code()),
            }
            // Errors are ignored here. A client that does not read may still send, and data of a disconnected client
            // may still be readable. Reading detects the end of the connection.
            let _ = this.poll_settle(cx);
            match this.decoder.end() {
                None => {}
                Some(StreamEnd::Closed(_)) => return Poll::Ready(Ok(())),
                Some(StreamEnd::Violation(violation)) => {
                    let error = io::Error::new(io::ErrorKind::InvalidData, violation);
                    return Poll::Ready(Err(error));
                }
            }
            ready!(this.poll_raw(cx, buffer))?;
            let arrived = &mut buffer.filled_mut()[before..];
            if arrived.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let count = this.decoder.decode(arrived);
            buffer.set_filled(before + count);
            if count > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for FrameStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        loop {
            if this.frame.missing == 0 {
                ready!(this.poll_control(cx))?;
                if let CloseFrame::Sent = this.close_frame {
                    return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
                }
                let gathered = this.frame_packets(bytes);
                if gathered > 0 {
                    // Remaining data is sent with the next write or flush.
                    if let Poll::Ready(Err(error)) = this.poll_control(cx) {
                        return Poll::Ready(Err(error));
                    }
                    return Poll::Ready(Ok(gathered));
                }
                let missing = this.message_bytes(bytes);
                this.frame = DataFrame { header: DataHeader::new(missing), written: 0, missing };
            }
            let header = &this.frame.header.bytes()[this.frame.written..];
            let payload = &bytes[..bytes.len().min(this.frame.missing)];
            let parts = [IoSlice::new(header), IoSlice::new(payload)];
            let parts = if header.is_empty() { &parts[1..] } else { &parts[..] };
            let written = match Pin::new(&mut this.stream).poll_write_vectored(cx, parts) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(written) => written?,
                Poll::Pending => {
                    // A frame can be replaced as long as none of it is written.
                    if this.frame.written == 0 {
                        this.frame = DataFrame::default();
                    }
                    return Poll::Pending;
                }
            };
            this.unflushed = true;
            let of_header = written.min(header.len());
            let of_payload = written - of_header;
            this.frame.written += of_header;
            this.frame.missing -= of_payload;
            if let Some(packets) = &mut this.packets {
                packets.missing -= of_payload;
            }
            if of_payload > 0 {
                return Poll::Ready(Ok(of_payload));
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_settle(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.queue_close(CloseCode::NORMAL);
        ready!(this.poll_settle(cx))?;
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}
