//! Cloud-to-device messages that the hub has accepted from a service but not queued yet.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use ironhub_domain::HubError;
use ironhub_wire::amqp::{Connection, DeliveryState, LinkId};
use tokio::sync::oneshot;

use crate::frontends::amqp::errors;

/// Encoded size of the pending messages of a connection. Above it, the connection stops reading. Credit is no
/// sufficient limit, because each link has its own, and all links together could send a thousand times as much.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The result of queueing a message.
pub(super) type Outcome = oneshot::Receiver<Result<u64, HubError>>;

struct Message {
    link: LinkId,
    /// `None` if the message was pre-settled.
    delivery: Option<u32>,
    bytes: usize,
    outcome: Outcome,
}

/// Uses no memory while it is empty.
#[derive(Default)]
pub(super) struct PendingSends {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl PendingSends {
    /// Whether the connection must stop reading until messages are queued.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Size of the pending messages.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a message with its encoded size. `delivery` is `None` if it was pre-settled.
    pub(super) fn push(
        &mut self,
        link: LinkId,
        delivery: Option<u32>,
        bytes: usize,
        outcome: Outcome,
    ) {
        self.bytes += bytes;
        self.messages.push_back(Message { link, delivery, bytes, outcome });
    }

    /// Settles the messages that are queued, and returns true if there were any. Otherwise wakes the task of `cx`
    /// later.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, connection: &mut Connection) -> bool {
        let before = self.messages.len();
        self.messages.retain_mut(|message| {
            let Poll::Ready(answer) = Pin::new(&mut message.outcome).poll(cx) else { return true };
            self.bytes -= message.bytes;
            // The channel closes without a result only when the node stops.
            let state = match answer.unwrap_or(Err(HubError::ShuttingDown)) {
                Ok(_) => DeliveryState::Accepted,
                Err(error) => {
                    tracing::debug!(%error, "cloud-to-device message refused");
                    DeliveryState::rejection(errors::error(&error))
                }
            };
            match message.delivery {
                Some(delivery) => connection.settle(message.link, delivery, state),
                None => connection.return_credit(message.link),
            }
            false
        });
        let completed = before != self.messages.len();
        if completed && self.messages.is_empty() {
            self.messages = VecDeque::new();
        }
        completed
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Waker;

    use bytes::BytesMut;
    use ironhub_wire::amqp::frame::{AMQP_HEADER, FrameKind, put_frame};
    use ironhub_wire::amqp::performative::{Begin, Performative};
    use ironhub_wire::amqp::{Attach, AttachReply, ConnectionConfig, Event, Open};

    use super::*;

    /// Creates a connection with one sender link.
    fn connection() -> (Connection, LinkId) {
        let mut connection = Connection::new(Arc::new(ConnectionConfig::default()), 0);
        let mut input = BytesMut::from(&AMQP_HEADER[..]);
        for performative in [
            Performative::Open(Box::<Open>::default()),
            Performative::Begin(Box::<Begin>::default()),
            Performative::Attach(Box::<Attach>::default()),
        ] {
            put_frame(&mut input, FrameKind::Amqp, 0, |out| performative.encode(out));
        }
        loop {
            match connection.poll(&mut input, 0).expect("an attach") {
                Event::Attach { link, attach } => {
                    let reply = AttachReply { credit: 100, ..AttachReply::default() };
                    connection.accept(link, &attach, reply);
                    return (connection, link);
                }
                _ => continue,
            }
        }
    }

    #[test]
    fn limits_the_size_of_pending_messages() {
        let (mut connection, link) = connection();
        let mut pending_sends = PendingSends::default();
        let mut cx = Context::from_waker(Waker::noop());
        let mut answers = Vec::new();
        while !pending_sends.is_full() {
            let (answer, outcome) = oneshot::channel();
            let delivery = answers.len() as u32;
            pending_sends.push(
                link,
                delivery.is_multiple_of(2).then_some(delivery),
                256 * 1024,
                outcome,
            );
            answers.push(answer);
        }
        assert_eq!(answers.len(), 16);
        assert!(!pending_sends.poll(&mut cx, &mut connection) && pending_sends.is_full());
        // Results arrive in any order. If a sender is dropped, the message is settled as well.
        answers.swap_remove(7).send(Ok(1)).expect("the receiver exists");
        assert!(pending_sends.poll(&mut cx, &mut connection) && !pending_sends.is_full());
        answers.swap_remove(3).send(Err(HubError::Busy)).expect("the receiver exists");
        drop(answers);
        assert!(pending_sends.poll(&mut cx, &mut connection));
        assert_eq!((pending_sends.bytes, pending_sends.messages.capacity()), (0, 0));
    }
}
