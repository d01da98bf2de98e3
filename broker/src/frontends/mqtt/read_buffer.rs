//! Reads packets without a buffer for each connection.
//!
//! All connections of a thread read into a shared arena. The data is split off without a copy, and message bodies keep
//! their part of the arena in memory until they are stored. Only the beginning of an incomplete packet is copied to a
//! buffer of the connection. This buffer grows with the received data, not with the announced packet size.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes, BytesMut};
use ironhub_wire::mqtt::framer::packet_size;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum size of a read.
pub(super) const READ_BYTES_MAX: usize = 32 * 1024;

/// Size of the arena. It is enough for several reads, but small, because an unfinished message body keeps the whole
/// arena in memory.
const ARENA_BYTES: usize = 4 * READ_BYTES_MAX;

thread_local! {
    static ARENA: RefCell<BytesMut> = RefCell::new(BytesMut::new());
}

/// The beginning of an incomplete packet, or nothing.
#[derive(Default)]
pub(super) struct ReadBuffer {
    partial: BytesMut,
    /// Size at which `partial` is parsed again.
    wanted: usize,
}

impl ReadBuffer {
    /// Returns the received data, beginning with the first byte of a packet. Empty at the end of the stream.
    pub(super) fn poll_read<S>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Bytes>>
    where
        S: AsyncRead + Unpin,
    {
        if self.partial.is_empty() {
            return ARENA.with_borrow_mut(|arena| {
                make_room(arena);
                ready!(poll_read_into(stream, cx, arena, READ_BYTES_MAX))?;
                Poll::Ready(Ok(arena.split().freeze()))
            });
        }
        while self.partial.len() < self.wanted {
            let missing = self.wanted - self.partial.len();
            // At most doubles the buffer, so that a client cannot reserve memory by announcing a large packet.
            self.partial.reserve(missing.min(self.partial.len().max(READ_BYTES_MAX)));
            // The start of the next packet would keep all further reads in this small buffer.
            if ready!(poll_read_into(stream, cx, &mut self.partial, missing.min(READ_BYTES_MAX)))?
                == 0
            {
                return Poll::Ready(Ok(Bytes::new()));
            }
        }
        Poll::Ready(Ok(std::mem::take(&mut self.partial).freeze()))
    }

    /// Bytes of an incomplete packet.
    pub(super) fn len(&self) -> usize {
        self.partial.len()
    }

    /// Keeps the data after the last processed packet. `limit` is the maximum size of a packet.
    pub(super) fn keep(&mut self, rest: &[u8], limit: usize) {
        self.wanted = match packet_size(rest, limit) {
            Ok(Some(size)) => size,
            Ok(None) => rest.len() + 1,
            // The next call of `next_frame` reports the error.
            Err(_) => 0,
        };
        self.partial.extend_from_slice(rest);
    }
}

fn make_room(arena: &mut BytesMut) {
    if arena.capacity() - arena.len() < READ_BYTES_MAX && !arena.try_reclaim(READ_BYTES_MAX) {
        *arena = BytesMut::with_capacity(ARENA_BYTES);
    }
}

fn poll_read_into<S>(
    stream: &mut S,
    cx: &mut Context<'_>,
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Poll<io::Result<usize>>
where
    S: AsyncRead + Unpin,
{
    let room = buffer.capacity() - buffer.len();
    let mut limited = buffer.limit(room.min(bytes_max));
    pin!(stream.read_buf(&mut limited)).poll(cx)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use ironhub_wire::mqtt::encode::{Encoder, Outgoing};
    use ironhub_wire::mqtt::framer::next_frame;
    use ironhub_wire::mqtt::packet::Delivery;
    use tokio::io::AsyncWriteExt;

    use super::*;

    const LIMIT: usize = 300_000;

    /// Encodes PUBLISH packets with bodies of these lengths.
    fn packets(lengths: &[usize]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (index, length) in lengths.iter().enumerate() {
            let topic = format!("t{}", index % 10);
            let payload = vec![index as u8; *length];
            let publish = Outgoing::new(&topic, Delivery::AtMostOnce, &payload);
            Encoder::default().publish(&mut bytes, publish).unwrap();
        }
        bytes
    }

    /// Returns the number of reads.
    async fn check(lengths: &[usize], piece: usize) -> usize {
        let (mut client, mut server) = tokio::io::duplex(100_000);
        let bytes = packets(lengths);
        let sent = bytes.clone();
        let writer = tokio::spawn(async move {
            for piece in sent.chunks(piece) {
                client.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
        });
        let mut read_buffer = ReadBuffer::default();
        let (mut bodies, mut reads) = (Vec::new(), 0);
        loop {
            reads += 1;
            let mut input = poll_fn(|cx| read_buffer.poll_read(&mut server, cx)).await.unwrap();
            if input.is_empty() {
                break;
            }
            while let Some(frame) = next_frame(&mut input, LIMIT).unwrap() {
                bodies.push(frame.body.len());
            }
            read_buffer.keep(&input, LIMIT);
        }
        writer.await.unwrap();
        let expected: Vec<usize> = lengths.iter().map(|length| length + 4).collect();
        assert_eq!(bodies, expected, "pieces of {piece}");
        assert_eq!(read_buffer.partial.capacity(), 0, "an idle connection has no buffer");
        reads
    }

    #[tokio::test]
    async fn a_backlog_of_small_packets_takes_few_reads() {
        for length in 0..20 {
            let reads = check(&[length; 10_000], 1_000_000).await;
            assert!(reads < 50, "{reads} reads for bodies of {length} bytes");
        }
    }

    #[tokio::test]
    async fn reassembles_packets_from_pieces_of_any_size() {
        for piece in [1, 7, 4096] {
            check(&[0, 10, 300, 0, 5], piece).await;
        }
        for piece in [1000, 33_000, 1_000_000] {
            check(&[262_144, 1, 100_000, 0], piece).await;
        }
    }

    #[tokio::test]
    async fn announcing_a_large_packet_reserves_little_memory() {
        let (mut client, mut server) = tokio::io::duplex(100);
        client.write_all(&packets(&[262_144])[..10]).await.unwrap();
        let mut read_buffer = ReadBuffer::default();
        let input = poll_fn(|cx| read_buffer.poll_read(&mut server, cx)).await.unwrap();
        read_buffer.keep(&input, LIMIT);
        let read =
            poll_fn(|cx| Poll::Ready(read_buffer.poll_read(&mut server, cx).is_pending())).await;
        assert!(read);
        assert!(
            read_buffer.partial.capacity() <= 2 * READ_BYTES_MAX,
            "{}",
            read_buffer.partial.capacity()
        );
    }
}
