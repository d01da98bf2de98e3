//! Publishes the messages of a device, reads acknowledgements and measures latencies.
//!
//! Allocates no memory per message. A batch of PUBLISH packets with different payloads is encoded once. To send
//! messages, the publisher only overwrites their packet identifiers, and writes as many of them as possible with one
//! call.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use rumqttc::{Packet, PubAck};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::controller::Controller;
use crate::mqtt::{self, MqttError, Qos};
use crate::session::{Transport, io_kind};

/// Size of the encoded messages per device. A larger message is a batch of its own.
const BATCH_BYTES: usize = 32 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    #[error("closed by the broker")]
    Closed,
    #[error("{}", io_kind(.0))]
    Io(#[from] io::Error),
    #[error("mqtt: {0}")]
    Mqtt(#[from] MqttError),
    #[error("puback for a packet identifier that is not in flight")]
    UnexpectedPuback,
}

/// Unacknowledged messages. Uses the packet identifiers `1..=window`.
pub struct InFlight {
    /// The send time of the message with each identifier; `None` if the identifier is free.
    sent_at: Vec<Option<u64>>,
    free: VecDeque<u16>,
}

impl InFlight {
    pub fn new(window: u16) -> Self {
        Self { sent_at: vec![None; usize::from(window)], free: (1..=window).collect() }
    }

    pub fn free_count(&self) -> usize {
        self.free.len()
    }

    pub fn count(&self) -> usize {
        self.sent_at.len() - self.free.len()
    }

    /// Returns a packet identifier for a new message. `None` if all are in use.
    pub fn add(&mut self, sent_at: u64) -> Option<u16> {
        let id = self.free.pop_front()?;
        self.sent_at[usize::from(id) - 1] = Some(sent_at);
        Some(id)
    }

    /// Frees an acknowledged identifier and returns the send time. `None` if it is not in use.
    pub fn remove(&mut self, id: u16) -> Option<u64> {
        let slot = self.sent_at.get_mut(usize::from(id).checked_sub(1)?)?;
        let sent_at = slot.take()?;
        self.free.push_back(id);
        Some(sent_at)
    }
}

/// Encoded PUBLISH packets.
pub struct Batch {
    bytes: Vec<u8>,
    /// Size of each packet.
    packet_bytes: usize,
    packet_id_at: Option<usize>,
    /// Bytes that are ready to be written.
    filled: usize,
    written: usize,
}

impl Batch {
    /// Encodes as many packets as [`BATCH_BYTES`] and `window` allow. The payloads have `size` random bytes, so that
    /// the broker cannot compress them.
    pub fn new(
        topic: &str,
        size: usize,
        qos: Qos,
        window: u16,
        seed: u64,
    ) -> Result<Self, MqttError> {
        let mut random = RandomBytes(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let mut payload = vec![0; size];
        random.fill(&mut payload);
        let first = mqtt::publish(topic, &payload, qos)?;
        let packet_bytes = first.bytes.len();
        let copies = (BATCH_BYTES / packet_bytes).clamp(1, usize::from(window.max(1)));
        let mut bytes = Vec::with_capacity(packet_bytes * copies);
        for _ in 0..copies {
            bytes.extend_from_slice(&first.bytes);
            let end = bytes.len();
            random.fill(&mut bytes[end - size..]);
        }
        Ok(Self { bytes, packet_bytes, packet_id_at: first.packet_id_at, filled: 0, written: 0 })
    }

    fn copies(&self) -> usize {
        self.bytes.len() / self.packet_bytes
    }

    fn is_written(&self) -> bool {
        self.written == self.filled
    }

    /// Number of messages since the last refill.
    fn messages(&self) -> u64 {
        (self.filled / self.packet_bytes) as u64
    }

    fn push(&mut self, id: u16) {
        if let Some(at) = self.packet_id_at {
            let at = self.filled + at;
            self.bytes[at..at + 2].copy_from_slice(&id.to_be_bytes());
        }
        self.filled += self.packet_bytes;
    }
}

/// A xorshift generator. It is fast, and its output cannot be compressed.
pub struct RandomBytes(pub u64);

impl RandomBytes {
    pub fn fill(&mut self, out: &mut [u8]) {
        for chunk in out.chunks_mut(8) {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            chunk.copy_from_slice(&self.0.to_le_bytes()[..chunk.len()]);
        }
    }
}

/// The state of a device, which it keeps when it reconnects.
pub struct DeviceState {
    /// Identifies the device in the [`Controller`].
    pub slot: usize,
    /// Messages that the device has taken to send.
    pub taken: u64,
    /// Messages that the device may still send.
    pub quota: u64,
}

pub struct Publisher<'a> {
    stream: &'a mut Transport,
    controller: Rc<Controller>,
    state: &'a mut DeviceState,
    batch: &'a mut Batch,
    in_flight: InFlight,
    /// The start of an incomplete packet.
    input: BytesMut,
    unflushed: bool,
}

impl<'a> Publisher<'a> {
    /// `window` is the maximum number of unacknowledged messages.
    pub fn new(
        stream: &'a mut Transport,
        controller: Rc<Controller>,
        state: &'a mut DeviceState,
        batch: &'a mut Batch,
        window: u16,
    ) -> Self {
        (batch.filled, batch.written) = (0, 0);
        let in_flight = InFlight::new(window);
        Self {
            stream,
            controller,
            state,
            batch,
            in_flight,
            input: BytesMut::new(),
            unflushed: false,
        }
    }

    /// Publishes until the quota is used up, the controller stops, or the connection fails. Counts unacknowledged
    /// messages as errors.
    pub async fn run(mut self) -> Result<(), PublishError> {
        let result = poll_fn(|cx| self.poll_run(cx)).await;
        let lost = self.in_flight.count() as u64;
        self.controller.count_errors("message sent and not acknowledged".to_owned(), lost);
        result
    }

    fn poll_run(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PublishError>> {
        // This also registers the waker for ticks and stops.
        ready!(self.controller.poll_started(self.state.slot, cx));
        loop {
            let read = self.poll_acks(cx)?.is_ready();
            if self.batch.is_written() {
                self.refill();
            }
            let written = self.poll_batch(cx)?.is_ready();
            if self.is_done() {
                return Poll::Ready(Ok(()));
            }
            if !read && !written {
                return Poll::Pending;
            }
        }
    }

    fn is_done(&self) -> bool {
        if self.controller.is_abandoned() {
            return true;
        }
        let stopped = self.controller.is_stopping()
            && self.controller.allowed_messages(self.state.slot, self.state.taken) == 0;
        (stopped || self.state.quota == 0)
            && self.batch.is_written()
            && !self.unflushed
            && self.in_flight.count() == 0
    }

    /// Ready after it has read input.
    fn poll_acks(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PublishError>> {
        let controller = self.controller.clone();
        let mut read_buffer = controller.read_buffer.borrow_mut();
        let mut buffer = ReadBuf::new(&mut read_buffer);
        ready!(Pin::new(&mut *self.stream).poll_read(cx, &mut buffer))?;
        let bytes = buffer.filled();
        if bytes.is_empty() {
            return Poll::Ready(Err(PublishError::Closed));
        }
        let now = controller.now();
        // Consecutive messages often have the same send time. Their latencies are recorded together.
        let mut run_sent_at = 0;
        let mut run = 0;
        let mut total = 0;
        self.input.extend_from_slice(bytes);
        let fed = loop {
            let sent_at = match mqtt::read(&mut self.input) {
                Ok(Some(Packet::PubAck(PubAck { pkid }))) => self.in_flight.remove(pkid),
                Ok(Some(_)) => break Err(MqttError::Unexpected.into()),
                Ok(None) => break Ok(()),
                Err(error) => break Err(error.into()),
            };
            let Some(sent_at) = sent_at else { break Err(PublishError::UnexpectedPuback) };
            if sent_at != run_sent_at {
                controller.record_latency(run_sent_at, now, run);
                (run_sent_at, run) = (sent_at, 0);
            }
            run += 1;
            total += 1;
        };
        controller.record_latency(run_sent_at, now, run);
        controller.count_finished(now, total);
        Poll::Ready(fed)
    }

    /// Prepares the messages that may be sent now.
    fn refill(&mut self) {
        let acknowledged = self.batch.packet_id_at.is_some();
        let room = if acknowledged { self.in_flight.free_count() } else { usize::MAX };
        let allowed = self.controller.allowed_messages(self.state.slot, self.state.taken);
        let count = allowed.min(self.state.quota).min(room.min(self.batch.copies()) as u64);
        if count == 0 {
            return;
        }
        (self.batch.filled, self.batch.written) = (0, 0);
        let now = self.controller.now();
        for index in self.state.taken..self.state.taken + count {
            let sent_at = self.controller.send_time(self.state.slot, index, now);
            let id = if acknowledged { self.in_flight.add(sent_at) } else { Some(0) };
            // `count` is at most the number of free identifiers.
            let Some(id) = id else { break };
            self.batch.push(id);
        }
        self.state.taken += count;
        self.state.quota -= count;
        self.controller.count_taken(count);
    }

    /// Ready after it has written output.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PublishError>> {
        let mut stream = Pin::new(&mut *self.stream);
        if !self.batch.is_written() {
            let rest = &self.batch.bytes[self.batch.written..self.batch.filled];
            let written = ready!(stream.as_mut().poll_write(cx, rest))?;
            if written == 0 {
                return Poll::Ready(Err(PublishError::Closed));
            }
            self.batch.written += written;
            self.unflushed = true;
            if self.batch.is_written() && self.batch.packet_id_at.is_none() {
                self.controller.count_finished(self.controller.now(), self.batch.messages());
            }
            // TLS buffers records if the socket is full. Plain TCP needs no flush.
            if stream.poll_flush(cx)?.is_ready() {
                self.unflushed = false;
            }
            return Poll::Ready(Ok(()));
        }
        if self.unflushed {
            ready!(stream.poll_flush(cx))?;
            self.unflushed = false;
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_pubacks_in_any_order_but_only_once() {
        let mut in_flight = InFlight::new(3);
        assert_eq!([10, 20, 30].map(|at| in_flight.add(at)), [Some(1), Some(2), Some(3)]);
        assert_eq!(in_flight.add(40), None);
        assert_eq!(in_flight.remove(2), Some(20));
        assert_eq!(in_flight.remove(2), None, "acknowledged twice");
        assert_eq!((in_flight.remove(0), in_flight.remove(4)), (None, None));
        assert_eq!(in_flight.count(), 2);
        assert_eq!(in_flight.add(40), Some(2));
        assert_eq!([1, 3, 2].map(|id| in_flight.remove(id)), [Some(10), Some(30), Some(40)]);
        assert_eq!((in_flight.free_count(), in_flight.count()), (3, 0));
    }

    #[test]
    fn packets_of_a_batch_have_different_identifiers_and_payloads() {
        let mut batch = Batch::new("t", 100, Qos::AtLeastOnce, 4, 1).unwrap();
        assert_eq!(batch.copies(), 4);
        for id in [7, 8, 9] {
            batch.push(id);
        }
        let mut rest = BytesMut::from(&batch.bytes[..batch.filled]);
        let mut ids = vec![];
        let mut payloads = vec![];
        while let Some(Packet::Publish(message)) = mqtt::read(&mut rest).unwrap() {
            ids.push(message.pkid);
            payloads.push(message.payload);
        }
        assert_eq!(ids, [7, 8, 9]);
        assert!(payloads[0] != payloads[1] && payloads[1] != payloads[2]);
        assert_eq!(batch.messages(), 3);
    }

    #[test]
    fn limits_the_size_of_a_batch() {
        let copies =
            |size, window| Batch::new("t", size, Qos::AtLeastOnce, window, 1).unwrap().copies();
        assert_eq!(copies(1_024, 1_000), BATCH_BYTES / (1_024 + 8));
        assert_eq!(copies(262_144, 1_000), 1);
        assert_eq!(copies(0, 2), 2);
    }
}
