//! Messages from the client: session window, link credit, and reassembly of messages with several transfers.

use bytes::Bytes;

use super::{Fault, Session};
use crate::amqp::condition;
use crate::amqp::delivery::PartialDelivery;
use crate::amqp::event::{Event, LinkId};
use crate::amqp::limits::SESSION_WINDOW;
use crate::amqp::link::Phase;
use crate::amqp::performative::{DeliveryState, Error, Role, Transfer};
use crate::amqp::shared::SharedState;

impl Session {
    pub(in crate::amqp) fn on_transfer(
        &mut self,
        transfer: Transfer,
        payload: Bytes,
        shared: &mut SharedState,
    ) -> Result<(), Fault> {
        self.consume_window(shared)?;
        let (handle, link) = self.link_by_handle(transfer.handle)?;
        let phase = link.phase;
        let role = link.role;
        let serial = link.serial;
        let id = self.link_id(handle, serial);
        match (phase, role) {
            (Phase::DetachSent, _) => Ok(()),
            (_, Role::Sender) => {
                let text = "transfer on a link of which the client is the receiver";
                Err(Fault::Session(Error::new(condition::NOT_ALLOWED, text)))
            }
            (Phase::Attaching | Phase::Attached, Role::Receiver) => {
                self.receive(id, transfer, payload, shared);
                Ok(())
            }
        }
    }

    fn consume_window(&mut self, shared: &mut SharedState) -> Result<(), Fault> {
        if self.incoming_window == 0 {
            let text = "transfer exceeds the session window";
            return Err(Fault::Session(Error::new(condition::WINDOW_VIOLATION, text)));
        }
        self.incoming_window -= 1;
        self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
        // Link credit and the limits for partial deliveries bound the memory, so the window can always be reopened.
        if self.incoming_window <= SESSION_WINDOW / 2 {
            self.incoming_window = SESSION_WINDOW;
            self.send_flow(None, shared);
        }
        Ok(())
    }

    fn receive(
        &mut self,
        id: LinkId,
        transfer: Transfer,
        payload: Bytes,
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        let Some(partial) = link.partial.as_deref() else {
            return self.receive_first(id, transfer, payload, shared);
        };
        if transfer.delivery_id.is_some_and(|delivery| delivery != partial.delivery) {
            let text = "delivery started before the previous one was complete";
            self.detach_with_error(id, Error::new(condition::INVALID_FIELD, text), shared);
            return;
        }
        if transfer.aborted {
            shared.release_partial(link.partial_bytes());
            link.partial = None;
            self.renew_credit(id, shared);
            return;
        }
        self.append(id, &transfer, &payload, shared);
    }

    fn receive_first(
        &mut self,
        id: LinkId,
        transfer: Transfer,
        payload: Bytes,
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        let Some(delivery) = transfer.delivery_id else {
            let text = "first transfer of a delivery has no delivery-id";
            self.detach_with_error(id, Error::new(condition::INVALID_FIELD, text), shared);
            return;
        };
        if link.credit == 0 {
            let text = "delivery exceeds the link credit";
            self.detach_with_error(
                id,
                Error::new(condition::TRANSFER_LIMIT_EXCEEDED, text),
                shared,
            );
            return;
        }
        link.credit -= 1;
        link.delivery_count = link.delivery_count.wrapping_add(1);
        if transfer.aborted {
            self.renew_credit(id, shared);
            return;
        }
        if transfer.more {
            link.partial = Some(Box::new(PartialDelivery::new(delivery, &transfer)));
            return self.append(id, &transfer, &payload, shared);
        }
        if payload.len() > link.message_bytes_max as usize {
            self.detach_oversize(id, shared);
            return;
        }
        link.unprocessed += 1;
        shared.events.push_back(Event::Transfer {
            link: id,
            delivery,
            tag: transfer.delivery_tag.unwrap_or_default(),
            settled: transfer.settled.unwrap_or(false),
            format: transfer.message_format.unwrap_or(0),
            message: payload,
        });
    }

    /// Appends a transfer to the partial delivery of a link.
    fn append(
        &mut self,
        id: LinkId,
        transfer: &Transfer,
        payload: &[u8],
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        let Some(partial) = link.partial.as_deref_mut() else { return };
        if partial.data.len() + payload.len() > link.message_bytes_max as usize {
            self.detach_oversize(id, shared);
            return;
        }
        if !shared.reserve_partial(payload.len()) {
            let text = "too many partial deliveries";
            self.detach_with_error(
                id,
                Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text),
                shared,
            );
            return;
        }
        partial.data.extend_from_slice(payload);
        partial.settled |= transfer.settled.unwrap_or(false);
        if transfer.more {
            return;
        }
        let Some(partial) = link.partial.take() else { return };
        shared.release_partial(partial.data.len());
        link.unprocessed += 1;
        let PartialDelivery { delivery, tag, format, settled, data } = *partial;
        let message = data.freeze();
        let event = Event::Transfer { link: id, delivery, tag, settled, format, message };
        shared.events.push_back(event);
    }

    fn detach_oversize(&mut self, id: LinkId, shared: &mut SharedState) {
        let text = "message exceeds the max-message-size of the link";
        self.detach_with_error(id, Error::new(condition::MESSAGE_SIZE_EXCEEDED, text), shared);
    }

    pub(in crate::amqp) fn settle(
        &mut self,
        id: LinkId,
        delivery: u32,
        state: DeliveryState,
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        if link.phase != Phase::Attached {
            return;
        }
        link.finish_one();
        match (state, self.accepts) {
            (DeliveryState::Accepted, Some((first, last))) if delivery == last.wrapping_add(1) => {
                self.accepts = Some((first, delivery));
            }
            (DeliveryState::Accepted, _) => {
                self.flush_accepts(shared);
                self.accepts = Some((delivery, delivery));
            }
            (state, _) => {
                self.flush_accepts(shared);
                self.send_disposition(Role::Receiver, delivery, delivery, Some(state), shared);
            }
        }
        self.renew_credit(id, shared);
    }

    pub(in crate::amqp) fn return_credit(&mut self, id: LinkId, shared: &mut SharedState) {
        if let Some(link) = self.link(id) {
            link.finish_one();
            self.renew_credit(id, shared);
        }
    }

    /// Grants new credit when half of it is used, so that not every message causes a `flow`.
    pub(super) fn renew_credit(&mut self, id: LinkId, shared: &mut SharedState) {
        if self.link(id).is_some_and(|link| link.renew_credit()) {
            self.send_flow(Some(id.handle), shared);
        }
    }
}
