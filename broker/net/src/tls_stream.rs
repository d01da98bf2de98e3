//! A TLS connection that sends small records, and has no buffers while it is idle.
//!
//! This uses the unbuffered API of rustls. Its other API, and therefore `tokio-rustls`, keeps 4 KB for each connection.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, WriteTraffic};
use rustls::{CommonState, HandshakeKind, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{signers, turns};

/// Most bytes of one read from the socket.
const READ_BYTES: usize = 16 << 10;
/// Most bytes of incomplete records and handshake messages. The other API of rustls has the same limit.
const INCOMPLETE_BYTES_MAX: usize = 64 << 10;
/// Data that one write accepts, rounded up to whole records.
const WRITE_BYTES: usize = 64 << 10;
/// Most bytes of a record beside its data: header, nonce and tag.
pub(crate) const RECORD_OVERHEAD: usize = 29;

type Traffic<'a> = WriteTraffic<'a, ServerConnectionData>;

/// The state of a connection without its socket.
pub(crate) struct TlsState {
    tls: UnbufferedServerConnection,
    /// Received bytes that rustls cannot use yet.
    incoming: Vec<u8>,
    /// Decrypted data that nobody has read yet.
    data: VecDeque<u8>,
    /// Records that the socket has not accepted yet.
    outgoing: Vec<u8>,
    /// The client has sent `close_notify`.
    is_ended: bool,
    failure: Option<Box<rustls::Error>>,
}

impl TlsState {
    /// `received` has the first bytes of the client.
    pub(crate) fn new(config: Arc<ServerConfig>, received: Vec<u8>) -> io::Result<Self> {
        Ok(Self {
            tls: UnbufferedServerConnection::new(config).map_err(io::Error::other)?,
            incoming: received,
            data: VecDeque::new(),
            outgoing: Vec::new(),
            is_ended: false,
            failure: None,
        })
    }

    async fn process_on_signer(mut self, source: u64) -> io::Result<Self> {
        let process = move || {
            self.process(|_, _| ());
            self
        };
        signers::run(source, process).await
    }

    /// Processes all complete records. Then calls `send` with the outgoing records, if the connection can send data.
    fn process<T>(&mut self, send: impl FnOnce(Traffic<'_>, &mut Vec<u8>) -> T) -> Option<T> {
        let mut used = 0;
        let sent = loop {
            // After a failure, rustls must only return its alert.
            if self.failure.is_some() && !self.tls.wants_write() {
                break None;
            }
            let status = self.tls.process_tls_records(&mut self.incoming[used..]);
            used += status.discard;
            match status.state {
                Ok(ConnectionState::ReadTraffic(mut records)) => {
                    while let Some(Ok(record)) = records.next_record() {
                        self.data.extend(record.payload);
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut message)) => {
                    if let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) {
                        let encode = |room: &mut _| message.encode(room).ok();
                        append(&mut self.outgoing, size.required_size, encode);
                    }
                }
                Ok(ConnectionState::TransmitTlsData(messages)) => messages.done(),
                Ok(ConnectionState::PeerClosed) => self.is_ended = true,
                Ok(ConnectionState::WriteTraffic(traffic)) => {
                    break Some(send(traffic, &mut self.outgoing));
                }
                Ok(_) => break None,
                Err(error) if self.failure.is_none() => self.failure = Some(Box::new(error)),
                Err(_) => break None,
            }
        };
        self.incoming.drain(..used);
        if self.incoming.is_empty() {
            self.incoming.shrink_to_fit();
        }
        sent
    }

    fn check(&self) -> io::Result<()> {
        match &self.failure {
            Some(error) => Err(io::Error::new(io::ErrorKind::InvalidData, (**error).clone())),
            None => Ok(()),
        }
    }
}

/// Lets `write` fill at most `bytes` at the end of `outgoing`. It returns how many it has used.
fn append(
    outgoing: &mut Vec<u8>,
    bytes: usize,
    write: impl FnOnce(&mut [u8]) -> Option<usize>,
) -> Option<usize> {
    let start = outgoing.len();
    outgoing.resize(start + bytes, 0);
    let used = write(&mut outgoing[start..]);
    outgoing.truncate(start + used.unwrap_or(0));
    used
}

/// Calls a function of rustls that encrypts, first to learn the size of its records. Returns `None` if the keys are used up.
fn append_encrypted(
    outgoing: &mut Vec<u8>,
    mut encrypt: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>,
) -> Option<usize> {
    match encrypt(&mut []) {
        Err(EncryptError::InsufficientSize(size)) => {
            append(outgoing, size.required_size, |room| encrypt(room).ok())
        }
        other => other.ok(),
    }
}

/// Sends at most a number of bytes in each record. The limit of rustls also applies to the handshake, in which some
/// clients need longer records.
pub struct TlsStream<S> {
    socket: S,
    session: TlsState,
    record_data: usize,
}

impl<S> TlsStream<S> {
    /// The negotiated parameters, and the certificates of the client.
    pub fn session(&self) -> &CommonState {
        &self.session.tls
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    /// Completes the handshake with a client from `source`.
    pub(crate) async fn accept(
        socket: S,
        source: u64,
        session: TlsState,
        record_data: usize,
    ) -> io::Result<Self> {
        let session = session.process_on_signer(source).await?;
        let mut stream = Self { socket, session, record_data };
        loop {
            let sent = poll_fn(|cx| stream.poll_send(cx)).await;
            stream.session.check()?;
            if !stream.session.tls.is_handshaking() {
                // A client of TLS 1.3 can send its request and reset the connection before it gets its session ticket.
                // The request must still be read, so only the next write reports the failure.
                stream.session.outgoing = Vec::new();
                return Ok(stream);
            }
            sent?;
            if stream.session.is_ended {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            poll_fn(|cx| stream.poll_receive(cx)).await?;
            // After a retry, the signature answers the second ClientHello.
            if stream.session().handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest) {
                stream.session = stream.session.process_on_signer(source).await?;
            } else {
                stream.session.process(|_, _| ());
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn buffer_bytes(&self) -> usize {
        let TlsState { incoming, data, outgoing, .. } = &self.session;
        incoming.capacity() + data.capacity() + outgoing.capacity()
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.session.incoming.len() > INCOMPLETE_BYTES_MAX {
            let why = "a TLS message is longer than 64 KB";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why)));
        }
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        let mut received = ReadBuf::uninit(&mut room);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut received))?;
        if received.filled().is_empty() {
            let why = "the client closed the connection without a TLS close_notify";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, why)));
        }
        self.session.incoming.extend_from_slice(received.filled());
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outgoing = &mut self.session.outgoing;
        while !outgoing.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, outgoing))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(outgoing.drain(..written)),
            }
        }
        outgoing.shrink_to_fit();
        Pin::new(&mut self.socket).poll_flush(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            // Checked for each read, because a client can send records without data.
            if turns::is_over() {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if !self.session.data.is_empty() || self.session.is_ended {
                break;
            }
            if let Err(error) = self.session.check() {
                // The client gets the alert only if the socket has room for it.
                let _ = self.poll_send(cx);
                return Poll::Ready(Err(error));
            }
            ready!(self.poll_receive(cx))?;
            self.session.process(|_, _| ());
            if !self.session.data.is_empty() {
                break;
            }
        }
        let data = &mut self.session.data;
        let length = data.len().min(buffer.remaining());
        buffer.put_slice(&data.make_contiguous()[..length]);
        data.drain(..length);
        if data.is_empty() {
            data.shrink_to_fit();
        }
        turns::note_received(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.session.outgoing.len() >= WRITE_BYTES {
            ready!(self.poll_send(cx))?;
        }
        let record_data = self.record_data;
        let written = self
            .session
            .process(|traffic, outgoing| write_records(traffic, outgoing, parts, record_data));
        self.session.check()?;
        let written = written.flatten().ok_or(io::ErrorKind::BrokenPipe)?;
        // The next write or flush sends the rest.
        let _ = self.poll_send(cx)?;
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // rustls sends this alert only once.
        self.session.process(|mut traffic, outgoing| {
            append_encrypted(outgoing, |room| traffic.queue_close_notify(room))
        });
        ready!(self.poll_send(cx))?;
        match ready!(Pin::new(&mut self.socket).poll_shutdown(cx)) {
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            other => Poll::Ready(other),
        }
    }
}

/// Appends records until there are [`WRITE_BYTES`], and returns the bytes of their data. Small parts share one record.
fn write_records(
    mut traffic: Traffic<'_>,
    outgoing: &mut Vec<u8>,
    parts: &[IoSlice<'_>],
    record_data: usize,
) -> Option<usize> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    if parts.len() > 1 && length <= record_data {
        let joined = parts.iter().map(|part| &**part).collect::<Vec<_>>().concat();
        return write_records(traffic, outgoing, &[IoSlice::new(&joined)], record_data);
    }
    let records = length.min(WRITE_BYTES.saturating_sub(outgoing.len())).div_ceil(record_data);
    outgoing.reserve_exact(records * (record_data.min(length) + RECORD_OVERHEAD));
    let mut written = 0;
    for data in parts.iter().flat_map(|part| part.chunks(record_data)) {
        append_encrypted(outgoing, |room| traffic.encrypt(data, room))?;
        written += data.len();
        if outgoing.len() >= WRITE_BYTES {
            break;
        }
    }
    Some(written)
}
