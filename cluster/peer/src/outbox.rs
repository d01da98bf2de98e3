//! Raft messages that wait for a connection to a peer.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::Stream;
use futures_util::stream::unfold;
use ironhub_cluster::partition::{Envelope, PeerMessage, Sender};
use ironhub_proto as proto;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::{ENVELOPE_BYTES_FULL, MESSAGE_OVERHEAD};
use crate::metrics::LaneMetrics;

/// The messages of one lane to one peer. Accepts messages only while there is a connection: older ones would be of no
/// use to Raft.
pub(crate) struct Outbox {
    bytes_max: usize,
    waiting: Mutex<Waiting>,
    metrics: LaneMetrics,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<PeerMessage>,
    bytes: usize,
    /// The envelope header of the last message, which is sent with all queued messages.
    sender: Option<Sender>,
    /// Wakes the stream of the current connection. `None` without a connection.
    connection: Option<Arc<Notify>>,
}

fn cost(message: &PeerMessage) -> usize {
    message.payload.len() + MESSAGE_OVERHEAD
}

impl Outbox {
    pub(crate) fn new(bytes_max: usize, metrics: LaneMetrics) -> Self {
        Self { bytes_max, waiting: Mutex::default(), metrics }
    }

    /// Queues messages. Returns how many were dropped, because there is no connection or the queue is full.
    pub(crate) fn push(
        &self,
        sender: Sender,
        messages: impl Iterator<Item = PeerMessage>,
    ) -> usize {
        let mut waiting = self.waiting.lock();
        let Waiting { messages: queue, bytes, connection, .. } = &mut *waiting;
        let mut dropped = 0;
        for message in messages {
            let cost = cost(&message);
            if connection.is_none() || *bytes + cost > self.bytes_max {
                dropped += 1;
            } else {
                *bytes += cost;
                queue.push_back(message);
            }
        }
        waiting.sender = Some(sender);
        if let Some(connection) = &waiting.connection {
            connection.notify_one();
        }
        drop(waiting);
        if dropped > 0 {
            self.metrics.count_dropped(dropped);
        }
        dropped
    }

    /// Begins a connection: from now on messages are accepted, and the stream yields them.
    pub(crate) fn connect(self: Arc<Self>) -> impl Stream<Item = proto::Envelope> + Send + 'static {
        let connection = Arc::new(Notify::new());
        self.waiting.lock().connection = Some(Arc::clone(&connection));
        self.metrics.set_connected(true);
        unfold((self, connection), async |(outbox, connection)| {
            let envelope = outbox.next(&connection).await?;
            Some((envelope, (outbox, connection)))
        })
    }

    /// Ends the connection and drops the queued messages.
    pub(crate) fn disconnect(&self) {
        let left = std::mem::take(&mut *self.waiting.lock());
        if let Some(connection) = left.connection {
            connection.notify_one();
        }
        self.metrics.set_connected(false);
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.waiting.lock().connection.is_some()
    }

    /// The next messages in one envelope. `None` when the connection has ended.
    async fn next(&self, connection: &Arc<Notify>) -> Option<proto::Envelope> {
        loop {
            {
                let mut waiting = self.waiting.lock();
                if !waiting
                    .connection
                    .as_ref()
                    .is_some_and(|current| Arc::ptr_eq(current, connection))
                {
                    return None;
                }
                if let (Some(sender), false) = (waiting.sender, waiting.messages.is_empty()) {
                    let (messages, bytes) = waiting.take();
                    drop(waiting);
                    self.metrics.count_sent(bytes);
                    return Some(Envelope { sender, messages }.into());
                }
            }
            connection.notified().await;
        }
    }
}

impl Waiting {
    /// Takes messages while they fit one envelope, at least one.
    fn take(&mut self) -> (Vec<PeerMessage>, usize) {
        let mut taken = 0;
        let mut count = 0;
        for message in &self.messages {
            if taken >= ENVELOPE_BYTES_FULL {
                break;
            }
            taken += cost(message);
            count += 1;
        }
        self.bytes -= taken;
        (self.messages.drain(..count).collect(), taken)
    }
}
