//! Writes packets without a buffer for each connection. The output uses a buffer of the thread, which is returned when
//! everything is written.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use ironhub_domain::topics::TopicMessage;
use ironhub_wire::mqtt::encode::{Encoder, Outgoing, PublishTooLarge};
use ironhub_wire::mqtt::packet::Ack;
use tokio::io::AsyncWrite;
use tokio::time::Instant;

/// Output size at which the connection stops reading.
pub(super) const WAITING_BYTES_MAX: usize = 16 * 1024;

/// Larger buffers are freed instead of reused.
const LENT_BYTES_MAX: usize = 64 * 1024;

const RECOUNT_EVERY: Duration = Duration::from_secs(1);

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Selects the payload or the properties of a message.
type Field = fn(&TopicMessage) -> &[u8];

struct SharedField(Arc<TopicMessage>, Field);

impl AsRef<[u8]> for SharedField {
    fn as_ref(&self) -> &[u8] {
        self.1(&self.0)
    }
}

/// The output up to the end of a large message, of which thousands of subscribers must not each have a copy.
#[derive(Default)]
struct LargeOutput {
    parts: VecDeque<Bytes>,
    copied_bytes: usize,
    /// These count in equal parts for those who hold the message.
    shared_bytes: usize,
    message: Weak<TopicMessage>,
}

/// The output that is not written yet.
#[derive(Default)]
pub(super) struct WriteBuffer {
    encoder: Encoder,
    /// Precedes the buffer.
    large: Option<Box<LargeOutput>>,
    buffer: Vec<u8>,
    written: u32,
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

    #[inline]
    pub(super) fn append_shared(&mut self, message: &Arc<TopicMessage>, field: Field) {
        if field(message).len() < WAITING_BYTES_MAX || self.closed {
            return self.end().extend_from_slice(field(message));
        }
        let earlier = Bytes::copy_from_slice(self.unwritten());
        self.give_back();
        let large = self.large.get_or_insert_default();
        large.copied_bytes += earlier.len();
        large.shared_bytes += message.size();
        large.message = Arc::downgrade(message);
        large.parts.extend(Some(earlier).filter(|earlier| !earlier.is_empty()));
        large.parts.push_back(Bytes::from_owner(SharedField(message.clone(), field)));
    }

    fn unwritten(&self) -> &[u8] {
        &self.buffer[self.written as usize..]
    }

    /// The memory of the output that waits.
    pub(super) fn bytes(&self) -> usize {
        self.buffer.len()
            + self.large.as_ref().map_or(0, |large| {
                large.copied_bytes + large.shared_bytes / large.message.strong_count().max(1)
            })
    }

    /// When [`Self::bytes`] must be read again, because it grows when other subscribers have got a large message.
    pub(super) fn recount_at(&self) -> Option<Instant> {
        self.large.as_ref().map(|_| Instant::now() + RECOUNT_EVERY)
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
        self.large.is_some() || WAITING_BYTES_MAX <= self.unwritten().len()
    }

    /// Whether the stream has sent all data.
    pub(super) fn is_flushed(&self) -> bool {
        self.large.is_none() && self.unwritten().is_empty() && !self.unflushed && !self.closed
    }

    pub(super) fn stalled_since(&self) -> Option<Instant> {
        self.stalled_since
    }

    /// Discards all current and future output.
    pub(super) fn close(&mut self) {
        (self.closed, self.large) = (true, None);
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
        while self.large.is_some() || !self.unwritten().is_empty() {
            let next = self.large.as_ref().map_or(self.unwritten(), |large| &large.parts[0]);
            match Pin::new(&mut *stream).poll_write(cx, next) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(count)) => {
                    self.advance(count);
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

    fn advance(&mut self, count: usize) {
        if let Some(large) = &mut self.large {
            large.parts[0].advance(count);
            large.parts.pop_front_if(|first| first.is_empty());
            self.large.take_if(|large| large.parts.is_empty());
        } else {
            self.written += count as u32;
        }
    }

    fn pending(&mut self, took: bool) -> Poll<io::Result<()>> {
        // A slow client may never take everything, and its buffer must not grow meanwhile.
        if self.written as usize > self.buffer.len() / 2 {
            self.buffer.drain(..std::mem::take(&mut self.written) as usize);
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
    async fn writes_a_large_message_in_its_place_without_a_copy() {
        let (mut client, mut server) = tokio::io::duplex(1000);
        let (properties, payload) = (vec![2; 20_000].into(), vec![3; 30_000].into());
        let message = Arc::new(TopicMessage { properties, payload, ..TopicMessage::default() });
        let mut write_buffer = WriteBuffer::default();
        write_buffer.end().push(1);
        write_buffer.append_shared(&message, |message| &message.properties);
        write_buffer.append_shared(&message, |message| &message.payload);
        write_buffer.end().push(4);
        assert!(write_buffer.is_full() && write_buffer.buffer == [4]);
        let others = vec![message.clone(); 100];
        let shared = write_buffer.bytes();
        drop(others);
        assert!(shared < 1000 && write_buffer.bytes() > 30_000);
        let mut received = vec![0; 50_002];
        tokio::try_join!(
            client.read_exact(&mut received),
            poll_fn(|cx| write_buffer.poll_write(&mut server, cx))
        )
        .unwrap();
        assert!(received == [&[1], &message.properties[..], &message.payload, &[4]].concat());
        assert!(write_buffer.is_flushed() && Arc::strong_count(&message) == 1);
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
