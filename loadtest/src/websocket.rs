//! The client side of MQTT over WebSocket (RFC 6455; device-protocols.md 2.13).
//!
//! Supports only binary and close frames. Fails if the broker sends pings or fragmented messages.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

const PATH: &str = "/$iothub/websocket";
/// Maximum size of the handshake response.
const HEAD_BYTES_MAX: usize = 4096;
/// Maximum payload of a frame that this client sends.
const FRAME_BYTES_MAX: usize = 16 * 1024;
/// The mask protects proxies from attacks by browser scripts, so a constant is sufficient here.
const MASK: [u8; 4] = [0x5a, 0xc3, 0x17, 0x88];

const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;

/// Converts a byte stream to and from WebSocket frames.
#[derive(Debug)]
pub struct WebSocket<S> {
    stream: S,
    /// The first `header_length` bytes of an incomplete frame header.
    header: [u8; 4],
    header_length: usize,
    /// Payload bytes of the current frame that have not arrived.
    remaining: usize,
    closed: bool,
    /// Encoded frames that are not written yet.
    out: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    /// Does the handshake for the subprotocol `mqtt`. Ignores `Sec-WebSocket-Accept`, because a server that does not
    /// support WebSocket is noticed when its output is not valid MQTT.
    pub async fn open(mut stream: S, host: &str) -> io::Result<Self> {
        let request = format!(
            "GET {PATH} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: bG9hZHRlc3QgbG9hZHRlcw==\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Protocol: mqtt\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() == HEAD_BYTES_MAX {
                return Err(io::Error::other("handshake response is too long"));
            }
            head.push(stream.read_u8().await?);
        }
        if !head.starts_with(b"HTTP/1.1 101 ") {
            let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
            let message = format!("handshake refused: {}", line.escape_ascii());
            return Err(io::Error::other(message));
        }
        let header = [0; 4];
        let out = Vec::new();
        Ok(Self { stream, header, header_length: 0, remaining: 0, closed: false, out })
    }
}

impl<S> WebSocket<S> {
    /// Removes frame headers from `bytes`. Moves the payload to the front of `bytes` and returns its length.
    fn decode_frames(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut from = 0;
        let mut to = 0;
        while from < bytes.len() && !self.closed {
            if self.remaining > 0 {
                let count = self.remaining.min(bytes.len() - from);
                bytes.copy_within(from..from + count, to);
                (from, to, self.remaining) = (from + count, to + count, self.remaining - count);
                continue;
            }
            self.header[self.header_length] = bytes[from];
            (from, self.header_length) = (from + 1, self.header_length + 1);
            match self.header[..self.header_length] {
                [CLOSE, _] => self.closed = true,
                [_] | [BINARY, 126] | [BINARY, 126, _] => continue,
                [BINARY, 126, high, low] => {
                    self.remaining = u16::from_be_bytes([high, low]).into();
                }
                [BINARY, length @ 0..126] => self.remaining = length.into(),
                _ => return Err(io::Error::other("unexpected websocket frame")),
            }
            self.header_length = 0;
        }
        Ok(to)
    }

    fn encode_frame(&mut self, first: u8, payload: &[u8]) {
        self.out.push(first);
        match u8::try_from(payload.len()) {
            Ok(length @ 0..126) => self.out.push(0x80 | length),
            _ => {
                self.out.push(0x80 | 126);
                self.out.extend_from_slice(&(payload.len() as u16).to_be_bytes());
            }
        }
        self.out.extend_from_slice(&MASK);
        self.out.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    }
}

impl<S: AsyncWrite + Unpin> WebSocket<S> {
    fn poll_write_frames(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.out.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.out))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(self.out.drain(..count)),
            }
        }
        self.out = Vec::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WebSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        while !this.closed {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
            let arrived = &mut buffer.filled_mut()[before..];
            if arrived.is_empty() {
                break;
            }
            let count = this.decode_frames(arrived)?;
            buffer.set_filled(before + count);
            if count > 0 {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WebSocket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_write_frames(cx))?;
        let payload = &bytes[..bytes.len().min(FRAME_BYTES_MAX)];
        this.encode_frame(BINARY, payload);
        // Bytes that cannot be written now are written by the next write or flush.
        if let Poll::Ready(result) = this.poll_write_frames(cx) {
            result?;
        }
        Poll::Ready(Ok(payload.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_write_frames(cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_write_frames(cx))?;
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn decodes_frames_in_pieces_and_encodes_masked_frames() {
        let (client, mut broker) = tokio::io::duplex(64);
        let serve = async {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(broker.read_u8().await.unwrap());
            }
            let answer =
                b"HTTP/1.1 101 Switching Protocols\r\n\r\n\x82\x02ab\x82\x00\x82\x7e\x00\x80";
            for byte in answer.iter().chain(&[b'c'; 128]) {
                broker.write_all(&[*byte]).await.unwrap();
            }
            broker.write_all(b"\x88\x02\x03\xe8").await.unwrap();
            let mut frame = [0; 8];
            broker.read_exact(&mut frame).await.unwrap();
            frame
        };
        let ask = async {
            let mut stream = WebSocket::open(client, "hub").await.unwrap();
            stream.write_all(b"hi").await.unwrap();
            stream.flush().await.unwrap();
            let mut read = Vec::new();
            stream.read_to_end(&mut read).await.unwrap();
            read
        };
        let (frame, read) = tokio::join!(serve, ask);
        assert_eq!(frame, [0x82, 0x82, 0x5a, 0xc3, 0x17, 0x88, b'h' ^ 0x5a, b'i' ^ 0xc3]);
        assert_eq!(read, [&b"ab"[..], &[b'c'; 128]].concat());
    }

    #[tokio::test]
    async fn reports_a_refused_handshake() {
        let (client, mut broker) = tokio::io::duplex(4096);
        broker.write_all(b"HTTP/1.1 404 Not Found\r\n\r\n").await.unwrap();
        let error = WebSocket::open(client, "hub").await.unwrap_err();
        assert_eq!(error.to_string(), "handshake refused: HTTP/1.1 404 Not Found");
    }
}
