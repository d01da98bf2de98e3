//! Messages and reported properties that the client has published and that are not stored yet, in order.
//!
//! PUBACKs must have the same order as the PUBLISH packets (MQTT 3.1.1 4.6), so only the oldest entry is polled.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Instant;

use ironhub_domain::HubError;
use ironhub_wire::mqtt::packet::Ack;
use tokio::sync::oneshot;

use super::metrics;
use super::write_buffer::WriteBuffer;
use crate::frontends::session::{BATCHES_MAX, poll_reply};
use crate::router::request::D2cReply;

/// Size of the messages in flight, by their `footprint`, at which the connection stops reading. At least one message always
/// fits.
const BYTES_MAX: usize = 512 * 1024;

/// Capacity that empty queues keep. More is freed, because the connection may be idle for hours.
const KEPT_ENTRIES: usize = 4;

struct Batch {
    reply: oneshot::Receiver<D2cReply>,
    acknowledge: usize,
    bytes: usize,
    since: Instant,
}

/// A request that is acknowledged when its effect is stored, or when the client has received an error.
pub(super) struct RequestAck {
    pub(super) reply: oneshot::Receiver<D2cReply>,
    /// Number of PUBACKs to send then: its own, and those of the following messages in the same read.
    pub(super) acknowledge: usize,
}

#[derive(Default)]
pub(super) struct PendingAcks {
    batches: VecDeque<Batch>,
    /// Includes those of the next batch.
    acks: VecDeque<Ack>,
    bytes: usize,
}

impl PendingAcks {
    /// Adds a packet that waits for the next batch.
    pub(super) fn add_ack(&mut self, ack: Ack) {
        self.acks.push_back(ack);
    }

    /// Adds a batch that was sent to the device actor. It acknowledges the last `acknowledge` packet ids.
    pub(super) fn push(
        &mut self,
        reply: oneshot::Receiver<D2cReply>,
        acknowledge: usize,
        bytes: usize,
    ) {
        self.bytes += bytes;
        self.batches.push_back(Batch { reply, acknowledge, bytes, since: Instant::now() });
    }

    /// Adds PUBACKs that wait only for earlier ones.
    pub(super) fn push_done(&mut self, acknowledge: usize) {
        let (done, reply) = oneshot::channel();
        // Cannot fail, because the receiver still exists.
        let _ = done.send(Ok(()));
        self.push(reply, acknowledge, 0);
    }

