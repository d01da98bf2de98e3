//! Counts bodies of requests and responses as memory of the connection.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, SizeHint};
use ironhub_domain::limits::BULK_JSON_BYTES_MAX;

use super::body::JSON_BODY_BYTES_MAX;
use crate::net::Login;
use crate::net::admission::Held;

/// Smaller parts of a response are not counted, because a connection can have only a few of them.
const SMALL_BYTES: usize = 8 * 1024;

/// The body of a request, which is collected in memory. Received bytes count until the request has ended.
pub(super) struct Received<B> {
    body: B,
    received: usize,
    held: Held,
}

impl<B: Body> Received<B> {
    pub(super) fn new(body: B, login: &Login) -> Self {
        // HTTP/2 receives this much before the request reads it.
        let early = body.size_hint().upper().unwrap_or(u64::MAX).min(JSON_BODY_BYTES_MAX as u64);
        Self { body, received: 0, held: login.hold(early as usize) }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Received<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame {
            self.received += frame.data_ref().map_or(0, Bytes::len);
            // More than the largest body is only read to be discarded.
            let more = self.received.min(BULK_JSON_BYTES_MAX).saturating_sub(self.held.bytes());
            self.held.add(more);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a response. Each part counts until it was sent.
pub(super) struct Sent<B> {
    body: B,
    login: Login,
    /// Counts a response that is in memory as a whole. An HTTP/2 client can delay its first part.
    waiting: Option<Held>,
}

impl<R> Sent<Either<Full<Bytes>, R>> {
    pub(super) fn new(body: Either<Full<Bytes>, R>, login: Login) -> Self {
        let length = match &body {
            Either::Left(whole) => whole.size_hint().lower() as usize,
            Either::Right(_) => 0,
        };
        let waiting = (length > SMALL_BYTES).then(|| login.hold(length));
        Self { body, login, waiting }
    }
}

struct HeldBytes {
    bytes: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Sent<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        let frame = frame.map_ok(|frame| frame.map_data(|bytes| hold(bytes, &self.login)));
        if frame.is_ready() {
            self.waiting = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Counts large data as memory of the connection until it is dropped.
fn hold(bytes: Bytes, login: &Login) -> Bytes {
    match bytes.len() {
        0..=SMALL_BYTES => bytes,
        length => Bytes::from_owner(HeldBytes { bytes, _held: login.hold(length) }),
    }
}