    /// Adds requests that are not part of a batch.
    pub(super) fn push_requests(&mut self, requests: Vec<RequestAck>) {
        for RequestAck { reply, acknowledge } in requests {
            self.push(reply, acknowledge, 0);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        BATCHES_MAX <= self.batches.len() || BYTES_MAX <= self.bytes
    }

    /// Bytes of the messages in flight.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Writes the PUBACKs of all stored batches, in order. The task is woken when the next batch is stored. An error
    /// means that a batch was not stored. All later entries are then discarded without a PUBACK.
    pub(super) fn settle(
        &mut self,
        cx: &mut Context<'_>,
        write_buffer: &mut WriteBuffer,
    ) -> Result<(), HubError> {
        while let Some(batch) = self.batches.front_mut() {
            let Poll::Ready(reply) = poll_reply(&mut batch.reply, cx) else { return Ok(()) };
            if let Err(error) = reply {
                *self = Self::default();
                return Err(error);
            }
            metrics::record_ack_time(batch.since.elapsed());
            let acknowledge = batch.acknowledge;
            self.bytes -= batch.bytes;
            self.batches.pop_front();
            if 0 < acknowledge {
                let (encoder, out) = (write_buffer.encoder(), write_buffer.end());
                self.acks
                    .drain(..acknowledge.min(self.acks.len()))
                    .for_each(|ack| encoder.ack(out, ack));
            }
        }
        if KEPT_ENTRIES < self.acks.capacity() && self.acks.is_empty() {
            self.acks = VecDeque::new();
        }
        if KEPT_ENTRIES < self.batches.capacity() {
            self.batches = VecDeque::new();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use ironhub_wire::mqtt::packet::{AckKind, PacketId};

    use super::*;

    /// `send 1 2 -> a` sends a batch with packet ids 1 and 2; `ok a` and `fail a` complete it. The result is the list
    /// of acknowledged packet ids after each step.
    fn check(script: &str, expected: &str) {
        let mut pending_acks = PendingAcks::default();
        let mut replies = std::collections::BTreeMap::new();
        let mut shown = Vec::new();
        for line in script.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                ["send", ref ids @ .., "->", name] => {
                    for id in ids {
                        pending_acks.add_ack(AckKind::Puback.of(id.parse().unwrap()));
                    }
                    let (sender, receiver) = oneshot::channel();
                    pending_acks.push(receiver, ids.len(), 100);
                    replies.insert(name, sender);
                }
                ["ok", name] => replies.remove(name).unwrap().send(Ok(())).unwrap(),
                ["fail", name] => {
                    replies.remove(name).unwrap().send(Err(HubError::StorageFull)).unwrap()
                }
                ["lose", name] => drop(replies.remove(name)),
                _ => panic!("{line}"),
            }
            let mut write_buffer = WriteBuffer::default();
            let settled =
                pending_acks.settle(&mut Context::from_waker(Waker::noop()), &mut write_buffer);
            let acknowledged: Vec<_> =
                write_buffer.end().chunks(4).map(|packet| packet[3].to_string()).collect();
            write_buffer.end().clear();
            let error = settled.err().map_or(String::new(), |error| format!(" {error:?}"));
            shown.push(format!("[{}]{error}", acknowledged.join(" ")));
        }
        assert_eq!(shown.join(" "), expected, "{script}");
        assert_eq!(pending_acks.bytes, 100 * pending_acks.batches.len());
    }

    #[test]
    fn pubacks_have_the_order_of_the_publish_packets() {
        check("send 1 2 -> a\nok a", "[] [1 2]");
        check("send 1 -> a\nsend 2 3 -> b\nok b\nok a", "[] [] [] [1 2 3]");
        check("send 1 -> a\nsend -> b\nsend 2 -> c\nok c\nok a\nok b", "[] [] [] [] [1] [2]");
    }

    #[test]
    fn requests_are_acknowledged_in_order() {
        let mut pending_acks = PendingAcks::default();
        let mut batch = crate::frontends::mqtt::packets::Batch::default();
        let (patched, reply) = oneshot::channel();
        for (id, reply) in [(1, None), (2, Some(reply)), (3, None)] {
            pending_acks.add_ack(AckKind::Puback.of(PacketId::new(id).unwrap()));
            batch.add_ack(reply);
        }
        let (stored, reply) = oneshot::channel();
        pending_acks.push(reply, batch.acknowledge, 0);
        pending_acks.push_requests(batch.requests);
        let acknowledged = |pending_acks: &mut PendingAcks| {
            let mut write_buffer = WriteBuffer::default();
            pending_acks
                .settle(&mut Context::from_waker(Waker::noop()), &mut write_buffer)
                .unwrap();
            let ids: Vec<u8> = write_buffer.end().chunks(4).map(|packet| packet[3]).collect();
            write_buffer.end().clear();
            ids
        };
        patched.send(Ok(())).unwrap();
        assert_eq!(acknowledged(&mut pending_acks), [0; 0]);
        stored.send(Ok(())).unwrap();
        assert_eq!(acknowledged(&mut pending_acks), [1, 2, 3]);
        assert!(pending_acks.is_empty());
    }

    #[test]
    fn does_not_acknowledge_batches_that_were_not_stored() {
        check("send 1 -> a\nsend 2 -> b\nfail b\nok a", "[] [] [] [1] StorageFull");
        check("send 1 -> a\nlose a", "[] [] ShuttingDown");
    }

    #[test]
    fn limits_the_number_and_size_of_batches() {
        let push = |pending_acks: &mut PendingAcks, bytes| {
            pending_acks.push(oneshot::channel().1, 1, bytes)
        };
        let mut pending_acks = PendingAcks::default();
        for _ in 0..BATCHES_MAX {
            assert!(!pending_acks.is_full());
            push(&mut pending_acks, 1);
        }
        assert!(pending_acks.is_full());
        let mut pending_acks = PendingAcks::default();
        push(&mut pending_acks, BYTES_MAX);
        assert!(pending_acks.is_full());
    }
}
